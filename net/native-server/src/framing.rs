//! The framing of the native protocol for the connection layer. Produce responses are encoded directly into
//! the send buffer; all others arrive as finished frames. No I/O.

use bytes::{Bytes, BytesMut};
use flumen_connection::{Frame, Framing, SendBuffer};
use flumen_engine::Appended;
use flumen_io::Mono;
use flumen_model::{Error, RaftGroupId, Result};
use flumen_wire::{FrameHeader, Leader, Next, ProduceReply, ProduceRequest, frame};
use flumen_wire::{FrameKind, encode_refusal, encode_reply};

/// A request whose response is not complete yet.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PendingRequest {
    pub(crate) kind: FrameKind,
    pub(crate) correlation: u32,
    /// The partition that the request names, for the leader hint of an error.
    pub(crate) raft_group: Option<RaftGroupId>,
    pub(crate) received_at: Mono,
}

/// A complete response.
#[derive(Debug)]
pub(crate) enum Response {
    /// The response to a successful Produce, not yet encoded.
    Appended { correlation: u32, appended: Appended },
    /// Any other response, as the slices of whole frames.
    Frames(Vec<Bytes>),
}

impl PendingRequest {
    /// An error response to this request, with the current leader if the client can use it.
    pub(crate) fn error(self, error: &Error, leader: Option<&Leader>) -> Response {
        let mut out = BytesMut::new();
        encode_refusal(self.kind, self.correlation, error, leader, &mut out);
        Response::Frames(vec![out.freeze()])
    }
}

#[derive(Debug, Default)]
pub(crate) struct NativeFraming;

impl Framing for NativeFraming {
    type Header = FrameHeader;
    type Pending = PendingRequest;
    type Response = Response;

    #[inline]
    fn next_frame(received: &[u8]) -> Result<Frame<FrameHeader>> {
        Ok(match frame::next_request(received)? {
            Next::NeedMore(missing) => Frame::Partial { missing },
            Next::Frame { header, frame_bytes } => Frame::Complete { header, bytes: frame_bytes },
        })
    }

    fn response_bytes(response: &Response) -> usize {
        match response {
            Response::Appended { .. } => 0,
            Response::Frames(frames) => frames.iter().map(Bytes::len).sum(),
        }
    }

    fn encode(&mut self, response: Response, out: &mut SendBuffer) {
        match response {
            Response::Appended { correlation, appended } => out.pack(|out| {
                let reply = ProduceReply {
                    base_offset: appended.base_offset,
                    append_time: appended.append_time,
                    log_start: appended.log_start,
                };
                encode_reply::<ProduceRequest>(correlation, &reply, out);
            }),
            Response::Frames(frames) => frames.into_iter().for_each(|frame| out.slice(frame)),
        }
    }
}

#[cfg(test)]
mod tests;
