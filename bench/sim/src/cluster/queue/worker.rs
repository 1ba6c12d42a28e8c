//! A member of the queue's share group. It acquires records and accepts, releases, rejects or renews them,
//! stalls, or disconnects.

use super::{LOCK, QUEUE, Queue, partition_client};
use crate::cluster::checks::{AckType, Delivery};
use crate::cluster::partition_client::PartitionClient;
use crate::oracle::Invariant;
use crate::rng::{self, Rng};
use flumen_io::{IoBackend, Mono};
use flumen_kafka::messages::share_acknowledge_request::{
    AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch,
};
use flumen_kafka::messages::share_fetch_request::{FetchPartition, FetchTopic};
use flumen_kafka::messages::{
    GroupId, ShareAcknowledgeRequest, ShareAcknowledgeResponse, ShareFetchRequest, ShareFetchResponse,
};
use flumen_kafka::{Api, StrBytes, codes};
use flumen_model::Code;
use flumen_model::batch::Batches;
use std::rc::Rc;
use std::time::Duration;

const WAIT_MS: i32 = 200;

/// A queue worker.
pub(super) struct Worker {
    queue: Rc<Queue>,
    number: u32,
    partition_client: PartitionClient,
    rng: Rng,
    /// The share session epoch of the next request; 0 without a session.
    epoch: i32,
    /// The number of sessions so far; each has its own member id.
    sessions: u32,
    /// The leader's term when the session began.
    term: Option<i32>,
    held: Vec<Delivery>,
}

impl Worker {
    pub(super) fn new(queue: &Rc<Queue>, number: u32) -> Worker {
        let context = &queue.context;
        let partition_client = partition_client(context, QUEUE);
        let rng = rng::stream(context.plan.seed, 0x7100 + u64::from(number));
        let partition_client =
            partition_client.with_request_timeout(context.plan.request_timeout(number).max(LOCK));
        Worker {
            queue: queue.clone(),
            number,
            partition_client,
            rng,
            epoch: 0,
            sessions: 0,
            term: None,
            held: Vec::new(),
        }
    }

    pub(super) async fn run(mut self) {
        let context = self.queue.context.clone();
        while !context.is_over() {
            if self.held.is_empty() {
                let records_max = self.rng.skewed(1, 12);
                self.acquire(records_max as i32).await;
                continue;
            }
            self.work().await;
            let some = self.rng.between(1, self.held.len() as u64) as usize;
            match self.rng.below(60) {
                0..2 => self.disconnect(),
                2 => context.backend.sleep(LOCK * 3 / 2).await,
                3 => {
                    context.backend.sleep(LOCK * 3 / 4).await;
                    self.acknowledge(self.held.len(), AckType::Renew).await;
                    context.backend.sleep(LOCK * 3 / 4).await;
                }
                4..10 => self.acknowledge(some, AckType::Reject).await,
                10..30 => self.acknowledge(some, AckType::Release).await,
                _ => self.acknowledge(some, AckType::Accept).await,
            }
        }
        self.disconnect();
        self.queue.busy.update(|busy| busy - 1);
    }

    /// Runs the held jobs. Some take long enough for a change of the leader, which the worker does not
    /// notice.
    async fn work(&mut self) {
        let is_slow = self.queue.has_keys && self.rng.one_in(if self.number == 0 { 2 } else { 20 });
        let time = if is_slow { LOCK * 3 / 4 } else { Duration::from_millis(self.rng.skewed(1, 30)) };
        self.queue.context.backend.sleep(time).await;
        for job in self.held.iter().filter(|job| self.now() < job.requested_at.plus(LOCK)) {
            self.queue.history.borrow_mut().took_effect(job.offset, self.now());
        }
    }

    /// Accepts all available records.
    pub(super) async fn accept_all(&mut self) {
        self.acquire(100).await;
        while !self.held.is_empty() && !self.queue.context.observed.has_violation() {
            self.acknowledge(self.held.len(), AckType::Accept).await;
            self.acquire(100).await;
        }
    }

    /// Acquires a record and disconnects. Returns whether the same leader redelivers it to a new session well
    /// before its lock expires. An ordered queue waits for the worker's return, here until the lock's end.
    pub(super) async fn redelivers_after_disconnect(&mut self) -> bool {
        self.acquire(1).await;
        let Some(had) = self.held.first().copied() else { return false };
        self.disconnect();
        self.queue.context.backend.sleep(if self.queue.has_keys { 2 * LOCK } else { LOCK / 10 }).await;
        self.acquire(1).await;
        let is_back = self.held.iter().any(|new| (new.offset, new.term) == (had.offset, had.term));
        let is_early = self.now() < had.requested_at.plus(LOCK);
        self.acknowledge(self.held.len(), AckType::Accept).await;
        is_back && (is_early || self.queue.has_keys)
    }

    fn now(&self) -> Mono {
        self.queue.context.backend.now()
    }

    fn disconnect(&mut self) {
        self.held.drain(..).for_each(|one| self.queue.acquisitions.borrow_mut().released(&one));
        self.partition_client.disconnect();
        (self.epoch, self.sessions) = (0, self.sessions + 1);
    }

    async fn find_leader(&mut self) {
        self.disconnect();
        self.partition_client.find_leader().await;
    }

