//! The coordinator's rules for queues. The consumer group with a queue's name owns the queue, and the records
//! that it has committed are consumed. The node then moves the partitions' log start offsets up to them.

use super::GroupCoordinator;
use crate::groups::{
    CommitOffsets, CommittedOffset, FetchOffsets, LeaveGroup, LeavingMember, MemberDescription,
};
use crate::metadata::{MetadataView, Topic};
use crate::offsets::{OffsetAndMetadata, Subscription};
use flumen_io::IoBackend;
use flumen_model::{Code, Error, Offset, RaftGroupId, Result, TopicId, UnixMillis};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Queue ids by name, and the metadata view that they come from.
#[derive(Default)]
pub(super) struct KnownQueues {
    view: MetadataView,
    ids: BTreeMap<Box<str>, TopicId>,
}

impl<B: IoBackend> GroupCoordinator<B> {
    /// Evicts a group's members when a new queue takes the name of their queue. They would continue at the
    /// old queue's offsets, and their commits would delete unread records.
    pub(super) fn evict_stale_queue_owners(&self) {
        let view = self.latest_view();
        let mut known = self.queues.borrow_mut();
        if known.view.version() == view.version() {
            return;
        }
        let before = std::mem::replace(&mut known.view, view.clone());
        let mut evicted = false;
        for queue in view.topics_changed_from(&before).filter(|topic| topic.settings.is_queue()) {
            let name = queue.name.as_str();
            let since = self.offsets.with(|offsets| {
                let generation = offsets.subscription(name).and_then(Subscription::generation);
                generation.map(|generation| generation.since)
            });
            let is_new = match known.ids.insert(name.into(), queue.id) {
                Some(before) => before != queue.id,
                None => since.is_some_and(|since| since < queue.created),
            };
            let mut coordinator = self.groups.borrow_mut();
            let Some(group) = coordinator.describe(name).filter(|_| is_new) else { continue };
            let leave = |member: &MemberDescription| LeavingMember {
                member: member.member.to_string(),
                instance: member.instance.as_deref().map(str::to_owned),
            };
            let members = group.members.iter().map(leave).collect();
            let left = coordinator.leave(self.now(), LeaveGroup { group: name.to_owned(), members });
            evicted |= left.is_ok();
        }
        drop(known);
        if evicted {
            self.apply_effects();
        }
    }

    /// A version that changes whenever [`GroupCoordinator::consumed_offsets`] may change.
    pub fn consumed_offsets_version(&self) -> Option<(u64, u64)> {
        self.offsets
            .is_serving()
            .then(|| (self.offsets.log.state().start.index.0, self.latest_view().version()))
    }

    /// The offsets below which queue records are consumed and may be deleted. Empty unless this node is the
    /// active coordinator.
    pub fn consumed_offsets(&self) -> Vec<(RaftGroupId, Offset)> {
        if !self.offsets.is_serving() {
            return Vec::new();
        }
        let view = self.latest_view();
        let mut consumed_offsets = Vec::new();
        self.offsets.with(|offsets| {
            for topic in view.topics().filter(|topic| topic.settings.is_queue()) {
                let Some(owner) = offsets.subscription(topic.name.as_str()) else { continue };
                consumed_offsets.extend(topic.partitions.iter().filter_map(|partition| {
                    Some((partition.raft_group, owner.committed_offset(topic.id, partition.number)?.offset))
                }));
            }
        });
        consumed_offsets
    }

    /// Whether the consumer group that owns a queue has members. They ignore due times.
    pub fn has_owning_consumers(&self, queue: &Topic) -> bool {
        self.groups.borrow().describe(queue.name.as_str()).is_some_and(|group| !group.members.is_empty())
    }

    /// The queue that a group owns.
    fn queue_of(&self, group: &str) -> Option<Arc<Topic>> {
        let view = self.latest_view();
        view.topic(group).filter(|topic| topic.settings.is_queue()).cloned()
    }

    /// Rejects a request for a topic that this node has not applied yet. Reporting no committed offset would
    /// send a queue's owner to the end of the log.
    pub(super) fn check_topics_known(&self, request: &FetchOffsets) -> Result<()> {
        let view = self.latest_view();
        let is_known = |topic| view.topic_by_id(topic).is_some() || view.tombstone(topic).is_some();
        match request.partitions.iter().flatten().all(|(topic, _)| is_known(*topic)) {
            true => Ok(()),
            false => {
                Err(Error::new(Code::NotReady, "this node's metadata does not contain the topic yet; retry"))
            }
        }
    }

    /// Gives a queue's owner offset 0 where it has committed nothing. A client without an offset may start at
    /// the end, and its first commit would delete unread records.
    pub(super) fn add_queue_start_offsets(&self, request: &FetchOffsets, found: &mut Vec<CommittedOffset>) {
        let Some(queue) = self.queue_of(&request.group) else { return };
        let all = || queue.partitions.iter().map(|partition| (queue.id, partition.number)).collect();
        let wanted = request.partitions.clone().unwrap_or_else(all);
        let mut listed: BTreeSet<_> = found.iter().map(|one| (one.topic, one.partition)).collect();
        for (topic, partition) in wanted.into_iter().filter(|(topic, _)| *topic == queue.id) {
            if listed.insert((topic, partition)) {
                let offset = Offset(0);
                let time = UnixMillis(0);
                let committed = OffsetAndMetadata { offset, leader_epoch: -1, metadata: "".into(), time };
                found.push(CommittedOffset { topic, partition, committed });
            }
        }
    }

    /// Rejects a non-member's commit that skips records of a queue. Kafka's tools reset an empty group this
    /// way, and cannot ask for confirmation of the deletion.
    pub(super) fn check_queue_commit(&self, request: &CommitOffsets) -> Result<()> {
        let is_member = !request.member.is_empty() || request.is_native;
        let Some(queue) = self.queue_of(&request.group).filter(|_| !is_member) else { return Ok(()) };
        let known = |(topic, partition): (TopicId, _)| {
            self.offsets.with(|offsets| {
                let owner = offsets.subscription(&request.group)?;
                Some(owner.committed_offset(topic, partition)?.offset)
            })
        };
        let skips_records = request
            .offsets
            .iter()
            .filter(|entry| entry.topic == queue.id)
            .any(|entry| entry.offset > known((entry.topic, entry.partition)).unwrap_or(Offset(0)));
        if !skips_records {
            return Ok(());
        }
        let message = format!(
            "{0} is a queue, and moving its own group forward deletes the skipped records; use `flumen \
             queue purge {0}`, or consume as a member of the group",
            request.group
        );
        Err(Error::new(Code::InvalidRequest, message))
    }
}
