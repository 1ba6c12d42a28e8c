//! Segments: the files that store one partition's committed record batches, verbatim and without padding
//! between them. They are written once, in whole blocks, off the ack path, since it is the journal that makes
//! a batch durable.
//!
//! Only batches that bypass the journal are written here before their ack. They go to their final location,
//! and are not visible until they are committed.
//!
//! [`Segments`] is the handle of one partition, and has the segment list. Each job is a type of its own:
//!
//! - [`Writer`]: flushes, fsyncs and backfill
//! - [`BypassWriter`]: journal bypass
//! - [`Reader`]: fetches, and lookups by offset and timestamp
//! - [`Retention`]: expiry, trimming and file deletion
//! - [`Compaction`]: segment replacement, cleaned offsets and the tombstone horizon
//! - [`Repairer`]: verification, index rebuilds and rewrites of corrupt records
//!
//! A job's module defines its state, which is stored inline in [`Segments`] so that an idle partition stays
//! small. The job itself is one reference, passed by value, so `segments.reader().read(..)` returns a future
//! that borrows only `segments`.
//!
//! They share `format` (specified in `FORMAT-segments.md`), `files` (the open files) and `cache` (the newest
//! batches).

mod cache;
mod compaction;
mod files;
mod format;
mod read;
mod repair;
mod retention;
mod segments;
mod write;

#[cfg(test)]
mod tests;

pub use compaction::Compaction;
pub use compaction::info::{SegmentInfo, UnsealedInfo};
pub use compaction::swap::{Cleaning, Origin, SourceOffsets};
pub use files::OpenFiles;
pub(crate) use files::write_failed;
pub use format::index_file::fuzz_index;
pub use format::state::{SegmentsState, fuzz_state};
pub use read::Reader;
pub use read::budget::ReadBudget;
pub use repair::RepairReport;
pub use repair::Repairer;
pub use repair::verify::{CorruptSegment, SegmentCorruption, VerifyVisitor};
pub use retention::Retention;
pub(crate) use retention::delete::list;
pub use retention::delete::{delete_all, empty_trash, move_to_trash};
pub use retention::expiry::Age;
pub use retention::retained::DeletedPrefix;
pub use segments::{BatchRef, Segments, SegmentsSpec};
pub use write::Writer;
pub(crate) use write::bypass::BypassWrite;
pub use write::bypass::BypassWriter;
pub use write::flush::FlushStats;
