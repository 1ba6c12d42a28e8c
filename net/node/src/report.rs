//! What a core says of itself when somebody wants figures: built on its own heartbeat, left where another thread picks
//! it up. Nobody wakes a core for it, and no step of it holds the core for long.

mod groups;

use crate::Handle;
use flumen_cores::Router;
use flumen_engine::metrics::Counts;
use flumen_engine::{RetentionStatus, Shard, ShardStatus};
use flumen_io::IoBackend;
use flumen_log::LogStats;
use flumen_log::journal::Stats;
use flumen_model::{Offset, PartitionNumber, ShardId, TopicId};
use std::rc::Rc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Partitions that are looked at before others have a turn on the core.
const YIELD_EVERY_PARTITIONS: usize = 512;

/// One core at one moment.
#[derive(Clone, Debug, Default)]
pub struct CoreReport {
    /// Its shards.
    pub shards: Vec<ShardReport>,
    /// Consumer groups and subscriptions, from the core that has them: the first so many by name.
    pub groups: Vec<GroupReport>,
    /// All that there are.
    pub groups_count: usize,
    /// Partitions that these groups may read and that have no replica on this node, as their leaders describe them.
    pub remote_partitions: Vec<PartitionEnd>,
    /// Open connections of the whole node.
    pub connections: usize,
}

/// One shard.
#[derive(Clone, Debug)]
pub struct ShardReport {
    /// Its number.
    pub shard: ShardId,
    /// Its partitions.
    pub partitions: Vec<PartitionEnd>,
    /// Those of them whose replica here is known to be damaged.
    pub partitions_corrupt: usize,
    /// How its groups stand in the cluster; none of a node that is alone.
    pub status: Option<ShardStatus>,
    /// What its journal's writer has done.
    pub journal: Stats,
    /// Journal files that hold something that is still needed.
    pub journal_files_live: usize,
    /// Journal files that may be written over.
    pub journal_files_free: usize,
    /// Committed records that its replicas have yet to fetch from others.
    pub records_missing: u64,
    /// What its last retention pass held back.
    pub retention: RetentionStatus,
    /// What was spread, checkpointed and deleted.
    pub log: LogStats,
    /// Users' records are refused for want of space.
    pub is_full: bool,
    /// The native protocol's connections.
    pub native: Counts,
    /// Kafka's connections.
    pub kafka: Counts,
}

/// What a partition has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionEnd {
    /// Its topic.
    pub topic: TopicId,
    /// Its number there.
    pub number: PartitionNumber,
    /// Records below are deleted.
    pub log_start: Offset,
    /// The end that consumers can read to.
    pub high_watermark: Offset,
}

/// How far a consumer group or subscription has come.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupReport {
    /// Its name.
    pub name: String,
    /// The next offset to read of each partition that it has committed.
    pub committed_offsets: Vec<(TopicId, PartitionNumber, Offset)>,
    /// Partitions that it reads and has not committed yet.
    pub uncommitted: Vec<(TopicId, PartitionNumber)>,
    /// The number of partitions that it reads, without those of deleted topics.
    pub partitions: usize,
}

/// Leaves a report of this core's shards if one is wanted.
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
        report.shards.push(of_shard(backend, &shard).await);
        groups::add(backend, router, &shard, &mut report).await;
    }
    handle.publish_report(core, report);
}

async fn of_shard<B: IoBackend>(backend: &B, shard: &Shard<B>) -> ShardReport {
    let all = shard.partitions();
    let (mut partitions, mut partitions_corrupt) = (Vec::with_capacity(all.len()), 0);
    for some in all.chunks(YIELD_EVERY_PARTITIONS) {
        partitions.extend(some.iter().map(|partition| PartitionEnd {
            topic: partition.topic(),
            number: partition.number(),
            log_start: partition.log_start(),
            high_watermark: partition.high_watermark(),
        }));
        partitions_corrupt += some.iter().filter(|partition| partition.corruption().is_some()).count();
        backend.yield_now().await;
    }
    let (log, journal, metrics) = (shard.log(), shard.log().journal(), shard.metrics());
    ShardReport {
        shard: shard.id(),
        partitions,
        partitions_corrupt,
        status: shard.view().is_cluster().then(|| shard.status()),
        journal: journal.stats(),
        journal_files_live: journal.live_files(),
        records_missing: shard.records_missing(),
        journal_files_free: journal.free_files(),
        retention: shard.retention_status(),
        log: log.stats(),
        is_full: log.is_full(),
        native: metrics.native.counts(),
        kafka: metrics.kafka.counts(),
    }
}
