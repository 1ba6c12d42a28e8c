//! A raw native connection that does not enforce the protocol: a test may send any bytes, stop reading, or
//! disconnect at any time.

use super::{MemHost, NATIVE};
use bytes::{Buf, Bytes, BytesMut};
use flumen_io::local::timeout;
use flumen_io::{IoBackend, Read, Stream};
use flumen_model::node::limits::FRAME_BYTES_MAX;
use flumen_model::{Code, Error, ShardId};
use flumen_wire::*;
use std::cell::RefCell;
use std::io;
use std::time::Duration;

/// A received frame.
#[derive(Clone, Debug)]
pub struct ReceivedFrame {
    pub kind: u16,
    pub correlation: u32,
    pub body: Bytes,
}

impl ReceivedFrame {
    /// The error in a reply of any kind, or `None` for success.
    pub fn refusal(&self) -> Option<Error> {
        let code = u16::from_le_bytes(self.body[..2].try_into().unwrap());
        if code == 0 {
            return None;
        }
        let code = Code::from_number(code).expect("a known code");
        Some(Error::new(code, String::from_utf8(self.body[7..].to_vec()).unwrap()))
    }
}

/// A raw native connection.
pub struct RawClient {
    pub backend: MemHost,
    pub stream: <MemHost as IoBackend>::Stream,
    received: RefCell<BytesMut>,
}

impl RawClient {
    /// Connects without sending anything.
    pub async fn connect(backend: &MemHost) -> RawClient {
        RawClient::connect_to(backend, NATIVE.parse().unwrap()).await.unwrap()
    }

    pub async fn connect_to(backend: &MemHost, address: std::net::SocketAddr) -> io::Result<RawClient> {
        Ok(RawClient {
            backend: backend.clone(),
            stream: backend.connect(address).await?,
            received: RefCell::default(),
        })
    }

    /// Connected and past the handshake.
    pub async fn handshaken(backend: &MemHost, shard: u16) -> RawClient {
        let raw = RawClient::connect(backend).await;
        raw.send(opening(shard)).await.unwrap();
        let hello = raw.frame().await.unwrap().expect("the hello gets a response");
        assert_eq!(hello.refusal(), None);
        raw
    }

    pub async fn send(&self, bytes: impl Into<Bytes>) -> io::Result<()> {
        self.stream.write(vec![bytes.into()]).await.0
    }

    /// Sends with a timeout, and returns whether everything was sent. Otherwise the stream is closed.
    pub async fn send_within(&self, bytes: Bytes, time: Duration) -> bool {
        matches!(timeout(&self.backend, time, self.send(bytes)).await, Ok(Ok(())))
    }

    /// The next frame, or `None` at the end.
    pub async fn frame(&self) -> io::Result<Option<ReceivedFrame>> {
        loop {
            let mut received = self.received.take();
            if let Next::Frame { header, frame_bytes } =
                frame::next(&received, FRAME_BYTES_MAX).expect("whole frames")
            {
                let mut frame = received.split_to(frame_bytes);
                self.received.replace(received);
                frame.advance(FRAME_HEADER_BYTES);
                return Ok(Some(ReceivedFrame {
                    kind: header.kind(),
                    correlation: header.correlation(),
                    body: frame.freeze(),
                }));
            }
            received.reserve(64 * 1024);
            let (read, buf) = self.stream.read(received).await;
            self.received.replace(buf);
            if read? == Read::End {
                return Ok(None);
            }
        }
    }

    /// All frames until the connection closes, which it must within `within`. A reset fails the test, because
    /// it could discard the error frame.
    pub async fn remaining_frames(&self, within: Duration) -> Vec<ReceivedFrame> {
        let mut all = Vec::new();
        let ended = timeout(&self.backend, within, async {
            while let Some(received_frame) = self.frame().await.expect("the connection is closed, not reset")
            {
                all.push(received_frame);
            }
        });
        assert!(ended.await.is_ok(), "the connection is still open after {within:?}");
        all
    }

    /// The error that the connection ended with.
    pub async fn final_error(&self, within: Duration) -> Error {
        let rest = self.remaining_frames(within).await;
        rest.last().and_then(ReceivedFrame::refusal).expect("the last frame has the error")
    }

    /// Whether the connection is gone within a time, however it ended.
    pub async fn is_gone(&self, within: Duration) -> bool {
        let gone = timeout(&self.backend, within, async { while let Ok(Some(_)) = self.frame().await {} });
        gone.await.is_ok()
    }
}

/// Preface and Hello.
pub fn opening(shard: u16) -> Bytes {
    let mut out = BytesMut::new();
    encode_opening(0, &HelloRequest::new("raw", Some(ShardId(shard))), &mut out).unwrap();
    out.freeze()
}

/// A request's frame.
pub fn request<R: Request>(correlation: u32, request: &R) -> Bytes {
    let mut out = BytesMut::new();
    encode_request(correlation, request, &mut out).unwrap();
    out.freeze()
}

/// A 16-byte frame header with arbitrary field values.
pub fn header(body_bytes: u32, kind: u16, version: u8, flags: u8, aux: u32) -> Vec<u8> {
    let mut out = body_bytes.to_le_bytes().to_vec();
    out.extend(kind.to_le_bytes());
    out.extend([version, flags]);
    out.extend(7_u32.to_le_bytes());
    out.extend(aux.to_le_bytes());
    out
}
