//! The batch splitter, which turns a stream of buffers into complete batches. Consecutive selected batches
//! within one buffer are returned as one slice, without a copy. Only a batch that spans buffers is copied.
//! The caller's callback selects the batches.

use bytes::{Bytes, BytesMut};
use flumen_model::batch::{BATCH_HEADER_BYTES, BatchView};
use flumen_model::copy;
use flumen_model::node::limits::BATCH_BYTES_HARD_MAX;

/// What to do with a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Skip it and continue.
    Skip,
    /// Add it to the output.
    Take,
    /// Stop before it.
    Stop,
}

/// The position and description of bytes that are not a valid batch.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Malformed {
    pub(crate) position: u64,
    pub(crate) what: String,
}

/// Splits consecutive buffers into batches.
pub(crate) struct BatchSplitter {
    /// The position of the next batch.
    position: u64,
    /// The start of a batch that continues in the next buffer.
    carry: BytesMut,
    /// The output: slices of consecutive complete batches.
    pub(crate) out: Vec<Bytes>,
    stopped: bool,
}

/// The range of a batch's length field, which counts the bytes after it (see [`flumen_model::batch`]).
const LENGTH_AT: std::ops::Range<usize> = 8..12;

/// The size that the batch at the start of `bytes` declares. If no batch can have it, that of a header, which
/// the splitter rejects.
pub(super) fn declared_bytes(bytes: &[u8]) -> Option<usize> {
    let total = LENGTH_AT.end + u32::from_be_bytes(bytes.get(LENGTH_AT)?.try_into().ok()?) as usize;
    Some(if total > BATCH_BYTES_HARD_MAX { BATCH_HEADER_BYTES } else { total.max(BATCH_HEADER_BYTES) })
}

impl BatchSplitter {
    /// Creates a splitter for input that starts with a batch at `position`.
    pub(crate) fn new(position: u64) -> BatchSplitter {
        BatchSplitter { position, carry: BytesMut::new(), out: Vec::new(), stopped: false }
    }

    /// Whether the callback returned [`Verdict::Stop`].
    pub(crate) fn stopped(&self) -> bool {
        self.stopped
    }

    /// The position of the next batch.
    pub(crate) fn position(&self) -> u64 {
        self.position
    }

    /// The buffered bytes of the incomplete batch.
    pub(crate) fn carried(&self) -> usize {
        self.carry.len()
    }

    /// The position of the incomplete batch; `None` if the input so far ends on a batch boundary.
    pub(crate) fn cut_off_at(&self) -> Option<u64> {
        (!self.carry.is_empty()).then_some(self.position)
    }

    /// Consumes the next buffer, and calls the callback with each batch that is now complete and its
    /// position.
    pub(crate) fn feed(
        &mut self,
        mut piece: Bytes,
        classify: &mut impl FnMut(&BatchView<'_>, u64) -> Verdict,
    ) -> Result<(), Malformed> {
        if !self.carry.is_empty() {
            let Some(rest) = self.complete(piece, classify)? else { return Ok(()) };
            piece = rest;
        }

        // The output is one slice from the first selected batch on. So the callback must not skip a batch
        // after it has taken one.
        let mut run = None;
        let mut at = 0;
        while !self.stopped {
            let Some(batch) = BatchView::peek(&piece[at..]).map_err(|error| self.malformed(error))? else {
                break;
            };
            match classify(&batch, self.position) {
                Verdict::Skip => {}
                Verdict::Take => {
                    run.get_or_insert(at);
                }
                Verdict::Stop => {
                    self.stopped = true;
                    break;
                }
            }
            at += batch.total_bytes();
            self.position += batch.total_bytes() as u64;
        }

        if let Some(start) = run {
            self.out.push(piece.slice(start..at));
        }

        // After a stop the rest is unwanted, and `cut_off_at` must not take it for an incomplete batch.
        if !self.stopped {
            copy::append(&mut self.carry, &piece[at..]);
        }
        Ok(())
    }

    /// Completes the carried batch and passes it to the callback. Returns the rest of the buffer, or `None`
    /// if the batch is still incomplete.
    fn complete(
        &mut self,
        mut piece: Bytes,
        classify: &mut impl FnMut(&BatchView<'_>, u64) -> Verdict,
    ) -> Result<Option<Bytes>, Malformed> {
        let more = BATCH_HEADER_BYTES.saturating_sub(self.carry.len());
        self.carry.extend_from_slice(&piece.split_to(more.min(piece.len())));
        // Validate the header before using its length.
        BatchView::peek(&self.carry).map_err(|error| self.malformed(error))?;
        if self.carry.len() < BATCH_HEADER_BYTES {
            return Ok(None);
        }
        let length = self.carry[LENGTH_AT].try_into().map(i32::from_be_bytes).expect("four bytes");
        let missing = LENGTH_AT.end + length as usize - self.carry.len();
        // Reserve the full size at once, since growing in steps would copy the batch repeatedly.
        self.carry.reserve(missing.min(BATCH_BYTES_HARD_MAX));
        if piece.len() < missing {
            copy::append(&mut self.carry, &piece);
            return Ok(None);
        }
        copy::append(&mut self.carry, &piece.split_to(missing));
        let bytes = self.carry.split().freeze();
        let batch = BatchView::parse(&bytes).map_err(|error| self.malformed(error))?;
        match classify(&batch, self.position) {
            Verdict::Skip => {}
            Verdict::Take => self.out.push(bytes.clone()),
            Verdict::Stop => self.stopped = true,
        }
        self.position += bytes.len() as u64;
        Ok(Some(piece))
    }

    fn malformed(&self, error: flumen_model::Error) -> Malformed {
        Malformed { position: self.position, what: error.message }
    }
}
