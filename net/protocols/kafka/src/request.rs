//! Request framing and headers, and the interface to the `kafka-protocol` crate. No body reaches that crate
//! before all its lengths have been validated.

use crate::api::{Api, ApiRow};
use crate::reader::{Reader, malformed, text_of};
use crate::{OldVersion, shape};
use bytes::{BufMut, Bytes, BytesMut};
use flumen_model::node::limits::KAFKA_CONTROL_REQUEST_BYTES_MAX;
use flumen_model::{Code, Error, Result};
use kafka_protocol::protocol::{Decodable, Encodable};

/// The size of the length prefix of each request and response.
pub const LENGTH_BYTES: usize = 4;
/// The minimum request: API key, version and correlation id.
const HEADER_BYTES_MIN: usize = 8;

/// The state of the first request in a receive buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Frame {
    /// An incomplete request.
    Partial {
        /// The full size including the length prefix; 0 while unknown.
        bytes: usize,
    },
    /// A complete request.
    Whole {
        /// The size including the length prefix.
        bytes: usize,
    },
}

impl Frame {
    /// Inspects the first request in `received`.
    ///
    /// # Errors
    /// An invalid length, from a malformed request or another protocol.
    #[inline]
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
                "invalid request size {length}, expected {HEADER_BYTES_MIN} to {bytes_max} bytes; is \
                 the client using TLS or another protocol?"
            ))),
        }
    }
}

/// The header of a supported request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    /// The API.
    pub api: Api,
    /// The API version.
    pub version: i16,
    /// The correlation id, echoed in the response.
    pub correlation: i32,
}

/// A parsed request header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ParsedHeader<'a> {
    /// A supported request.
    Request {
        /// The header.
        header: Header,
        /// The client id, unless it is the known one.
        new_client: Option<&'a str>,
        /// The offset of the body in the frame.
        body_at: usize,
    },
    /// `ApiVersions` in an unsupported version. The response uses version 0 with error 35, so that the client
    /// retries with a supported version (KIP-511).
    VersionsOnly {
        /// The correlation id, echoed in the response.
        correlation: i32,
    },
}

/// Parses the header of a complete request, without its length prefix. `known_client` is the client id of
/// the previous request.
///
/// # Errors
/// [`Code::Unsupported`] for an API or version that is not in the table, [`Code::InvalidRequest`] for a
/// malformed header. Kafka closes the connection in both cases, since no response can be encoded.
pub fn parse_header<'a>(frame: &'a [u8], known_client: &str) -> Result<ParsedHeader<'a>> {
    let mut reader = Reader::new(frame, false);
    let key = reader.i16()?;
    let version = reader.i16()?;
    let correlation = reader.i32()?;
    let Some(api) = Api::of_key(key) else {
        return Err(Error::new(Code::Unsupported, format!("API {key} version {version} is not supported")));
    };
    let ApiRow { name, versions, .. } = api.row();
    if !versions.contains(&version) && OldVersion::of(api, version).is_none() {
        if api == Api::ApiVersions {
            return Ok(ParsedHeader::VersionsOnly { correlation });
        }
        let message = format!(
            "{name} is supported in versions {} to {}, not {version}",
            api.row().first(),
            versions.end()
        );
        return Err(Error::new(Code::Unsupported, message));
    }
    let client = reader.unchecked_text()?.unwrap_or_default();
    let new_client = (client != known_client.as_bytes()).then(|| text_of(client)).transpose()?;
    let body_at = match api.is_flexible(version) {
        false => reader.position(),
        true => {
            let mut tags = Reader::new(&frame[reader.position()..], true);
            tags.skip_tags()?;
            reader.position() + tags.position()
        }
    };
    Ok(ParsedHeader::Request { header: Header { api, version, correlation }, new_client, body_at })
}

/// The client id of a request that [`parse_header`] has refused, if it is readable.
pub fn client_id_of(frame: &[u8]) -> Option<&str> {
    Reader::new(frame.get(HEADER_BYTES_MIN..)?, false).text().ok()?
}

/// Decodes a request body.
///
/// # Errors
/// [`Code::InvalidRequest`] when it is truncated, has too many elements, or is rejected by the codec.
pub fn decode<R: Decodable>(header: Header, mut body: Bytes) -> Result<R> {
    let row = header.api.row();
    let version = header.version;
    assert!(!row.shape.is_empty(), "{} has a hand-written codec", row.name);
    let decoded = shape::check(&body, row.shape, version, header.api.is_flexible(version));
    let decoded = decoded.map_err(|error| error.message);
    let decoded = decoded.and_then(|()| R::decode(&mut body, version).map_err(|error| error.to_string()));
    decoded.map_err(|error| malformed(&format!("failed to decode {} version {version}: {error}", row.name)))
}

/// Writes a response header.
#[inline(always)]
pub(crate) fn put_header(header: Header, out: &mut BytesMut) {
    out.put_i32(header.correlation);
    // ApiVersions has no tagged fields in its header, so that a client can read it before negotiating
    // versions.
    if header.api != Api::ApiVersions && header.api.is_flexible(header.version) {
        out.put_u8(0);
    }
}

/// Encodes a response, without the length prefix.
///
/// # Errors
/// A field that the version does not have. This is a bug in the handler, and closes one connection instead of
/// stopping the node.
pub fn encode_reply<M: Encodable>(header: Header, reply: &M) -> Result<Bytes> {
    let mut out = BytesMut::with_capacity(256);
    put_header(header, &mut out);
    reply.encode(&mut out, header.version).map_err(|error| unencodable(header, error))?;
    Ok(out.freeze())
}

pub(crate) fn unencodable(header: Header, error: impl std::fmt::Display) -> Error {
    let message = format!(
        "failed to encode the response to {} version {}: {error}",
        header.api.row().name,
        header.version
    );
    Error::new(Code::Unsupported, message)
}
