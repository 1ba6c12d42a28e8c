//! The consumer groups' part of a core's report: their committed offsets, and the ends of the partitions that
//! they read.

use super::{CoreReport, GroupReport, PartitionEnd};
use flumen_engine::Shard;
use flumen_engine::groups::assigned_topics;
use flumen_engine::metadata::MetadataView;
use flumen_engine::offsets::{Offsets, Subscription};
use flumen_io::IoBackend;
use flumen_io::local::{ScanPacer, timeout};
use flumen_model::node::limits::GROUPS_SHOWN_MAX;
use flumen_model::{PartitionNumber, RaftGroupId, TopicId};
use flumen_rpc::{DescribePartitions, Router};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The committed offsets that are copied between two pauses.
const PAUSE_EVERY_OFFSETS: usize = 512;
/// The time that leaders on other nodes have to respond. The core's heartbeat waits meanwhile.
const DESCRIBE_TIMEOUT: Duration = Duration::from_millis(300);

pub(super) async fn add<B: IoBackend>(
    backend: &B,
    router: &Router<B>,
    shard: &Shard<B>,
    report: &mut CoreReport,
) {
    let Some(coordinator) = shard.group_coordinator() else { return };
    let view = shard.view();
    // Every node has the offsets. Only the coordinator reports them, so a sum over nodes counts each group
    // once.
    if view.is_cluster() && shard.leader_of(RaftGroupId::OFFSETS) != Some(shard.node()) {
        return;
    }
    // A snapshot: commits go on meanwhile.
    let all = coordinator.offsets.with(Offsets::clone);
    report.groups_count = all.len();
    let mut pacer = ScanPacer::new(backend);
    let mut topics = BTreeSet::new();
    for (name, subscription) in all.subscriptions().take(GROUPS_SHOWN_MAX) {
        report.groups.push(of_group(&view, (name.as_str(), subscription), &mut topics, &mut pacer).await);
    }
    report.remote_partitions = remote_ends(backend, router, shard, &topics).await;
    report.offset_gaps = super::offset_gaps::request(router, shard, &topics, &report.remote_partitions).await;
    if all.transactions().is_used() {
        report.committed_ends = super::committed_ends::request(router, shard, &topics).await;
    }
}

/// The report of one group. It also adds the group's topics to `topics`.
async fn of_group<B: IoBackend>(
    view: &MetadataView,
    (name, subscription): (&str, &Subscription),
    topics: &mut BTreeSet<TopicId>,
    pacer: &mut ScanPacer<'_, B>,
) -> GroupReport {
    let mut offsets = Vec::new();
    let mut committed = BTreeMap::<TopicId, BTreeSet<PartitionNumber>>::new();
    for (topic, number, entry) in subscription.offsets() {
        if offsets.len() % PAUSE_EVERY_OFFSETS == 0 {
            pacer.pause().await;
        }
        offsets.push((topic, number, entry.offset));
        committed.entry(topic).or_default().insert(number);
    }
    if let Some(generation) = subscription.generation().filter(|one| !one.members.is_empty()) {
        pacer.pause().await;
        for topic in assigned_topics(generation, view) {
            committed.entry(topic).or_default();
        }
    }
    topics.extend(committed.keys());
    // A consumer group reads every partition of its topics. A subscription may have chosen some.
    let is_group = subscription.generation().is_some_and(|generation| !generation.protocol_type.is_empty());
    let mut uncommitted = Vec::new();
    let mut partitions = 0;
    for (topic, numbers) in
        committed.iter().filter_map(|(id, numbers)| Some((view.topic_by_id(*id)?, numbers)))
    {
        partitions += if is_group { topic.partitions.len() } else { numbers.len() };
        let others = topic.partitions.iter().filter(|one| is_group && !numbers.contains(&one.number));
        uncommitted.extend(others.map(|one| (topic.id, one.number)));
    }
    GroupReport { name: name.to_owned(), committed_offsets: offsets, uncommitted, partitions }
}

/// Requests from their leaders the offsets of those partitions of `topics` that have no replica on this node.
async fn remote_ends<B: IoBackend>(
    backend: &B,
    router: &Router<B>,
    shard: &Shard<B>,
    topics: &BTreeSet<TopicId>,
) -> Vec<PartitionEnd> {
    let view = shard.view();
    let mut by_leader = BTreeMap::<_, Vec<_>>::new();
    let mut pacer = ScanPacer::new(backend);
    for topic in topics.iter().filter_map(|id| view.topic_by_id(*id)) {
        pacer.pause().await;
        for partition in topic.partitions.iter().filter(|one| one.on(shard.node()).is_none()) {
            if let Some(leader) = router.leader_of(&view, partition.raft_group) {
                by_leader.entry(leader).or_default().push((partition.raft_group, topic.id, partition.number));
            }
        }
    }
    let request = |((node, shard), partitions): (_, Vec<(_, _, _)>)| {
        let response =
            router.call_node(node, shard, DescribePartitions(partitions.iter().map(|one| one.0).collect()));
        let timer = backend.clone();
        (partitions, backend.spawn(async move { timeout(&timer, DESCRIBE_TIMEOUT, response).await }))
    };
    let mut ends = Vec::new();
    for (partitions, response) in by_leader.into_iter().map(request).collect::<Vec<_>>() {
        let Ok(Ok(described)) = response.await else { continue };
        ends.extend(partitions.into_iter().zip(described).filter_map(|((_, topic, number), one)| {
            let one = one.ok()?;
            Some(PartitionEnd { topic, number, log_start: one.log_start, high_watermark: one.high_watermark })
        }));
    }
    ends
}
