//! Consumer group members. They join, assign partitions, commit and heartbeat, across coordinator changes.
//! Some crash, leave, stop heartbeating, or commit with stale credentials.

use super::context::ClusterContext;
use super::producer::Progress;
use super::{REQUEST_TIMEOUT, TOPIC, sim_node};
use crate::oracle::{Credentials, PartitionName};
use crate::rng::{self, Rng};
use crate::transport::kafka::group::{
    GroupProtocol, is_unknown_member, member_names, must_rejoin, read_assignment,
};
use crate::transport::{Dialect, KafkaClient};
use bytes::Bytes;
use flumen_io::IoBackend;
use flumen_kafka::client::{Decodable, Encodable};
use flumen_kafka::messages::consumer_protocol_assignment::TopicPartition;
use flumen_kafka::messages::offset_fetch_request::OffsetFetchRequestTopic;
use flumen_kafka::messages::*;
use flumen_kafka::{Api, StrBytes, codes};
use std::rc::Rc;
use std::time::Duration;

const GROUP: &str = "workers";
/// The session timeout.
const SESSION: Duration = Duration::from_secs(5);
/// For this long a deposed coordinator may still accept heartbeats that its successor does not know about.
const DEPOSED_COORDINATOR_GRACE: Duration = Duration::from_secs(2);
const PROTOCOL: GroupProtocol = GroupProtocol {
    group: GROUP,
    session_timeout: SESSION,
    rebalance_timeout: Duration::from_secs(3),
    request_timeout: REQUEST_TIMEOUT,
    commit_metadata: "",
};
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(400);
const RETRY_BACKOFF: Duration = Duration::from_millis(50);

/// A member's credentials and assignment in one generation.
struct Membership {
    by: Credentials,
    owned: Vec<PartitionName>,
}

/// A member of the consumer group.
pub(super) struct Member {
    context: Rc<ClusterContext>,
    number: u32,
    /// The `group.instance.id` of a static member.
    instance: Option<String>,
    at: usize,
    rpc: KafkaClient,
    rng: Rng,
    /// The member id from the coordinator; empty before the first join.
    id: String,
    membership: Option<Membership>,
    /// The previous membership, used for stale commits.
    former: Option<Membership>,
    next_heartbeat: u64,
    progress: Rc<Progress>,
}

impl Member {
    /// The second member is static.
    pub(super) fn new(context: &Rc<ClusterContext>, number: u32) -> (Member, Rc<Progress>) {
        let at = number as usize % context.plan.nodes;
        let progress = Rc::new(Progress::default());
        let member = Member {
            context: context.clone(),
            number,
            instance: (number == 1).then(|| "static".to_string()),
            at,
            rpc: context.kafka_client("member", Dialect::Librdkafka, at),
            rng: rng::stream(context.plan.seed, 0x6000 + u64::from(number)),
            id: String::new(),
            membership: None,
            former: None,
            next_heartbeat: 0,
            progress: progress.clone(),
        };
        (member, progress)
    }

    pub(super) async fn run(mut self) {
        // Members stay until verification is done, because one that stops would trigger a rebalance.
        while !self.context.observed.has_violation() {
            // While availability is being checked, no member drops out or delays the others on purpose.
            let is_steady = self.context.is_over() || self.context.plan.is_one_by_one;
            if self.membership.is_none() {
                self.join().await;
            } else if self.now() >= self.next_heartbeat {
                self.heartbeat().await;
            } else {
                let calm = if self.context.plan.has_aggressive_clients { 40 } else { 120 };
                match self.rng.below(calm) {
                    0 if !is_steady => self.die(),
                    1 if !is_steady => self.leave().await,
                    2 if !is_steady => self.stop_heartbeating().await,
                    3..=5 => self.commit_as_former_member().await,
                    6..=40 => self.commit().await,
                    41..=70 => self.fetch_committed().await,
                    _ => {}
                }
            }
            let wait = self.rng.skewed(1, 200);
            self.context.backend.sleep(Duration::from_millis(wait)).await;
        }
    }

