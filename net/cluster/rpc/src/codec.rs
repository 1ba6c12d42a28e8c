//! The codec for RPC frames between nodes; `FORMAT.md` has the layout. Each request kind has its own number
//! and encoding, so adding one changes no other. Record batches follow the description unchanged. No I/O, and
//! all input is untrusted.

pub(crate) mod values;

use crate::kinds::{AnyRequest, AnyResponse};
use bytes::{Buf, Bytes};
use flumen_io::Mono;
use flumen_model::node::limits::PEER_RPC_BYTES_MAX;
use flumen_model::{Code, Error, NodeId, Result, ShardId};
use values::{Codec, Derived};

/// The size of the frame header: call id, kind, error code, and the length of the description.
const HEADER_BYTES: usize = 16;
/// The kind of an error response.
const ERROR_KIND: u16 = 0;

/// The kind of a request that its receiver passes on to another node.
pub(crate) const RELAY_KIND: u16 = 114;

/// A received frame whose header has been parsed.
pub(crate) struct RpcFrame {
    id: u64,
    pub(crate) kind: u16,
    /// The number of an error's code if rkyv cannot represent it, otherwise 0.
    error_code: u16,
    /// The encoded value, without its records.
    description: Bytes,
    records: Bytes,
    /// The time of arrival.
    now: Mono,
}

impl RpcFrame {
    fn new(mut frame: Bytes, now: Mono) -> Result<RpcFrame> {
        if frame.len() < HEADER_BYTES {
            return Err(malformed());
        }
        let id = frame.get_u64_le();
        let kind = frame.get_u16_le();
        let error_code = frame.get_u16_le();
        let description = frame.get_u32_le() as usize;
        if frame.len() < description {
            return Err(malformed());
        }
        Ok(RpcFrame { id, kind, error_code, description: frame.split_to(description), records: frame, now })
    }

    /// Decodes an error response.
    fn error(&self) -> Result<Error> {
        let error = Codec::<Error>::decode(self)?;
        Ok(Error { code: Code::from_number(self.error_code).unwrap_or(error.code), ..error })
    }
}

/// `encode` is the function of the value's [`Codec`].
pub(crate) fn encode_frame<T>(
    id: u64,
    kind: u16,
    value: T,
    encode: impl FnOnce(T, Vec<u8>, &mut Vec<Bytes>) -> Vec<u8>,
) -> Vec<Bytes> {
    let mut slices = vec![Bytes::new()];
    let mut buffer = encode(value, vec![0; HEADER_BYTES], &mut slices);
    let description = (buffer.len() - HEADER_BYTES) as u32;
    buffer[..8].copy_from_slice(&id.to_le_bytes());
    buffer[8..10].copy_from_slice(&kind.to_le_bytes());
    buffer[12..HEADER_BYTES].copy_from_slice(&description.to_le_bytes());
    slices[0] = buffer.into();
    slices
}

fn encode_error(id: u64, error: Error) -> Vec<Bytes> {
    let code = error.code;
    let mut slices = encode_frame(id, ERROR_KIND, error, Codec::<Error>::encode);
    if !code.is_archivable() {
        let mut buffer = slices[0].to_vec();
        buffer[10..12].copy_from_slice(&(code as u16).to_le_bytes());
        slices[0] = buffer.into();
    }
    slices
}

/// Checks a frame against the size limit that the receiver enforces.
fn check_size(frame: &[Bytes]) -> Result<()> {
    let bytes: usize = frame.iter().map(Bytes::len).sum();
    if bytes <= PEER_RPC_BYTES_MAX {
        return Ok(());
    }
    let message = format!(
        "the RPC frame of {bytes} bytes exceeds the limit of {PEER_RPC_BYTES_MAX} between nodes; \
         request less data"
    );
    Err(Error::new(Code::LimitReached, message))
}

/// Wraps an encoded request for a node that is to pass it on.
///
/// # Errors
/// [`Code::LimitReached`] if the frame becomes too large.
pub(crate) fn wrap_for_relay(id: u64, target: (NodeId, ShardId), request: Vec<Bytes>) -> Result<Vec<Bytes>> {
    let mut frame =
        encode_frame(id, RELAY_KIND, RelayTarget(target.0, target.1), Codec::<RelayTarget>::encode);
    frame.extend(request);
    check_size(&frame).map(|()| frame)
}

/// The target and the request inside a frame of [`wrap_for_relay`]. Any other frame is returned as it is.
///
/// # Errors
/// The frame is malformed.
pub(crate) fn unwrap_relayed(frame: Bytes) -> Result<(Option<(NodeId, ShardId)>, Bytes)> {
    let parsed = RpcFrame::new(frame.clone(), Mono::default())?;
    if parsed.kind != RELAY_KIND {
        return Ok((None, frame));
    }
    let RelayTarget(node, shard) = Codec::<RelayTarget>::decode(&parsed)?;
    Ok((Some((node, shard)), parsed.records))
}

/// The body of a relayed request.
#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
struct RelayTarget(NodeId, ShardId);

pub(crate) fn malformed() -> Error {
    Error::new(
        Code::InvalidRequest,
        "failed to decode an RPC frame from another node; run the same release on all nodes",
    )
}

pub(crate) fn unknown_kind(kind: u16) -> Error {
    let message = format!("this node does not support RPC requests of kind {kind}; upgrade it");
    Error::new(Code::Unsupported, message)
}

impl AnyRequest {
    /// Encodes the request as a frame with the caller's call id.
    ///
    /// # Errors
    /// [`Code::LimitReached`] if the frame is too large.
    pub fn encode(self, id: u64) -> Result<Vec<Bytes>> {
        let frame = self.into_frame(id);
        check_size(&frame).map(|()| frame)
    }

    /// Decodes a frame into its call id and request.
    ///
    /// # Errors
    /// The outer error means that the header is malformed. The inner error, for a malformed or unknown
    /// request, is sent to the caller.
    pub fn decode(frame: Bytes) -> Result<(u64, Result<AnyRequest>)> {
        let frame = RpcFrame::new(frame, Mono::default())?;
        Ok((frame.id, AnyRequest::from_frame(&frame)))
    }
}

impl AnyResponse {
    /// Encodes a response or an error as a frame.
    pub fn encode(response: Result<AnyResponse>, id: u64) -> Vec<Bytes> {
        let frame = response.map(|response| response.into_frame(id));
        let frame = frame.and_then(|frame| check_size(&frame).map(|()| frame));
        frame.unwrap_or_else(|error| encode_error(id, error))
    }

    /// Decodes a frame that arrived at `now` into its call id and response. `kind_of` returns the kind of the
    /// pending request with a call id.
    ///
    /// # Errors
    /// The header is malformed, or no call with that id is pending.
    pub(crate) fn decode(
        frame: Bytes,
        now: Mono,
        kind_of: impl FnOnce(u64) -> Option<u16>,
    ) -> Result<(u64, Result<AnyResponse>)> {
        let frame = RpcFrame::new(frame, now)?;
        let kind = kind_of(frame.id).ok_or_else(malformed)?;
        let response = match frame.kind {
            ERROR_KIND => frame.error().and_then(Err),
            _ if frame.kind == kind => AnyResponse::from_frame(&frame),
            _ => Err(malformed()),
        };
        Ok((frame.id, response))
    }
}

#[cfg(test)]
mod tests;
