//! The coordinator's handlers that commit, fetch and delete committed offsets.

use super::GroupCoordinator;
use crate::groups::{
    AnyGroupRequest, ClearOffsets, CommitOffsets, CommittedOffset, DeleteOffsets, FetchOffsets, check_named,
    unknown_group,
};
use crate::offsets::{
    Command, Commit, Entry, Generation, OffsetAndMetadata, Offsets, SetGeneration, SubscriptionName,
};
use crate::raft_replica::is_sole_replica;
use flumen_io::IoBackend;
use flumen_model::{Code, Offset, Result, TopicId};
use std::cell::RefCell;
use std::collections::BTreeMap;

/// The number of pending offset commits per group. The committed state does not show yet that these groups
/// are in use.
#[derive(Default)]
pub(super) struct PendingCommits(RefCell<BTreeMap<SubscriptionName, usize>>);

impl PendingCommits {
    /// Counts a commit until the result is dropped.
    fn track(&self, group: &SubscriptionName) -> PendingCommit<'_> {
        *self.0.borrow_mut().entry(group.clone()).or_default() += 1;
        PendingCommit { all: self, group: group.clone() }
    }

    pub(super) fn contains(&self, group: &SubscriptionName) -> bool {
        self.0.borrow().contains_key(group)
    }
}

/// A pending offset commit.
pub(super) struct PendingCommit<'a> {
    all: &'a PendingCommits,
    group: SubscriptionName,
}

impl Drop for PendingCommit<'_> {
    fn drop(&mut self) {
        let mut committing = self.all.0.borrow_mut();
        if let Some(left) = committing.get_mut(&self.group) {
            *left -= 1;
            if *left == 0 {
                committing.remove(&self.group);
            }
        }
    }
}

impl<B: IoBackend> GroupCoordinator<B> {
    pub(super) async fn fetch_offsets(&self, request: &FetchOffsets) -> Result<Vec<CommittedOffset>> {
        self.check_topics_known(request)?;
        self.confirm_leadership().await?;
        let mut found = self.offsets.with(|offsets| committed(offsets, request));
        self.add_queue_start_offsets(request, &mut found);
        Ok(found)
    }

    pub(super) async fn commit_offsets(&self, request: CommitOffsets) -> Result<()> {
        let (commit, _committing) = self.prepare_commit(request, false)?;
        self.commit(&Command::Commit(commit)).await.map(|_| ())
    }

    /// Checks a commit against the group's membership. The caller must propose it before anything else can
    /// change the group, so that the log has the order of these checks.
    pub(super) fn prepare_commit(
        &self,
        request: CommitOffsets,
        is_transactional: bool,
    ) -> Result<(Commit, PendingCommit<'_>)> {
        let now = self.now();
        let is_known = self.offsets.with(|offsets| offsets.subscription(&request.group).is_some());
        // A transactional producer is no reset tool, although older ones do not name their consumer
        // (KIP-447).
        if !is_transactional {
            self.check_queue_commit(&request)?;
        }
        // An existing subscription of any name can be committed to, but a new native one needs a valid native
        // name.
        let subscription = match request.is_native && !is_known {
            true => SubscriptionName::new(&request.group)?,
            false => SubscriptionName::of_group(&request.group)?,
        };
        let is_anonymous = request.generation < 0 && request.member.is_empty() && !request.is_native;
        match self.groups.borrow_mut().check_commit(now, &request, is_known) {
            Err(error) if is_transactional && (is_anonymous || error.code == Code::RebalanceInProgress) => {}
            checked => checked?,
        }
        let committing = self.pending_commits.track(&subscription);
        if !(is_known || request.is_native || self.groups.borrow().has(&request.group)) {
            // Mark the group of standalone consumers as expirable: without a generation it would count as a
            // native subscription, which never expires.
            let group = subscription.clone();
            let generation = Generation::without_members(now.wall);
            let set = SetGeneration { group, bounds: self.bounds(), generation };
            drop(self.propose(&Command::SetGeneration(set)));
        }
        let commit = Commit { subscription, time: now.wall, bounds: self.bounds(), entries: request.offsets };
        Ok((commit, committing))
    }

