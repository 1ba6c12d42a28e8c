//! A core's metrics report. The core builds it on request during its heartbeat, and another thread collects
//! it. A request never wakes a core, and building a report yields frequently.

mod committed_ends;
mod groups;
mod offset_gaps;
mod transactions;

pub use transactions::TransactionMetrics;

use crate::Handle;
use flumen_engine::activity::{ShardActivity, TopicActivity};
use flumen_engine::compaction::CompactionMetrics;
use flumen_engine::group_coordinator::LimitUsage;
use flumen_engine::metadata::MetadataView;
use flumen_engine::metrics::Counts;
use flumen_engine::offset_gaps::OffsetGaps;
use flumen_engine::stalls::StallCounts;
use flumen_engine::tiering::StoreHealth;
use flumen_engine::tiering::api::TierTotals;
use flumen_engine::{RetentionStatus, Shard, ShardStatus};
use flumen_io::IoBackend;
use flumen_log::LogStats;
use flumen_log::journal::Stats;
use flumen_mirror::api::MirrorStatus;
use flumen_model::{Offset, PartitionNumber, ShardId, TopicId};
use flumen_rpc::Router;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// A snapshot of one core's metrics.
#[derive(Clone, Debug, Default)]
pub struct CoreReport {
    /// Its shards.
    pub shards: Vec<ShardReport>,
    /// Consumer groups and subscriptions, on the coordinator's core only; limited to the first ones by name.
    pub groups: Vec<GroupReport>,
    /// The total number of consumer groups and subscriptions.
    pub groups_count: usize,
    /// Partitions that these groups may read and that have no replica on this node, as their leaders describe
    /// them.
    pub remote_partitions: Vec<PartitionEnd>,
    /// The offset after the last committed record of the groups' partitions. Empty before the first
    /// transaction.
    pub committed_ends: Vec<((TopicId, PartitionNumber), Offset)>,
    /// The gaps in the partitions that groups consume.
    pub offset_gaps: BTreeMap<(TopicId, PartitionNumber), OffsetGaps>,
    /// The state of transactions, on the core of shard 0 only.
    pub transactions: Option<TransactionMetrics>,
    /// The use of the coordinator's limits, on the core of shard 0 only.
    pub coordinator_limits: Vec<LimitUsage>,
    /// The state of the object store on each shard, if one is set.
    pub store: Vec<StoreHealth>,
    /// The metadata, on the core of shard 0 only.
    pub metadata: Option<MetadataView>,
    /// The mirrors, on the controller's core only.
    pub mirrors: Vec<MirrorStatus>,
    /// The tiered partitions that each shard leads, by topic.
    pub tiers: Vec<(String, TierTotals)>,
    /// Open connections of the whole node.
    pub connections: usize,
}

/// One shard.
#[derive(Clone, Debug)]
pub struct ShardReport {
    /// Its number.
    pub shard: ShardId,
    /// It has no replicas, because its drive has failed.
    pub is_offline: bool,
    /// The offsets of its partitions.
    pub partitions: Vec<PartitionEnd>,
    /// The number of partitions whose local replica is known to be corrupt.
    pub partitions_corrupt: usize,
    /// The producers of all its partitions.
    pub producer_states: usize,
    /// The producers that it has evicted although they might still have retried.
    pub early_evictions: u64,
    /// The replication status of its Raft groups; `None` on a standalone node.
    pub status: Option<ShardStatus>,
    /// The counters of its journal writer.
    pub journal: Stats,
    /// Journal files with data that is still needed.
    pub journal_files_live: usize,
    /// Journal files that may be overwritten.
    pub journal_files_free: usize,
    /// Committed records that its replicas have yet to backfill.
    pub records_missing: u64,
    /// What its last retention pass held back.
    pub retention: RetentionStatus,
    /// The state and the counters of compaction.
    pub compaction: CompactionMetrics,
    /// Its load.
    pub activity: ShardActivity,
    /// Its topics.
    pub topics: Vec<TopicActivity>,
    /// Its slow acks.
    pub stalls: StallCounts,
    /// The counters of segment flushes, checkpoints and deletions.
    pub log: LogStats,
    /// The shard rejects produced records for lack of disk space.
    pub is_full: bool,
    /// The counters of native protocol connections.
    pub native: Counts,
    /// The counters of Kafka connections.
    pub kafka: Counts,
}

