//! Fuzz targets, one per kind of untrusted input. Each accepts any bytes and panics only when an invariant of
//! this crate is violated. Also recorded frames of every kind, for fuzz seeds and tests.
//!
//! The public functions are `#[inline]`, so that their callers compile them, and a build of the binary does not.

use crate::kinds::{AnyRequest, AnyResponse};
use bytes::Bytes;
use data_encoding::HEXLOWER;
use flumen_io::Mono;

/// The time at which responses arrive.
pub const NOW: Mono = Mono(1 << 60);

/// A frame as a release has encoded it. Its bytes must never change.
pub struct RecordedFrame {
    /// Otherwise it is a response.
    pub is_request: bool,
    /// The whole frame.
    pub bytes: Bytes,
    /// The `Debug` text of its value.
    pub value: &'static str,
}

/// At least one request and one response of each kind.
#[inline]
pub fn recorded_frames() -> impl Iterator<Item = RecordedFrame> {
    include_str!("codec/frames.txt").lines().map(|line| {
        let (direction, rest) = line.split_once(' ').expect("a line starts with a direction");
        let (hex, value) = rest.split_once(' ').expect("a line ends with a value");
        let bytes = HEXLOWER.decode(hex.as_bytes()).expect("a frame is in hex").into();
        RecordedFrame { is_request: direction == "request", bytes, value }
    })
}

/// A request from another node.
#[inline]
pub fn node_request(data: &[u8]) {
    let read = |bytes: &[u8]| AnyRequest::decode(Bytes::copy_from_slice(bytes));
    let Ok((id, Ok(request))) = read(data) else { return };
    let Ok(frame) = request.encode(id) else { return };
    let bytes = frame.concat();
    let (_, decoded) = read(&bytes).expect("an encoded request decodes");
    let decoded = decoded.expect("a decoded request is valid").encode(id).expect("a decoded request encodes");
    assert_eq!(decoded.concat(), bytes, "a request survives a round trip");
}

/// A response from another node, to a request of whichever kind the response claims.
#[inline]
pub fn node_answer(data: &[u8]) {
    let read = |bytes: &[u8]| {
        let kind = bytes.get(8..10).and_then(|kind| Some(u16::from_le_bytes(kind.try_into().ok()?)));
        AnyResponse::decode(Bytes::copy_from_slice(bytes), NOW, |_| kind)
    };
    let Ok((id, response)) = read(data) else { return };
    let bytes = AnyResponse::encode(response, id).concat();
    let (_, decoded) = read(&bytes).expect("an encoded response decodes");
    assert_eq!(AnyResponse::encode(decoded, id).concat(), bytes, "a response survives a round trip");
}
