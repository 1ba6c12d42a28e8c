//! The journal: the write-ahead log of one shard. It is a ring of preallocated, recycled files that all Raft
//! groups on the shard share. Appends are group-committed, with at most one write in flight.
//!
//! The journal deals with frames, files and LSNs. It never inspects a payload, decides what is acknowledged
//! to a client, or retries a failed write.
//!
//! For writing see [`format()`] and [`Journal`]; for recovery see [`scan()`]. FORMAT.md specifies the format.

mod classifier;
mod directory;
mod file;
mod frame;
mod idle_timer;
mod image;
mod in_place;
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
pub mod staged;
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
pub use stats::{Stats, WRITE_SIZE_BUCKETS, WriteTimes};
pub use writer::{Durable, Journal, Ticket};