    /// The current node's term, if it claims to be the leader.
    async fn term_now(&mut self) -> Option<i32> {
        self.partition_client
            .leader_in_metadata()
            .await
            .filter(|(node, _)| *node == self.partition_client.node())
            .map(|(_, term)| term)
    }

    /// Group, member and epoch of the next request.
    fn next_in_session(&mut self) -> (Option<GroupId>, Option<StrBytes>, i32) {
        self.epoch += 1;
        let member = format!("worker-{}-{}", self.number, self.sessions);
        (Some(GroupId(StrBytes::from_static_str(QUEUE))), Some(member.into()), self.epoch - 1)
    }

    async fn acquire(&mut self, records_max: i32) {
        if self.epoch == 0 {
            self.term = self.term_now().await;
        }
        let queue = self.queue.clone();
        let requested_at = self.now();
        let topic =
            FetchTopic::default().with_topic_id(queue.id.0).with_partitions(vec![FetchPartition::default()]);
        let mut request =
            ShareFetchRequest::default().with_max_wait_ms(WAIT_MS).with_max_records(records_max);
        (request.group_id, request.member_id, request.share_session_epoch) = self.next_in_session();
        let response: Option<ShareFetchResponse> =
            self.partition_client.request(Api::ShareFetch, &request.with_topics(vec![topic])).await;
        let part = response.and_then(|mut response| response.responses.pop()?.partitions.pop());
        if part.is_none() {
            queue.acquisitions.borrow_mut().unanswered();
        }
        let Some(part) = part.filter(|part| part.error_code == codes::NONE) else {
            return self.find_leader().await;
        };
        if part.acquired_records.is_empty() {
            return;
        }
        let arrived = (self.now(), queue.context.backend.wall_ms());
        queue.context.queue_leader.set(self.partition_client.node());
        let term = self.term_now().await.filter(|term| Some(*term) == self.term);
        let batches = part.records.unwrap_or_default();
        for run in part.acquired_records {
            for offset in run.first_offset as u64..=run.last_offset as u64 {
                let delivery = Delivery {
                    worker: self.number,
                    offset,
                    count: run.delivery_count as u8,
                    term,
                    requested_at,
                };
                queue.context.log_verbose(|| {
                    format!("node {} delivers {delivery:?}", self.partition_client.node() + 1)
                });
                queue.check(queue.acquisitions.borrow_mut().delivered(delivery, self.now()));
                queue.history.borrow_mut().delivered(offset, requested_at, arrived);
                self.held.push(delivery);
                // Kafka's clients would acknowledge this as a gap, and the record would be deleted.
                if !Batches::new(&batches)
                    .any(|batch| (batch.base_offset().0..batch.next_offset().0).contains(&offset))
                {
                    queue.context.report(
                        Invariant::QueueLosesNothing,
                        format!(
                            "{QUEUE}: offset {offset} is acquired, but its record is missing from the \
                             response"
                        ),
                    );
                }
            }
        }
        if term.is_none() {
            self.disconnect();
        }
    }

    /// Acknowledges the first `count` held records with one type.
    async fn acknowledge(&mut self, count: usize, ack_type: AckType) {
        let queue = self.queue.clone();
        let sent_at = self.now();
        let deliveries = self.held[..count].to_vec();
        if ack_type != AckType::Renew {
            self.held.drain(..count).for_each(|one| queue.acquisitions.borrow_mut().released(&one));
        }
        if matches!(ack_type, AckType::Accept | AckType::Reject) {
            deliveries.iter().for_each(|one| queue.history.borrow_mut().finishing(one.offset, sent_at));
        }
        let batches = deliveries.iter().map(|one| {
            let batch = AcknowledgementBatch::default().with_acknowledge_types(vec![ack_type as i8]);
            batch.with_first_offset(one.offset as i64).with_last_offset(one.offset as i64)
        });
        let part = AcknowledgePartition::default().with_acknowledgement_batches(batches.collect());
        let topic = AcknowledgeTopic::default().with_topic_id(queue.id.0).with_partitions(vec![part]);
        let mut request = ShareAcknowledgeRequest::default().with_topics(vec![topic]);
        (request.group_id, request.member_id, request.share_session_epoch) = self.next_in_session();
        let response: Option<ShareAcknowledgeResponse> =
            self.partition_client.request(Api::ShareAcknowledge, &request).await;
        let code =
            response.and_then(|mut response| Some(response.responses.pop()?.partitions.pop()?.error_code));
        queue.context.log_verbose(|| format!("{ack_type:?} of {deliveries:?}: {code:?}"));
        queue.context.count(&format!("queue: {ack_type:?}: {code:?}"), count as u64);
        if code == Some(Code::NotAcquired.kafka()) {
            return;
        }
        deliveries.iter().for_each(|one| queue.acquisitions.borrow_mut().acknowledge_sent(one, ack_type));
        if code != Some(codes::NONE) {
            return self.find_leader().await;
        }
        deliveries.iter().for_each(|one| {
            queue.acquisitions.borrow_mut().acknowledge_succeeded(one, ack_type, sent_at, self.now())
        });
        if ack_type != AckType::Renew && !self.held.is_empty() {
            match self.term_now().await == self.term {
                true => {
                    self.held.iter().for_each(|one| queue.acquisitions.borrow_mut().marked(one, self.now()))
                }
                false => self.disconnect(),
            }
        }
    }
}
