//! The receiving side of a connection between two nodes, used by both ends: it reads frames and tracks
//! activity. Each end does its own writing.

use crate::frame::{self, Next, ReceivedFrame};
use bytes::BytesMut;
use flumen_connection::{RECEIVE_BYTES_MIN, ReadPlan};
use flumen_io::{Read, Stream};
use flumen_model::{Code, Error, Result};
use std::cell::{Cell, RefCell};
use std::net::{Shutdown, SocketAddr};
use std::rc::Rc;

/// A frame up to this size gets its whole buffer at once.
const TRUSTED_BYTES: usize = 2 << 20;
/// The buffer has space for this many reads like the last one, so a link with only heartbeats keeps a small
/// one.
const READS_PER_BUFFER: usize = 8;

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
    /// `before_wait` before each read. Reads up to `read_bytes` at a time, or more for larger frames.
    pub(crate) async fn read(
        &self,
        mut received: BytesMut,
        read_bytes: usize,
        mut on_frame: impl FnMut(ReceivedFrame) -> Result<()>,
        before_wait: impl AsyncFn(),
    ) -> Error {
        let (mut frame_bytes, mut last_read) = (0, 0);
        loop {
            let missing = loop {
                let before = received.len();
                let taken = match frame::next(&mut received) {
                    Ok(Next::NeedMore(missing)) => break missing,
                    Ok(Next::Complete(frame)) => on_frame(frame),
                    Err(error) => Err(error),
                };
                frame_bytes = before - received.len();
                if let Err(error) = taken {
                    return error;
                }
            };
            before_wait().await;
            let usual =
                (READS_PER_BUFFER * last_read).next_power_of_two().max(RECEIVE_BYTES_MIN).min(read_bytes);
            let allocation_min = ReadPlan::allocation_after(frame_bytes, usual);
            ReadPlan { missing, trusted: TRUSTED_BYTES, allocation_min }.reserve(&mut received);
            let (read, back) = self.stream.read(received).await;
            received = back;
            if let Some(reason) = self.ended() {
                return reason;
            }
            match read {
                Ok(Read::Bytes(bytes)) => {
                    last_read = bytes;
                    self.has_received.set(true);
                }
                Ok(Read::End) => return closed("the peer closed the connection"),
                Err(error) => return closed(format!("the connection failed: {error}")),
            }
        }
    }
}

/// The failure of an outbound connection.
#[derive(Debug)]
pub(crate) enum LinkError {
    /// Nothing listens at the node's address, so its process has exited.
    ProcessExited(SocketAddr),
    Other(Error),
}

impl From<Error> for LinkError {
    fn from(error: Error) -> LinkError {
        LinkError::Other(error)
    }
}

impl From<LinkError> for Error {
    fn from(error: LinkError) -> Error {
        match error {
            LinkError::ProcessExited(address) => {
                Error::new(Code::NotReady, format!("connection refused at {address}"))
            }
            LinkError::Other(error) => error,
        }
    }
}

pub(crate) type LinkResult<T> = std::result::Result<T, LinkError>;

/// The error for an ordinary close of a connection.
pub(crate) fn closed(message: impl Into<String>) -> Error {
    Error::new(Code::Closed, message)
}
