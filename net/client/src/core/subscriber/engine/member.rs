//! Consumer group membership: the coordinator assigns the subscriber's partitions. A revoked partition is
//! paused until its offset is committed, so the next owner resumes exactly there. Only the uncommitted
//! records of a member that failed are delivered twice.

use super::{PartId, SubscriberEngine};
use crate::core::calls::{CallId, OnLoss, Route, is_retriable};
use crate::core::moment::Moment;
use crate::core::routes::Lookup;
use crate::core::subscriber::events::EventKind;
use crate::core::subscriber::part::PartitionState;
use crate::core::subscriber::settings::{GroupSettings, SubscriberSettings};
use crate::settings::Settings;
use bytes::Bytes;
use flumen_model::limits::CONSUMER_SESSION_MS;
use flumen_model::{Code, Error, PartitionNumber, Result, ShardId, TopicId};
use flumen_wire::{HeartbeatReply, HeartbeatRequest, decode_reply};
use std::collections::BTreeMap;
use std::time::Duration;
use uuid::Uuid;

const SESSION: Duration = Duration::from_millis(CONSUMER_SESSION_MS as u64);
/// How long a revoked partition waits for its commit.
const REVOKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The delay after a failed heartbeat.
const HEARTBEAT_RETRY_DELAY: Duration = Duration::from_secs(1);
const LEAVE_EPOCH: i32 = -1;

type Partition = (TopicId, PartitionNumber);

#[derive(Debug, Default)]
pub(super) struct Member {
    pub(super) id: String,
    pub(super) epoch: i32,
    topics: Vec<String>,
    /// The topics have changed since the latest heartbeat was sent.
    has_new_topics: bool,
    /// The coordinator has responded to a heartbeat with the current topics.
    are_topics_confirmed: bool,
    owned: BTreeMap<Partition, PartId>,
    /// The revoked partitions among `owned`, each with its deadline.
    revoked: BTreeMap<Partition, Moment>,
    /// The heartbeat in flight and its start time.
    heartbeat: Option<(CallId, Moment)>,
    heartbeat_at: Moment,
    /// After this time, the coordinator may have reassigned the member's partitions.
    session_expires_at: Moment,
    /// A partition was released with uncommitted records, which its next owner reads again.
    pub(super) has_lost_records: bool,
}

impl Member {
    pub(super) fn reads(&self, topic: &str) -> bool {
        self.topics.iter().any(|name| name == topic)
    }

    /// Returns false if the member has the topic already.
    pub(super) fn add_topic(&mut self, topic: &str) -> bool {
        let is_new = !self.reads(topic);
        if is_new {
            self.topics.push(topic.to_owned());
            self.has_new_topics = true;
            self.are_topics_confirmed = false;
        }
        is_new
    }

    pub(super) fn is_assigned(&self) -> bool {
        self.are_topics_confirmed && !self.owned.is_empty() && self.revoked.is_empty()
    }

    pub(super) fn is_routed(&self, found: &Lookup<'_>, number: PartitionNumber) -> bool {
        let Lookup::Known(topic) = found else { return false };
        topic.raft_group(number).is_some() && self.owned.contains_key(&(topic.id, number))
    }

    pub(super) fn deadline(&self) -> Option<Moment> {
        // A member cannot join without a topic.
        let is_active = self.epoch > 0 || (self.epoch == 0 && !self.topics.is_empty());
        let at = if self.has_new_topics { Moment::default() } else { self.heartbeat_at };
        (self.heartbeat.is_none() && is_active).then_some(at)
    }
}

