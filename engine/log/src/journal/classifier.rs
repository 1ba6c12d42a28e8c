//! The classifier of a journal scan: it decides which writes are intact, which is a torn tail, and which are
//! corrupt acknowledged data. The scan feeds it in LSN order, and it does no I/O.
//!
//! Every write proves that everything before it was durable, and every file header records where the
//! preceding file ended. Invalid data below the highest such LSN was acknowledged, and is corruption. Invalid
//! data at or above it was never acknowledged: it is the write that a crash interrupted.

use bytes::Bytes;
use flumen_model::{Lsn, Result};
use std::path::PathBuf;

use super::frame::FrameKind;
use super::parse::ParseOutput;
use super::region::SuspectRegion;
use super::report::{FileSpan, JournalCorruption, ScanVisitor, ScannedFrame, TornWrite};
use crate::recovery_paths;

/// The state of the classification so far.
pub(crate) struct ScanClassifier<'v, V> {
    visitor: &'v mut V,
    /// The file being scanned.
    file: PathBuf,
    first: Lsn,
    region: Option<SuspectRegion>,
    frames_scratch: Vec<ScannedFrame>,
    /// The end of the last intact write of the file being scanned.
    file_end: Lsn,
    /// Whether the file being scanned has had only marks so far.
    only_marks: bool,
    pub(crate) totals: ScanTotals,
}

/// The result of the classification.
#[derive(Default)]
pub(crate) struct ScanTotals {
    pub(crate) end: Lsn,
    pub(crate) durable: Lsn,
    pub(crate) torn: Option<TornWrite>,
    pub(crate) corruption: Vec<JournalCorruption>,
    pub(crate) writes: u64,
    pub(crate) frames: u64,
    pub(crate) bytes: u64,
    pub(crate) corrupt_directories: u64,
}

impl<'v, V: ScanVisitor> ScanClassifier<'v, V> {
    /// Creates a classifier that reports to `visitor`.
    pub(crate) fn new(visitor: &'v mut V) -> ScanClassifier<'v, V> {
        ScanClassifier {
            visitor,
            file: PathBuf::new(),
            first: Lsn(0),
            region: None,
            frames_scratch: Vec::new(),
            file_end: Lsn(0),
            only_marks: true,
            totals: ScanTotals::default(),
        }
    }

    /// Starts a live file whose writes begin at `data`.
    pub(crate) fn begin(&mut self, file: PathBuf, span: FileSpan, data: Lsn) {
        self.visitor.on_file(span);
        self.file = file;
        self.first = span.first;
        self.file_end = data;
        self.only_marks = true;
        self.totals.end = self.totals.end.max(data);
    }

    /// Handles an intact write with the contents `write`.
    pub(crate) fn write(&mut self, start: Lsn, write: &Bytes, found: &mut ParseOutput) {
        // Writes are issued one at a time, so this one proves that everything before it was durable. Invalid
        // blocks before it are therefore corruption, and not a torn tail.
        self.note_durable(start);
        self.close_region(start);

        let end = start.plus(write.len() as u64);
        self.file_end = end;
        self.totals.end = end;

        // A mark has no meaning beyond that proof, so the visitor never sees one.
        self.frames_scratch.clear();
        for (header, payload) in found.frames.drain(..) {
            if header.kind() != FrameKind::Mark {
                self.only_marks = false;
                let frame = header.into_frame(write.slice(payload));
                self.frames_scratch.push(ScannedFrame { lsn: Lsn(header.lsn), frame });
            }
        }

        self.totals.writes += 1;
        self.totals.frames += self.frames_scratch.len() as u64;
        self.totals.bytes += write.len() as u64;

        // The directory holds no user data, so the write is still intact.
        if found.is_directory_corrupt {
            recovery_paths::record(recovery_paths::DIRECTORY_CORRUPT);
            self.totals.corrupt_directories += 1;
        }

        if !self.frames_scratch.is_empty() {
            self.visitor.on_write(start, &self.frames_scratch);
        }

        // The frames are slices of the scan's read buffer, and would keep it in memory.
        self.frames_scratch.clear();
    }

    /// Lets the visitor do its asynchronous work for a write.
    pub(crate) async fn after_write(&mut self) -> Result<()> {
        self.visitor.after_write().await
    }

    /// Handles a block at `lsn` that does not start an intact write.
    pub(crate) fn broken(&mut self, lsn: Lsn, found: &mut ParseOutput) {
        let region = self
            .region
            .get_or_insert_with(|| SuspectRegion::new(self.file.clone(), lsn.0 - self.first.0, lsn));
        for remains in found.remains.drain(..) {
            if remains.write_start >= region.from() {
                self.totals.durable = self.totals.durable.max(remains.write_start);
            }
            region.add(remains);
        }
    }

    /// Handles a lost file whose LSN range follows here.
    pub(crate) fn lost_file(&mut self, file: PathBuf, span: FileSpan) {
        recovery_paths::record(recovery_paths::FILE_LOST);
        self.region.get_or_insert_with(|| SuspectRegion::new(file, 0, span.first)).lose_file(span.seq);
    }

    /// Records that everything below `end` was, or may have been, durable: a later file says so, or the file
    /// is truncated.
    pub(crate) fn seal(&mut self, end: Lsn) {
        self.note_durable(end);
        self.close_region(end);
    }

    /// The end of the writes in the file being scanned, and whether they were all marks.
    pub(crate) fn file_end(&self) -> (Lsn, bool) {
        (self.file_end, self.only_marks)
    }

    /// Ends the scan.
    pub(crate) fn finish(mut self) -> ScanTotals {
        let durable = self.totals.durable;
        if let Some(region) = self.region.take() {
            self.totals.torn = region.torn(durable);
            if self.totals.torn.is_some() {
                recovery_paths::record(recovery_paths::TORN_TAIL);
            }
            self.report(region.corruption(durable));
        }
        self.totals.end = self.totals.end.max(durable);
        self.totals
    }

    fn note_durable(&mut self, lsn: Lsn) {
        self.totals.durable = self.totals.durable.max(lsn);
    }

    fn close_region(&mut self, to: Lsn) {
        if let Some(region) = self.region.take() {
            self.report(region.corruption(to));
        }
    }

    fn report(&mut self, pieces: Vec<JournalCorruption>) {
        for corruption in pieces {
            self.visitor.on_corruption(&corruption);
            self.totals.corruption.push(corruption);
        }
    }
}
