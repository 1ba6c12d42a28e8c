//! Offset commits. They are sent one at a time, so an older commit never overwrites a newer one. A commit
//! captures the positions at the time of the call, and waits for any seek that is still resolving its offset.

use super::assignment::not_assigned;
use super::{PartId, SubscriberEngine};
use crate::core::calls::{CallId, OnLoss, Route, expired};
use crate::core::moment::{Moment, earlier};
use crate::record::Record;
use bytes::Bytes;
use flumen_model::{Code, Error, Offset, PartitionNumber, Result, ShardId};
use flumen_wire::*;
use std::collections::VecDeque;
use std::time::Duration;

const AUTO_COMMIT_INTERVAL: Duration = Duration::from_secs(1);

/// A commit that is not sent yet.
#[derive(Debug)]
struct PendingCommit {
    /// The id that the caller received; `None` for an auto-commit.
    id: Option<CallId>,
    positions: Vec<(PartId, Offset)>,
    /// Partitions whose seek has not resolved its offset yet.
    missing: Vec<PartId>,
    deadline: Moment,
}

/// A commit that awaits its response.
#[derive(Debug)]
struct InFlightCommit {
    id: Option<CallId>,
    call: CallId,
    changed: Vec<(PartId, Offset)>,
}

/// The pending commits, and the results that have not been collected.
#[derive(Debug, Default)]
pub(super) struct Commits {
    waiting: VecDeque<PendingCommit>,
    sent: Option<InFlightCommit>,
    ended: VecDeque<(CallId, Result<()>)>,
    /// The time of the next auto-commit, if that is enabled.
    auto_commit_at: Option<Moment>,
    /// The caller holds a record and has not requested the next one.
    pub(super) is_processing: bool,
    /// Records were returned since the latest auto-commit.
    has_progress: bool,
    /// A partition was lost with uncommitted records. The caller's next commit fails with this.
    pub(super) loss: Option<Error>,
}

impl Commits {
    pub(super) fn is_automatic(&self) -> bool {
        self.auto_commit_at.is_some()
    }

    pub(super) fn advance_auto_commit(&mut self, now: Moment) {
        self.auto_commit_at = self.auto_commit_at.and(Some(now));
    }

    fn auto_commit_time(&self) -> Option<Moment> {
        self.auto_commit_at.filter(|_| !self.is_processing && self.is_idle())
    }

    pub(super) fn on_record(&mut self) {
        self.is_processing = true;
        self.has_progress = true;
        if self.is_automatic() {
            // The caller's next commit may be days later, at its exit.
            self.loss = None;
        }
    }

    fn end(&mut self, id: Option<CallId>, result: Result<()>) {
        if let Some(id) = id {
            self.ended.push_back((id, self.loss.take().map_or(result, Err)));
        }
    }

    pub(super) fn next_ended(&mut self) -> Option<(CallId, Result<()>)> {
        self.ended.pop_front()
    }

    /// Records that a partition's seek has resolved.
    pub(super) fn seek_resolved(&mut self, part: PartId, offset: Offset) {
        for waiting in &mut self.waiting {
            if let Some(place) = waiting.missing.iter().position(|missing| *missing == part) {
                waiting.missing.remove(place);
                waiting.positions.push((part, offset));
            }
        }
    }

    /// Stops waiting for a partition that has stopped.
    pub(super) fn lost(&mut self, part: PartId) {
        self.waiting.iter_mut().for_each(|waiting| waiting.missing.retain(|missing| *missing != part));
    }

    /// Fails all unsent commits.
    pub(super) fn end_all(&mut self, error: &Error) {
        std::mem::take(&mut self.waiting)
            .into_iter()
            .for_each(|waiting| self.end(waiting.id, Err(error.clone())));
    }

    /// The earliest deadline of an unsent commit, or the time of the next auto-commit.
    pub(super) fn deadline(&self) -> Option<Moment> {
        let auto_commit = self.auto_commit_time().filter(|_| self.has_progress);
        self.waiting.iter().fold(auto_commit, |first, waiting| earlier(first, Some(waiting.deadline)))
    }

