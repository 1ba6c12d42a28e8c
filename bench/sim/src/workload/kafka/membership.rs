//! A member's side of Kafka's classic group protocol: join, sync, heartbeat and leave, in the order that real
//! clients use. The group leader computes a different assignment each time.

use super::member::{GROUP, MemberTask, SESSION};
use super::{REQUEST_TIMEOUT, text, topic_name};
use crate::oracle::{Credentials, PartitionName};
use crate::transport::Dialect;
use crate::transport::kafka::group::{
    GroupProtocol, is_unknown_member, member_names, must_rejoin, read_assignment,
};
use bytes::Bytes;
use flumen_io::IoBackend;
use flumen_kafka::messages::consumer_protocol_assignment::TopicPartition;
use flumen_kafka::messages::*;
use flumen_kafka::{Api, codes};
use std::collections::BTreeMap;
use std::time::Duration;

pub(super) const PROTOCOL: GroupProtocol = GroupProtocol {
    group: GROUP,
    session_timeout: SESSION,
    rebalance_timeout: Duration::from_secs(2),
    request_timeout: REQUEST_TIMEOUT,
    commit_metadata: "read",
};

/// A member's credentials and assignment in one generation.
#[derive(Clone, Debug)]
pub(super) struct Membership {
    pub(super) by: Credentials,
    /// The assigned partitions, each with its next offset once that is known.
    pub(super) owned: BTreeMap<PartitionName, Option<u64>>,
    /// The partitions that the group leader saw when it made the assignment, as text. A static leader that
    /// returns quickly is not asked to assign again, and may have missed new partitions.
    pub(super) seen: Bytes,
}

impl Membership {
    /// The next offset of each partition.
    pub(super) fn offsets(&self) -> Vec<(PartitionName, u64)> {
        self.owned.iter().filter_map(|(name, next)| Some((name.clone(), (*next)?))).collect()
    }
}

impl MemberTask {
    /// Joins or rejoins the group and fetches the assignment.
    pub(super) async fn join(&mut self) {
        self.has_returned = false;
        self.end_membership();
        self.refresh_metadata().await;
        self.find_coordinator().await;
        let is_new = self.own.lock().id.is_empty();
        let instance = self.own.instance.clone();
        let returning = instance.as_deref().filter(|_| is_new);
        self.shared.lock().oracle.groups.membership_request(GROUP, returning);
        let joined = self.request_join().await;
        let now = self.backend.now().0;
        self.shared.lock().event_log.log(now, || {
            let response = joined.as_ref().map(|joined| (joined.error_code, joined.generation_id));
            format!("member {} sent JoinGroup for {GROUP}: {response:?}", self.own.number)
        });
        if let Some((joined, leads)) = self.note_joined(joined, returning) {
            self.own.lock().id = joined.member_id.to_string();
            self.sync(&joined, leads).await;
        }
    }

    /// Passes the outcome of a join to the oracle. On success, returns the response and whether this member
    /// is the group leader.
    fn note_joined(
        &self,
        joined: Option<JoinGroupResponse>,
        returning: Option<&str>,
    ) -> Option<(JoinGroupResponse, bool)> {
        let now = self.backend.now().0;
        let mut sim = self.shared.lock();
        let groups = &mut sim.oracle.groups;
        let Some(joined) = joined else {
            groups.membership_response(GROUP, returning, None);
            groups.membership_response_lost(GROUP);
            return None;
        };
        if joined.error_code != codes::NONE {
            groups.membership_response(GROUP, returning, None);
            if is_unknown_member(joined.error_code) {
                self.own.lock().id.clear();
            }
            sim.stats.count(&format!("joins refused: {}", joined.error_code), 1);
            return None;
        }
        let leads = joined.leader == joined.member_id && !joined.skip_assignment;
        if leads {
            groups.formed(GROUP, joined.generation_id, member_names(&joined), now);
        }
        groups.membership_response(GROUP, returning, Some(joined.generation_id));
        sim.stats.count("joins", 1);
        Some((joined, leads))
    }

    async fn request_join(&mut self) -> Option<JoinGroupResponse> {
        let mut topics: Vec<_> = self.catalog.names.iter().map(|(topic, _)| text(topic)).collect();
        topics.dedup();
        // Put the visible partitions into the subscription, so that a change triggers a rebalance even while
        // the group leader is absent.
        let seen = Some(self.catalog.as_text());
        let subscription = ConsumerProtocolSubscription::default().with_topics(topics).with_user_data(seen);
        let member = self.own.lock().id.clone();
        PROTOCOL.join(&mut self.coordinator, (&member, self.own.instance.as_deref()), &subscription).await
    }

