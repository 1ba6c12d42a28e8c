//! The commands in a partition's Raft log. `engine/state/FORMAT.md` has their encoding.

use crate::compaction::CompactionOrder;
use crate::open_transactions::TransactionCommand;
use crate::shares;
use crate::tiered::TierCommand;
use bytes::{BufMut, Bytes, BytesMut};
use flumen_model::{Code, Error, Offset, RaftGroupId, Result};
use flumen_replication::Entry;
use flumen_state::mirrored::MirrorCommand;

/// Kind and version of the command that moves the log start offset.
const MOVE_LOG_START: [u8; 4] = [1, 0, 1, 0];

/// A decoded command.
#[derive(Debug)]
pub(crate) enum PartitionCommand {
    MoveLogStart(Offset),
    Transaction(TransactionCommand),
    Share(shares::Command),
    Compaction(CompactionOrder),
    Mirror(MirrorCommand),
    Tier(Box<TierCommand>),
}

impl PartitionCommand {
    /// The command in an entry; `None` for other entries, and for the internal Raft groups.
    ///
    /// # Errors
    /// The command is malformed, or a later release wrote it. A replica that skipped it would diverge.
    #[inline]
    pub(crate) fn of(raft_group: RaftGroupId, entry: &Entry) -> Result<Option<PartitionCommand>> {
        if !entry.is_for_state_machine() || raft_group.is_state() {
            return Ok(None);
        }
        PartitionCommand::decode(&entry.data).map(Some)
    }

    fn decode(bytes: &[u8]) -> Result<PartitionCommand> {
        if let Some(Ok(to)) = bytes.strip_prefix(&MOVE_LOG_START).map(TryInto::try_into) {
            Ok(PartitionCommand::MoveLogStart(Offset(u64::from_le_bytes(to))))
        } else if let Some(command) = TransactionCommand::decode(bytes)? {
            Ok(PartitionCommand::Transaction(command))
        } else if let Some(command) = shares::Command::decode(bytes)? {
            Ok(PartitionCommand::Share(command))
        } else if let Some(order) = CompactionOrder::decode(bytes)? {
            Ok(PartitionCommand::Compaction(order))
        } else if let Some(command) = MirrorCommand::decode(bytes)? {
            Ok(PartitionCommand::Mirror(command))
        } else if let Some(command) = TierCommand::decode(bytes)? {
            Ok(PartitionCommand::Tier(Box::new(command)))
        } else {
            let message =
                "this release does not support a command in the partition's log; upgrade to a newer release";
            Err(Error::new(Code::Unsupported, message))
        }
    }

    /// The new start of the local log, if the command moves it.
    pub(crate) fn log_start(&self) -> Option<Offset> {
        match self {
            PartitionCommand::MoveLogStart(to) => Some(*to),
            PartitionCommand::Tier(command) => Some(command.local_start()),
            _ => None,
        }
    }
}

/// Encodes the command that moves the log start offset.
pub(crate) fn move_log_start_command(to: Offset) -> Bytes {
    let mut out = BytesMut::with_capacity(12);
    out.put_slice(&MOVE_LOG_START);
    out.put_u64_le(to.0);
    out.freeze()
}