    /// Removes a partition that was assigned to another member.
    pub(super) fn forget(&mut self, part: PartId) {
        let waiting = self.waiting.iter_mut().map(|waiting| &mut waiting.positions);
        waiting
            .chain(self.sent.iter_mut().map(|sent| &mut sent.changed))
            .for_each(|all| all.retain(|(id, _)| *id != part));
    }

    pub(super) fn includes(&self, part: PartId) -> bool {
        let waiting = self.waiting.iter().map(|waiting| &waiting.positions);
        waiting.chain(self.sent.iter().map(|sent| &sent.changed)).flatten().any(|(id, _)| *id == part)
    }

    pub(super) fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.sent.is_none()
    }

    fn expire(&mut self, now: Moment) {
        // Deadlines are in queue order.
        while let Some(waiting) = self.waiting.pop_front_if(|waiting| now >= waiting.deadline) {
            let error = expired("the offset commit timed out", None);
            self.end(waiting.id, Err(error));
        }
    }
}

impl SubscriberEngine {
    /// Commits about once a second, as [`crate::GroupSettings::auto_commit`] describes.
    pub fn enable_auto_commit(&mut self) -> Result<()> {
        self.check_named()?;
        self.commits.auto_commit_at.get_or_insert_default();
        Ok(())
    }

    /// Commits all positions; returns `None` if they are already committed. After a seek, the seek's target
    /// is committed. [`SubscriberEngine::next_committed`] returns the result. Call `step` afterwards.
    ///
    /// The result is `UnknownMember` if a member has lost a partition with uncommitted records. The others
    /// are still committed.
    pub fn commit(&mut self, now: Moment) -> Result<Option<CallId>> {
        self.commit_before(&[], now)
    }

    /// Like [`SubscriberEngine::commit`], but commits no offset beyond a record in `undone`.
    pub fn commit_before(&mut self, undone: &[Record], now: Moment) -> Result<Option<CallId>> {
        self.check_named()?;
        let id = self.session.reserve_call();
        Ok(self.commit_positions(Some(id), undone, now).then_some(id))
    }

    /// Like [`SubscriberEngine::commit`], for the next offset to read in one partition. It may join an unsent
    /// commit, and then returns that one's id.
    pub fn commit_offset(
        &mut self,
        topic: &str,
        number: PartitionNumber,
        offset: Offset,
        now: Moment,
    ) -> Result<CallId> {
        self.check_named()?;
        let part = match self.find(topic, number).filter(|id| self.parts[*id].is_assigned) {
            Some(part) if self.parts[part].route.is_some() => part,
            None if !self.is_pending(topic) => {
                return Err(self.commits.loss.take().unwrap_or_else(|| not_assigned(topic, number)));
            }
            _ => {
                let message = format!(
                    "partition {topic}/{number} is not known yet; wait until the subscriber is ready"
                );
                return Err(Error::new(Code::NotReady, message));
            }
        };
        self.session.resume();
        let deadline = now.plus(self.session.settings().delivery_timeout);
        let empty = PendingCommit { id: None, positions: Vec::new(), missing: Vec::new(), deadline };
        let mut commit = self.commits.waiting.pop_back().unwrap_or(empty);
        commit.missing.retain(|missing| *missing != part);
        commit.positions.retain(|(other, _)| *other != part);
        commit.positions.push((part, offset));
        let id = *commit.id.get_or_insert_with(|| self.session.reserve_call());
        self.commits.waiting.push_back(commit);
        self.send_commits(now);
        Ok(id)
    }

    fn check_named(&self) -> Result<()> {
        if self.settings.name.is_none() {
            let message = "a subscriber without a name cannot commit offsets; set the name in its settings";
            return Err(Error::new(Code::InvalidRequest, message));
        }
        Ok(())
    }

