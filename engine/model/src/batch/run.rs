//! An iterator over consecutive batches, as they appear in segments, pushes and fetch responses. It stops at
//! the first bytes that are not a complete batch and reports the position and the reason. It never skips
//! bytes.

use super::BatchView;
use crate::error::Error;

/// The reason why the iteration stopped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Stop {
    /// The input ended after a complete batch.
    End,
    /// The input ended inside a batch.
    Partial,
    /// The next bytes are not a valid batch.
    Malformed(Error),
}

/// An iterator over the complete batches at the start of a byte slice.
#[derive(Clone, Debug)]
pub struct Batches<'a> {
    bytes: &'a [u8],
    position: usize,
    stop: Option<Stop>,
}

impl<'a> Batches<'a> {
    /// The batches at the start of `bytes`.
    pub fn new(bytes: &'a [u8]) -> Batches<'a> {
        Batches { bytes, position: 0, stop: None }
    }

    /// The bytes consumed so far: the position of the next batch, or the position where the iteration
    /// stopped.
    pub fn position(&self) -> usize {
        self.position
    }

    /// The reason why the iteration stopped; `None` while it has not.
    pub fn stop(&self) -> Option<&Stop> {
        self.stop.as_ref()
    }

    fn stopped(&mut self, stop: Stop) -> Option<BatchView<'a>> {
        self.stop = Some(stop);
        None
    }
}

impl<'a> Iterator for Batches<'a> {
    type Item = BatchView<'a>;

    #[inline]
    fn next(&mut self) -> Option<BatchView<'a>> {
        if self.stop.is_some() {
            return None;
        }
        let rest = &self.bytes[self.position..];
        if rest.is_empty() {
            return self.stopped(Stop::End);
        }
        match BatchView::peek(rest) {
            Ok(Some(batch)) => {
                self.position += batch.total_bytes();
                Some(batch)
            }
            Ok(None) => self.stopped(Stop::Partial),
            Err(error) => self.stopped(Stop::Malformed(error)),
        }
    }
}

impl std::iter::FusedIterator for Batches<'_> {}
