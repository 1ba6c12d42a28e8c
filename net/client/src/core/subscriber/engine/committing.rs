//! Offset commits. They are sent one at a time, so an older commit never overwrites a newer one. A commit
//! captures the positions at the time of the call, and waits for any seek that is still resolving its offset.

use super::{PartId, SubscriberEngine};
use crate::core::calls::{CallId, OnLoss, Route, expired};
use crate::core::moment::{Moment, earlier};
use crate::record::Record;
use bytes::Bytes;
use flumen_model::{Code, Error, Offset, Result, ShardId};
use flumen_wire::*;
use std::collections::VecDeque;

/// A commit that is not sent yet.
#[derive(Debug)]
struct PendingCommit {
    /// The id that the caller received.
    id: CallId,
    positions: Vec<(PartId, Offset)>,
    /// Partitions whose seek has not resolved its offset yet.
    missing: Vec<PartId>,
    deadline: Moment,
}

/// A commit that awaits its response.
#[derive(Debug)]
struct InFlightCommit {
    id: CallId,
    call: CallId,
    changed: Vec<(PartId, Offset)>,
}

/// The pending commits, and the results that have not been collected.
#[derive(Debug, Default)]
pub(super) struct Commits {
    waiting: VecDeque<PendingCommit>,
    sent: Option<InFlightCommit>,
    ended: VecDeque<(CallId, Result<()>)>,
    /// The latest auto-commit, whose result the caller never collects.
    auto_commit: Option<CallId>,
}

impl Commits {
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
        let ended = self.waiting.drain(..).map(|waiting| (waiting.id, Err(error.clone())));
        self.ended.extend(ended);
    }

    /// The earliest deadline of an unsent commit.
    pub(super) fn deadline(&self) -> Option<Moment> {
        self.waiting.iter().fold(None, |first, waiting| earlier(first, Some(waiting.deadline)))
    }

    /// Removes a partition that was assigned to another member.
    pub(super) fn forget(&mut self, part: PartId) {
        let waiting = self.waiting.iter_mut().map(|waiting| &mut waiting.positions);
        waiting
            .chain(self.sent.iter_mut().map(|sent| &mut sent.changed))
            .for_each(|all| all.retain(|(id, _)| *id != part));
    }

    pub(super) fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.sent.is_none()
    }

    fn expire(&mut self, now: Moment) {
        // Deadlines are in queue order.
        while let Some(waiting) = self.waiting.pop_front_if(|waiting| now >= waiting.deadline) {
            let error = expired("the offset commit timed out", None);
            self.ended.push_back((waiting.id, Err(error)));
        }
    }
}

impl SubscriberEngine {
    /// Commits all positions; returns `None` if they are already committed. After a seek, the seek's target
    /// is committed. [`SubscriberEngine::next_committed`] returns the result. Call `step` afterwards.
    pub fn commit(&mut self, now: Moment) -> Result<Option<CallId>> {
        self.commit_before(&[], now)
    }

    /// Like [`SubscriberEngine::commit`], but commits no offset beyond a record in `undone`.
    pub fn commit_before(&mut self, undone: &[Record], now: Moment) -> Result<Option<CallId>> {
        if self.settings.name.is_none() {
            let message = "a subscriber without a name cannot commit offsets; set the name in its settings";
            return Err(Error::new(Code::InvalidRequest, message));
        }
        let (mut positions, mut missing) = (Vec::new(), Vec::new());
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
        if self.commits.is_idle() && missing.is_empty() && positions.iter().all(is_committed) {
            return Ok(None);
        }
        self.session.resume();
        let id = self.session.reserve_call();
        let deadline = now.plus(self.session.settings().delivery_timeout);
        self.commits.waiting.push_back(PendingCommit { id, positions, missing, deadline });
        self.send_commits(now);
        Ok(Some(id))
    }

    /// Drops the commits that the next one supersedes. They get no result.
    pub(crate) fn drop_unsent_commits(&mut self) {
        self.commits.waiting.clear();
    }

    pub(super) fn auto_commit(&mut self, now: Moment) {
        self.commits.ended.retain(|(id, _)| Some(*id) != self.commits.auto_commit);
        self.commits.auto_commit = self.commit(now).ok().flatten();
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

    fn send_commit(&mut self, id: CallId, wanted: Vec<(PartId, Offset)>, now: Moment) {
        let (mut changed, mut positions) = (Vec::new(), Vec::new());
        for (part_id, offset) in wanted {
            let part = &self.parts[part_id];
            let Some((_, raft_group)) = part.route.filter(|_| part.committed != Some(offset)) else {
                continue;
            };
            changed.push((part_id, offset));
            let leader_epoch = part.leader_epoch;
            positions.push(Position { group: raft_group, offset, leader_epoch, metadata: String::new() });
        }
        if changed.is_empty() {
            return self.commits.ended.push_back((id, Ok(())));
        }
        let subscription = self.settings.name.clone().expect("only a named subscriber commits");
        let route = Route::Shard(ShardId(0));
        let call = match &self.member {
            None => self.session.call(
                CommitPositionsRequest { subscription, positions },
                route,
                OnLoss::Retry,
                now,
            ),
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
        let result = result.and_then(|body| decode_reply::<CommitPositionsRequest>(&body)).map(drop);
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
        self.commits.ended.push_back((id, result));
        self.send_commits(now);
    }
}
