//! Frames of a link: messages of many groups in one, heads together in front and payloads behind, which are shared on the
//! way out and slices of what was received on the way in. Pure. Nothing is believed before its checksum is right.

use crate::greeting::refused;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use flumen_model::batch::BatchView;
use flumen_model::node::limits::PEER_FRAME_BYTES_MAX;
use flumen_model::{Code, Error, RaftGroupId, Result};
use flumen_replication::Message;
use zerocopy::little_endian::{U16, U32};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

/// Bytes in front of what a frame carries.
pub(crate) const HEADER_BYTES: usize = size_of::<Header>();
/// What the checksum does not cover: the length and itself.
const UNCOVERED_BYTES: usize = 8;
/// A payload is copied if its frame, or the buffer of an ordinary read, is more than so many times larger: else a small one
/// that is kept for long would keep all of it.
const PART_MIN: usize = 16;

/// Room for a read. Larger frames get more once a part of them is there.
pub(crate) const RECEIVE_BYTES: usize = 64 * 1024;

/// Messages between replicas.
const MESSAGES: u16 = 1;
/// Nothing but a sign of life.
const KEEPALIVE: u16 = 2;
/// A request of the caller, or an answer to him.
const RPC: u16 = 3;

#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned, Clone, Copy, Debug)]
#[repr(C)]
struct Header {
    /// Of the whole frame.
    bytes: U32,
    crc: U32,
    kind: U16,
    messages: U16,
    /// Where the payloads begin, counted from behind the header.
    heads_bytes: U32,
}

const _: () = assert!(HEADER_BYTES == 16);

/// A frame of messages in the making.
#[derive(Debug)]
pub(crate) struct FrameBuilder {
    /// The header's room, and the heads.
    front: BytesMut,
    /// The first is the front's place.
    slices: Vec<Bytes>,
    payload_bytes: usize,
    messages: u16,
}

impl FrameBuilder {
    /// Empty. `spare` is a vector to use again.
    pub(crate) fn new(mut spare: Vec<Bytes>) -> FrameBuilder {
        spare.clear();
        spare.push(Bytes::new());
        let mut front = BytesMut::with_capacity(1024);
        front.put_bytes(0, HEADER_BYTES);
        FrameBuilder { front, slices: spare, payload_bytes: 0, messages: 0 }
    }

    pub(crate) fn add(&mut self, raft_group: RaftGroupId, message: &Message) {
        self.front.put_u64_le(raft_group.0);
        message.encode(&mut self.front);
        for payload in message.payloads().filter(|payload| !payload.is_empty()) {
            self.payload_bytes += payload.len();
            self.slices.push(payload.clone());
        }
        self.messages += 1;
    }

    pub(crate) fn bytes(&self) -> usize {
        self.front.len() + self.payload_bytes
    }

    /// As slices to write.
    pub(crate) fn finish(mut self) -> Vec<Bytes> {
        let heads_bytes = self.front.len() - HEADER_BYTES;
        let mut header = Header {
            bytes: U32::new(self.bytes() as u32),
            crc: U32::new(0),
            kind: U16::new(MESSAGES),
            messages: U16::new(self.messages),
            heads_bytes: U32::new(heads_bytes as u32),
        };
        self.front[..HEADER_BYTES].copy_from_slice(header.as_bytes());
        let crc = crc32c::crc32c(&self.front[UNCOVERED_BYTES..]);
        header.crc = U32::new(self.slices.iter().fold(crc, |crc, slice| crc32c::crc32c_append(crc, slice)));
        self.front[..HEADER_BYTES].copy_from_slice(header.as_bytes());
        self.slices[0] = self.front.freeze();
        self.slices
    }
}

/// A sign of life.
pub(crate) fn keepalive() -> Bytes {
    header_of(KEEPALIVE, &[])
}

/// A frame of one parcel, whose bytes are its sender's business.
pub(crate) fn rpc_frame(mut slices: Vec<Bytes>) -> Vec<Bytes> {
    slices.retain(|slice| !slice.is_empty());
    slices.insert(0, header_of(RPC, &slices));
    slices
}

