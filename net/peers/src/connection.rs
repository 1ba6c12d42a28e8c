//! The receiving side of a connection between two nodes, used by both ends: it reads frames and tracks
//! activity. Each end does its own writing.

use crate::frame::{self, HEADER_BYTES, Next, RECEIVE_BYTES, ReceivedFrame};
use bytes::BytesMut;
use flumen_io::{Read, Stream};
use flumen_model::{Code, Error, Result};
use std::cell::{Cell, RefCell};
use std::net::Shutdown;
use std::rc::Rc;

/// For a large frame, at most this multiple of the bytes received so far is reserved.
const GROWTH: usize = 4;

/// A peer connection's stream, with its activity flag and close reason.
pub(crate) struct Connection<S> {
    pub(crate) stream: S,
    has_received: Cell<bool>,
    ended: RefCell<Option<Error>>,
}

impl<S: Stream> Connection<S> {
    pub(crate) fn new(stream: S) -> Rc<Connection<S>> {
        Rc::new(Connection { stream, has_received: Cell::new(true), ended: RefCell::default() })
    }

    /// Shuts down both directions. The first reason is kept.
    pub(crate) fn end(&self, reason: Error) {
        self.ended.borrow_mut().get_or_insert(reason);
        let _ = self.stream.shutdown(Shutdown::Both);
    }

    /// The close reason, if the connection is closed.
    pub(crate) fn ended(&self) -> Option<Error> {
        self.ended.borrow().clone()
    }

    /// Records other evidence that the peer is alive.
    pub(crate) fn note_activity(&self) {
        self.has_received.set(true);
    }

    /// Whether the peer was active since the last call.
    pub(crate) fn take_activity(&self) -> bool {
        self.has_received.replace(false)
    }

    /// Passes each frame to `on_frame` until the connection closes, and returns the reason. Awaits
    /// `before_wait` before each read. Reads `read_bytes` at a time, or more for larger frames.
    pub(crate) async fn read(
        &self,
        mut received: BytesMut,
        read_bytes: usize,
        mut on_frame: impl FnMut(ReceivedFrame) -> Result<()>,
        before_wait: impl AsyncFn(),
    ) -> Error {
        let mut had_large = false;
        loop {
            let missing = loop {
                let taken = match frame::next(&mut received) {
                    Ok(Next::NeedMore(missing)) => break missing,
                    Ok(Next::Complete(frame)) => on_frame(frame),
                    Err(error) => Err(error),
                };
                if let Err(error) = taken {
                    return error;
                }
            };
            before_wait().await;
            if received.is_empty() && std::mem::replace(&mut had_large, false) {
                // The remainder of a large frame's buffer would keep the whole allocation alive.
                received = BytesMut::new();
            }
            had_large |= missing > RECEIVE_BYTES;
            reserve(&mut received, missing, read_bytes);
            let (read, back) = self.stream.read(received).await;
            received = back;
            if let Some(reason) = self.ended() {
                return reason;
            }
            match read {
                Ok(Read::Bytes(_)) => self.has_received.set(true),
                Ok(Read::End) => return closed("the peer closed the connection"),
                Err(error) => return closed(format!("the connection failed: {error}")),
            }
        }
    }
}

/// Reserves space for the missing bytes, but never more than a few times the bytes received.
fn reserve(received: &mut BytesMut, missing: usize, read_bytes: usize) {
    let wanted = missing.min(received.len().saturating_mul(GROWTH).max(read_bytes));
    if received.capacity() - received.len() < wanted.max(HEADER_BYTES) {
        received.reserve(wanted.max(read_bytes));
    }
}

/// The error code for a refused connection to a node's address: its process has exited.
pub(crate) const PROCESS_EXITED: Code = Code::NotReady;

/// The error for an ordinary close of a connection.
pub(crate) fn closed(message: impl Into<String>) -> Error {
    Error::new(Code::Closed, message)
}
