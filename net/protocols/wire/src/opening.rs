//! The first bytes of a connection: a preface that no other protocol starts with, followed by the Hello. Its
//! size limit is lower than that of later frames, since the peer is still unknown.

use crate::frame::{self, FRAME_HEADER_BYTES, Next};
use crate::hello::HelloRequest;
use crate::kind::FrameKind;
use crate::message::{Body, encode_request};
use bytes::{BufMut, Bytes, BytesMut};
use flumen_model::limits::HELLO_BYTES_MAX;
use flumen_model::{Code, Error, Result};

/// The first eight bytes from a client: the name, a zero, and the preface's version.
pub const PREFACE: [u8; 8] = *b"FLUMEN\x00\x01";

/// The result of parsing the start of a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Opening {
    /// At least this many bytes are missing.
    NeedMore(usize),
    /// A client's Hello. Ordinary frames follow after `bytes` bytes.
    Hello {
        /// The correlation id of the Hello frame, for the reply.
        correlation: u32,
        /// The request.
        hello: HelloRequest,
        /// The size of the preface and the Hello frame.
        bytes: usize,
    },
}

/// Parses the first bytes from a client. Fails with `InvalidRequest` at the first invalid byte.
pub fn read_opening(bytes: &[u8]) -> Result<Opening> {
    let Some(frames) = bytes.strip_prefix(&PREFACE) else {
        return match PREFACE.strip_prefix(bytes) {
            Some(missing) => Ok(Opening::NeedMore(missing.len() + FRAME_HEADER_BYTES)),
            None => Err(invalid("not a Flumen client; this port serves Flumen's native protocol")),
        };
    };
    let (header, frame_bytes) = match frame::next(frames, HELLO_BYTES_MAX)? {
        Next::NeedMore(missing) => return Ok(Opening::NeedMore(missing)),
        Next::Frame { header, frame_bytes } => (header, frame_bytes),
    };
    if header.kind() != FrameKind::Hello.number() {
        return Err(invalid("the first frame must be a Hello"));
    }
    let body = Bytes::copy_from_slice(&frames[FRAME_HEADER_BYTES..frame_bytes]);
    let hello = HelloRequest::get(&body)?;
    Ok(Opening::Hello { correlation: header.correlation(), hello, bytes: PREFACE.len() + frame_bytes })
}

/// Appends the preface and the Hello to `out`.
pub fn encode_opening(correlation: u32, hello: &HelloRequest, out: &mut BytesMut) -> Result<()> {
    out.put_slice(&PREFACE);
    encode_request(correlation, hello, out)
}

#[cold]
fn invalid(message: &str) -> Error {
    Error::new(Code::InvalidRequest, message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::VERSION_MAX;
    use flumen_model::ShardId;

    fn opening() -> (HelloRequest, BytesMut) {
        let hello = HelloRequest::new("test", Some(ShardId(1)));
        let mut bytes = BytesMut::new();
        encode_opening(5, &hello, &mut bytes).unwrap();
        (hello, bytes)
    }

    #[test]
    fn the_hello_is_parsed_once_it_is_complete() {
        let (hello, bytes) = opening();
        for have in 0..bytes.len() {
            let Opening::NeedMore(missing) = read_opening(&bytes[..have]).unwrap() else {
                panic!("at {have}")
            };
            assert!(
                missing > 0 && have + missing <= bytes.len(),
                "never requests more bytes than the Hello has"
            );
        }
        let read = read_opening(&[&bytes[..], b"more"].concat()).unwrap();
        assert_eq!(read, Opening::Hello { correlation: 5, hello, bytes: bytes.len() });
    }

    #[test]
    fn another_protocol_is_refused_at_its_first_byte() {
        assert!(read_opening(b"G").is_err());
        assert!(read_opening(b"FLUMEN\x00\x02").is_err());
    }

    #[test]
    fn the_first_frame_must_be_a_small_hello() {
        let (_, mut bytes) = opening();
        bytes[8..12].copy_from_slice(&(HELLO_BYTES_MAX as u32 + 1).to_le_bytes());
        assert!(read_opening(&bytes).is_err());
        let (_, mut bytes) = opening();
        bytes[12] = 2;
        assert!(read_opening(&bytes).unwrap_err().message.contains("Hello"));
    }

    #[test]
    fn incompatible_versions_are_rejected() {
        let (hello, _) = opening();
        assert_eq!(hello.negotiate(), Ok((1, 0)));
        assert_eq!(
            HelloRequest { version_max: 9, features: u64::MAX, ..hello.clone() }.negotiate(),
            Ok((VERSION_MAX, 0))
        );
        assert_eq!(HelloRequest::following("test", None).negotiate(), Ok((VERSION_MAX, 0)));
        for (version_min, version_max) in [(VERSION_MAX + 1, 9), (0, 0), (1, 0)] {
            let error = HelloRequest { version_min, version_max, ..hello.clone() }.negotiate().unwrap_err();
            assert_eq!(error.code, Code::Unsupported);
        }
        let long = HelloRequest { client_id: "x".repeat(256), ..hello };
        assert_eq!(long.negotiate().unwrap_err().code, Code::InvalidRequest);
    }
}
