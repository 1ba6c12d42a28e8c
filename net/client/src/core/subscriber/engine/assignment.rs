//! The partitions that a subscriber reads, and its application's control over them: seek, pause and
//! unsubscribe.

use super::{PartId, SubscriberEngine};
use crate::core::backoff::Backoff;
use crate::core::moment::Moment;
use crate::core::subscriber::events::{EventKind, PartitionEvent};
use crate::core::subscriber::part::{PartitionState, Phase};
use crate::core::subscriber::settings::Start;
use flumen_model::{Code, Error, Offset, PartitionNumber, Result};
use std::sync::Arc;

/// A partition that a subscriber reads.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AssignedPartition {
    /// The topic.
    pub topic: Arc<str>,
    /// The partition.
    pub partition: PartitionNumber,
    /// The next offset to read, once it is known.
    pub position: Option<Offset>,
    /// Whether the application has paused it.
    pub is_paused: bool,
}

/// What the application has requested for a partition before its topic's first assignment.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct DeferredRequest {
    seek: Option<Start>,
    is_paused: Option<bool>,
}

impl SubscriberEngine {
    /// Starts to read a partition, unless the subscriber has it already.
    pub(super) fn assign(&mut self, topic: &str, number: PartitionNumber, now: Moment) -> PartId {
        let known = self.find(topic, number);
        if let Some(id) = known.filter(|id| self.parts[*id].is_assigned) {
            return id;
        }
        let mut part = PartitionState::new(topic.into(), number, Backoff::new(self.session.settings()));
        part.is_paused = self.paused_topics.contains(topic);
        // Commits and a member's events still refer to a former partition by its index.
        let is_free =
            |part: &PartitionState| !part.is_assigned && self.member.is_none() && self.commits.is_idle();
        let id = known.or_else(|| self.parts.iter().position(is_free)).unwrap_or(self.parts.len());
        match self.parts.get_mut(id) {
            Some(former) => *former = part,
            None => self.parts.push(part),
        }
        if self.member.is_some() || self.has_unsubscribed {
            // Offsets may have been committed there since they were fetched.
            self.committed_offsets = None;
            self.fetch_offsets_call = None;
        }
        self.events.push(id, EventKind::Assigned);
        self.schedule.schedule(id, now);
        id
    }

    /// Stops reading a topic, or one of its partitions. Call `step` afterwards.
    pub fn remove(&mut self, topic: &str, number: Option<PartitionNumber>, now: Moment) -> Result<()> {
        if number.is_some() && (self.member.is_some() || self.has_whole(topic)) {
            let message = format!(
                "the subscription is for all of {topic}; unsubscribe from the topic, or pause the partition"
            );
            return Err(Error::new(Code::InvalidRequest, message));
        }
        if number.is_none() {
            self.pending_topics.retain(|name| **name != *topic);
            self.deferred.retain(|(name, _), _| **name != *topic);
            self.whole_topics.remove(topic);
            self.paused_topics.remove(topic);
        }
        if self.member.is_some() {
            self.leave_topic(topic, now);
            return Ok(());
        }
        if self.commits.is_automatic() {
            self.auto_commit(now);
        }
        for id in self.parts_of(topic) {
            if number.is_none_or(|number| number == self.parts[id].number) {
                self.stop(id, now);
                self.parts[id].unassign();
                self.has_unsubscribed = true;
                self.events.forget(id);
                self.gaps.remove(&id);
            }
        }
        Ok(())
    }

    fn has_whole(&self, topic: &str) -> bool {
        self.is_pending(topic)
            || self.whole_topics.contains_key(topic)
            || self.member.as_ref().is_some_and(|member| member.reads(topic))
    }

    pub(super) fn is_pending(&self, topic: &str) -> bool {
        self.pending_topics.iter().any(|name| **name == *topic)
    }

    fn parts_of(&self, topic: &str) -> Vec<PartId> {
        (0..self.parts.len()).filter(|id| *self.parts[*id].topic == *topic && self.may_read(*id)).collect()
    }

    /// An assigned partition; `None` before its topic's first assignment.
    fn assigned(&self, topic: &str, number: PartitionNumber) -> Result<Option<PartId>> {
        match self.find(topic, number).filter(|id| self.may_read(*id)) {
            None if !self.is_pending(topic) => Err(not_assigned(topic, number)),
            found => Ok(found),
        }
    }

    /// Changes the position in a partition and discards its buffered records. Directly after
    /// [`SubscriberEngine::add_topic`], it waits for the topic's first assignment, and a read returns an
    /// error if that lacks the partition. Call `step` afterwards.
    pub fn seek(&mut self, topic: &str, number: PartitionNumber, to: Start, now: Moment) -> Result<()> {
        match self.assigned(topic, number)? {
            Some(id) => {
                self.unsubscribe(id, now);
                self.move_to(id, to.into(), now);
            }
            None => self.deferred.entry((topic.into(), number)).or_default().seek = Some(to),
        }
        Ok(())
    }

