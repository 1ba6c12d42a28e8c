//! Batches one behind the other, as a file has them, to be taken from the front in pieces of any length.

use bytes::{Buf as _, Bytes};
use flumen_io::{Buf, IoBackend};
use flumen_model::copy::copy;
use std::collections::VecDeque;

/// What is not taken yet.
pub(super) struct BatchStream(VecDeque<Bytes>);

impl FromIterator<Bytes> for BatchStream {
    fn from_iter<I: IntoIterator<Item = Bytes>>(parts: I) -> BatchStream {
        BatchStream(parts.into_iter().collect())
    }
}

impl BatchStream {
    pub(super) fn push(&mut self, part: Bytes) {
        self.0.push_back(part);
    }

    /// Takes the next bytes, and shows them where they lie.
    pub(super) fn consume(&mut self, bytes: u64, mut sink: impl FnMut(&[u8])) {
        let mut left = bytes as usize;
        while left > 0 {
            let part = self.0.front_mut().expect("nobody takes more than there is");
            let now = left.min(part.len());
            sink(&part[..now]);
            part.advance(now);
            left -= now;
            self.0.pop_front_if(|part| part.is_empty());
        }
    }

    /// Takes the next whole blocks, as a copy that can be written.
    pub(super) fn fill<B: IoBackend>(&mut self, backend: &B, bytes: u64) -> B::Buf {
        let mut buf = backend.buf_unzeroed(bytes as usize);
        let mut filled = 0;
        self.consume(bytes, |part| {
            copy(&mut buf.bytes_mut()[filled..filled + part.len()], part);
            filled += part.len();
        });
        buf
    }

    /// What is left, as a copy of its own.
    pub(super) fn rest(mut self) -> Bytes {
        self.0.make_contiguous().concat().into()
    }
}
