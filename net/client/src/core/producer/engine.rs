//! The producer's engine. It assigns records to per-partition send queues, sends their batches to the
//! leaders, and reports a result for every record. Within a partition, records keep the order of the calls.

mod admission;
mod conditional;
mod transaction;

use crate::core::backoff::Backoff;
use crate::core::calls::{CallId, OnLoss, Route, is_retriable};
use crate::core::link::Endpoint;
use crate::core::moment::{Moment, earlier};
use crate::core::producer::batch_pool::BatchPool;
use crate::core::producer::flushes::Flushes;
use crate::core::producer::progress::Progress;
use crate::core::producer::send_queue::{Finished, Identity, SendQueue};
use crate::core::producer::settings::ProducerSettings;
use crate::core::producer::values::{Append, Done, RecordRef};
use crate::core::routes::Lookup;
use crate::core::schedule::Schedule;
use crate::core::session::{Engine, Notice, Session};
use crate::record::RecordMetadata;
use crate::security::is_security_refusal;
use crate::settings::Settings;
use bytes::Bytes;
use flumen_model::partitioner::{self, Sticky};
use flumen_model::{Code, Error, PartitionNumber, RaftGroupId, Result, ShardId, TopicId};
use flumen_wire::{Acks, InitProducerRequest, ProduceReply, decode_reply};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

/// A connection with this many unsent bytes gets no more batches.
const OUTGOING_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Why a record cannot be enqueued.
enum Obstacle {
    /// It needs metadata, a producer id or buffer space first.
    NotYet,
    /// A permanent error.
    Never(Error),
    /// A permanent error after the partition was chosen.
    NeverIn(PartitionNumber, Error),
}

/// A send queue and its partition.
#[derive(Debug)]
struct PartitionQueue {
    send_queue: SendQueue,
    topic: Arc<str>,
    topic_id: TopicId,
    partition: PartitionNumber,
    /// The shard to which its batches in flight were sent. Never two shards at once, since the order would be
    /// undefined.
    place: Endpoint,
}

/// The sans-I/O engine of a producer.
#[derive(Debug)]
pub struct ProducerEngine {
    session: Session,
    settings: ProducerSettings,
    queues: BTreeMap<RaftGroupId, PartitionQueue>,
    schedule: Schedule<RaftGroupId>,
    /// Batches in flight on each shard's connection, in order.
    flights: BTreeMap<Endpoint, VecDeque<(u32, RaftGroupId)>>,
    waiting: VecDeque<admission::Waiting>,
    waiting_bytes: usize,
    halts: Vec<conditional::Halt>,
    stickies: BTreeMap<Arc<str>, Sticky>,
    identity: Option<Identity>,
    identity_call: Option<CallId>,
    buffered_bytes: usize,
    /// A batch was held back because its connection's send buffer was full.
    congested: bool,
    pool: BatchPool,
    flushes: Flushes,
    progress: Progress,
    /// The number of records accepted, and how many of those are enqueued or complete.
    accepted: u64,
    enqueued: u64,
    done: VecDeque<(Done, Option<PartitionNumber>)>,
    transaction: Option<Box<transaction::TransactionState>>,
}

impl ProducerEngine {
    /// A producer with empty queues.
    pub fn new(settings: Settings, producer: ProducerSettings) -> Result<ProducerEngine> {
        producer.check()?;
        // Fails early if this build lacks the compression codec.
        SendQueue::new(&producer, Backoff::new(&settings), None)?;
        let mut session = Session::new(settings)?;
        if producer.acks == Acks::None {
            session.probe_when_idle();
        }
        Ok(ProducerEngine {
            session,
            // A buffer grows by doubling.
            pool: BatchPool::new(producer.buffer_bytes_max.saturating_mul(2)),
            settings: producer,
            queues: BTreeMap::new(),
            schedule: Schedule::default(),
            flights: BTreeMap::new(),
            waiting: VecDeque::new(),
            waiting_bytes: 0,
            halts: Vec::new(),
            stickies: BTreeMap::new(),
            identity: None,
            identity_call: None,
            buffered_bytes: 0,
            congested: false,
            flushes: Flushes::default(),
            progress: Progress::default(),
            accepted: 0,
            enqueued: 0,
            done: VecDeque::new(),
            transaction: None,
        })
    }

