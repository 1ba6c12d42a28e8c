//! Frames and headers: where a request begins and ends, what it asks, and the way to the codec crate and back. The
//! guard stands here: no body is decoded before all its lengths were walked.

use crate::api::{Api, ApiRow};
use crate::reader::{Reader, malformed};
use crate::shape;
use bytes::{BufMut, Bytes, BytesMut};
use flumen_model::node::limits::KAFKA_CONTROL_REQUEST_BYTES_MAX;
use flumen_model::{Code, Error, Result};
use kafka_protocol::protocol::{Decodable, Encodable};

/// Bytes of the length before each request and answer.
pub const LENGTH_BYTES: usize = 4;
/// Key, version and correlation: the least that a request has.
const HEADER_BYTES_MIN: usize = 8;

/// What stands at the start of received bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Frame {
    /// A request that is not whole yet. It has `bytes` in all, its length included; 0 while that is not known.
    Partial {
        /// All its bytes.
        bytes: usize,
    },
    /// A whole request of so many bytes, its length included.
    Whole {
        /// All its bytes.
        bytes: usize,
    },
}

impl Frame {
    /// Looks at the first request in `received`.
    ///
    /// # Errors
    /// A length that no request has: a stranger's, or that of another protocol.
    pub fn next(received: &[u8]) -> Result<Frame> {
        let Some((length, rest)) = received.split_first_chunk::<LENGTH_BYTES>() else {
            return Ok(Frame::Partial { bytes: 0 });
        };
        let length = i32::from_be_bytes(*length);
        let Some(key) = rest.first_chunk::<2>() else { return Ok(Frame::Partial { bytes: 0 }) };
        let api = Api::of_key(i16::from_be_bytes(*key));
        let bytes_max = api.map_or(KAFKA_CONTROL_REQUEST_BYTES_MAX, |api| api.row().request_bytes_max);
        match usize::try_from(length) {
            Ok(length) if (HEADER_BYTES_MIN..=bytes_max).contains(&length) => {
                let bytes = length + LENGTH_BYTES;
                Ok(if received.len() < bytes { Frame::Partial { bytes } } else { Frame::Whole { bytes } })
            }
            _ => Err(malformed(&format!(
                "a request cannot have {length} bytes: {HEADER_BYTES_MIN} to {bytes_max} are taken; is this \
                 another protocol, or TLS?"
            ))),
        }
    }
}

/// The header of a request that is spoken here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    /// What is asked.
    pub api: Api,
    /// In which version.
    pub version: i16,
    /// Comes back with the answer.
    pub correlation: i32,
}

/// A request whose header was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ParsedHeader<'a> {
    /// One that is spoken here.
    Request {
        /// Its header.
        header: Header,
        /// Who asks, by its own word.
        client: &'a str,
        /// Where its body begins in the frame.
        body_at: usize,
    },
    /// `ApiVersions` in a version that is not: answered in version 0 with error 35, so that the client goes on with
    /// one that is (KIP-511).
    VersionsOnly {
        /// Comes back with the answer.
        correlation: i32,
    },
}

/// Reads the header of a whole request, its length excluded.
///
/// # Errors
/// [`Code::Unsupported`] for an API or a version that is not in the table, [`Code::InvalidRequest`] for a header that
/// is none. Kafka ends the connection for either, since there is no way to answer.
pub fn parse_header(frame: &[u8]) -> Result<ParsedHeader<'_>> {
    let mut reader = Reader::new(frame, false);
    let (key, version, correlation) = (reader.i16()?, reader.i16()?, reader.i32()?);
    let Some(api) = Api::of_key(key) else {
        return Err(Error::new(Code::Unsupported, format!("API {key} version {version} is not spoken here")));
    };
    let ApiRow { name, versions, .. } = api.row();
    if !versions.contains(&version) {
        if api == Api::ApiVersions {
            return Ok(ParsedHeader::VersionsOnly { correlation });
        }
        let message =
            format!("{name} is spoken in versions {} to {}, not {version}", versions.start(), versions.end());
        return Err(Error::new(Code::Unsupported, message));
    }
    let client = reader.text()?.unwrap_or_default();
    let body_at = match api.is_flexible(version) {
        false => reader.position(),
        true => {
            let mut tags = Reader::new(&frame[reader.position()..], true);
            tags.skip_tags()?;
            reader.position() + tags.position()
        }
    };
    Ok(ParsedHeader::Request { header: Header { api, version, correlation }, client, body_at })
}

/// Decodes the body of a request.
///
/// # Errors
/// [`Code::InvalidRequest`] when its lengths promise more than is there, or it has too many elements, or the codec
/// refuses it.
pub fn decode<R: Decodable>(header: Header, mut body: Bytes) -> Result<R> {
    let (row, version) = (header.api.row(), header.version);
    assert!(!row.shape.is_empty(), "{} is read by hand", row.name);
    let decoded = shape::check(&body, row.shape, version, header.api.is_flexible(version));
    let decoded = decoded.map_err(|error| error.message);
    let decoded = decoded.and_then(|()| R::decode(&mut body, version).map_err(|error| error.to_string()));
    decoded.map_err(|error| malformed(&format!("{} version {version} cannot be read: {error}", row.name)))
}

/// Writes an answer's header; the body follows.
pub(crate) fn put_header(header: Header, out: &mut BytesMut) {
    out.put_i32(header.correlation);
    // A client must be able to read this one before it knows any version.
    if header.api != Api::ApiVersions && header.api.is_flexible(header.version) {
        out.put_u8(0);
    }
}

/// Encodes an answer without its length.
///
/// # Errors
/// A value that the version has no place for: a bug of the handler, which ends one connection and not the node.
pub fn encode_reply<M: Encodable>(header: Header, reply: &M) -> Result<Bytes> {
    let mut out = BytesMut::with_capacity(256);
    put_header(header, &mut out);
    reply.encode(&mut out, header.version).map_err(|error| unencodable(header, error))?;
    Ok(out.freeze())
}

pub(crate) fn unencodable(header: Header, error: impl std::fmt::Display) -> Error {
    let message = format!("the answer to {} {} failed: {error}", header.api.row().name, header.version);
    Error::new(Code::Unsupported, message)
}
