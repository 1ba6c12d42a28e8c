//! A client that commits offsets to a consumer group without being a member, as tools and simple consumers
//! do. The committed offset must never go back, even when the coordinator changes.

use super::context::ClusterContext;
use super::producer::Progress;
use super::{TOPIC, sim_node};
use crate::oracle::Invariant;
use crate::rng::{self, Rng};
use crate::transport::{Dialect, KafkaClient};
use flumen_io::IoBackend;
use flumen_kafka::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use flumen_kafka::messages::offset_fetch_request::OffsetFetchRequestTopic;
use flumen_kafka::messages::{
    FindCoordinatorRequest, FindCoordinatorResponse, GroupId, OffsetCommitRequest, OffsetCommitResponse,
    OffsetFetchRequest, OffsetFetchResponse,
};
use flumen_kafka::{Api, StrBytes, codes};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

/// The delay before the client looks up the coordinator again.
const RETRY_BACKOFF: Duration = Duration::from_millis(50);

/// The committing client.
pub(super) struct Committer {
    context: Rc<ClusterContext>,
    /// The group's name.
    group: StrBytes,
    request_timeout: Duration,
    at: usize,
    rpc: KafkaClient,
    rng: Rng,
    /// The coordinator at the time of the last commit.
    committed_for: usize,
    /// The last offset that was sent, and the last that was acked.
    requested: u64,
    acked: u64,
    /// Offsets whose commit has no definite result: they may still take effect.
    unanswered: BTreeSet<u64>,
    progress: Rc<Progress>,
}

impl Committer {
    pub(super) fn new(context: &Rc<ClusterContext>, number: u32) -> (Committer, Rc<Progress>) {
        let progress = Rc::new(Progress::default());
        let committer = Committer {
            context: context.clone(),
            group: StrBytes::from_string(format!("readers-{number}")),
            request_timeout: context.plan.request_timeout(number),
            at: 0,
            rpc: context.kafka_client("committer", Dialect::Librdkafka, 0),
            rng: rng::stream(context.plan.seed, 0x4000 + u64::from(number)),
            committed_for: usize::MAX,
            requested: 0,
            acked: 0,
            unanswered: BTreeSet::new(),
            progress: progress.clone(),
        };
        (committer, progress)
    }

    pub(super) async fn run(mut self) {
        while !self.context.is_over() {
            let is_good =
                if self.should_fetch() { self.fetch_committed().await } else { self.commit().await };
            if !is_good || self.rng.one_in(12) {
                self.find_coordinator().await;
            }
            let wait = self.rng.skewed(5, if self.context.plan.has_aggressive_clients { 40 } else { 300 });
            self.context.backend.sleep(Duration::from_millis(wait)).await;
        }
        while !self.context.observed.has_violation() && !self.fetch_committed().await {
            self.find_coordinator().await;
        }
        self.progress.is_settled.set(true);
    }

    /// A single aggressive committer commits only after the coordinator has changed, and otherwise only
    /// fetches: the old coordinator may still believe that it is in charge.
    fn should_fetch(&mut self) -> bool {
        match self.context.plan.has_aggressive_clients && self.context.plan.committers == 1 {
            true => self.context.coordinator() == self.committed_for && !self.rng.one_in(100),
            false => self.rng.one_in(3),
        }
    }

    async fn commit(&mut self) -> bool {
        self.requested += 1;
        let part = OffsetCommitRequestPartition::default()
            .with_partition_index(0)
            .with_committed_offset(self.requested as i64)
            .with_committed_metadata(Some(StrBytes::default()));
        let topic =
            OffsetCommitRequestTopic::default().with_name(sim_node::topic()).with_partitions(vec![part]);
        let request = OffsetCommitRequest::default()
            .with_group_id(GroupId(self.group.clone()))
            .with_generation_id_or_member_epoch(-1)
            .with_topics(vec![topic]);
        let response = self.rpc.request(Api::OffsetCommit, &request, self.request_timeout).await;
        let response: Option<OffsetCommitResponse> = response;
        let code = response
            .and_then(|mut response| response.topics.pop()?.partitions.pop())
            .map(|part| part.error_code);
        match code {
            Some(codes::NONE) => {
                (self.acked, self.committed_for) = (self.requested, self.context.coordinator());
                self.progress.acked_at.set(self.context.backend.now().0);
                self.context.count("commits acked", 1);
                return true;
            }
            Some(code) => self.context.count(&format!("commits refused: {code}"), 1),
            None => {}
        }
        // A refused commit may have been proposed by a coordinator that has since been deposed.
        self.unanswered.insert(self.requested);
        self.refused("a commit", code);
        false
    }

    /// Fetches the committed offset and checks it.
    async fn fetch_committed(&mut self) -> bool {
        let plan = &self.context.plan;
        if !plan.is_one_by_one && self.rng.one_in(if plan.has_aggressive_clients { 2 } else { 4 }) {
            // A former coordinator must know that it no longer coordinates the group.
            self.at = self.rng.below(self.context.plan.nodes as u64) as usize;
            self.rpc.connect_to(sim_node::kafka(self.at));
        }
        let topic =
            OffsetFetchRequestTopic::default().with_name(sim_node::topic()).with_partition_indexes(vec![0]);
        let request = OffsetFetchRequest::default()
            .with_group_id(GroupId(self.group.clone()))
            .with_topics(Some(vec![topic]));
        let response = self.rpc.request(Api::OffsetFetch, &request, self.request_timeout).await;
        let response: Option<OffsetFetchResponse> = response;
        let found = response.map(|mut response| {
            let part = response.topics.pop().and_then(|mut topic| topic.partitions.pop());
            let code =
                part.as_ref().map_or(response.error_code, |part| part.error_code.max(response.error_code));
            (code, part.map_or(0, |part| part.committed_offset.max(0) as u64))
        });
        let Some((codes::NONE, offset)) = found else {
            self.refused("an offset fetch", found.map(|(code, _)| code));
            return false;
        };
        self.context.count("committed offsets fetched", 1);
        let is_late = self.unanswered.contains(&offset);
        if offset != self.acked && !is_late {
            let what = format!(
                "node {} returns offset {offset} for group {} in {TOPIC}/0, but the last commit was {}",
                self.at + 1,
                self.group.as_str(),
                self.acked
            );
            self.context.report(Invariant::GroupOffsetKept, what);
        }
        true
    }

    fn refused(&self, what: &str, code: Option<i16>) {
        let why = format!("node {}: {what}: {code:?}", self.at + 1);
        self.context.log_verbose(|| why.clone());
        *self.progress.refusal.borrow_mut() = why;
    }

    async fn find_coordinator(&mut self) {
        self.context.backend.sleep(RETRY_BACKOFF).await;
        let request = FindCoordinatorRequest::default().with_key(self.group.clone());
        let response = self.rpc.request(Api::FindCoordinator, &request, self.request_timeout).await;
        let response: Option<FindCoordinatorResponse> = response;
        let response = response.filter(|response| response.error_code == codes::NONE);
        let is_it = |node: &usize, host: &str| sim_node::ip(*node).to_string() == host;
        let named = response.and_then(|response| {
            (0..self.context.plan.nodes).find(|node| is_it(node, response.host.as_str()))
        });
        // Every node accepts commits and forwards them.
        named.into_iter().for_each(|node| self.context.coordinates(node));
        self.at = self.context.plan.next_node(self.at, named);
        self.rpc.connect_to(sim_node::kafka(self.at));
    }
}
