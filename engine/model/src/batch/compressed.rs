//! Validation of a producer's compressed batch: the payload must decompress, and hold exactly the records
//! that the header counts. The work is done in short steps, so that the caller can yield between them.

mod scanner;
#[cfg(test)]
mod tests;

use super::BatchView;
use crate::UnixMillis;
use crate::compression::stream::{self, Decoder};
use crate::error::Result;
use crate::node::due_time::DueTimeCheck;
use crate::node::keyless::KeylessRecords;
use scanner::RecordScanner;

/// The decompressed bytes that one step scans at most.
const SCAN_BYTES_MAX: usize = 32 * 1024;

/// The validation of one compressed batch. It applies the rules that
/// [`check_produced`](super::check_produced) applies to uncompressed records. It keeps no record, so there is
/// no limit on the decompressed size.
pub struct CompressedValidator<'a> {
    decoder: Box<dyn Decoder + 'a>,
    /// Bytes of the decoder's output that the scanner has seen.
    scanned: usize,
    scanner: RecordScanner,
}

impl<'a> CompressedValidator<'a> {
    /// Starts the validation. Fails like [`CompressedValidator::step`].
    ///
    /// # Panics
    /// When the batch is not compressed.
    pub fn new(batch: &BatchView<'a>) -> Result<CompressedValidator<'a>> {
        let decoder = stream::decoder(batch.compression(), batch.payload())?;
        Ok(CompressedValidator { decoder, scanned: 0, scanner: RecordScanner::new(batch) })
    }

    /// Makes the validation also look for records without a key. Must be called before the first step.
    pub fn collect_keyless(&mut self) {
        self.scanner.keyless = Some(KeylessRecords::default());
    }

    /// Makes the validation also check the due times of jobs. Must be called before the first step.
    pub fn check_due_times(&mut self, now: UnixMillis) {
        self.scanner.due_times = Some(DueTimeCheck::new(now));
    }

    /// The number of jobs that are not due yet; `None` without [`CompressedValidator::check_due_times`].
    pub fn scheduled_jobs(&self) -> Option<u32> {
        self.scanner.due_times.as_ref().map(|check| check.scheduled)
    }

    /// The records without a key; none without [`CompressedValidator::collect_keyless`].
    pub fn into_keyless(self) -> KeylessRecords {
        self.scanner.keyless.unwrap_or_default()
    }

    /// Does the next step, and returns true when the whole batch has proved valid. Fails with `InvalidBatch`,
    /// or with `Busy` when the codec's window cannot be allocated. Must not be called again after true or an
    /// error.
    pub fn step(&mut self) -> Result<bool> {
        if self.scanned == self.decoder.output().len() {
            if !self.decoder.advance()? {
                return self.scanner.finish().map(|()| true);
            }
            self.scanned = 0;
        }
        let rest = &self.decoder.output()[self.scanned..];
        let piece = &rest[..rest.len().min(SCAN_BYTES_MAX)];
        self.scanned += piece.len();
        self.scanner.scan(piece).map(|()| false)
    }
}
