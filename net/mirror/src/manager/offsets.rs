//! Copies the committed offsets of consumer groups, and the start offsets of share groups, up to the high watermark.

use super::{Manager, refusal, status};
use crate::Context;
use crate::source::{check_code, within};
use flumen_engine::groups::{AlterShareGroup, CommitOffsets, DescribeShareGroups, FetchOffsets, ShareChange};
use flumen_engine::metadata::Topic;
use flumen_engine::offsets::{Entry, check_metadata};
use flumen_io::IoBackend;
use flumen_kafka::source::{GroupOffsets, OffsetFetch, ShareOffsets};
use flumen_model::node::topic::check_name;
use flumen_model::{Code, Offset, RaftGroupId, Result};
use flumen_rpc::{CountShared, ResetShared};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The stored leader epoch of a copied offset, which clients see as −1. A mirror follows a rewind at its source only for
/// such an offset, and never moves back one that a local consumer has committed.
const COPIED: i32 = -2;
const SHARE_PROTOCOL: &str = "share";

#[derive(Default)]
pub(super) struct OffsetSync {
    /// The groups with offsets in the mirror's topics.
    pub(super) groups: Cell<u64>,
    /// All matching groups.
    listed: Cell<usize>,
    /// The first error of the last round.
    pub(super) failure: RefCell<Option<String>>,
}

impl OffsetSync {
    /// A failed group or broker does not keep the others from being copied. With `is_final`, an offset that may still
    /// change is an error.
    pub(super) async fn run<B: IoBackend>(
        &self,
        manager: &Manager<B>,
        topics: &[Arc<Topic>],
        is_final: bool,
    ) -> Result<()> {
        let mut round = Round {
            context: &manager.context,
            topics: topics.iter().map(|topic| (topic.name.as_str(), &**topic)).collect(),
            reports: status::reports(&manager.context, topics, false).await?,
            is_final,
            groups: 0,
            listed: 0,
            result: Ok(()),
        };
        for broker in manager.client.source.brokers() {
            let result = Box::pin(round.copy_from(manager, broker)).await;
            round.note("the groups", result);
        }
        if is_final && round.listed < self.listed.get() {
            // No broker lists a group while its coordinator changes.
            round.note("the groups", Err(refusal("the source lists fewer groups than a moment ago; retry")));
        }
        self.listed.set(round.listed);
        if !is_final && round.result.is_ok() {
            self.groups.set(round.groups);
        }
        self.failure.replace(round.result.as_ref().err().map(|error| error.message.clone()));
        round.result
    }
}

struct Round<'a, B: IoBackend> {
    context: &'a Context<B>,
    topics: BTreeMap<&'a str, &'a Topic>,
    reports: status::Reports,
    is_final: bool,
    groups: u64,
    listed: usize,
    result: Result<()>,
}

type Offsets = BTreeMap<RaftGroupId, Entry>;

