//! The journal of one shard: fixed files, prewritten once and recycled for ever, in which every append of every
//! group on the shard becomes durable with at most one write in flight. It knows frames, files and positions;
//! it must never look into a payload, decide what may be acked to whom, or retry a failed write.
//!
//! Writing: [`format()`], [`Journal`]. Reading after a start: [`scan()`]. The bytes are described in FORMAT.md.

mod classifier;
mod directory;
mod file;
mod frame;
mod image;
mod parse;
mod plan;
mod prewrite;
mod queue;
mod region;
mod report;
mod ring;
mod roll;
mod scan;
pub mod sparse;
mod spec;
mod stats;
mod window;
mod write_builder;
mod writer;

#[cfg(test)]
mod tests;

pub use directory::DirectoryEntry;
pub use frame::{Frame, FrameKind, frame_bytes};
#[doc(hidden)]
pub use image::fuzz_scan_file;
pub use prewrite::{discard, format, format_all};
pub use report::{
    AffectedRaftGroups, FileInfo, FileSpan, FileState, JournalCorruption, ScanReport, ScanVisitor,
    ScannedFrame, TornWrite,
};
pub use scan::scan;
pub use spec::JournalSpec;
pub use stats::{Stats, WRITE_SIZE_BUCKETS};
pub use writer::{Durable, Journal, Ticket};