/// The header of a frame without messages.
fn header_of(kind: u16, body: &[Bytes]) -> Bytes {
    let mut header = Header {
        bytes: U32::new((HEADER_BYTES + body.iter().map(Bytes::len).sum::<usize>()) as u32),
        crc: U32::new(0),
        kind: U16::new(kind),
        messages: U16::new(0),
        heads_bytes: U32::new(0),
    };
    let crc = crc32c::crc32c(&header.as_bytes()[UNCOVERED_BYTES..]);
    header.crc = U32::new(body.iter().fold(crc, |crc, slice| crc32c::crc32c_append(crc, slice)));
    Bytes::copy_from_slice(header.as_bytes())
}

/// What the received bytes begin with.
pub(crate) enum Next {
    /// So many more are needed.
    NeedMore(usize),
    /// A whole frame, with a true checksum.
    Complete(ReceivedFrame),
}

/// A frame that came.
pub(crate) struct ReceivedFrame {
    header: Header,
    /// Behind the header.
    body: Bytes,
}

/// Takes the next frame off `received`.
///
/// # Errors
/// The bytes are no frame: nothing behind them can be read either.
pub(crate) fn next(received: &mut BytesMut) -> Result<Next> {
    let Ok((header, _)) = Header::read_from_prefix(received) else {
        return Ok(Next::NeedMore(HEADER_BYTES - received.len()));
    };
    let bytes = header.bytes.get() as usize;
    if !(HEADER_BYTES..=PEER_FRAME_BYTES_MAX).contains(&bytes) {
        return Err(refused(format!("a frame of {bytes} bytes, where {PEER_FRAME_BYTES_MAX} is the most")));
    }
    if received.len() < bytes {
        return Ok(Next::NeedMore(bytes - received.len()));
    }
    let mut frame = received.split_to(bytes).freeze();
    if crc32c::crc32c(&frame[UNCOVERED_BYTES..]) != header.crc.get() {
        return Err(refused("a frame was damaged on its way: look for a broken network card or memory"));
    }
    frame.advance(HEADER_BYTES);
    Ok(Next::Complete(ReceivedFrame { header, body: frame }))
}

impl ReceivedFrame {
    /// The parcel, if it is one.
    pub(crate) fn into_rpc(self) -> std::result::Result<Bytes, ReceivedFrame> {
        if self.header.kind.get() == RPC { Ok(self.body) } else { Err(self) }
    }

    /// Gives each message with its group to `hear`, up to the first that is not sound.
    ///
    /// # Errors
    /// What no node of this version sends.
    pub(crate) fn read(self, mut on_message: impl FnMut(RaftGroupId, Message)) -> Result<()> {
        let ReceivedFrame { header, body } = self;
        match header.kind.get() {
            MESSAGES => {}
            KEEPALIVE => return Ok(()),
            kind => {
                return Err(refused(format!(
                    "a frame of kind {kind}, which this build does not know: upgrade it"
                )));
            }
        }
        let heads_bytes = header.heads_bytes.get() as usize;
        let Some((mut heads, _)) = body.split_at_checked(heads_bytes) else {
            return Err(refused("the heads of a frame are longer than the frame"));
        };
        let mut payloads = body.slice(heads_bytes..);
        let small = body.len().max(RECEIVE_BYTES) / PART_MIN;
        for _ in 0..header.messages.get() {
            let Some((raft_group, rest)) = heads.split_first_chunk() else {
                return Err(refused("a frame has fewer messages than it says"));
            };
            heads = rest;
            let message =
                Message::decode(&mut heads, &mut payloads).map_err(|error| refused(error.to_string()))?;
            message.batches().try_for_each(|batch| check_batch(batch))?;
            on_message(RaftGroupId(u64::from_le_bytes(*raft_group)), message.copy_small_payloads(small));
        }
        match heads.is_empty() && payloads.is_empty() {
            true => Ok(()),
            false => Err(refused("a frame has more bytes than messages")),
        }
    }
}

/// Everything behind the link relies on it that an entry is one whole batch.
fn check_batch(bytes: &[u8]) -> Result<()> {
    let batch = BatchView::parse(bytes)?;
    match batch.total_bytes() == bytes.len() {
        true => Ok(()),
        false => {
            Err(Error::new(Code::InvalidBatch, "an entry between replicas has more bytes than its batch"))
        }
    }
}