impl<B: IoBackend> Round<'_, B> {
    fn note(&mut self, owner: &str, result: Result<()>) {
        if self.result.is_ok() {
            self.result =
                result.map_err(|error| within(format_args!("failed to copy the offsets of {owner}"), error));
        }
    }

    async fn copy_from(&mut self, manager: &Manager<B>, broker: i32) -> Result<()> {
        let (shared, consumers): (Vec<_>, Vec<_>) = manager
            .client
            .groups(broker)
            .await?
            .into_iter()
            .partition(|(_, protocol)| protocol == SHARE_PROTOCOL);
        self.listed += shared.len() + consumers.len();
        let requests = Vec::from_iter(
            consumers.iter().map(|(group, _)| OffsetFetch { group, require_stable: self.is_final }),
        );
        manager
            .client
            .call_each(Some(broker), &requests, async |at, found| self.copy(&consumers[at], found).await)
            .await?;
        let requests = Vec::from_iter(shared.iter().map(|(group, _)| ShareOffsets(group)));
        manager
            .client
            .call_each(Some(broker), &requests, async |at, found| self.copy(&shared[at], found).await)
            .await
    }

    async fn copy(&mut self, (group, protocol): &(String, String), found: GroupOffsets) {
        let result = match self.select(group, found) {
            Ok(offsets) if offsets.is_empty() => return,
            Ok(offsets) if protocol == SHARE_PROTOCOL => {
                Box::pin(self.reset_share_group(group, offsets)).await
            }
            // A native subscription has no protocol, and must not start to expire.
            Ok(offsets) => {
                Box::pin(self.commit(
                    group,
                    protocol.is_empty() && check_name("group", group).is_ok(),
                    offsets,
                ))
                .await
            }
            Err(error) => Err(error),
        };
        self.groups += 1;
        self.note(&format!("group {group}"), result);
    }

    /// The offsets in mirrored partitions. Those of a queue's own group are its log start offsets, which the fetchers copy.
    fn select(&self, group: &str, found: GroupOffsets) -> Result<Offsets> {
        check_code(found.error, "Describe on the group")?;
        let mut selected = Offsets::new();
        for (name, offsets) in found.topics {
            let is_own_queue = |topic: &Topic| {
                name == group && topic.active_link().is_some_and(|link| link.source_settings.is_queue())
            };
            let Some(topic) = self.topics.get(name.as_str()).filter(|topic| !is_own_queue(topic)) else {
                continue;
            };
            for one in offsets {
                check_code(one.error, "Describe on the topic")?;
                check_metadata(&one.metadata)?;
                let (Some(partition), Ok(offset)) =
                    (topic.partitions.get(one.partition as usize), u64::try_from(one.offset))
                else {
                    continue;
                };
                let offset = match &self.reports[&partition.raft_group] {
                    // Offset 0 would be out of range once the partition has the source's log start offset.
                    Ok(report) if report.end > Offset(0) || report.source_end == Some(report.end) => {
                        report.end.min(Offset(offset))
                    }
                    Err(error) if self.is_final => return Err(error.clone()),
                    _ => continue,
                };
                let entry = Entry {
                    topic: topic.id,
                    partition: partition.number,
                    offset,
                    leader_epoch: COPIED,
                    metadata: one.metadata.into(),
                };
                selected.insert(partition.raft_group, entry);
            }
        }
        Ok(selected)
    }

    async fn commit(&self, group: &str, is_native: bool, offsets: Offsets) -> Result<()> {
        let router = self.context.router()?;
        let local =
            router.call_coordinator(FetchOffsets { group: group.to_owned(), partitions: None }).await?;
        let local =
            BTreeMap::from_iter(local.into_iter().map(|one| ((one.topic, one.partition), one.committed)));
        let mut is_needed = false;
        let is_new = |new: &Entry| match local.get(&(new.topic, new.partition)) {
            Some(own) if own.leader_epoch != COPIED => new.offset > own.offset,
            Some(copied) if (copied.offset, &*copied.metadata) == (new.offset, &*new.metadata) => false,
            _ => {
                is_needed = true;
                true
            }
        };
        let offsets = Vec::from_iter(offsets.into_values().filter(is_new));
        if offsets.is_empty() {
            return Ok(());
        }
        let commit = CommitOffsets {
            group: group.to_owned(),
            generation: -1,
            member: String::new(),
            instance: None,
            is_native,
            offsets,
        };
        match router.call_coordinator(commit).await {
            Err(error)
                if matches!(
                    error.code,
                    Code::UnknownMember | Code::GroupNotEmpty | Code::RebalanceInProgress
                ) =>
            {
                if is_needed {
                    Err(has_members())
                } else {
                    Ok(())
                }
            }
            result => result,
        }
    }

    /// A share group's start offsets only move forward.
    async fn reset_share_group(&self, group: &str, offsets: Offsets) -> Result<()> {
        let (router, all) = (self.context.router()?, Vec::from_iter(offsets.keys().copied()));
        let (mut behind, mut is_needed) = (Vec::new(), false);
        for (raft_group, local) in status::call_leaders(self.context, all, |raft_groups| CountShared {
            share: group.into(),
            raft_groups,
        })
        .await?
        {
            let first = local?.map(|local| local.first);
            is_needed |= first.is_none();
            behind.extend((first < Some(offsets[&raft_group].offset)).then_some(raft_group));
        }
        if behind.is_empty() {
            return Ok(());
        }
        let described =
            router.call_coordinator(DescribeShareGroups { groups: vec![group.to_owned()] }).await?;
        if described.into_iter().flatten().any(|local| local.without_members().is_err()) {
            return if is_needed { Err(has_members()) } else { Ok(()) };
        }
        let topics = Vec::from_iter(BTreeSet::from_iter(offsets.values().map(|entry| entry.topic)));
        router
            .call_coordinator(AlterShareGroup {
                group: group.to_owned(),
                change: ShareChange::AddTopics(topics),
            })
            .await?;
        let reset = |some: Vec<_>| ResetShared {
            share: group.into(),
            starts: some.into_iter().map(|one| (one, Some(offsets[&one].offset))).collect(),
        };
        status::call_leaders(self.context, behind, reset).await?.into_values().collect()
    }
}

fn has_members() -> flumen_model::Error {
    refusal("it has members in this cluster; stop them for a few seconds")
}
