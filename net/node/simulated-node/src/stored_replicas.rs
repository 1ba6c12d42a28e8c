//! The records in a stopped node's directory, for comparison with other nodes and with an oracle.

use crate::inspect;
use flumen_engine::metadata::MetadataView;
use flumen_io::mem::{MemBackend, MemMachine};
use flumen_log::segment::ReadBudget;
use flumen_log::superblock::Superblock;
use flumen_log::{RaftGroupLog, SegmentInfo};
use flumen_model::batch::Batches;
use flumen_model::node::limits::Limits;
use flumen_model::{Code, Error, Offset, PartitionNumber, RaftGroupId, Result, ShardId, TopicId};
use flumen_node::{DataPaths, on_one_core, shard_spec};

/// The contents of one replica in a stopped node's directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Copy {
    /// The topic's name; empty if it is not in this node's metadata.
    pub topic: String,
    /// The partition's number.
    pub partition: PartitionNumber,
    /// The log start offset.
    pub log_start: Offset,
    /// All batches that this replica knows to be committed, concatenated.
    pub batches: Vec<u8>,
}

/// Reads all replicas in a stopped node's directory, for comparison with other nodes.
///
/// # Errors
/// The directory is unreadable or corrupt.
#[inline(never)]
pub fn copies(machine: MemMachine, data: DataPaths, limits: Limits) -> Result<Vec<Copy>> {
    on_one_core(machine, |backend| async move { copies_in(&backend, &data, &limits).await })
}

async fn copies_in(backend: &MemBackend, data: &DataPaths, limits: &Limits) -> Result<Vec<Copy>> {
    let Some((superblock, _)) = Superblock::read(backend, data).await? else { return Ok(Vec::new()) };
    let budget = ReadBudget::new(limits.read_bytes_in_flight_max, limits.read_request_bytes);
    let mut view = MetadataView::default();
    let mut copies = Vec::new();
    for id in (0..superblock.shards).map(ShardId) {
        let found = inspect(backend, shard_spec(data, &superblock, id, limits)).await?;
        if id.0 == 0 {
            view = found.view;
        }
        for log in found.raft_groups.iter().filter(|log| !log.raft_group().is_state()) {
            let mut next = log.log_start();
            let end = log.high_watermark();
            let topic = view.partition(log.raft_group());
            let partition = log.state().partition;
            let topic = topic.map_or_else(String::new, |(topic, _)| topic.name.to_string());
            let mut copy = Copy { topic, partition, log_start: next, batches: Vec::new() };
            let segments = log.segments().expect("a partition has segments");
            while next < end {
                let runs = segments.reader().read(backend, &budget, next, end, 1 << 20).await?;
                let last = runs.iter().flat_map(|run| Batches::new(run)).last();
                next = last.map_or(end, |batch| batch.next_offset());
                runs.iter().for_each(|run| copy.batches.extend_from_slice(run));
            }
            copies.push(copy);
        }
    }
    Ok(copies)
}

/// The records of one replica in a node's directory, and what compaction has recorded about them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredReplica {
    /// The partition.
    pub raft_group: RaftGroupId,
    /// The log start offset.
    pub log_start: Offset,
    /// The offset after the last record that this replica knows to be committed.
    pub end: Offset,
    /// The ranges that it has yet to backfill.
    pub holes: Vec<(Offset, Offset)>,
    /// The offset up to which its newest applied compaction order reaches; 0 without an order.
    pub ordered_up_to: Offset,
    /// The tombstone horizon of the replica's compaction order.
    pub ordered_horizon: Offset,
    /// Its own tombstone horizon.
    pub horizon: Offset,
    /// Its sealed segments.
    pub segments: Vec<SegmentInfo>,
    /// The first offset that is in no sealed segment yet.
    pub unsealed_from: Option<Offset>,
    /// Its batches outside the holes, concatenated.
    pub batches: Result<Vec<u8>>,
}

/// Reads the replicas of a topic in a stopped node's directory.
///
/// # Errors
/// The directory is unreadable. A corrupt replica has its error in [`StoredReplica::batches`].
#[inline(never)]
pub fn stored_replicas(
    machine: MemMachine,
    data: DataPaths,
    limits: Limits,
    topic: TopicId,
) -> Result<Vec<StoredReplica>> {
    on_one_core(machine, move |backend| async move {
        let Some((superblock, _)) = Superblock::read(&backend, &data).await? else { return Ok(Vec::new()) };
        let budget = ReadBudget::new(limits.read_bytes_in_flight_max, limits.read_request_bytes);
        let mut replicas = Vec::new();
        for id in (0..superblock.shards).map(ShardId) {
            let found = inspect(&backend, shard_spec(&data, &superblock, id, &limits)).await?;
            for log in found.raft_groups.iter().filter(|log| log.state().topic == topic) {
                let order = found.orders.get(&log.raft_group()).copied().unwrap_or_default();
                let segments = log.segments().expect("a partition has segments");
                replicas.push(StoredReplica {
                    raft_group: log.raft_group(),
                    log_start: log.log_start(),
                    end: log.high_watermark(),
                    holes: log.missing(),
                    ordered_up_to: order.up_to,
                    ordered_horizon: order.horizon,
                    horizon: segments.compaction().tombstone_horizon(),
                    segments: segments.sealed_segments(),
                    unsealed_from: segments.unsealed().map(|unsealed| unsealed.base_offset),
                    batches: stored_batches(&backend, &budget, log).await,
                });
            }
        }
        Ok(replicas)
    })
}

async fn stored_batches(
    backend: &MemBackend,
    budget: &ReadBudget,
    log: &RaftGroupLog<MemBackend>,
) -> Result<Vec<u8>> {
    if let Some(corrupt) = log.corrupt_range() {
        return Err(Error::new(
            Code::Corrupt,
            format!("the replica is corrupt from offset {}", corrupt.from),
        ));
    }
    let segments = log.segments().expect("a partition has segments");
    let mut batches = Vec::new();
    let mut next = log.log_start();
    let end = log.high_watermark();
    for (hole_start, hole_end) in log.missing().into_iter().chain([(end, end)]) {
        while next < hole_start {
            let runs = segments.reader().read(backend, budget, next, hole_start, 1 << 20).await?;
            let last = runs.iter().flat_map(|run| Batches::new(run)).last();
            next = last.map_or(hole_start, |batch| batch.next_offset());
            runs.iter().for_each(|run| batches.extend_from_slice(run));
        }
        next = next.max(hole_end);
    }
    Ok(batches)
}
