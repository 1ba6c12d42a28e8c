//! The reply envelope: an error code, followed by the reply body or an error message. A reply that is too
//! large to send is replaced by an error.

use crate::fields::{Field, Reader, malformed};
use crate::frame;
use crate::kind::FrameKind;
use crate::message::{Body, Request};
use crate::routes::Leader;
use bytes::{BufMut, Bytes, BytesMut};
use flumen_model::limits::ERROR_MESSAGE_BYTES_MAX;
use flumen_model::{Code, Error, Kind, Result};

/// The size of a reply's error code.
pub(crate) const CODE_BYTES: usize = size_of::<u16>();
const OK: u16 = 0;

/// The code that replaces an unknown code of each kind, so that an older client still reacts correctly. A
/// kind's number on the wire is its index here plus 1.
const FALLBACK_CODES: [(Kind, Code); 6] = [
    (Kind::Retry, Code::Busy),
    (Kind::NotLeader, Code::NotLeader),
    (Kind::Invalid, Code::InvalidRequest),
    (Kind::Full, Code::LimitReached),
    (Kind::Corrupt, Code::Corrupt),
    (Kind::Closed, Code::Closed),
];

/// The wire number of [`Kind::NotLeader`].
const NOT_LEADER: usize = 2;

/// Appends a reply to `out`. A reply that exceeds the frame limit is replaced by an error.
pub fn encode_reply<R: Request>(correlation: u32, reply: &R::Reply, out: &mut BytesMut) {
    write_reply(R::KIND.reply_number(), correlation, reply, out);
}

/// Appends an error reply to `out`.
pub fn encode_error(kind: FrameKind, correlation: u32, error: &Error, out: &mut BytesMut) {
    encode_refusal(kind, correlation, error, None, out);
}

/// Like [`encode_error`]. A `NotLeader` error may include the leader, for clients of version 2 or later.
pub fn encode_refusal(
    kind: FrameKind,
    correlation: u32,
    error: &Error,
    leader: Option<&Leader>,
    out: &mut BytesMut,
) {
    write_error(kind.reply_number(), correlation, error, leader, out);
}

/// Decodes a reply body, or returns the server's error.
pub fn decode_reply<R: Request>(body: &Bytes) -> Result<R::Reply> {
    read_reply(body)
}

fn write_reply(number: u16, correlation: u32, reply: &impl Body, out: &mut BytesMut) {
    let written = frame::write(number, correlation, out, |out| {
        out.put_u16_le(OK);
        reply.put(out);
    });
    if let Err(error) = written {
        write_error(number, correlation, &error, None, out);
    }
}

fn write_error(number: u16, correlation: u32, error: &Error, leader: Option<&Leader>, out: &mut BytesMut) {
    frame::write(number, correlation, out, |out| put_error(error, leader, out))
        .expect("an error message is truncated to fit");
}

fn read_reply<B: Body>(body: &Bytes) -> Result<B> {
    let mut reader = Reader::new(body);
    match u16::get(&mut reader)? {
        OK => B::get(&reader.tail()),
        code => Err(get_error(code, &mut reader)?.0),
    }
}

/// The leader hint in the body of an error reply or of a subscription's end, if there is one.
pub fn decode_leader_hint(body: &Bytes) -> Option<Leader> {
    let mut reader = Reader::new(body);
    let code = u16::get(&mut reader).ok().filter(|code| *code != OK)?;
    get_error(code, &mut reader).ok()?.1
}

/// Encodes an error's code, kind, message and leader hint.
pub(crate) fn put_error(error: &Error, leader: Option<&Leader>, out: &mut BytesMut) {
    let index = FALLBACK_CODES
        .iter()
        .position(|(kind, _)| *kind == error.kind())
        .expect("every kind has a fallback code");
    let message = &error.message[..error.message.floor_char_boundary(ERROR_MESSAGE_BYTES_MAX)];
    out.put_u16_le(error.code as u16);
    out.put_u8(index as u8 + 1);
    message.to_string().put(out);
    if let Some(leader) = leader.filter(|_| error.kind() == Kind::NotLeader) {
        Field::put(leader, out);
    }
}

/// Decodes the kind, message and optional leader hint that follow an error code.
pub(crate) fn get_error(code: u16, reader: &mut Reader<'_>) -> Result<(Error, Option<Leader>)> {
    let kind: u8 = reader.read()?;
    let mut message: String = reader.read()?;
    let names_leader = !reader.is_empty() && usize::from(kind) == NOT_LEADER;
    let leader = if names_leader { Some(reader.read()?) } else { None };
    reader.finish()?;
    let (_, fallback) = usize::from(kind)
        .checked_sub(1)
        .and_then(|index| FALLBACK_CODES.get(index))
        .ok_or_else(|| malformed(format!("error kind {kind} is unknown in this protocol version")))?;
    message.truncate(message.floor_char_boundary(ERROR_MESSAGE_BYTES_MAX));
    Ok((Error { code: Code::from_number(code).unwrap_or(*fallback), message }, leader))
}