impl SubscriberEngine {
    /// A consumer group member that reads `topics`. Its `id` must be unique.
    pub fn member(
        settings: Settings,
        (name, id): (&str, Uuid),
        topics: &[&str],
        group: &GroupSettings,
    ) -> Result<SubscriberEngine> {
        let GroupSettings { start, out_of_range, auto_commit } = *group;
        let mut engine = SubscriberEngine::new(
            settings,
            SubscriberSettings { start, out_of_range, ..Default::default() },
        )?;
        // As with Kafka's clients, any name is valid.
        engine.settings.name = Some(name.to_owned());
        engine.member = Some(Member { id: id.to_string(), ..Member::default() });
        topics.iter().for_each(|topic| engine.add_topic(topic));
        if auto_commit {
            engine.enable_auto_commit()?;
        }
        Ok(engine)
    }

    /// Leaves the consumer group, if any, without committing. Call `step` afterwards.
    pub fn leave(&mut self, now: Moment) {
        let Some(member) = self.member.as_mut().filter(|member| member.epoch != LEAVE_EPOCH) else { return };
        member.epoch = LEAVE_EPOCH;
        self.lose_all(now);
        self.heartbeat(now);
    }

    /// Whether a member has a heartbeat or commit to send or receive. It then needs steps even while records
    /// are buffered.
    pub fn is_due(&self, now: Moment) -> bool {
        self.member.as_ref().is_some_and(|member| {
            member.heartbeat.is_some()
                || member.deadline().is_some_and(|at| at <= now)
                || !self.commits.is_idle()
        })
    }

    /// Checks the session timeout. Must run before another record is returned.
    pub(super) fn check_session(&mut self, now: Moment) {
        let Some(member) = self.member.as_mut().filter(|member| !member.owned.is_empty()) else { return };
        if now >= member.session_expires_at {
            tracing::warn!(
                group = self.settings.name,
                "the consumer group session timed out; the partitions are reassigned to other members"
            );
            member.epoch = 0;
            member.heartbeat = None;
            self.lose_all(now);
        }
    }

    pub(super) fn run_member(&mut self, now: Moment) {
        let Some(member) = &mut self.member else { return };
        let is_committed = |part: &PartitionState| {
            part.route.is_none() || part.position.is_none_or(|at| part.committed == Some(at))
        };
        let over = member.revoked.extract_if(.., |partition, until| {
            now >= *until || is_committed(&self.parts[member.owned[partition]])
        });
        let over: Vec<_> = over.map(|(partition, _)| partition).collect();
        let parts: Vec<_> = over.iter().filter_map(|partition| member.owned.remove(partition)).collect();
        let is_due = member.deadline().is_some_and(|at| at <= now || !over.is_empty());
        parts.into_iter().for_each(|id| self.release_partition(id, now));
        if is_due {
            self.heartbeat(now);
        }
    }

    fn heartbeat(&mut self, now: Moment) {
        let Some(member) = &mut self.member else { return };
        member.has_new_topics = false;
        let request = HeartbeatRequest {
            subscription: self.settings.name.clone().unwrap_or_default(),
            member: member.id.clone(),
            epoch: member.epoch,
            client_id: self.session.settings().client_id.clone(),
            topics: member.topics.clone(),
            owned: member.owned.keys().copied().collect(),
        };
        member.heartbeat =
            Some((self.session.call(request, Route::Shard(ShardId(0)), OnLoss::Retry, now), now));
    }

    /// Handles the result of a call if it is the heartbeat.
    pub(super) fn on_heartbeat_response(&mut self, call: CallId, result: &Result<Bytes>, now: Moment) {
        let Some(member) = &mut self.member else { return };
        let Some((_, began)) = member.heartbeat.take_if(|(heartbeat, _)| *heartbeat == call) else { return };
        member.heartbeat_at = now.plus(HEARTBEAT_RETRY_DELAY);
        match result.clone().and_then(|body| decode_reply::<HeartbeatRequest>(&body)) {
            _ if member.epoch == LEAVE_EPOCH => {}
            Ok(reply) => {
                member.epoch = reply.epoch;
                member.session_expires_at = began.plus(SESSION);
                // A blocking member reads this response one call late, and must not lose another call before
                // its next heartbeat.
                member.heartbeat_at = began.plus(Duration::from_millis(reply.again_ms.into()));
                member.are_topics_confirmed = !member.has_new_topics;
                self.apply_assignment(&reply, now);
            }
            Err(error) if matches!(error.code, Code::UnknownMember | Code::FencedMemberEpoch) => {
                tracing::warn!(
                    group = self.settings.name,
                    %error,
                    "this member was removed from its consumer group; rejoining"
                );
                member.epoch = 0;
                self.lose_all(now);
            }
            Err(error) if is_retriable(&error) || self.errors.contains(&error) => {}
            Err(error) => self.errors.push_back(error),
        }
    }

