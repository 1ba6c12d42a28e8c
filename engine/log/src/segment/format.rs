//! The formats of segments: index files, checksum seeds, and the state that a checkpoint stores. These
//! modules do no I/O. `FORMAT-segments.md` specifies the bytes.

pub(super) mod abort_span;
pub(super) mod active;
pub(super) mod index_entry;
pub(super) mod index_file;
pub(super) mod lost_ranges;
pub(super) mod sealed;
pub(super) mod seed;
pub(super) mod state;
pub(super) mod terms;