    /// Accepts a record; [`ProducerEngine::next_done`] returns its result under `tag`. Call `step`
    /// afterwards.
    pub fn send(&mut self, record: &RecordRef<'_>, tag: u64, now: Moment) {
        self.accept(&Append::new(std::slice::from_ref(record), None, tag), now);
    }

    /// Sends all buffered records without lingering. `Flushed` is reported when all earlier records have
    /// their results.
    pub fn flush(&mut self, tag: u64) {
        self.flushes.begin(tag, self.accepted);
    }

    /// Lets records time out only after a whole delivery timeout without a success or a report of throttling.
    pub fn time_out_only_without_progress(&mut self) {
        self.progress.suspends_timeout = true;
    }

    fn delivery_timeout(&self) -> Duration {
        self.progress.effective(self.session.settings().delivery_timeout)
    }

    /// Whether another record would be enqueued immediately. Callers that wait for this keep the buffer
    /// bounded.
    pub fn has_room(&self) -> bool {
        self.waiting.is_empty() && self.buffered_bytes < self.settings.buffer_bytes_max
    }

    /// The next completed record or flush.
    pub fn next_done(&mut self) -> Option<Done> {
        self.done.pop_front().map(|(done, _)| done)
    }

    /// Like [`ProducerEngine::next_done`], with the partition that a record named or was assigned to.
    pub(crate) fn next_done_with_partition(&mut self) -> Option<(Done, Option<PartitionNumber>)> {
        self.done.pop_front()
    }

    pub(crate) fn has_done(&self) -> bool {
        !self.done.is_empty()
    }

    /// Ends the linger of all records, and returns whether all have their results and have left the process.
    pub(crate) fn drain(&mut self, now: Moment) -> bool {
        let batches_before = self.pool.next_id;
        for (raft_group, queue) in &mut self.queues {
            let id = self.pool.next_id;
            queue.send_queue.close_batch(&mut self.pool);
            if self.pool.next_id != id {
                self.schedule.schedule(*raft_group, now);
            }
        }
        self.flushes.batches_closed(batches_before..self.pool.next_id);
        self.waiting.is_empty()
            && self.buffered_bytes == 0
            && !self.session.has_unsent_bytes()
            && self.may_close()
    }

    /// A response that arrives at a closed socket resets it, which discards the records that the kernel has
    /// yet to send.
    fn may_close(&self) -> bool {
        self.settings.acks != Acks::None
            || !(self.session.awaits_bootstrap_node() || self.session.awaits_reauthentication())
    }

    /// Chooses the partition for a record, creates its send queue if needed, and returns its Raft group.
    fn choose(&mut self, record: &RecordRef<'_>) -> std::result::Result<RaftGroupId, Obstacle> {
        let random = self.session.rng().next();
        let topic = match self.session.routes().topic(record.topic) {
            Lookup::Known(topic) => topic,
            Lookup::Pending => return Err(Obstacle::NotYet),
            Lookup::Absent => return Err(Obstacle::Never(no_topic(record.topic))),
        };
        let count = NonZeroU32::new(topic.partitions.len() as u32)
            .ok_or_else(|| Obstacle::Never(no_topic(record.topic)))?;
        let number = match (record.partition, record.key) {
            (Some(number), _) => number,
            (None, Some(key)) => partitioner::of_key(key, count),
            (None, None) => {
                let sticky = self.stickies.entry(topic.name.clone());
                let sticky = sticky.or_insert_with(|| Sticky::new(self.settings.effective_batch_bytes()));
                sticky.pick(count, record.bytes(), random)
            }
        };
        let Some(raft_group) = topic.raft_group(number) else {
            // The topic may have more partitions by now, or have been recreated. Refresh for the next
            // attempt.
            self.session.routes().invalidate();
            return Err(Obstacle::Never(no_partition(record.topic, number, count)));
        };
        if !self.queues.contains_key(&raft_group) {
            let (topic, topic_id) = (topic.name.clone(), topic.id);
            let backoff = Backoff::new(self.session.settings());
            let send_queue =
                SendQueue::new(&self.settings, backoff, self.identity).map_err(Obstacle::Never)?;
            self.queues.insert(
                raft_group,
                PartitionQueue {
                    send_queue,
                    topic,
                    topic_id,
                    partition: number,
                    place: Endpoint::bootstrap(ShardId(0)),
                },
            );
        }
        Ok(raft_group)
    }

    fn request_identity(&mut self, now: Moment) {
        if self.identity_call.is_none() && self.transaction.is_none() {
            let route = Route::Shard(ShardId(0));
            self.identity_call = Some(self.session.call(InitProducerRequest {}, route, OnLoss::Retry, now));
        }
    }

