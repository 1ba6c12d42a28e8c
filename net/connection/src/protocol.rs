//! The traits through which a server plugs its protocol into the connection layer. All calls are statically
//! dispatched.

use crate::receive_buffer::ReadPlan;
use crate::responses::SendBuffer;
use crate::transport::Transport;
use bytes::BytesMut;
use flumen_io::{IoBackend, Mono};
use flumen_model::node::live::NodeSettings;
use flumen_model::{Error, Result};
use std::rc::Rc;

/// The state of the first request in a receive buffer.
#[derive(Debug)]
pub enum Frame<Header> {
    /// The request is incomplete.
    Partial {
        /// The number of bytes that are known to be missing.
        missing: usize,
    },
    /// The request has arrived.
    Complete {
        /// The part of the header that was parsed to find the frame.
        header: Header,
        /// The size of the frame, including its header.
        bytes: usize,
    },
}

/// How a protocol delimits requests and encodes responses. Each connection has one value, in its response
/// queue.
pub trait Framing: Default + 'static {
    /// The parsed header of a request frame.
    type Header;
    /// The details of a request that are kept until its response is complete.
    type Pending;
    /// A complete response.
    type Response;

    /// Looks for a request at the start of `received`. An error closes the connection.
    fn next_frame(received: &[u8]) -> Result<Frame<Self::Header>>;

    /// The memory that a response holds while it waits for earlier ones.
    fn response_bytes(response: &Self::Response) -> usize;

    /// Appends a response to the output. Called in request order.
    fn encode(&mut self, response: Self::Response, out: &mut SendBuffer);
}

/// How to close a connection after a protocol error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AfterError {
    /// Close once the queued responses are written.
    Close,
    /// An error frame is queued. Discard input for a while, so that the client can read it before the socket
    /// is closed.
    Linger,
}

/// One connection of a server. It embeds a [`Transport`], dispatches requests, and is notified of connection
/// events.
pub trait Protocol: Sized + 'static {
    /// The I/O backend.
    type Backend: IoBackend;
    /// The wire format.
    type Framing: Framing;
    /// The protocol's part of a [`Handoff`](crate::Handoff).
    type State: 'static;
    /// State that only the reader task uses.
    type ReadState;

    /// This core's I/O backend.
    fn backend(&self) -> &Self::Backend;

    /// The node's current settings.
    fn settings(&self) -> Rc<NodeSettings>;

    /// The embedded transport.
    fn transport(&self) -> &Transport<Self>;

    /// Drops everything except the transport.
    fn into_transport(self) -> Transport<Self>;

    /// Called when the reader task starts.
    fn start_reading(&self) -> Self::ReadState;

    /// Looks for a request at the start of `received`. Override it if the framing depends on the connection's
    /// state.
    fn next_frame(
        &self,
        _state: &Self::ReadState,
        received: &[u8],
    ) -> Result<Frame<<Self::Framing as Framing>::Header>> {
        Self::Framing::next_frame(received)
    }

    /// Dispatches one request. The next one is not read until this returns, so waiting here applies
    /// backpressure. An error closes the connection.
    fn handle(
        self: &Rc<Self>,
        state: &mut Self::ReadState,
        header: <Self::Framing as Framing>::Header,
        frame: BytesMut,
    ) -> impl Future<Output = Result<()>>;

    /// Called after the last request in the receive buffer has been dispatched.
    fn on_requests_dispatched(&self) {}

    /// Sizes the next read. `received` holds the start of a request that lacks `missing` bytes.
    fn plan_read(
        &self,
        state: &mut Self::ReadState,
        received: &[u8],
        missing: usize,
    ) -> impl Future<Output = ReadPlan>;

    /// Called after a read has appended `bytes` bytes to `received`.
    fn on_received(&self, state: &mut Self::ReadState, received: &BytesMut, bytes: usize);

    /// Called when framing or dispatch has failed.
    fn on_error(self: &Rc<Self>, error: &Error) -> AfterError;

    /// Releases the resources of the client. Called last in the reader task, after closing or starting a
    /// migration.
    fn on_reader_stopped(self: &Rc<Self>) -> impl Future<Output = ()>;

    /// Called before a write of `bytes` bytes.
    fn on_write_started(&self, _bytes: usize) {}

    /// Called after a write, with its size if it succeeded.
    fn on_write_finished(&self, written: Option<usize>);

    /// Wakes the protocol's own tasks. Called once, when the connection stops accepting requests.
    fn on_closed(&self) {}

    /// Whether a silent client is waiting for the server although no response is pending. That suspends the
    /// idle timeout.
    fn is_client_waiting(&self) -> bool;

    /// Periodic maintenance. Returns whether a timeout of the protocol's own has expired. `is_on_time` is
    /// false after a stall of this core, when bytes may have arrived that have not been read yet.
    fn sweep(&self, now: Mono, is_on_time: bool) -> bool;

    /// Called before the connection is aborted because of a timeout.
    fn on_timeout(&self);

    /// The core to migrate to. Checked after each request.
    fn preferred_core(&self) -> Option<usize> {
        None
    }

    /// Takes the state that migrates with the connection. Required if [`Protocol::preferred_core`] is
    /// implemented.
    fn take_state(&self) -> Option<Self::State> {
        None
    }
}
