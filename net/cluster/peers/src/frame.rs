//! The frames of a peer link. One frame carries Raft messages of many Raft groups: all message headers first,
//! then the payloads. Payloads are shared when sent, and large ones stay in the receive buffer. No
//! I/O; no message is delivered before the checksums are verified.

use crate::greeting::refused;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use flumen_connection::split_frame;
use flumen_model::batch::BatchView;
use flumen_model::node::checksum::append_batch;
use flumen_model::node::limits::{PEER_FRAME_BYTES_MAX, SHARED_BATCH_BYTES_MIN};
use flumen_model::{Code, Error, RaftGroupId, Result};
use flumen_replication::{EntryKind, Message};
use smallvec::SmallVec;
use zerocopy::little_endian::{U16, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

/// The size of the frame header.
pub(crate) const HEADER_BYTES: usize = size_of::<Header>();
/// The bytes that the checksum does not cover: the length and the checksum itself.
const UNCOVERED_BYTES: usize = 8;

/// The receive buffer size of a busy link.
pub(crate) const RECEIVE_BYTES: usize = 256 * 1024;

/// Raft messages.
const MESSAGES: u16 = 1;
/// A keepalive, without a body.
const KEEPALIVE: u16 = 2;
/// An RPC request or response.
const RPC: u16 = 3;
/// A [`Heartbeat`].
const HEARTBEAT: u16 = 4;

/// The message by which a node shows that all its shards run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    /// A time that only the sender interprets.
    pub token: u64,
    /// The last token that the sender has received from the recipient; 0 if none.
    pub echo: u64,
    /// Journal positions, by which a node recognizes an old copy of its data.
    pub positions: Bytes,
}

impl Heartbeat {
    pub(crate) fn frame(self) -> Vec<Bytes> {
        let body = Bytes::from([[self.token, self.echo].map(U64::new).as_bytes(), &self.positions].concat());
        vec![header_of(HEARTBEAT, std::slice::from_ref(&body)), body]
    }
}

#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned, Clone, Copy, Debug)]
#[repr(C)]
struct Header {
    /// The length of the whole frame.
    bytes: U32,
    crc: U32,
    kind: U16,
    messages: U16,
    /// The offset of the payloads from the end of the header.
    heads_bytes: U32,
}

const _: () = assert!(HEADER_BYTES == 16);

/// Builds a frame of Raft messages.
#[derive(Debug)]
pub(crate) struct FrameBuilder {
    /// Space for the frame header, followed by the message headers.
    front: BytesMut,
    /// The first slice is a placeholder for `front`.
    slices: Vec<Bytes>,
    /// Whether each payload is a batch.
    are_batches: SmallVec<bool, 64>,
    payload_bytes: usize,
    messages: u16,
}

impl FrameBuilder {
    /// An empty frame. `spare` is a vector to reuse.
    pub(crate) fn new(mut spare: Vec<Bytes>) -> FrameBuilder {
        spare.clear();
        spare.push(Bytes::new());
        let mut front = BytesMut::with_capacity(1024);
        front.put_bytes(0, HEADER_BYTES);
        FrameBuilder { front, slices: spare, are_batches: SmallVec::new(), payload_bytes: 0, messages: 0 }
    }

    pub(crate) fn add(&mut self, raft_group: RaftGroupId, message: &Message) {
        self.front.put_u64_le(raft_group.0);
        message.encode(&mut self.front);
        for (kind, payload) in message.typed_payloads().filter(|(_, payload)| !payload.is_empty()) {
            self.are_batches.push(kind == EntryKind::Batch);
            self.payload_bytes += payload.len();
            self.slices.push(payload.clone());
        }
        self.messages += 1;
    }

    pub(crate) fn bytes(&self) -> usize {
        self.front.len() + self.payload_bytes
    }

    /// Finishes the frame and returns the slices to write.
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
        header.crc =
            U32::new(self.are_batches.iter().copied().zip(&self.slices[1..]).fold(crc, append_payload));
        self.front[..HEADER_BYTES].copy_from_slice(header.as_bytes());
        self.slices[0] = self.front.freeze();
        self.slices
    }
}

fn append_payload(crc: u32, (is_batch, payload): (bool, &Bytes)) -> u32 {
    if is_batch { append_batch(crc, payload) } else { crc32c::crc32c_append(crc, payload) }
}

fn corrupt() -> Error {
    refused("a frame was corrupted in transit; check for faulty network hardware or memory")
}

/// A keepalive frame.
pub(crate) fn keepalive() -> Bytes {
    header_of(KEEPALIVE, &[])
}

/// A frame that wraps one opaque RPC frame.
pub(crate) fn rpc_frame(mut slices: Vec<Bytes>) -> Vec<Bytes> {
    slices.retain(|slice| !slice.is_empty());
    slices.insert(0, header_of(RPC, &slices));
    slices
}

/// The header of a frame without Raft messages.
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

