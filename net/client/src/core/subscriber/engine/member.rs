//! Consumer group membership: the coordinator assigns the subscriber's partitions. A revoked partition is
//! paused until its offset is committed, so the next owner resumes exactly there. Only the uncommitted
//! records of a member that failed are delivered twice.

use super::{PartId, SubscriberEngine};
use crate::core::backoff::Backoff;
use crate::core::calls::{CallId, OnLoss, Route, is_retriable};
use crate::core::moment::Moment;
use crate::core::routes::Lookup;
use crate::core::subscriber::part::PartitionState;
use crate::core::subscriber::settings::{GroupSettings, SubscriberSettings};
use crate::settings::Settings;
use bytes::Bytes;
use flumen_model::limits::CONSUMER_SESSION_MS;
use flumen_model::{Code, PartitionNumber, Result, ShardId, TopicId};
use flumen_wire::{HeartbeatReply, HeartbeatRequest, decode_reply};
use std::collections::BTreeMap;
use std::time::Duration;
use uuid::Uuid;

const SESSION: Duration = Duration::from_millis(CONSUMER_SESSION_MS as u64);
/// How long a revoked partition waits for its commit.
const REVOKE_TIMEOUT: Duration = Duration::from_secs(10);
const COMMIT_EVERY: Duration = Duration::from_secs(1);
/// The delay after a failed heartbeat.
const HEARTBEAT_RETRY_DELAY: Duration = Duration::from_secs(1);
const LEAVE_EPOCH: i32 = -1;

type Partition = (TopicId, PartitionNumber);

#[derive(Debug, Default)]
pub(super) struct Member {
    pub(super) id: String,
    pub(super) epoch: i32,
    pub(super) topics: Vec<String>,
    owned: BTreeMap<Partition, PartId>,
    /// The revoked partitions among `owned`, each with its deadline.
    revoked: BTreeMap<Partition, Moment>,
    /// The heartbeat in flight and its start time.
    heartbeat: Option<(CallId, Moment)>,
    heartbeat_at: Moment,
    /// After this time, the coordinator may have reassigned the member's partitions.
    session_expires_at: Moment,
    /// The time of the next auto-commit, if that is enabled.
    pub(super) commit_at: Option<Moment>,
    /// A partition was released with uncommitted records, which its next owner reads again.
    pub(super) has_lost_records: bool,
    /// The caller holds a record and has not requested the next one.
    pub(super) is_processing: bool,
}

impl Member {
    pub(super) fn is_routed(&self, found: &Lookup<'_>, number: PartitionNumber) -> bool {
        let Lookup::Known(topic) = found else { return false };
        topic.raft_group(number).is_some() && self.owned.contains_key(&(topic.id, number))
    }

    pub(super) fn deadline(&self) -> Option<Moment> {
        (self.heartbeat.is_none() && self.epoch != LEAVE_EPOCH).then_some(self.heartbeat_at)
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
        let topics = topics.iter().map(|topic| (*topic).to_owned()).collect();
        engine.member = Some(Member {
            id: id.to_string(),
            topics,
            commit_at: auto_commit.then(Moment::default),
            ..Member::default()
        });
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

    /// Checks the session timeout and auto-commits. Must run before another record is returned.
    pub(super) fn check_session(&mut self, now: Moment) {
        let Some(member) = self.member.as_mut().filter(|member| !member.owned.is_empty()) else { return };
        if now >= member.session_expires_at {
            tracing::warn!(
                group = self.settings.name,
                "the consumer group session timed out; the partitions are reassigned to other members"
            );
            (member.epoch, member.heartbeat) = (0, None);
            return self.lose_all(now);
        }
        if !member.is_processing && member.commit_at.is_some_and(|at| at <= now) && self.commits.is_idle() {
            member.commit_at = Some(now.plus(COMMIT_EVERY));
            self.auto_commit(now);
        }
    }

    pub(super) fn run_member(&mut self, now: Moment) {
        self.check_session(now);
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
                (member.epoch, member.session_expires_at) = (reply.epoch, began.plus(SESSION));
                // A blocking member reads this response one call late, and must not lose another call before
                // its next heartbeat.
                member.heartbeat_at = began.plus(Duration::from_millis(reply.again_ms.into()));
                self.apply_assignment(&reply, now);
            }
            Err(error) if matches!(error.code, Code::UnknownMember | Code::FencedMemberEpoch) => {
                tracing::warn!(group = self.settings.name, %error, "this member was removed from its consumer group; rejoining");
                member.epoch = 0;
                self.lose_all(now);
            }
            Err(error) if is_retriable(&error) || self.errors.contains(&error) => {}
            Err(error) => self.errors.push_back(error),
        }
    }

    fn apply_assignment(&mut self, reply: &HeartbeatReply, now: Moment) {
        let Some(mut member) = self.member.take() else { return };
        let each = reply
            .assigned
            .iter()
            .flat_map(|topic| topic.partitions.iter().map(|number| ((topic.id, *number), &topic.name)));
        let mut assigned: BTreeMap<_, _> = each.collect();
        for (partition, id) in &member.owned {
            if assigned.remove(partition).is_none() && !member.revoked.contains_key(partition) {
                member.revoked.insert(*partition, now.plus(REVOKE_TIMEOUT));
                member.commit_at = member.commit_at.and(Some(now));
                self.stop(*id, now);
            }
        }
        // A topic may have been recreated under the same name, so revoked partitions are released first.
        for (partition, name) in assigned.into_iter().filter(|_| member.revoked.is_empty()) {
            let id = self.part_of(name, partition.1, now);
            self.parts[id] =
                PartitionState::new(name.as_str().into(), partition.1, Backoff::new(self.session.settings()));
            self.schedule.schedule(id, now);
            member.owned.insert(partition, id);
            // Other members have committed offsets there since they were fetched.
            (self.committed_offsets, self.fetch_offsets_call) = (None, None);
        }
        self.member = Some(member);
    }

    fn lose_all(&mut self, now: Moment) {
        let Some(member) = &mut self.member else { return };
        member.revoked.clear();
        std::mem::take(&mut member.owned).into_values().for_each(|id| self.release_partition(id, now));
    }

    fn release_partition(&mut self, id: PartId, now: Moment) {
        self.stop(id, now);
        self.commits.forget(id);
        if let (Some(_), Some(member)) = (self.parts[id].first_uncommitted.take(), &mut self.member) {
            member.has_lost_records = true;
        }
        (self.parts[id].route, self.parts[id].position) = (None, None);
    }

    /// Whether a partition is assigned to this subscriber.
    pub(super) fn may_read(&self, id: PartId) -> bool {
        self.member.as_ref().is_none_or(|member| {
            member.owned.iter().any(|(partition, own)| *own == id && !member.revoked.contains_key(partition))
        })
    }
}