    pub(super) async fn clear_offsets(&self, request: ClearOffsets) -> Result<()> {
        let ClearOffsets { mut commit, cleared } = request;
        let subscription = SubscriptionName::of_group(&commit.group)?;
        let is_known = self.offsets.with(|offsets| offsets.subscription(&commit.group).is_some());
        // The member is fenced as if it committed in the cleared partitions too.
        let committed = commit.offsets.len();
        let mut by_topic = BTreeMap::<_, Vec<_>>::new();
        for (topic, partition) in cleared {
            by_topic.entry(topic).or_default().push(partition);
            commit.offsets.push(Entry {
                topic,
                partition,
                offset: Offset(0),
                leader_epoch: -1,
                metadata: "".into(),
            });
        }
        self.check_kind(&AnyGroupRequest::CommitOffsets(commit.clone()))?;
        self.check_queue_commit(&commit)?;
        self.groups.borrow_mut().check_commit(self.now(), &commit, is_known)?;
        commit.offsets.truncate(committed);
        for (topic, partitions) in by_topic {
            let reset = Command::Reset { subscription: subscription.clone(), topic, partitions };
            // The commit follows the reset in the log, so both are durable once the commit is.
            drop(self.propose(&reset)?);
        }
        self.commit_offsets(commit).await
    }

    pub(super) async fn delete_offsets(&self, request: DeleteOffsets) -> Result<Vec<Result<()>>> {
        check_named(&request.group)?;
        let name = SubscriptionName::of_group(&request.group)?;
        let is_known = self.offsets.with(|offsets| offsets.subscription(&request.group).is_some());
        if !is_known && !self.groups.borrow().has(&request.group) {
            return Err(unknown_group(&request.group));
        }
        self.groups.borrow().check_delete_offsets(&request.group, std::iter::empty())?;
        let mut responses = Vec::with_capacity(request.topics.len());
        for topic in request.topics {
            // Each check reads the subscriptions of all members.
            self.shard().backend.yield_now().await;
            let names = std::iter::once(topic.name.as_str());
            let mut response = self.groups.borrow().check_delete_offsets(&request.group, names)?.remove(0);
            // In the command, an empty partition list means all partitions.
            if response.is_ok() && is_known && !topic.partitions.is_empty() {
                let subscription = name.clone();
                let partitions = topic.partitions;
                let reset = Command::Reset { subscription, topic: topic.topic, partitions };
                response = self.commit(&reset).await.map(|_| ());
            }
            responses.push(response);
        }
        Ok(responses)
    }

    /// Deletes the committed offsets of a topic that a standalone node has just deleted. In a cluster, the
    /// coordinator's timer task notices the deletion in the metadata instead.
    pub(crate) async fn on_topic_deleted(&self, topic: TopicId) -> Result<()> {
        // Corrupt offsets are never served, so stale entries in them are harmless.
        if is_sole_replica(&self.offsets.log) && !self.offsets.is_corrupt() {
            self.commit(&Command::DeleteTopic { topic }).await?;
        }
        Ok(())
    }
}

fn committed(offsets: &Offsets, request: &FetchOffsets) -> Vec<CommittedOffset> {
    let Some(subscription) = offsets.subscription(&request.group) else { return Vec::new() };
    let of = |topic, partition, stored: &OffsetAndMetadata| CommittedOffset {
        topic,
        partition,
        committed: stored.clone(),
    };
    match &request.partitions {
        None => subscription.offsets().map(|(topic, number, stored)| of(topic, number, stored)).collect(),
        Some(wanted) => {
            let found = wanted.iter().filter_map(|&(topic, number)| {
                subscription.committed_offset(topic, number).map(|stored| of(topic, number, stored))
            });
            found.collect()
        }
    }
}
