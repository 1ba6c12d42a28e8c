//! The Copy and CopyCompacted requests, which backups use. They return a Raft group's snapshot and records,
//! as a new replica would receive them, in chunks that fit a frame. All data comes from leaders that have
//! confirmed their leadership, because this node's own replicas may lag.

pub(super) mod hold;
mod snapshots;

use crate::context::RequestContext;
use crate::forward::ShardAddress;
use bytes::Bytes;
use flumen_engine::groups::{AnyGroupRequest, FetchOffsets};
use flumen_engine::{CompactedChunk, Records};
use flumen_io::IoBackend;
use flumen_model::batch::Batches;
use flumen_model::node::limits::ORDINARY_BATCH_BYTES_MAX;
use flumen_model::{Code, Error, Offset, RaftGroupId, Result};
use flumen_rpc::{
    CompactedRecords, DescribePartitions, FetchSnapshot, MetadataVersion, MissingRecords,
    PartitionDescription, single_result,
};
use flumen_wire::node::{CopyCompactedReply, CopyCompactedRequest};
use flumen_wire::{CopyReply, CopyRequest};
use std::cell::Cell;

/// The copy that a backup is fetching, and the end offset of its records.
pub(crate) type BackupCopy = Cell<Option<(Bytes, Offset)>>;

pub(crate) const CHUNK_BYTES_MAX: usize = ORDINARY_BATCH_BYTES_MAX / 2;

pub(crate) async fn copy<B: IoBackend>(
    context: &RequestContext<B>,
    backup_copy: &BackupCopy,
    request: CopyRequest,
) -> Result<CopyReply> {
    // Taken out while the request runs, so that a connection never holds two copies in memory.
    let last = take_copy(context, backup_copy)?;
    let taken = if request.position == 0 { new_copy(context, &request).await } else { Ok(last) };
    backup_copy.set(Some(Default::default()));
    chunk_at(context, backup_copy, taken?, request.position)
}

pub(crate) async fn copy_compacted<B: IoBackend>(
    context: &RequestContext<B>,
    backup_copy: &BackupCopy,
    request: &CopyCompactedRequest,
) -> Result<CopyCompactedReply> {
    take_copy(context, backup_copy)?;
    let &CopyCompactedRequest { raft_group, from, to } = request;
    let fetch = async {
        let ((node, shard), described) = confirmed_partition_leader(context, raft_group).await?;
        if from < described.log_start {
            return Err(deleted(from));
        }
        let request = CompactedRecords { raft_group, range: (from, to), is_backup: true };
        context.router.call_node(node, shard, request).await
    };
    let fetched = confirm_deletion(context, raft_group, fetch.await).await;
    backup_copy.set(Some(Default::default()));
    let CompactedChunk { records, cleaned, horizon, up_to, stored_bytes } = fetched?;
    let copy = chunk_at(context, backup_copy, (records.runs.concat().into(), records.end), 0)?;
    Ok(CopyCompactedReply { cleaned, horizon, up_to, stored_bytes, copy })
}

fn take_copy<B: IoBackend>(context: &RequestContext<B>, backup_copy: &BackupCopy) -> Result<(Bytes, Offset)> {
    context.shard.require_controller()?;
    backup_copy.take().ok_or_else(out_of_order)
}

/// The chunk of a copy at a position. The copy is kept if more follows.
fn chunk_at<B: IoBackend>(
    context: &RequestContext<B>,
    backup_copy: &BackupCopy,
    (whole, end): (Bytes, Offset),
    position: u64,
) -> Result<CopyReply> {
    let rest = whole.get(position as usize..).ok_or_else(out_of_order)?;
    let piece = whole.slice_ref(&rest[..rest.len().min(CHUNK_BYTES_MAX)]);
    if piece.len() < rest.len() {
        backup_copy.set(Some((whole.clone(), end)));
    }
    Ok(CopyReply {
        journal_bytes: context.shard.log().journal_bytes(),
        end,
        bytes: whole.len() as u64,
        piece,
    })
}

async fn new_copy<B: IoBackend>(
    context: &RequestContext<B>,
    request: &CopyRequest,
) -> Result<(Bytes, Offset)> {
    if request.group == RaftGroupId::METADATA {
        context.access.audit("copy for backup", "metadata");
    }
    if request.group.is_state() {
        let leader = confirmed_leader(context, request.group).await?;
        return Ok((snapshot(context, leader, request.group).await?, request.to));
    }
    confirm_deletion(context, request.group, copy_partition(context, request).await).await
}

