//! A sequence of batches viewed as one contiguous byte stream, as in a segment file. It is consumed from the
//! front in pieces of any length.

use bytes::{Buf as _, Bytes};
use flumen_model::copy::copy;
use std::collections::VecDeque;

/// The unconsumed bytes.
pub(in crate::segment) struct BatchStream(VecDeque<Bytes>);

impl FromIterator<Bytes> for BatchStream {
    fn from_iter<I: IntoIterator<Item = Bytes>>(parts: I) -> BatchStream {
        BatchStream(parts.into_iter().collect())
    }
}

impl BatchStream {
    pub(in crate::segment) fn push(&mut self, part: Bytes) {
        self.0.push_back(part);
    }

    /// Consumes the next `bytes`, and passes them to `sink` without copying.
    pub(in crate::segment) fn consume(&mut self, bytes: u64, mut sink: impl FnMut(&[u8])) {
        let mut left = bytes as usize;
        while left > 0 {
            let part = self.0.front_mut().expect("the stream has enough bytes");
            let now = left.min(part.len());
            sink(&part[..now]);
            part.advance(now);
            left -= now;
            self.0.pop_front_if(|part| part.is_empty());
        }
    }

    /// Consumes as many bytes as `out` has, and copies them into it.
    pub(in crate::segment) fn fill(&mut self, out: &mut [u8]) {
        let mut filled = 0;
        self.consume(out.len() as u64, |part| {
            copy(&mut out[filled..filled + part.len()], part);
            filled += part.len();
        });
    }

    /// Copies the remaining bytes into a new allocation.
    pub(in crate::segment) fn rest(mut self) -> Bytes {
        self.0.make_contiguous().concat().into()
    }
}