/// The result of parsing the start of the receive buffer.
pub(crate) enum Next {
    /// This many more bytes are needed.
    NeedMore(usize),
    /// A complete frame. [`ReceivedFrame::read`] verifies one with Raft messages; any other has a valid
    /// checksum.
    Complete(ReceivedFrame),
}

/// A received frame.
pub(crate) struct ReceivedFrame {
    header: Header,
    /// The bytes after the header.
    body: Bytes,
}

/// Splits the next frame off `received`.
///
/// # Errors
/// The bytes are not a valid frame, so the rest of the stream cannot be parsed either.
pub(crate) fn next(received: &mut BytesMut) -> Result<Next> {
    let Ok((header, _)) = Header::read_from_prefix(received) else {
        return Ok(Next::NeedMore(HEADER_BYTES - received.len()));
    };
    let bytes = header.bytes.get() as usize;
    if !(HEADER_BYTES..=PEER_FRAME_BYTES_MAX).contains(&bytes) {
        return Err(refused(format!(
            "invalid frame length of {bytes} bytes; the limit is {PEER_FRAME_BYTES_MAX}"
        )));
    }
    if received.len() < bytes {
        return Ok(Next::NeedMore(bytes - received.len()));
    }
    let mut frame = split_frame(received, bytes).freeze();
    if header.kind.get() != MESSAGES && crc32c::crc32c(&frame[UNCOVERED_BYTES..]) != header.crc.get() {
        return Err(corrupt());
    }
    frame.advance(HEADER_BYTES);
    Ok(Next::Complete(ReceivedFrame { header, body: frame }))
}

impl ReceivedFrame {
    /// The heartbeat inside, if this is a valid one.
    pub(crate) fn heartbeat(&self) -> Option<Heartbeat> {
        let ([token, echo], rest) = <[U64; 2]>::read_from_prefix(&self.body).ok()?;
        (self.header.kind.get() == HEARTBEAT).then(|| Heartbeat {
            token: token.get(),
            echo: echo.get(),
            positions: Bytes::copy_from_slice(rest),
        })
    }

    /// The RPC frame inside, if this is one.
    pub(crate) fn into_rpc(self) -> std::result::Result<Bytes, ReceivedFrame> {
        if self.header.kind.get() == RPC { Ok(self.body) } else { Err(self) }
    }

    /// Passes each Raft message and its Raft group to `on_message`, if all are valid.
    ///
    /// # Errors
    /// The frame is not one that a node of this version sends.
    pub(crate) fn read(self, mut on_message: impl FnMut(RaftGroupId, Message)) -> Result<()> {
        match self.header.kind.get() {
            MESSAGES => {}
            KEEPALIVE => return Ok(()),
            kind => {
                return Err(refused(format!("this node does not support frames of kind {kind}; upgrade it")));
            }
        }
        let crc = crc32c::crc32c(&self.header.as_bytes()[UNCOVERED_BYTES..]);
        let messages = self.decode(crc).map_err(|error| {
            if crc32c::crc32c_append(crc, &self.body) == self.header.crc.get() { error } else { corrupt() }
        })?;
        for (raft_group, message) in messages {
            on_message(raft_group, message.copy_small_payloads(SHARED_BATCH_BYTES_MIN));
        }
        Ok(())
    }

    /// Decodes and verifies the messages, given the checksum of the header. One pass over a batch verifies
    /// both its own checksum and its part of the frame's.
    fn decode(&self, crc: u32) -> Result<Vec<(RaftGroupId, Message)>> {
        let header = &self.header;
        let body = &self.body;
        let heads_bytes = header.heads_bytes.get() as usize;
        let Some((mut heads, _)) = body.split_at_checked(heads_bytes) else {
            return Err(refused("the message headers are longer than the frame"));
        };
        let mut payloads = body.slice(heads_bytes..);
        let mut crc = crc32c::crc32c_append(crc, heads);
        let mut messages = Vec::new();
        for _ in 0..header.messages.get() {
            let Some((raft_group, rest)) = heads.split_first_chunk() else {
                return Err(refused("the frame has fewer messages than its header says"));
            };
            heads = rest;
            let message =
                Message::decode(&mut heads, &mut payloads).map_err(|error| refused(error.to_string()))?;
            message.batches().try_for_each(|batch| check_batch(batch))?;
            let payloads =
                message.typed_payloads().map(|(kind, payload)| (kind == EntryKind::Batch, payload));
            crc = payloads.fold(crc, append_payload);
            messages.push((RaftGroupId(u64::from_le_bytes(*raft_group)), message));
        }
        match heads.is_empty() && payloads.is_empty() {
            true if crc == header.crc.get() => Ok(messages),
            true => Err(corrupt()),
            false => Err(refused("the frame has more bytes than messages")),
        }
    }
}

/// Checks that an entry is exactly one intact batch, which all later stages rely on.
fn check_batch(bytes: &[u8]) -> Result<()> {
    let batch = BatchView::parse(bytes)?;
    match batch.total_bytes() == bytes.len() {
        true => batch.check_crc(),
        false => Err(Error::new(Code::InvalidBatch, "a replicated entry has trailing bytes after its batch")),
    }
}