    fn now(&self) -> u64 {
        self.context.backend.now().0
    }

    async fn request<A: Decodable>(
        &mut self,
        api: Api,
        request: &impl Encodable,
        within: Duration,
    ) -> Option<A> {
        self.rpc.request(api, request, within).await
    }

    /// Sends FindCoordinator to the current node and connects to the result.
    async fn find_coordinator(&mut self) {
        self.context.backend.sleep(RETRY_BACKOFF).await;
        let request = FindCoordinatorRequest::default().with_key(StrBytes::from_static_str(GROUP));
        let response: Option<FindCoordinatorResponse> =
            self.request(Api::FindCoordinator, &request, REQUEST_TIMEOUT).await;
        let response = response.filter(|response| response.error_code == codes::NONE);
        let is_it = |node: &usize, host: &str| sim_node::ip(*node).to_string() == host;
        let named = response.and_then(|response| {
            (0..self.context.plan.nodes).find(|node| is_it(node, response.host.as_str()))
        });
        self.at = self.context.plan.next_node(self.at, named);
        self.rpc.connect_to(sim_node::kafka(self.at));
    }

    async fn join(&mut self) {
        let returning = self.instance.clone().filter(|_| self.id.is_empty());
        self.context.observed.oracle.borrow_mut().groups.membership_request(GROUP, returning.as_deref());
        let joined = self.request_join().await;
        let now = self.now();
        self.context.log_verbose(|| {
            let response = joined.as_ref().map(|joined| (joined.error_code, joined.generation_id));
            format!("member {} sent JoinGroup to node {}: {response:?}", self.number, self.at + 1)
        });
        let joined = {
            let mut oracle = self.context.observed.oracle.borrow_mut();
            let groups = &mut oracle.groups;
            let good = joined.as_ref().filter(|joined| joined.error_code == codes::NONE);
            if let Some(joined) = good
                && joined.leader == joined.member_id
            {
                groups.formed(GROUP, joined.generation_id, member_names(joined), now);
            }
            groups.membership_response(GROUP, returning.as_deref(), good.map(|joined| joined.generation_id));
            if good.is_none() {
                // A coordinator that is being deposed may have started a rebalance.
                groups.membership_response_lost(GROUP);
            }
            joined
        };
        match joined {
            Some(joined) if joined.error_code == codes::NONE => {
                self.context.count("joins", 1);
                self.id = joined.member_id.to_string();
                self.sync(&joined).await;
            }
            Some(joined) if is_unknown_member(joined.error_code) => self.id.clear(),
            refused => {
                *self.progress.refusal.borrow_mut() =
                    format!("node {}: a join: {:?}", self.at + 1, refused.map(|refused| refused.error_code));
                self.find_coordinator().await;
            }
        }
    }

    async fn request_join(&mut self) -> Option<JoinGroupResponse> {
        let subscription =
            ConsumerProtocolSubscription::default().with_topics(vec![StrBytes::from_static_str(TOPIC)]);
        PROTOCOL.join(&mut self.rpc, (&self.id, self.instance.as_deref()), &subscription).await
    }

    async fn sync(&mut self, joined: &JoinGroupResponse) {
        let by = Credentials {
            generation: joined.generation_id,
            member: joined.member_id.to_string(),
            instance: self.instance.clone(),
        };
        let leads = joined.leader == joined.member_id;
        let assignments = if leads { self.assign_partitions(joined) } else { Vec::new() };
        let requested_at = self.now();
        let synced = PROTOCOL.sync(&mut self.rpc, &by, joined, &assignments).await;
        let code = synced.as_ref().map(|synced| synced.error_code);
        let Some(synced) = synced.filter(|synced| synced.error_code == codes::NONE) else {
            self.context.count(&format!("assignments refused: {code:?}"), 1);
            match code {
                Some(code) if is_unknown_member(code) => self.id.clear(),
                Some(code) if must_rejoin(code) => {}
                _ => self.find_coordinator().await,
            }
            return;
        };
        let (owned, _) = read_assignment(synced.assignment);
        let now = self.now();
        self.context.count("assignments", 1);
        if self.context.plan.sync_with_members {
            self.context.mark_sync_point();
        }
        self.context
            .log_verbose(|| format!("{by:?} of {GROUP} is assigned {owned:?} by node {}", self.at + 1));
        let session = (SESSION - DEPOSED_COORDINATOR_GRACE).as_nanos() as u64;
        self.context.observed.oracle.borrow_mut().assigned(GROUP, &by, &owned, (requested_at, now), session);
        self.membership = Some(Membership { by, owned });
        self.next_heartbeat = 0;
    }

