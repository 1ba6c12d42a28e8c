//! A reader of all records in a stopped node's directory, with which `flumen bench cluster` compares
//! replicas.

use bytes::Bytes;
use flumen_engine::inspect;
use flumen_engine::metadata::MetadataView;
use flumen_io::any_backend::{AnyBackend, AnyMachine};
use flumen_log::segment::ReadBudget;
use flumen_log::superblock::Superblock;
use flumen_model::batch::Batches;
use flumen_model::node::limits::Limits;
use flumen_model::{Code, Error, PartitionNumber, Result, ShardId};
use flumen_node::{DataPaths, on_one_core, shard_spec};
use std::sync::mpsc::SyncSender;

/// Bytes of batches per read.
const READ_BYTES: usize = 1 << 20;

/// Consecutive batches of one partition.
pub struct StoredBatches {
    /// The topic's name.
    pub topic: String,
    /// The partition's number.
    pub partition: PartitionNumber,
    /// Whole batches, concatenated.
    pub batches: Bytes,
}

/// Reads every partition in a data directory, from the log start offset to the high watermark.
///
/// # Errors
/// The directory is unreadable or corrupt.
#[inline(never)]
pub fn send_stored_batches(
    machine: AnyMachine,
    data: DataPaths,
    sender: SyncSender<StoredBatches>,
) -> Result<()> {
    on_one_core(machine, |backend| async move { send_batches(&backend, &data, &sender).await })
}

async fn send_batches(
    backend: &AnyBackend,
    data: &DataPaths,
    sender: &SyncSender<StoredBatches>,
) -> Result<()> {
    let not_a_data_directory =
        || Error::new(Code::InvalidRequest, format!("{} is not a data directory", data.display()));
    let (superblock, _) = Superblock::read(backend, data).await?.ok_or_else(not_a_data_directory)?;
    let limits = Limits::production();
    let budget = ReadBudget::new(limits.read_bytes_in_flight_max, limits.read_request_bytes);
    let mut view = MetadataView::default();
    for shard in (0..superblock.shards).map(ShardId) {
        let found = inspect(backend, shard_spec(data, &superblock, shard, &limits)).await?;
        if shard.0 == 0 {
            view = found.view.clone();
        }
        for log in &found.raft_groups {
            let (Some((topic, partition)), Some(segments)) =
                (view.partition(log.raft_group()), log.segments())
            else {
                continue;
            };
            let (mut from, end) = (log.log_start(), log.high_watermark());
            while from < end {
                let runs = segments.reader().read(backend, &budget, from, end, READ_BYTES).await?;
                let last = runs.last().and_then(|run| Batches::new(run).last());
                let Some(last) = last else { break };
                from = last.next_offset();
                for batches in runs {
                    let topic = topic.name.to_string();
                    // The receiver may have stopped.
                    let _ = sender.send(StoredBatches { topic, partition: partition.number, batches });
                }
            }
        }
    }
    Ok(())
}