    fn apply_assignment(&mut self, reply: &HeartbeatReply, now: Moment) {
        let Some(member) = &self.member else { return };
        let topics = reply.assigned.iter().filter(|topic| member.reads(&topic.name));
        let each =
            topics.flat_map(|topic| topic.partitions.iter().map(|number| ((topic.id, *number), &topic.name)));
        let mut assigned: BTreeMap<_, _> = each.collect();
        self.revoke(|partition, _| assigned.remove(partition).is_none(), now);
        // A topic may have been recreated under the same name, so revoked partitions are released first.
        if self.member.as_ref().is_some_and(|member| !member.revoked.is_empty()) {
            return;
        }
        for (partition, name) in assigned {
            let id = self.assign(name, partition.1, now);
            self.pending_topics.retain(|pending| **pending != **name);
            if let Some(member) = &mut self.member {
                member.owned.insert(partition, id);
            }
        }
    }

    pub(super) fn leave_topic(&mut self, topic: &str, now: Moment) {
        let Some(member) = &mut self.member else { return };
        member.topics.retain(|name| name != topic);
        member.has_new_topics = true;
        self.revoke(|_, name| name == topic, now);
    }

    /// Stops the partitions that `is_revoked` selects by id and topic name. They are released after their
    /// commit.
    fn revoke(&mut self, mut is_revoked: impl FnMut(&Partition, &str) -> bool, now: Moment) {
        let Some(mut member) = self.member.take() else { return };
        for (partition, id) in &member.owned {
            if is_revoked(partition, &self.parts[*id].topic) && !member.revoked.contains_key(partition) {
                member.revoked.insert(*partition, now.plus(REVOKE_TIMEOUT));
                self.commits.advance_auto_commit(now);
                self.events.push(*id, EventKind::Revoked);
                self.stop(*id, now);
            }
        }
        self.member = Some(member);
    }

    fn lose_all(&mut self, now: Moment) {
        let Some(member) = &mut self.member else { return };
        member.revoked.clear();
        if member.epoch != LEAVE_EPOCH {
            member.owned.values().for_each(|id| self.events.push(*id, EventKind::Lost));
        }
        std::mem::take(&mut member.owned).into_values().for_each(|id| self.release_partition(id, now));
    }

    fn release_partition(&mut self, id: PartId, now: Moment) {
        self.stop(id, now);
        self.commits.forget(id);
        let part = &mut self.parts[id];
        if let (Some(offset), Some(member)) = (part.first_uncommitted, &mut self.member) {
            member.has_lost_records = true;
            // The records of a deleted topic have no next owner.
            if part.route.is_some() {
                let message = format!(
                    "failed to commit partition {}/{}: this member has lost it, and its next owner reads \
                     again from offset {offset}; poll and commit more often",
                    part.topic, part.number
                );
                self.commits.loss = Some(Error::new(Code::UnknownMember, message));
                self.events.push(id, EventKind::Lost);
            }
        }
        part.unassign();
        part.route = None;
    }

    /// Whether a partition is assigned to this subscriber.
    pub(super) fn may_read(&self, id: PartId) -> bool {
        let is_revoked =
            |member: &Member| member.revoked.keys().any(|partition| member.owned[partition] == id);
        self.parts[id].is_assigned && !self.member.as_ref().is_some_and(is_revoked)
    }
}