    /// Returns false if there is nothing to commit or report.
    fn commit_positions(&mut self, id: Option<CallId>, undone: &[Record], now: Moment) -> bool {
        let mut positions = Vec::new();
        let mut missing = Vec::new();
        for (id, part) in self.parts.iter().enumerate() {
            match (part.position, part.route) {
                _ if part.is_seeking() => missing.push(id),
                (Some(offset), Some(_)) => positions.push((id, offset)),
                _ => {}
            }
        }
        for (id, offset) in &mut positions {
            let part = &self.parts[*id];
            let own =
                undone.iter().filter(|record| record.partition == part.number && record.topic == part.topic);
            *offset = own.map(|record| record.offset).fold(*offset, Offset::min);
        }
        let is_committed = |(id, offset): &(PartId, Offset)| self.parts[*id].committed == Some(*offset);
        let is_idle = self.commits.is_idle() && self.commits.loss.is_none();
        if is_idle && missing.is_empty() && positions.iter().all(is_committed) {
            return false;
        }
        self.session.resume();
        let deadline = now.plus(self.session.settings().delivery_timeout);
        self.commits.waiting.push_back(PendingCommit { id, positions, missing, deadline });
        self.send_commits(now);
        true
    }

    /// Drops the commits that the next one supersedes. They get no result.
    pub(crate) fn drop_unsent_commits(&mut self) {
        let is_former = |(id, _): &(PartId, Offset)| !self.parts[*id].is_assigned;
        self.commits.waiting.retain(|waiting| waiting.positions.iter().any(is_former));
    }

    pub(super) fn auto_commit(&mut self, now: Moment) {
        self.commits.auto_commit_at = Some(now.plus(AUTO_COMMIT_INTERVAL));
        self.commits.has_progress = false;
        self.commit_positions(None, &[], now);
    }

    pub(super) fn auto_commit_if_due(&mut self, now: Moment) {
        if self.commits.auto_commit_time().is_some_and(|at| at <= now) {
            self.auto_commit(now);
        }
    }

    /// The result of a completed commit.
    pub fn next_committed(&mut self) -> Option<(CallId, Result<()>)> {
        self.commits.next_ended()
    }

    /// Sends the next commit, unless one is in flight or it waits for a seek.
    pub(super) fn send_commits(&mut self, now: Moment) {
        self.commits.expire(now);
        while self.commits.sent.is_none()
            && let Some(PendingCommit { id, positions, .. }) =
                self.commits.waiting.pop_front_if(|waiting| waiting.missing.is_empty())
        {
            self.send_commit(id, positions, now);
        }
    }

    fn send_commit(&mut self, id: Option<CallId>, wanted: Vec<(PartId, Offset)>, now: Moment) {
        let mut changed = Vec::new();
        let mut positions = Vec::new();
        for (part_id, offset) in wanted {
            let part = &self.parts[part_id];
            let Some((_, raft_group)) = part.route.filter(|_| part.committed != Some(offset)) else {
                continue;
            };
            changed.push((part_id, offset));
            let leader_epoch = part.leader_epoch;
            positions.push(OffsetCommit { group: raft_group, offset, leader_epoch, metadata: String::new() });
        }
        if changed.is_empty() {
            return self.commits.end(id, Ok(()));
        }
        let subscription = self.settings.name.clone().expect("only a named subscriber commits");
        let route = Route::Shard(ShardId(0));
        let call = match &self.member {
            None => {
                self.session.call(CommitOffsetsRequest { subscription, positions }, route, OnLoss::Retry, now)
            }
            Some(member) => {
                let request = CommitAsMemberRequest {
                    subscription,
                    member: member.id.clone(),
                    epoch: member.epoch,
                    positions,
                };
                self.session.call(request, route, OnLoss::Retry, now)
            }
        };
        self.commits.sent = Some(InFlightCommit { id, call, changed });
    }

    /// Handles the result of a call if it is a commit.
    pub(super) fn on_commit_response(&mut self, call: CallId, result: Result<Bytes>, now: Moment) {
        let Some(InFlightCommit { id, changed, .. }) = self.commits.sent.take_if(|sent| sent.call == call)
        else {
            return;
        };
        let result = result.and_then(|body| decode_reply::<CommitOffsetsRequest>(&body)).map(drop);
        if let Err(error) = &result {
            tracing::warn!(subscription = self.settings.name, %error, "failed to commit offsets");
        }
        for (part, offset) in changed {
            match result {
                Ok(()) => self.parts[part].set_committed(offset),
                // The committed offset is unknown now.
                Err(_) => self.parts[part].committed = None,
            }
        }
        self.commits.end(id, result);
        self.send_commits(now);
    }
}
