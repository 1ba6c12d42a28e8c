//! A connection between two nodes, as either end has it: frames come in, and silence is noticed. What goes out is the ends' own
//! business.

use crate::frame::{self, HEADER_BYTES, Next, RECEIVE_BYTES, ReceivedFrame};
use bytes::BytesMut;
use flumen_io::{Read, Stream};
use flumen_model::{Code, Error, Result};
use std::cell::{Cell, RefCell};
use std::net::Shutdown;
use std::rc::Rc;

/// So many times what has come is reserved at once for a large frame.
const GROWTH: usize = 4;

/// See the head of this file.
pub(crate) struct Connection<S> {
    pub(crate) stream: S,
    has_received: Cell<bool>,
    ended: RefCell<Option<Error>>,
}

impl<S: Stream> Connection<S> {
    pub(crate) fn new(stream: S) -> Rc<Connection<S>> {
        Rc::new(Connection { stream, has_received: Cell::new(true), ended: RefCell::default() })
    }

    /// Ends it both ways. Of several reasons the first counts.
    pub(crate) fn end(&self, reason: Error) {
        self.ended.borrow_mut().get_or_insert(reason);
        let _ = self.stream.shutdown(Shutdown::Both);
    }

    /// Why it has ended, if it has.
    pub(crate) fn ended(&self) -> Option<Error> {
        self.ended.borrow().clone()
    }

    /// The other end gives signs in another way.
    pub(crate) fn note_activity(&self) {
        self.has_received.set(true);
    }

    /// Whether anything came since this was last asked.
    pub(crate) fn take_activity(&self) -> bool {
        self.has_received.replace(false)
    }

    /// Gives each frame to `take` until the connection ends, and says why it did. Before it waits for more it calls `rest`. It
    /// reads `room` bytes at once, but of frames that are larger.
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
                // What is left of a large frame's buffer would keep all of it.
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
                Ok(Read::End) => return closed("the other node ended the connection"),
                Err(error) => return closed(format!("the connection broke: {error}")),
            }
        }
    }
}

/// Makes room for what is missing, but never for more than a few times what has come.
fn reserve(received: &mut BytesMut, missing: usize, read_bytes: usize) {
    let wanted = missing.min(received.len().saturating_mul(GROWTH).max(read_bytes));
    if received.capacity() - received.len() < wanted.max(HEADER_BYTES) {
        received.reserve(wanted.max(read_bytes));
    }
}

/// Nothing listens where a node should be: its process has ended.
pub(crate) const PROCESS_EXITED: Code = Code::NotReady;

/// A connection that ended as connections do.
pub(crate) fn closed(message: impl Into<String>) -> Error {
    Error::new(Code::Closed, message)
}