    fn schedule_all(&mut self, now: Moment) {
        self.queues.keys().for_each(|raft_group| self.schedule.schedule(*raft_group, now));
    }

    fn handle_notice(&mut self, notice: Notice, now: Moment) {
        match notice {
            Notice::Up => self.schedule_all(now),
            Notice::Down(place) => self.lost(place, now),
            Notice::Refused(error) => {
                self.refuse_waiting(&error);
                if is_security_refusal(&error) || self.session.is_forked {
                    self.refuse_queues(&error, |queue| queue.in_flight() == 0);
                }
            }
            Notice::Routes => self.check_routes(now),
            Notice::Appended { place, correlation, result } => self.appended(place, correlation, result, now),
            Notice::CallCompleted { call, result } if self.identity_call == Some(call) => {
                self.identified(result, now)
            }
            Notice::CallCompleted { call, result } => self.on_coordinator_response(call, result, now),
            // A producer has no subscriptions.
            Notice::Reply { .. } | Notice::Push { .. } | Notice::Gap { .. } | Notice::PushEnd { .. } => {}
        }
    }

    fn lost(&mut self, place: Endpoint, now: Moment) {
        let flights = self.flights.remove(&place).unwrap_or_default();
        let raft_groups: BTreeSet<RaftGroupId> =
            flights.into_iter().map(|(_, raft_group)| raft_group).collect();
        for raft_group in raft_groups {
            // A queue that has moved to another leader has nothing in flight there.
            if let Some(queue) = self.queues.get_mut(&raft_group).filter(|queue| queue.place == place) {
                queue.send_queue.on_disconnect();
            }
        }
        // Queues with pending batches request the link again.
        self.schedule_all(now);
    }

    /// After a metadata refresh, fails the queues whose topic was deleted.
    fn check_routes(&mut self, now: Moment) {
        let routes = self.session.routes();
        let lives = |raft_group: &RaftGroupId, queue: &PartitionQueue| {
            let topic = routes.known(&queue.topic).filter(|topic| topic.id == queue.topic_id);
            topic.is_some_and(|topic| topic.raft_group(queue.partition) == Some(*raft_group))
        };
        let gone: Vec<RaftGroupId> = self
            .queues
            .iter()
            .filter(|(raft_group, queue)| !lives(raft_group, queue))
            .map(|(raft_group, _)| *raft_group)
            .collect();
        for raft_group in gone {
            self.fail_queue(raft_group);
        }
        self.follow_leaders();
        self.schedule_all(now);
    }

    /// Switches queues to their new leaders immediately. An idempotent queue does not wait for the old
    /// leader's responses: a batch that the old leader accepted is either known to the new one or not in the
    /// log.
    fn follow_leaders(&mut self) {
        for (raft_group, queue) in &mut self.queues {
            if self.session.routes().endpoint(*raft_group).is_some_and(|place| place != queue.place) {
                if self.settings.idempotence {
                    queue.send_queue.on_disconnect();
                }
                queue.send_queue.clear_backoff();
            }
        }
    }

    fn fail_queue(&mut self, raft_group: RaftGroupId) {
        let Some(mut queue) = self.queues.remove(&raft_group) else { return };
        self.schedule.remove(raft_group);
        let mut finished = Vec::new();
        let is_recreated =
            self.session.routes().known(&queue.topic).is_some_and(|topic| topic.id != queue.topic_id);
        let error = if is_recreated { another_topic(&queue.topic) } else { no_topic(&queue.topic) };
        self.fail_transaction(&error);
        if !is_recreated && self.session.may_hide_topics() {
            // The partition reappears if the user regains its rights. A new queue starts at sequence 0, and
            // under the same producer id the leader would take its batches for duplicates.
            self.identity = None;
        }
        queue.send_queue.fail(&self.session.explain(error), &mut finished);
        finished.into_iter().for_each(|one| self.finish(&queue.topic, queue.partition, one));
    }

