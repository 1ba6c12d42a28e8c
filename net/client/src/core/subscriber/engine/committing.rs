//! Keeping positions at the node: one commit after the other, so that none is overtaken by an older one. A commit
//! takes the positions of its own moment; where a seek is still looking for its offset, it waits for that.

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
    /// What the caller knows it by.
    id: CallId,
    positions: Vec<(PartId, Offset)>,
    /// Parts whose sought offset is not known yet.
    missing: Vec<PartId>,
    deadline: Moment,
}

/// A commit that is sent.
#[derive(Debug)]
struct InFlightCommit {
    id: CallId,
    call: CallId,
    changed: Vec<(PartId, Offset)>,
}

/// All commits that have not ended, and those whose end nobody has looked at.
#[derive(Debug, Default)]
pub(super) struct Commits {
    waiting: VecDeque<PendingCommit>,
    sent: Option<InFlightCommit>,
    ended: VecDeque<(CallId, Result<()>)>,
    /// The last one that a member began by itself: nobody looks at its end.
    auto_commit: Option<CallId>,
}

impl Commits {
    pub(super) fn next_ended(&mut self) -> Option<(CallId, Result<()>)> {
        self.ended.pop_front()
    }

    /// A part has found its place.
    pub(super) fn placed(&mut self, part: PartId, offset: Offset) {
        for waiting in &mut self.waiting {
            if let Some(place) = waiting.missing.iter().position(|missing| *missing == part) {
                waiting.missing.remove(place);
                waiting.positions.push((part, offset));
            }
        }
    }

    /// A part has ended: there is no place to wait for.
    pub(super) fn lost(&mut self, part: PartId) {
        self.waiting.iter_mut().for_each(|waiting| waiting.missing.retain(|missing| *missing != part));
    }

    /// Nothing will ever be sent.
    pub(super) fn end_all(&mut self, error: &Error) {
        let ended = self.waiting.drain(..).map(|waiting| (waiting.id, Err(error.clone())));
        self.ended.extend(ended);
    }

    /// When something here must be looked at again.
    pub(super) fn deadline(&self) -> Option<Moment> {
        self.waiting.iter().fold(None, |first, waiting| earlier(first, Some(waiting.deadline)))
    }

    /// A part is another member's now.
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
        // Who came first runs out of time first.
        while let Some(waiting) = self.waiting.pop_front_if(|waiting| now >= waiting.deadline) {
            let error = expired("the positions were not kept in time", None);
            self.ended.push_back((waiting.id, Err(error)));
        }
    }
}

impl SubscriberEngine {
    /// Makes the node keep all positions; none when it keeps them already. A partition that a seek has moved is kept
    /// where the seek leads. [`SubscriberEngine::next_committed`] tells the end. Step afterwards.
    pub fn commit(&mut self, now: Moment) -> Result<Option<CallId>> {
        self.commit_before(&[], now)
    }

    /// The same, but no position goes beyond a record that is `undone`.
    pub fn commit_before(&mut self, undone: &[Record], now: Moment) -> Result<Option<CallId>> {
        if self.settings.name.is_none() {
            let message = "a subscriber without a name has no positions to keep: name it in its settings";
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
        let id = self.session.reserve_call();
        let deadline = now.plus(self.session.settings().delivery_timeout);
        self.commits.waiting.push_back(PendingCommit { id, positions, missing, deadline });
        self.send_commits(now);
        Ok(Some(id))
    }

    pub(super) fn auto_commit(&mut self, now: Moment) {
        self.commits.ended.retain(|(id, _)| Some(*id) != self.commits.auto_commit);
        self.commits.auto_commit = self.commit(now).ok().flatten();
    }

    /// A commit that has ended.
    pub fn next_committed(&mut self) -> Option<(CallId, Result<()>)> {
        self.commits.next_ended()
    }

    /// Sends the next commit when nothing keeps it.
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

    /// Takes the answer to a call if it is a commit's.
    pub(super) fn on_commit_response(&mut self, call: CallId, result: Result<Bytes>, now: Moment) {
        let Some(InFlightCommit { id, changed, .. }) = self.commits.sent.take_if(|sent| sent.call == call)
        else {
            return;
        };
        let result = result.and_then(|body| decode_reply::<CommitPositionsRequest>(&body)).map(drop);
        if let Err(error) = &result {
            tracing::warn!(subscription = self.settings.name, %error, "positions are not kept");
        }
        for (part, offset) in changed {
            // What the node keeps after a failure is not known.
            self.parts[part].committed = result.is_ok().then_some(offset);
        }
        self.commits.ended.push_back((id, result));
        self.send_commits(now);
    }
}