    /// Pauses or resumes a partition until it is reassigned, or all present and future partitions of a topic.
    /// Buffered records are kept, and flow control limits them.
    pub fn set_paused(
        &mut self,
        topic: &str,
        number: Option<PartitionNumber>,
        is_paused: bool,
    ) -> Result<()> {
        if let Some(number) = number {
            match self.assigned(topic, number)? {
                Some(id) => self.pause_part(id, is_paused),
                None => self.deferred.entry((topic.into(), number)).or_default().is_paused = Some(is_paused),
            }
            return Ok(());
        }
        let parts = self.parts_of(topic);
        if parts.is_empty() && !self.has_whole(topic) {
            let message = format!("this subscriber does not read {topic}; add the topic first");
            return Err(Error::new(Code::InvalidRequest, message));
        }
        parts.into_iter().for_each(|id| self.pause_part(id, is_paused));
        let deferred = self.deferred.iter_mut().filter(|((name, _), _)| **name == *topic);
        deferred.for_each(|(_, request)| request.is_paused = None);
        match is_paused {
            true => self.paused_topics.insert(topic.into()),
            false => self.paused_topics.remove(topic),
        };
        Ok(())
    }

    fn pause_part(&mut self, id: PartId, is_paused: bool) {
        let part = &mut self.parts[id];
        if std::mem::replace(&mut part.is_paused, is_paused) == is_paused || part.phase == Phase::Ended {
            return;
        }
        self.ready.retain(|ready| *ready != id);
        if !is_paused {
            self.ready.push_back(id);
        } else if let Some((_, end)) =
            self.reading.take_if(|(reading, _)| *reading == id && !self.records.is_empty())
        {
            part.paused_batch = Some((std::mem::take(&mut self.records), end));
        }
    }

    /// Applies the requests for topics that have had their first assignment.
    pub(super) fn apply_deferred(&mut self, now: Moment) {
        let due = self.deferred.extract_if(.., |(topic, _), _| !self.pending_topics.contains(topic));
        for ((topic, number), request) in due.collect::<Vec<_>>() {
            let sought = request.seek.map_or(Ok(()), |to| self.seek(&topic, number, to, now));
            let paused = request
                .is_paused
                .map_or(Ok(()), |is_paused| self.set_paused(&topic, Some(number), is_paused));
            self.errors.extend(sought.and(paused).err());
        }
    }

    /// The partitions that the subscriber reads now.
    pub fn assignment(&self) -> Vec<AssignedPartition> {
        let parts = self.parts.iter().enumerate().filter(|(id, _)| self.may_read(*id));
        let describe = |(_, part): (_, &PartitionState)| AssignedPartition {
            topic: part.topic.clone(),
            partition: part.number,
            position: part.position,
            is_paused: part.is_paused,
        };
        parts.map(describe).collect()
    }

    /// The next offset to read in a partition, which may be revoked; `None` until that is known.
    pub fn position(&mut self, topic: &str, number: PartitionNumber) -> Option<Result<Offset>> {
        match self.find(topic, number).map(|id| &self.parts[id]).filter(|part| part.is_assigned) {
            Some(PartitionState { position: Some(position), .. }) => Some(Ok(*position)),
            Some(PartitionState { phase: Phase::Ended, .. }) => {
                let message = format!(
                    "partition {topic}/{number} has stopped without a position; a read returns the cause"
                );
                Some(Err(Error::new(Code::InvalidRequest, message)))
            }
            None if !self.is_pending(topic) => Some(Err(not_assigned(topic, number))),
            _ => self.take_error().map(Err),
        }
    }

    /// Succeeds once every partition has its position, and a member has at least one. An error is that of the
    /// next read.
    pub fn readiness(&mut self) -> Option<Result<()>> {
        let is_assigned =
            self.member.as_ref().map_or(self.pending_topics.is_empty(), |member| member.is_assigned());
        let has_positions =
            self.parts.iter().all(|part| part.position.is_some() || part.phase == Phase::Ended);
        self.take_error().map(Err).or((is_assigned && has_positions).then_some(Ok(())))
    }

    fn take_error(&mut self) -> Option<Error> {
        if self.errors.is_empty() {
            self.session.resume();
        }
        self.errors.pop_front()
    }

    /// The last stable offset of any partition. After `None`, call `step`, and ask again for the same
    /// lookup's result.
    pub fn end_offset(&mut self, topic: &str, number: PartitionNumber) -> Option<Result<Offset>> {
        self.end_offsets.take(topic, number)
    }

    /// Whether [`SubscriberEngine::next_event`] has a result.
    pub fn has_event(&self) -> bool {
        !self.events.is_empty() || !self.gaps.is_empty()
    }

    /// The next change of a partition. A gap is returned either here or by [`SubscriberEngine::take_gaps`].
    pub fn next_event(&mut self) -> Option<PartitionEvent> {
        let gap =
            || self.gaps.pop_first().map(|(id, gap)| (id, EventKind::Gap { from: gap.start, to: gap.end }));
        let (id, kind) = self.events.pop().or_else(gap)?;
        Some(PartitionEvent { topic: self.parts[id].topic.clone(), partition: self.parts[id].number, kind })
    }
}

#[cold]
pub(super) fn not_assigned(topic: &str, number: PartitionNumber) -> Error {
    let message = format!("partition {topic}/{number} is not assigned to this subscriber; add it first");
    Error::new(Code::InvalidRequest, message)
}