    fn appended(&mut self, place: Endpoint, correlation: u32, result: Result<ProduceReply>, now: Moment) {
        let flight = self.flights.get_mut(&place).and_then(VecDeque::pop_front);
        let (sent, raft_group) = flight.expect("every response belongs to a sent batch");
        assert_eq!(sent, correlation, "responses arrive in request order");
        // Correlation ids are per connection, so a response from the old leader must not be matched with a
        // batch sent to the new one.
        let queue = self.queues.get_mut(&raft_group).filter(|queue| queue.place == place);
        let Some(queue) = queue else { return };
        let (finished, misrouted) =
            queue.send_queue.on_response(correlation, result, now, self.session.rng());
        if let Some(finished) = finished {
            let topic = queue.topic.clone();
            let partition = queue.partition;
            self.finish(&topic, partition, finished);
        }
        if misrouted {
            self.session.routes().invalidate();
        }
        self.schedule.schedule(raft_group, now);
    }

    fn identified(&mut self, result: Result<Bytes>, now: Moment) {
        self.identity_call = None;
        match result.and_then(|body| decode_reply::<InitProducerRequest>(&body)) {
            Ok(reply) => {
                let producer_id = reply.producer_id;
                let producer_epoch = reply.producer_epoch;
                self.identity = Some(Identity { producer_id, producer_epoch, is_transactional: false });
                self.schedule_all(now);
            }
            // The waiting records have their own deadlines.
            Err(error) if is_retriable(&error) => self.request_identity(now),
            Err(error) => {
                self.refuse_waiting(&error);
                self.refuse_queues(&error, |queue| queue.wants_identity().is_some());
            }
        }
    }

    fn refuse_queues(&mut self, error: &Error, is_blocked: impl Fn(&SendQueue) -> bool) {
        let mut refused = Vec::new();
        for queue in self.queues.values_mut().filter(|queue| is_blocked(&queue.send_queue)) {
            let mut finished = Vec::new();
            queue.send_queue.refuse(error, &mut finished);
            refused.extend(finished.into_iter().map(|one| (queue.topic.clone(), queue.partition, one)));
        }
        refused.into_iter().for_each(|(topic, partition, one)| self.finish(&topic, partition, one));
    }

    /// Reports the result of each record in a batch.
    fn finish(&mut self, topic: &Arc<str>, partition: PartitionNumber, finished: Finished) {
        if let Err(error) = &finished.result {
            self.fail_transaction(error);
        }
        self.progress.was_made |= finished.result.is_ok();
        self.buffered_bytes -= finished.weight;
        self.flushes.batch_finished(finished.batch);
        for (place, tag) in finished.memory.tags.iter().enumerate() {
            let Some(tag) = *tag else { continue };
            let result = finished.result.as_ref().map_err(Error::clone).map(|found| RecordMetadata {
                topic: topic.clone(),
                partition,
                offset: found.base_offset.map(|base| base.plus(place as u64)),
                append_time: found.append_time,
            });
            self.done.push_back((Done::Record { tag, result }, Some(partition)));
        }
        self.pool.put(finished.memory);
        if let (true, Err(error)) = (finished.is_conditional, finished.result) {
            self.halt(topic, partition, &error);
        }
    }

    fn run_schedule(&mut self, now: Moment) {
        while let Some(raft_group) = self.schedule.take_due(now) {
            self.run_queue(raft_group, now);
        }
    }

    fn run_queue(&mut self, raft_group: RaftGroupId, now: Moment) {
        let timeout = self.delivery_timeout();
        self.expire(raft_group, now);
        self.renew(raft_group, now);
        if self.transaction.as_mut().is_none_or(|transaction| transaction.admits(raft_group)) {
            while self.send_one(raft_group, now) {}
        }
        if let Some(next) = self.queues[&raft_group].send_queue.deadline(now, timeout) {
            self.schedule.schedule(raft_group, next);
        }
    }

    fn expire(&mut self, raft_group: RaftGroupId, now: Moment) {
        let timeout = self.delivery_timeout();
        let place = self.session.routes().endpoint(raft_group).unwrap_or(Endpoint::bootstrap(ShardId(0)));
        let why = self.session.timeout_cause(place);
        let queue = self.queues.get_mut(&raft_group).expect("a scheduled queue exists");
        let mut late = Vec::new();
        queue.send_queue.expire(now, timeout, why, &mut late);
        let topic = queue.topic.clone();
        let partition = queue.partition;
        late.into_iter().for_each(|one| self.finish(&topic, partition, one));
    }

    fn renew(&mut self, raft_group: RaftGroupId, now: Moment) {
        let queue = self.queues.get_mut(&raft_group).expect("a scheduled queue exists");
        let Some(old) = queue.send_queue.wants_identity() else { return };
        match self.identity.filter(|identity| *identity != old) {
            Some(fresh) => queue.send_queue.renew(fresh),
            None => self.request_identity(now),
        }
    }