    /// Assigns each partition to one member.
    fn assign_partitions(&mut self, joined: &JoinGroupResponse) -> Vec<ConsumerProtocolAssignment> {
        let count = joined.members.len();
        let turn = self.rng.below(count as u64) as usize;
        let share = |place| {
            let its =
                (0..self.context.plan.partitions).filter(|number| (*number as usize + turn) % count == place);
            let topic = TopicPartition::default()
                .with_topic(sim_node::topic())
                .with_partitions(its.map(|number| number as i32).collect());
            ConsumerProtocolAssignment::default()
                .with_assigned_partitions(vec![topic])
                .with_user_data(Some(Bytes::new()))
        };
        (0..joined.members.len()).map(share).collect()
    }

    /// Sends a heartbeat.
    async fn heartbeat(&mut self) {
        let Some(by) = self.membership.as_ref().map(|membership| membership.by.clone()) else { return };
        let requested_at = self.now();
        let response = PROTOCOL.heartbeat(&mut self.rpc, &by).await;
        self.handle_code(&by, response.map(|response| response.error_code), requested_at).await;
        if self.membership.is_some() {
            self.next_heartbeat = self.context.backend.now().plus(HEARTBEAT_INTERVAL).0;
        }
    }

    /// Handles the error code of a heartbeat or a commit.
    async fn handle_code(&mut self, by: &Credentials, code: Option<i16>, requested_at: u64) {
        match code {
            Some(codes::NONE) => {
                self.progress.acked_at.set(self.now());
                self.progress.is_settled.set(self.context.is_over());
                self.context.observed.oracle.borrow_mut().groups.contact(GROUP, by, requested_at);
            }
            Some(code) if must_rejoin(code) => {
                self.context.count(&format!("members told to rejoin: {code}"), 1);
                self.context.log_verbose(|| format!("node {} tells {by:?} to rejoin: {code}", self.at + 1));
                let now = self.now();
                self.context.observed.oracle.borrow_mut().told_to_rejoin(GROUP, by, now);
                self.end_membership();
                if is_unknown_member(code) {
                    self.id.clear();
                }
            }
            code => {
                *self.progress.refusal.borrow_mut() = format!("node {}: a member: {code:?}", self.at + 1);
                self.find_coordinator().await;
            }
        }
    }

    /// Ends the membership and keeps its credentials for stale commits.
    fn end_membership(&mut self) {
        self.progress.is_settled.set(false);
        if let Some(membership) = self.membership.take() {
            self.former = Some(membership);
        }
    }

    /// Simulates a crash and restart of the client, without LeaveGroup.
    fn die(&mut self) {
        self.context.count("members that died", 1);
        self.end_membership();
        self.id.clear();
    }

    /// Static members never leave.
    async fn leave(&mut self) {
        if self.instance.is_some() {
            return;
        }
        self.end_membership();
        let member = std::mem::take(&mut self.id);
        self.context.observed.oracle.borrow_mut().groups.membership_request(GROUP, None);
        let response = PROTOCOL.leave(&mut self.rpc, &member).await;
        self.context.count("members that left", 1);
        let groups = &mut self.context.observed.oracle.borrow_mut().groups;
        groups.membership_response(GROUP, None, None);
        // A leave is durable only with the next generation: the next coordinator may still know the member
        // and expire it later.
        if response.is_none_or(|response| response.error_code != codes::NONE) {
            groups.membership_response_lost(GROUP);
        }
    }

