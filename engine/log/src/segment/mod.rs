//! Segments: the files that store one partition's committed record batches, verbatim and without padding
//! between them. They are written once, in whole blocks, off the ack path, since it is the journal that makes
//! a batch durable.
//!
//! Only batches that bypass the journal are written here before their ack. They go to their final location,
//! and are not visible until they are committed.
//!
//! `FORMAT-segments.md` specifies the format.

mod active;
mod ahead;
mod budget;
mod cache;
mod cut;
mod delete;
mod entry;
mod expiry;
mod files;
mod gate;
mod index_file;
mod index_read;
mod join;
mod lost;
mod lru;
mod names;
mod patch;
mod pieces;
mod read;
mod repair;
mod retained;
mod rewrite;
mod room;
mod run;
mod sealed;
mod seed;
mod segments;
mod spares;
mod spread;
mod state;
mod stream;
mod sync;
mod terms;
mod time;
mod trim;
mod verify;
mod view;
mod walk;

#[cfg(test)]
mod tests;

pub use budget::ReadBudget;
pub(crate) use delete::list;
pub use delete::{delete_all, empty_trash, move_to_trash};
pub use files::OpenFiles;
pub(crate) use files::write_failed;
pub(crate) use gate::Semaphore;
pub use index_file::fuzz_index;
pub use repair::RepairReport;
pub use retained::DeletedPrefix;
pub(crate) use run::BypassWrite;
pub use segments::{BatchRef, Segments, SegmentsSpec};
pub use spread::FlushStats;
pub use state::{SegmentsState, fuzz_state};
pub use verify::{CorruptSegment, SegmentCorruption, VerifyVisitor};
