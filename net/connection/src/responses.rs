//! The output of a connection: responses in request order, with any pushed frames between them. Small frames
//! are packed into shared buffers, while record batches stay separate slices and are never copied. No I/O.

use crate::protocol::Framing;
use bytes::{BufMut, Bytes, BytesMut};
use std::collections::VecDeque;

/// The size of the buffers into which small frames are packed.
const PACK_BYTES: usize = 4096;

/// The bytes that are ready to be written, as a list of slices.
#[derive(Debug, Default)]
pub struct SendBuffer {
    slices: Vec<Bytes>,
    /// An emptied vector, kept for reuse.
    spare: Vec<Bytes>,
    /// Small frames that follow `slices`.
    pack: BytesMut,
    bytes: usize,
}

impl SendBuffer {
    /// The number of bytes that are ready to be written, without length prefixes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Appends a small frame that `encode` writes in place.
    pub fn pack(&mut self, encode: impl FnOnce(&mut BytesMut)) {
        self.reserve(PACK_BYTES / 8);
        let before = self.pack.len();
        encode(&mut self.pack);
        self.bytes += self.pack.len() - before;
    }

    /// Appends a copy of a small piece.
    #[inline]
    pub fn copy(&mut self, piece: &[u8]) {
        self.reserve(piece.len());
        self.pack.put_slice(piece);
        self.bytes += piece.len();
    }

    /// Appends the length prefix of a response. It does not count towards the connection's limits.
    #[inline]
    pub fn length_prefix(&mut self, prefix: [u8; 4]) {
        self.reserve(prefix.len());
        self.pack.put_slice(&prefix);
    }

    /// Appends a slice without copying it.
    pub fn slice(&mut self, slice: Bytes) {
        self.seal();
        self.bytes += slice.len();
        self.slices.push(slice);
    }

    #[inline]
    fn reserve(&mut self, bytes: usize) {
        if self.pack.capacity() - self.pack.len() < bytes {
            self.start_pack();
        }
    }

    #[cold]
    fn start_pack(&mut self) {
        self.seal();
        self.pack = BytesMut::with_capacity(PACK_BYTES);
    }

    #[inline]
    fn seal(&mut self) {
        if !self.pack.is_empty() {
            self.slices.push(self.pack.split().freeze());
        }
    }

    /// Takes everything that is ready to be written; `None` if there is nothing.
    #[inline(always)]
    pub fn take(&mut self) -> Option<Vec<Bytes>> {
        if self.slices.is_empty() && self.pack.is_empty() {
            return None;
        }
        self.seal();
        self.bytes = 0;
        let spare = std::mem::take(&mut self.spare);
        Some(std::mem::replace(&mut self.slices, spare))
    }

    /// Returns the emptied vector from [`SendBuffer::take`] for reuse.
    #[inline]
    pub(crate) fn reuse(&mut self, emptied: Vec<Bytes>) {
        self.spare = emptied;
    }
}

enum Slot<F: Framing> {
    /// The request is still being handled.
    Pending(F::Pending),
    /// The response waits for an earlier one.
    Complete(F::Response),
}

/// Puts the responses of one connection in request order. A request reserves a slot, and completes it at any
/// later time.
#[derive(Default)]
pub struct ResponseQueue<F: Framing> {
    slots: VecDeque<Slot<F>>,
    /// The number of the first slot. Slot numbers are never reused.
    first: u64,
    /// The size of the complete responses in `slots`.
    blocked_bytes: usize,
    /// The output. Frames that are appended directly are sent between responses.
    pub out: SendBuffer,
    /// The protocol's encoder.
    pub framing: F,
}

impl<F: Framing> ResponseQueue<F> {
    /// Reserves the next slot and returns its number.
    pub fn reserve(&mut self, pending: F::Pending) -> u64 {
        self.slots.push_back(Slot::Pending(pending));
        self.first + self.slots.len() as u64 - 1
    }

    /// The details of the request in a slot that is not complete yet.
    pub fn pending(&self, slot: u64) -> &F::Pending {
        match &self.slots[(slot - self.first) as usize] {
            Slot::Pending(pending) => pending,
            Slot::Complete(_) => unreachable!("a request has only one response"),
        }
    }

    /// Completes a slot, and moves all responses that are no longer blocked to the output.
    pub fn complete(&mut self, slot: u64, response: F::Response) {
        let at = (slot - self.first) as usize;
        if at > 0 {
            self.blocked_bytes += F::response_bytes(&response);
            self.slots[at] = Slot::Complete(response);
            return;
        }
        self.slots.pop_front();
        self.first += 1;
        self.framing.encode(response, &mut self.out);
        while let Some(Slot::Complete(response)) =
            self.slots.pop_front_if(|slot| matches!(slot, Slot::Complete(_)))
        {
            self.first += 1;
            self.blocked_bytes -= F::response_bytes(&response);
            self.framing.encode(response, &mut self.out);
        }
    }

    /// The number of slots whose responses are not in the output yet.
    pub fn reserved(&self) -> usize {
        self.slots.len()
    }

    /// Whether this slot's response is the next to be sent.
    pub fn is_next(&self, slot: u64) -> bool {
        slot == self.first
    }

    /// The size of the output plus the responses that wait for an earlier one.
    pub fn held_bytes(&self) -> usize {
        self.out.bytes + self.blocked_bytes
    }

    /// Frees the buffers that only a future response would use.
    pub(crate) fn shrink(&mut self) {
        if self.slots.is_empty() && self.out.pack.is_empty() {
            self.out.pack = BytesMut::new();
            self.out.spare = Vec::new();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::Frame;

    #[derive(Default)]
    struct Text;

    impl Framing for Text {
        type Header = ();
        type Pending = ();
        type Response = &'static str;

        fn next_frame(_: &[u8]) -> flumen_model::Result<Frame<()>> {
            Ok(Frame::Partial { missing: 0 })
        }

        fn response_bytes(response: &&'static str) -> usize {
            response.len()
        }

        fn encode(&mut self, response: &'static str, out: &mut SendBuffer) {
            out.copy(response.as_bytes());
        }
    }

    #[test]
    fn a_blocked_response_is_held_until_the_earlier_ones_complete() {
        let mut queue = ResponseQueue::<Text>::default();
        let slots = [(); 4].map(|()| queue.reserve(()));
        queue.complete(slots[3], "dddd");
        queue.complete(slots[1], "bb");
        assert_eq!((queue.out.take(), queue.held_bytes()), (None, 6));
        queue.complete(slots[0], "a");
        assert_eq!(queue.out.take().unwrap().concat(), b"abb");
        assert_eq!((queue.reserved(), queue.held_bytes(), queue.is_next(slots[2])), (2, 4, true));
        queue.complete(slots[2], "ccc");
        assert_eq!(queue.out.take().unwrap().concat(), b"cccdddd");
        assert_eq!((queue.reserved(), queue.held_bytes()), (0, 0));
    }
}