    async fn stop_heartbeating(&mut self) {
        self.context.count("members that fell silent", 1);
        let wait = self.rng.skewed(100, 2_000);
        self.context.backend.sleep(SESSION + Duration::from_millis(wait)).await;
    }

    /// Commits with the credentials of the previous membership.
    async fn commit_as_former_member(&mut self) {
        let Some(former) = self.former.take() else { return };
        let code = self.commit_as(&former).await;
        self.context.count(&format!("commits of former members: {code:?}"), 1);
        self.former = Some(former);
    }

    async fn commit(&mut self) {
        let Some(membership) = self.membership.take() else { return };
        let requested_at = self.now();
        let code = self.commit_as(&membership).await;
        let by = membership.by.clone();
        let is_idle = membership.owned.is_empty();
        self.membership = Some(membership);
        if !is_idle {
            self.handle_code(&by, code, requested_at).await;
        }
    }

    /// Commits the end offset of each partition of a current or former membership. Returns the error code, if
    /// there was a response.
    async fn commit_as(&mut self, who: &Membership) -> Option<i16> {
        let end = |(_, number): &PartitionName| {
            self.context.observed.oracle.borrow().topics.part(self.context.key(*number)).end
        };
        let offsets: Vec<(PartitionName, u64)> =
            who.owned.iter().map(|name| (name.clone(), end(name))).collect();
        if offsets.is_empty() {
            return None;
        }
        let requested_at = self.now();
        let id = self.context.observed.oracle.borrow_mut().groups.commits(GROUP, &offsets, requested_at);
        let response = PROTOCOL.commit(&mut self.rpc, &who.by, &offsets).await;
        let parts = response?.topics.into_iter().flat_map(|topic| topic.partitions);
        let code = parts.map(|part| part.error_code).find(|code| *code != codes::NONE).unwrap_or(codes::NONE);
        let now = self.now();
        self.context
            .log_verbose(|| format!("{:?} commits {offsets:?} on node {}: {code}", who.by, self.at + 1));
        let mut oracle = self.context.observed.oracle.borrow_mut();
        match code {
            codes::NONE => oracle.committed(GROUP, id, &who.by, requested_at, now),
            code if must_rejoin(code) => oracle.groups.commit_refused(GROUP, id),
            // A coordinator that has since been deposed may have proposed the commit.
            _ => {}
        }
        Some(code)
    }

    /// Fetches the committed offset of one partition, sometimes from a node that may be a former coordinator.
    async fn fetch_committed(&mut self) {
        if !self.context.plan.is_one_by_one && self.rng.one_in(4) {
            self.at = self.rng.below(self.context.plan.nodes as u64) as usize;
            self.rpc.connect_to(sim_node::kafka(self.at));
        }
        let number = self.rng.below(self.context.plan.partitions.into()) as u32;
        let topic = OffsetFetchRequestTopic::default()
            .with_name(sim_node::topic())
            .with_partition_indexes(vec![number as i32]);
        let request =
            OffsetFetchRequest::default().with_group_id(PROTOCOL.id()).with_topics(Some(vec![topic]));
        let requested_at = self.now();
        let response: Option<OffsetFetchResponse> =
            self.request(Api::OffsetFetch, &request, REQUEST_TIMEOUT).await;
        let found = response.and_then(|mut response| {
            let part = response.topics.pop()?.partitions.pop()?;
            (response.error_code == codes::NONE && part.error_code == codes::NONE)
                .then_some(part.committed_offset)
        });
        let Some(found) = found else { return self.find_coordinator().await };
        let window = (requested_at, self.now());
        let found = u64::try_from(found).ok();
        self.context.count("committed offsets fetched by members", 1);
        self.context.observed.oracle.borrow_mut().committed_found(
            GROUP,
            self.context.key(number),
            found,
            window,
        );
    }
}