    /// Sends the queue's next batch, if there is one and its leader is connected.
    fn send_one(&mut self, raft_group: RaftGroupId, now: Moment) -> bool {
        let queue = self.queues.get_mut(&raft_group).expect("a scheduled queue exists");
        let batches_before = self.pool.next_id;
        let offered = queue.send_queue.offer(now, &mut self.pool);
        self.flushes.batches_closed(batches_before..self.pool.next_id);
        let Some((place, batch, expected)) = offered else { return false };
        let Some(leader) = self.session.routes().endpoint(raft_group) else {
            self.session.routes().invalidate();
            return false;
        };
        if queue.place != leader && queue.send_queue.in_flight() > 0 {
            // Wait until the batches in flight are answered or lost.
            return false;
        }
        queue.place = leader;
        let Some(connection) = self.session.link(leader, now) else { return false };
        if connection.unsent_bytes() >= OUTGOING_BYTES_MAX {
            self.congested = true;
            return false;
        }
        let correlation = match expected {
            None => connection.send_batch(raft_group, self.settings.acks, batch),
            Some(expected) => connection.send_batch_at(raft_group, expected, batch),
        };
        if self.settings.acks != Acks::None {
            self.flights.entry(leader).or_default().push_back((correlation, raft_group));
        }
        if let Some(finished) = queue.send_queue.sent(place, correlation) {
            let topic = queue.topic.clone();
            let partition = queue.partition;
            self.finish(&topic, partition, finished);
        }
        true
    }

    fn run_flushes(&mut self, now: Moment) {
        if self.flushes.must_close(self.enqueued) {
            self.close_batches(now);
            self.flushes.closed(self.enqueued, self.pool.next_id);
        }
    }

    fn close_batches(&mut self, now: Moment) {
        let batches_before = self.pool.next_id;
        self.queues.values_mut().for_each(|queue| queue.send_queue.close_batch(&mut self.pool));
        self.flushes.batches_closed(batches_before..self.pool.next_id);
        self.schedule_all(now);
    }
}

impl Engine for ProducerEngine {
    fn session(&mut self) -> &mut Session {
        &mut self.session
    }

    fn work(&mut self, now: Moment) {
        while let Some(notice) = self.session.next_notice(now) {
            self.handle_notice(notice, now);
        }
        self.progress.was_made |= std::mem::take(&mut self.session.is_throttled);
        let has_stalled = self.progress.update(self.session.settings().delivery_timeout, now);
        if std::mem::take(&mut self.congested) || has_stalled {
            self.schedule_all(now);
        }
        loop {
            let before = (self.enqueued, self.buffered_bytes);
            self.enqueue_waiting(now);
            self.run_flushes(now);
            self.run_schedule(now);
            // Completed batches may have freed buffer space.
            if self.waiting.is_empty() || before == (self.enqueued, self.buffered_bytes) {
                break;
            }
        }
        if self.transaction.is_some() {
            self.run_transaction(now);
        }
        self.session.routes().forget_absent();
        if self.buffered_bytes > 0 || !self.waiting.is_empty() {
            self.session.resume();
        }
        while self.may_close()
            && let Some(tag) = self.flushes.next_ended()
        {
            self.done.push_back((Done::Flushed { tag }, None));
        }
    }

    fn deadline(&self, now: Moment) -> Option<Moment> {
        let queues = earlier(self.schedule.first(), self.progress.until);
        let timeout = self.delivery_timeout();
        let waiting = self.waiting.front().map(|first| first.since.plus(timeout));
        earlier(earlier(queues, waiting), self.session.deadline(now))
    }
}

#[cold]
fn no_topic(topic: &str) -> Error {
    Error::new(Code::UnknownTopic, format!("topic {topic} does not exist; create it first"))
}

/// Records for a deleted topic are not sent to a new topic of the same name automatically.
#[cold]
fn another_topic(topic: &str) -> Error {
    let message = format!(
        "topic {topic} was deleted and recreated; send the record again if it belongs in the new topic"
    );
    Error::new(Code::UnknownTopic, message)
}

#[cold]
fn no_partition(topic: &str, number: PartitionNumber, count: NonZeroU32) -> Error {
    Error::new(
        Code::UnknownTopic,
        format!("topic {topic} has partitions 0 to {}, not {number}", count.get() - 1),
    )
}
