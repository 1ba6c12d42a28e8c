//! The output types of a journal scan: the visitor that receives intact writes, and the final report of torn
//! and corrupt writes with the Raft groups that they affect.

use flumen_model::{Lsn, Result};
use std::future::Future;
use std::path::PathBuf;

use super::directory::DirectoryEntry;
use super::frame::Frame;

/// Receives the results of a scan in LSN order.
pub trait ScanVisitor {
    /// Called at the start of each live file. For the newest file the end of the data is not known yet, so
    /// its span ends at the end of the file.
    fn on_file(&mut self, span: FileSpan) {
        let _ = span;
    }

    /// Called for each intact write, with its frames except the journal's internal ones. It is not called for
    /// a write that has only internal frames. Each write is atomic, and an append never spans writes.
    fn on_write(&mut self, start: Lsn, frames: &[ScannedFrame]);

    /// Called for each corrupt range, in order with the writes.
    fn on_corruption(&mut self, corruption: &JournalCorruption);

    /// Called after every write, for asynchronous work. An error ends the scan.
    fn after_write(&mut self) -> impl Future<Output = Result<()>> {
        std::future::ready(Ok(()))
    }
}

/// A frame and its LSN.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScannedFrame {
    /// The LSN of the frame.
    pub lsn: Lsn,
    /// The frame; its payload shares the read buffer.
    pub frame: Frame,
}

/// The sequence number and LSN range of a live file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileSpan {
    /// The sequence number of this use of the file.
    pub seq: u64,
    /// Its first LSN.
    pub first: Lsn,
    /// The end of its data.
    pub end: Lsn,
}

/// The state of a file in the ring.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileState {
    /// It holds writes that may still be needed.
    Live,
    /// It held writes that may still be needed, but the file or both copies of its header are lost.
    Lost,
    /// It holds no needed data.
    Free,
}

/// A file of the ring.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileInfo {
    /// Its slot in the ring; `None` for a lost file that cannot be attributed to an existing file.
    pub slot: Option<usize>,
    /// The file's state.
    pub state: FileState,
    /// The sequence number and LSN range of a live or lost file.
    pub span: FileSpan,
    /// The nonce of a live file.
    pub(crate) nonce: [u8; 16],
    /// The nonce and end LSN of the preceding file.
    pub(crate) previous: ([u8; 16], Lsn),
    /// It holds only marks, so it can be restarted under the same sequence number.
    pub(crate) only_marks: bool,
}

/// The result of a scan.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScanReport {
    /// The end of the last intact write, or of the corruption after it.
    pub end: Lsn,
    /// The highest LSN that valid frames and file headers prove to have been durable.
    pub durable: Lsn,
    /// The live and lost files by sequence number, followed by the free files.
    pub files: Vec<FileInfo>,
    /// The write that a crash interrupted, if it left a remnant. It was never acknowledged, and is discarded.
    pub torn: Option<TornWrite>,
    /// The corrupt ranges of acknowledged data, in LSN order.
    pub corruption: Vec<JournalCorruption>,
    /// The number of intact writes.
    pub writes: u64,
    /// The number of frames in the intact writes, excluding marks and directories.
    pub frames: u64,
    /// The total size of the intact writes, including padding.
    pub bytes: u64,
    /// The number of intact writes with a corrupt directory. These lose no data.
    pub corrupt_directories: u64,
}

/// A write that a crash interrupted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TornWrite {
    /// The file.
    pub file: PathBuf,
    /// Its start as a byte position in the file.
    pub position: u64,
    /// Its start LSN.
    pub from: Lsn,
    /// The LSN at which it would have ended.
    pub to: Lsn,
}

/// A range of acknowledged writes that can no longer be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JournalCorruption {
    /// The file.
    pub file: PathBuf,
    /// Its start as a byte position in the file.
    pub position: u64,
    /// Its start LSN.
    pub from: Lsn,
    /// Its end LSN.
    pub to: Lsn,
    /// A human-readable description.
    pub what: String,
    /// The Raft groups that lost frames.
    pub owners: AffectedRaftGroups,
}

/// The Raft groups that had frames in a corrupt range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AffectedRaftGroups {
    /// The write's directory survived, so exactly these Raft groups are affected.
    Known(Vec<DirectoryEntry>),
    /// Any Raft group of the shard may be affected, unless later frames prove it complete.
    Unknown,
}
