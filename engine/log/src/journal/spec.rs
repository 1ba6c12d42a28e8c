//! The configuration of a journal: its location, and the sizes of its files and writes. The caller derives
//! these from the node's limits.

use flumen_model::ShardId;
use flumen_model::node::limits::BLOCK_BYTES;
use std::path::PathBuf;
use std::time::Duration;
use uuid::Uuid;

use super::{directory, file};

/// The configuration of one shard's journal.
#[derive(Clone, Debug)]
pub struct JournalSpec {
    /// The directory of the files, `<shard>/journal`.
    pub dir: PathBuf,
    /// The size of each file in bytes. It is a multiple of the block size, and never changes.
    pub file_bytes: u64,
    /// The number of files that the ring is formatted with.
    pub files: usize,
    /// The size up to which a write groups appends, including padding. Only a single larger append exceeds
    /// it.
    pub write_bytes_max: usize,
    /// The largest append: the [`frame_bytes`](super::frame_bytes) of its frames, plus 40 bytes for each Raft
    /// group after the first.
    pub append_bytes_max: usize,
    /// The random id of the data directory; seeds every checksum.
    pub directory_id: Uuid,
    /// The shard that owns the journal; seeds every checksum.
    pub shard: ShardId,
    /// After this idle time the journal writes a mark, which proves to recovery that the preceding write was
    /// durable.
    pub mark_idle: Duration,
}

/// The number of files reserved for checkpoints, so that there is always space to write the checkpoints that
/// free other files.
pub(crate) const RESERVE_FILES: usize = 2;

impl JournalSpec {
    /// The path of the file in a slot.
    pub(crate) fn file_path(&self, slot: usize) -> PathBuf {
        self.dir.join(format!("J{slot:04}"))
    }

    /// The most journal bytes that one append can take, which is when it is written alone.
    pub(crate) fn append_cost_max(&self) -> u64 {
        cost(self.append_bytes_max, 1)
    }

    /// The bytes of a file that appends of any size are guaranteed to fill. A write that does not fit in the
    /// rest of a file goes to the next one.
    pub(crate) fn usable_bytes(&self) -> u64 {
        self.file_bytes - file::DATA_START - self.append_cost_max()
    }

    /// Panics on an invalid configuration. The values come from the node's limits, never from untrusted
    /// input.
    pub(crate) fn check(&self) {
        assert!(
            self.files > RESERVE_FILES + 1,
            "the ring needs at least two files besides the {RESERVE_FILES} reserved ones"
        );
        assert!(self.file_bytes.is_multiple_of(BLOCK_BYTES as u64), "files are whole blocks");
        assert!(
            self.file_bytes < u64::from(u32::MAX)
                && file::DATA_START + 2 * self.append_cost_max() <= self.file_bytes,
            "a file must hold its header and two of the largest appends, and its size must fit in 32 bits"
        );
    }
}

/// The padded size of a write with `frames_bytes` of frames and at most `rows` directory rows.
pub(crate) fn cost(frames_bytes: usize, rows: usize) -> u64 {
    let bytes = frames_bytes + directory::frame_bytes(rows);
    bytes.next_multiple_of(BLOCK_BYTES) as u64
}
