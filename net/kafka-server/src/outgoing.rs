//! What leaves a connection: answers in the order of their requests, each behind its length. Small pieces are packed
//! into one buffer, records stay slices of the log's own. Pure: bytes in, slices out.

use bytes::{BufMut, Bytes, BytesMut};
use flumen_io::Mono;
use std::collections::VecDeque;

/// Room for small pieces is taken in buffers of this size.
const PACK_BYTES: usize = 4096;
/// Larger pieces are slices of their own.
const SMALL_BYTES: usize = 1024;

/// An answer; that of an append with the moment since when it is durable.
type Answer = (Vec<Bytes>, Option<Mono>);

/// The answers of one connection.
#[derive(Default, Debug)]
pub(crate) struct Outgoing {
    /// Promised answers; those that are there wait for the ones before them.
    slots: VecDeque<Option<Answer>>,
    /// The number of the first slot; slots are named by a count that never runs back.
    first: u64,
    slices: Vec<Bytes>,
    /// Since when the appends are durable whose answers are among the slices.
    appends: Vec<Mono>,
    pack: BytesMut,
    /// Bytes that wait to be taken, or for other answers.
    bytes: usize,
}

impl Outgoing {
    /// Promises an answer; it leaves after all that were promised before.
    pub(crate) fn promise(&mut self) -> u64 {
        self.slots.push_back(None);
        self.first + self.slots.len() as u64 - 1
    }

    /// Promises that have not left.
    pub(crate) fn open(&self) -> usize {
        self.slots.len()
    }

    /// Bytes that are kept for the peer.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Keeps a promise. Answers that now have all others before them may leave.
    pub(crate) fn keep(&mut self, slot: u64, response: Vec<Bytes>, durable: Option<Mono>) {
        self.bytes += response.iter().map(Bytes::len).sum::<usize>();
        self.slots[(slot - self.first) as usize] = Some((response, durable));
        while let Some(slot) = self.slots.pop_front_if(|slot| slot.is_some()) {
            let (response, durable) = slot.expect("it is there");
            self.first += 1;
            self.appends.extend(durable);
            self.emit(&response);
        }
    }

    fn emit(&mut self, response: &[Bytes]) {
        let length = response.iter().map(Bytes::len).sum::<usize>();
        self.pack(&u32::try_from(length).expect("an answer is far below 4 GiB").to_be_bytes());
        for piece in response {
            match piece.len() <= SMALL_BYTES {
                true => self.pack(piece),
                false => {
                    self.seal();
                    self.slices.push(piece.clone());
                }
            }
        }
    }

    fn pack(&mut self, piece: &[u8]) {
        if self.pack.capacity() - self.pack.len() < piece.len() {
            self.seal();
            self.pack = BytesMut::with_capacity(PACK_BYTES);
        }
        self.pack.put_slice(piece);
    }

    fn seal(&mut self) {
        if !self.pack.is_empty() {
            self.slices.push(self.pack.split().freeze());
        }
    }

    /// Takes everything that may leave, in exchange for an empty vector to use again; gives that back when there is
    /// nothing.
    pub(crate) fn take(&mut self, empty: Vec<Bytes>) -> Result<Vec<Bytes>, Vec<Bytes>> {
        self.seal();
        if self.slices.is_empty() {
            return Err(empty);
        }
        let slices = std::mem::replace(&mut self.slices, empty);
        self.bytes = self.slots.iter().flatten().flat_map(|(response, _)| response).map(Bytes::len).sum();
        Ok(slices)
    }

    /// Since when the appends are durable whose answers were just taken.
    pub(crate) fn take_appends(&mut self) -> Vec<Mono> {
        std::mem::take(&mut self.appends)
    }

    /// Their memory, to be used again.
    pub(crate) fn give_back(&mut self, mut appends: Vec<Mono>) {
        if self.appends.is_empty() {
            appends.clear();
            self.appends = appends;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn taken(outgoing: &mut Outgoing) -> Vec<u8> {
        outgoing.take(Vec::new()).unwrap_or_default().concat()
    }

    #[test]
    fn answers_leave_in_the_order_of_their_requests() {
        let mut outgoing = Outgoing::default();
        let slots = [outgoing.promise(), outgoing.promise(), outgoing.promise()];
        outgoing.keep(slots[1], vec![Bytes::from_static(b"b")], None);
        assert!(taken(&mut outgoing).is_empty(), "the first one is missing");
        outgoing.keep(slots[0], vec![Bytes::from_static(b"a")], None);
        assert_eq!(taken(&mut outgoing), b"\0\0\0\x01a\0\0\0\x01b");
        outgoing.keep(slots[2], vec![Bytes::from_static(b"c"), Bytes::from_static(b"d")], None);
        assert_eq!(taken(&mut outgoing), b"\0\0\0\x02cd");
        assert_eq!((outgoing.open(), outgoing.bytes()), (0, 0));
    }

    #[test]
    fn records_are_never_copied() {
        let mut outgoing = Outgoing::default();
        let records = Bytes::from(vec![7; SMALL_BYTES + 1]);
        let slot = outgoing.promise();
        outgoing.keep(slot, vec![Bytes::from_static(b"head"), records.clone()], None);
        let slices = outgoing.take(Vec::new()).unwrap();
        assert_eq!(slices[1].as_ptr(), records.as_ptr());
    }
}