/// On [`Code::UnknownTopic`] a backup reports the topic as deleted and succeeds without it, so a lagging
/// node must not return that error.
async fn confirm_deletion<B: IoBackend, T>(
    context: &RequestContext<B>,
    raft_group: RaftGroupId,
    copied: Result<T>,
) -> Result<T> {
    match copied {
        Err(error) if error.code == Code::UnknownTopic && !is_deleted(context, raft_group).await? => {
            Err(Error::new(Code::NotReady, "a node has not received the new topic's metadata yet; retry"))
        }
        copied => copied,
    }
}

/// The leader of the metadata or offsets Raft group. Returns once that leader has applied everything
/// acked before this call.
async fn confirmed_leader<B: IoBackend>(
    context: &RequestContext<B>,
    raft_group: RaftGroupId,
) -> Result<ShardAddress> {
    if context.router.is_alone() {
        return Ok((context.shard.node(), context.shard.id()));
    }
    let (node, shard) =
        context.router.leaders().of(raft_group).and_then(|known| known.leader).ok_or_else(|| {
            Error::new(
                Code::NotReady,
                "no controller or group coordinator is available; a backup needs a majority of the \
                 nodes",
            )
        })?;
    // The leader responds to either request only after it has committed an entry.
    if raft_group == RaftGroupId::METADATA {
        context.router.call_node(node, shard, MetadataVersion).await?;
    } else {
        let barrier = AnyGroupRequest::from(FetchOffsets { group: String::new(), partitions: None });
        context.router.call_node(node, shard, barrier).await?;
    }
    Ok((node, shard))
}

/// Whether the controller confirms that the partition no longer exists.
async fn is_deleted<B: IoBackend>(context: &RequestContext<B>, raft_group: RaftGroupId) -> Result<bool> {
    let newest = match context.router.is_alone() {
        true => 0,
        false => context.router.call_controller(MetadataVersion).await?,
    };
    let view = context.shard.view();
    Ok(view.version() >= newest && view.partition(raft_group).is_none())
}

/// The leader of a partition, which has all acked records.
async fn confirmed_partition_leader<B: IoBackend>(
    context: &RequestContext<B>,
    raft_group: RaftGroupId,
) -> Result<(ShardAddress, PartitionDescription)> {
    let home = context.shard.view().partition(raft_group).map(|(_, placed)| placed.replicas[0].place());
    let home = home.ok_or_else(|| Error::new(Code::UnknownTopic, "the topic was deleted"))?;
    let own = if context.router.is_alone() { home } else { (context.shard.node(), context.shard.id()) };
    let (node, shard) = context.remote_leader(raft_group).unwrap_or(Ok(own))?;
    // A replica that responds to this request has all acked records.
    let described =
        single_result(context.router.call_node(node, shard, DescribePartitions(vec![raft_group])).await?)?;
    Ok(((node, shard), described))
}

async fn copy_partition<B: IoBackend>(
    context: &RequestContext<B>,
    &CopyRequest { group: raft_group, from, to, .. }: &CopyRequest,
) -> Result<(Bytes, Offset)> {
    let ((node, shard), described) = confirmed_partition_leader(context, raft_group).await?;
    if let Some(from) = from {
        let records = context.router.call_node(node, shard, MissingRecords(raft_group, (from, to))).await;
        let records = match from < described.log_start {
            true => records
                .ok()
                .filter(|held| is_gapless(held, from, described.log_start))
                .ok_or_else(|| deleted(from))?,
            false => records?,
        };
        return Ok((records.runs.concat().into(), records.end));
    }
    if let Some(offset) = described.corrupt_from {
        return Err(Error::new(
            Code::Corrupt,
            format!("the partition is corrupt from offset {offset}; see `flumen check`"),
        ));
    }
    Ok((snapshot(context, (node, shard), raft_group).await?, to))
}

/// A Raft group's snapshot from its leader.
async fn snapshot<B: IoBackend>(
    context: &RequestContext<B>,
    (node, shard): ShardAddress,
    raft_group: RaftGroupId,
) -> Result<Bytes> {
    context.router.call_node(node, shard, FetchSnapshot(raft_group)).await
}

/// Whether the records have every offset that they cover below the log start offset. A replica does not track
/// which of those it lacks.
fn is_gapless(records: &Records, from: Offset, log_start: Offset) -> bool {
    let batches = records.runs.iter().flat_map(|run| Batches::new(run));
    let end = batches
        .fold(from, |next, batch| if batch.base_offset() <= next { batch.next_offset() } else { next });
    end >= records.end.min(log_start)
}

fn deleted(offset: Offset) -> Error {
    Error::new(
        Code::OffsetOutOfRange,
        format!("offset {offset} has been deleted; continue at the log start offset"),
    )
}

fn out_of_order() -> Error {
    Error::new(Code::InvalidRequest, "request the chunks of a copy in order, starting at position 0")
}
