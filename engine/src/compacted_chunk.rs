//! A chunk of a compacted partition on its way to another replica or to a backup.

use crate::Records;
use flumen_model::Offset;

/// A chunk of records, and what compaction may have removed from it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CompactedChunk {
    /// The records.
    pub records: Records,
    /// Their cleaned offset: the newest record of each key here is in this chunk, or at or after this offset.
    pub cleaned: Offset,
    /// The source's tombstone horizon, below which the chunk may lack tombstones.
    pub horizon: Offset,
    /// The source's compaction order: the chunk may lack what a record below this offset supersedes.
    pub up_to: Offset,
    /// The size of the whole partition at the source.
    pub stored_bytes: u64,
}