/// The offset range of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionEnd {
    /// The topic.
    pub topic: TopicId,
    /// The partition number.
    pub number: PartitionNumber,
    /// The log start offset.
    pub log_start: Offset,
    /// The high watermark.
    pub high_watermark: Offset,
}

/// The committed offsets of a consumer group or subscription.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupReport {
    /// Its name.
    pub name: String,
    /// The committed offset of each partition that has one.
    pub committed_offsets: Vec<(TopicId, PartitionNumber, Offset)>,
    /// Partitions that it reads and has not committed yet.
    pub uncommitted: Vec<(TopicId, PartitionNumber)>,
    /// The number of partitions that it reads, without those of deleted topics.
    pub partitions: usize,
}

/// Publishes a report of this core's shards if one was requested.
pub(crate) async fn report_if_requested<B: IoBackend>(
    backend: &B,
    router: &Router<B>,
    handle: &Handle,
    open: &AtomicUsize,
    shards: impl FnOnce() -> Vec<Rc<Shard<B>>>,
) {
    let core = backend.core().0;
    if !handle.is_report_requested(core) {
        return;
    }
    let mut report = CoreReport { connections: open.load(Ordering::Relaxed), ..CoreReport::default() };
    for shard in shards() {
        report.shards.push(of_shard(&shard).await);
        let named = |(id, totals)| Some((shard.view().topic_by_id(id)?.name.to_string(), totals));
        report.tiers.extend(shard.jobs().tiering.totals().into_iter().filter_map(named));
        report.store.extend(shard.jobs().tiering.health());
        if shard.controller().is_some() {
            report.metadata = Some(shard.view());
            report.mirrors = Vec::clone(&handle.mirrors.statuses());
        }
        groups::add(backend, router, &shard, &mut report).await;
        report.transactions = report.transactions.or(TransactionMetrics::of(&shard).await);
        report
            .coordinator_limits
            .extend(shard.group_coordinator().into_iter().flat_map(|one| one.limit_usage()));
    }
    handle.publish_report(core, report);
}

async fn of_shard<B: IoBackend>(shard: &Rc<Shard<B>>) -> ShardReport {
    let mut partitions = Vec::new();
    let mut partitions_corrupt = 0;
    let mut producer_states = 0;
    let status = shard.scan_status(|partition| {
        partitions.push(PartitionEnd {
            topic: partition.topic(),
            number: partition.number(),
            log_start: partition.log_start(),
            high_watermark: partition.high_watermark(),
        });
        partitions_corrupt += usize::from(partition.is_corrupt());
        producer_states += partition.producer_count();
    });
    let status = status.await;
    let topics = shard.topic_activity().await;
    let log = shard.log();
    let journal = shard.log().journal();
    let metrics = shard.metrics();
    ShardReport {
        shard: shard.id(),
        partitions,
        is_offline: shard.is_offline(&shard.view()),
        partitions_corrupt,
        producer_states,
        early_evictions: shard.early_evictions(),
        records_missing: status.records_missing,
        status: shard.view().is_cluster().then_some(status),
        activity: shard.activity(),
        topics,
        journal: journal.stats(),
        journal_files_live: journal.live_files(),
        journal_files_free: journal.free_files(),
        retention: shard.jobs().retention.status(),
        compaction: shard.jobs().cleaner.metrics(),
        stalls: shard.stall_counts(),
        log: log.stats(),
        is_full: log.is_full(),
        native: metrics.native.counts(),
        kafka: metrics.kafka.counts(),
    }
}
