//! The client side of the protocol: encodes requests, and splits and decodes responses. Used by tests and
//! tools that act as Kafka clients; a node does not need it. No I/O.

use crate::messages::RequestHeader;
use crate::reader::malformed;
use crate::request::LENGTH_BYTES;
use crate::{Api, Header};
use bytes::{Buf, Bytes, BytesMut};
use flumen_model::Result;
use kafka_protocol::protocol::StrBytes;
pub use kafka_protocol::protocol::{Decodable, Encodable};

/// Frames an already encoded request body, including the length prefix.
pub fn frame(header: Header, client: &str, body: &[u8]) -> Vec<u8> {
    let written = RequestHeader::default()
        .with_request_api_key(header.api.row().key)
        .with_request_api_version(header.version)
        .with_correlation_id(header.correlation)
        .with_client_id(Some(StrBytes::from_string(client.to_owned())));
    let mut out = vec![0; LENGTH_BYTES];
    let form = if header.api.is_flexible(header.version) { 2 } else { 1 };
    written.encode(&mut out, form).expect("every header has these fields");
    out.extend_from_slice(body);
    let length = (out.len() - LENGTH_BYTES) as u32;
    out[..LENGTH_BYTES].copy_from_slice(&length.to_be_bytes());
    out
}

/// Encodes a request, including the length prefix.
///
/// # Panics
/// When the request sets a field that its version does not have.
pub fn request(header: Header, client: &str, request: &impl Encodable) -> Vec<u8> {
    let mut body = Vec::new();
    if let Err(error) = request.encode(&mut body, header.version) {
        panic!("failed to encode {header:?}: {error}");
    }
    frame(header, client, &body)
}

/// Splits off the next complete response, without its length prefix.
pub fn next_response(received: &mut BytesMut) -> Option<Bytes> {
    let length = received.first_chunk::<LENGTH_BYTES>().map(|length| u32::from_be_bytes(*length) as usize)?;
    if received.len() - LENGTH_BYTES < length {
        return None;
    }
    received.advance(LENGTH_BYTES);
    Some(received.split_to(length).freeze())
}

/// Decodes the response to a request.
///
/// # Errors
/// [`flumen_model::Code::InvalidRequest`] when it belongs to another request or is malformed.
pub fn read_response<A: Decodable>(header: Header, mut response: Bytes) -> Result<A> {
    let wrong = |what: &str| malformed(&format!("the response to {header:?} {what}"));
    if response.len() < 4 || response.get_i32() != header.correlation {
        return Err(wrong("has the wrong correlation id"));
    }
    // ApiVersions has no tagged fields in its header, so that a client can read it before negotiating
    // versions.
    let has_tags = header.api != Api::ApiVersions && header.api.is_flexible(header.version);
    if has_tags && (response.is_empty() || response.get_u8() != 0) {
        return Err(wrong("has unknown tagged fields in its header"));
    }
    let read = A::decode(&mut response, header.version).map_err(|error| wrong(&error.to_string()))?;
    if response.is_empty() { Ok(read) } else { Err(wrong("has trailing bytes")) }
}