    async fn sync(&mut self, joined: &JoinGroupResponse, leads: bool) {
        let by = Credentials {
            generation: joined.generation_id,
            member: joined.member_id.to_string(),
            instance: self.own.instance.clone(),
        };
        let assignments = if leads { self.assign_partitions(joined) } else { Vec::new() };
        let requested_at = self.backend.now().0;
        let synced = PROTOCOL.sync(&mut self.coordinator, &by, joined, &assignments).await;
        let Some(synced) = synced else { return };
        if synced.error_code != codes::NONE {
            if is_unknown_member(synced.error_code) {
                self.own.lock().id.clear();
            }
            return self.shared.count(&format!("assignments refused: {}", synced.error_code), 1);
        }
        let (partitions, seen) = read_assignment(synced.assignment);
        let now = self.backend.now().0;
        let mut sim = self.shared.lock();
        sim.stats.count("assignments", 1);
        sim.event_log.log(now, || format!("{by:?} of {GROUP} is assigned {partitions:?}"));
        sim.oracle.assigned(GROUP, &by, &partitions, (requested_at, now), SESSION.as_nanos() as u64);
        let owned = partitions.into_iter().map(|name| (name, None)).collect();
        self.own.lock().membership = Some(Membership { by, owned, seen });
    }

    /// Assigns each partition to one member.
    fn assign_partitions(&mut self, joined: &JoinGroupResponse) -> Vec<ConsumerProtocolAssignment> {
        let turn = self.rng.below(joined.members.len() as u64) as usize;
        let share = |place| {
            let is_its = |at: &usize| (at + turn) % joined.members.len() == place;
            let names = self.catalog.names.iter().enumerate().filter(|(at, _)| is_its(at));
            let one = |(_, (topic, number)): (usize, &PartitionName)| {
                TopicPartition::default().with_topic(topic_name(topic)).with_partitions(vec![*number as i32])
            };
            ConsumerProtocolAssignment::default()
                .with_assigned_partitions(names.map(one).collect())
                .with_user_data(Some(self.catalog.as_text()))
        };
        (0..joined.members.len()).map(share).collect()
    }

    /// Sends a heartbeat.
    pub(super) async fn heartbeat(&mut self) {
        let Some(by) = self.own.lock().membership.as_ref().map(|membership| membership.by.clone()) else {
            return;
        };
        let requested_at = self.backend.now().0;
        let response = PROTOCOL.heartbeat(&mut self.coordinator, &by).await;
        let Some(response) = response else { return };
        self.handle_code(&by, response.error_code, requested_at);
    }

    /// Handles the error code of a heartbeat or a commit.
    pub(super) fn handle_code(&mut self, by: &Credentials, code: i16, requested_at: u64) {
        if code == codes::NONE {
            let mut sim = self.shared.lock();
            if std::mem::take(&mut self.has_returned) {
                sim.stats.count("members that a restart did not disturb", 1);
            }
            return sim.oracle.groups.contact(GROUP, by, requested_at);
        }
        if !must_rejoin(code) {
            return;
        }
        self.shared.count(&format!("members told to rejoin: {code}"), 1);
        let now = self.backend.now().0;
        self.shared.lock().oracle.told_to_rejoin(GROUP, by, now);
        self.end_membership();
        if is_unknown_member(code) {
            self.own.lock().id.clear();
        }
    }

    /// Leaves the group, as a client does on close. Static members never leave.
    pub(super) async fn leave(&mut self) {
        if self.own.instance.is_some() {
            return;
        }
        self.end_membership();
        let member = std::mem::take(&mut self.own.lock().id);
        self.shared.lock().oracle.groups.membership_request(GROUP, None);
        let response = PROTOCOL.leave(&mut self.coordinator, &member).await;
        let now = self.backend.now().0;
        let mut sim = self.shared.lock();
        sim.stats.count("members that left", 1);
        let groups = &mut sim.oracle.groups;
        groups.membership_response(GROUP, None, None);
        let single =
            |response: &LeaveGroupResponse| response.members.iter().all(|one| one.error_code == codes::NONE);
        match response {
            None => groups.membership_response_lost(GROUP),
            Some(response) if response.error_code == codes::NONE && single(&response) => {
                groups.left(GROUP, &member, now);
            }
            Some(_) => {}
        }
    }

    /// Every broker coordinates every group, but real clients send FindCoordinator anyway.
    async fn find_coordinator(&mut self) {
        let request = FindCoordinatorRequest::default();
        let request = match self.coordinator.dialect {
            Dialect::Librdkafka => request.with_key(text(GROUP)),
            Dialect::Java => request.with_coordinator_keys(vec![text(GROUP)]),
        };
        let response = self.coordinator.request(Api::FindCoordinator, &request, REQUEST_TIMEOUT).await;
        let response: Option<FindCoordinatorResponse> = response;
        let found = response.is_some_and(|response| {
            response.error_code == codes::NONE
                && response.coordinators.iter().all(|one| one.error_code == codes::NONE)
        });
        self.shared.count("coordinators found", u64::from(found));
    }
}
