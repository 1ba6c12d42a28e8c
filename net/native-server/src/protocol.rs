//! The native protocol's side of the connection layer. All requests in the receive buffer are dispatched
//! before the shard is flushed, so that the appends from one read share a journal write.

use crate::acceptor::Handshake;
use crate::connection::Connection;
use crate::framing::NativeFraming;
use crate::read_lag::ReadLag;
use bytes::{Buf, BytesMut};
use flumen_connection::{AfterError, Frame, Framing, Protocol, RECEIVE_BYTES, ReadPlan, Transport};
use flumen_io::{IoBackend, Mono};
use flumen_model::node::live::NodeSettings;
use flumen_model::{Code, Error, Result};
use flumen_wire::{FRAME_HEADER_BYTES, FrameHeader};
use flumen_wire::{FrameKind, encode_refusal};
use std::rc::Rc;
use std::time::Duration;

/// The reader yields after this long, since one read may contain thousands of requests that each scan all
/// partitions.
const TIME_SLICE: Duration = Duration::from_micros(100);

/// The `software` label of native clients in metrics.
pub(crate) const SOFTWARE: &str = "flumen";

/// The reader task's state.
pub(crate) struct ReadState {
    /// The size of the last complete frame.
    last_frame_bytes: usize,
    slice_started: Mono,
    lag: ReadLag,
}

impl<B: IoBackend> Protocol for Connection<B> {
    type Backend = B;
    type Framing = NativeFraming;
    type State = Handshake;
    type ReadState = ReadState;

    fn backend(&self) -> &B {
        self.context.shard.backend()
    }

    fn settings(&self) -> Rc<NodeSettings> {
        self.context.shard.live()
    }

    fn transport(&self) -> &Transport<Self> {
        &self.transport
    }

    fn into_transport(self) -> Transport<Self> {
        self.transport
    }

    fn start_reading(&self) -> ReadState {
        self.context.shard.detect_pause();
        self.context.access.await_login();
        let now = self.backend().now();
        ReadState { last_frame_bytes: 0, slice_started: now, lag: ReadLag::starting_at(now) }
    }

    #[inline]
    fn next_frame(&self, _: &ReadState, received: &[u8]) -> Result<Frame<FrameHeader>> {
        let frame = NativeFraming::next_frame(received)?;
        match frame {
            Frame::Partial { missing } => self.context.access.check_frame(received.len() + missing, false)?,
            Frame::Complete { bytes, .. } => self.context.access.check_frame(bytes, true)?,
        }
        Ok(frame)
    }

    async fn handle(
        self: &Rc<Self>,
        state: &mut ReadState,
        header: FrameHeader,
        mut frame: BytesMut,
    ) -> Result<()> {
        state.last_frame_bytes = frame.len();
        frame.advance(FRAME_HEADER_BYTES);
        if header.kind() == FrameKind::Authenticate.number() {
            // Boxed to keep its state out of every connection's task.
            return Box::pin(self.authenticate(header.correlation(), frame.freeze())).await;
        }
        self.context.access.admit()?;
        if header.kind() == FrameKind::Produce.number() {
            return self.handle_produce(header.correlation(), &mut frame).await;
        }
        self.wait_for_capacity(state.last_frame_bytes).await;
        self.handle_any(header, frame.freeze())?;
        let now = self.backend().now();
        if let Some(lag) = state.lag.note_request(now) {
            self.report_renewal_lag(lag);
        }
        if now.since(state.slice_started) > TIME_SLICE {
            self.context.shard.flush();
            self.backend().yield_now().await;
            state.slice_started = self.backend().recent();
        }
        Ok(())
    }

    fn on_requests_dispatched(&self) {
        self.context.shard.flush();
    }

    async fn plan_read(&self, state: &mut ReadState, received: &[u8], missing: usize) -> ReadPlan {
        read_plan(received, missing, state.last_frame_bytes)
    }

    fn on_received(&self, state: &mut ReadState, buffer: &BytesMut, bytes: usize) {
        self.context.shard.metrics().native.received(bytes);
        self.context.shard.detect_pause();
        state.slice_started = self.backend().recent();
        state.lag.note_read(bytes, buffer.len() == buffer.capacity(), state.slice_started);
    }

    fn on_error(self: &Rc<Self>, error: &Error) -> AfterError {
        let peer = self.context.peer;
        tracing::debug!(
            %peer,
            %error,
            "closed connection after a protocol error"
        );
        self.end_subscriptions();
        self.send_closing_error(error);
        AfterError::Linger
    }

    async fn on_reader_stopped(self: &Rc<Self>) {
        self.end_subscriptions();
        self.release_workers();
    }

    fn on_write_finished(&self, written: Option<usize>) {
        if let Some(bytes) = written {
            self.context.shard.metrics().native.sent(bytes);
        }
    }

    fn on_closed(&self) {
        self.pushable.notify_all();
        self.ended.notify_all();
    }

    fn is_client_waiting(&self) -> bool {
        !self.subscriptions.borrow().is_empty()
    }

    fn sweep(&self, now: Mono, _: bool) -> bool {
        if !self.is_closed()
            && let Err(error) =
                self.context.access.check_session().and_then(|()| self.context.access.check_expiry())
        {
            self.send_closing_error(&error);
            flumen_connection::close(self);
        }
        self.end_revoked_reads();
        self.transport.shrink_if_idle(now);
        false
    }

    fn on_timeout(&self) {
        let peer = self.context.peer;
        tracing::info!(%peer, "closed idle or stalled connection");
        self.context.shard.metrics().native.closed(SOFTWARE, Code::Timeout);
    }
}

impl<B: IoBackend> Connection<B> {
    /// Reports why the node closes the connection. The error belongs to no request, so it is sent as a failed
    /// Hello.
    fn send_closing_error(&self, error: &Error) {
        self.context.access.audit_closing(error);
        self.context.shard.metrics().native.closed(SOFTWARE, error.code);
        self.send(|out| out.pack(|pack| encode_refusal(FrameKind::Hello, u32::MAX, error, None, pack)));
    }
}

/// Once a frame has started, it may get about as much buffer at once as the previous frame needed.
fn read_plan(received: &[u8], missing: usize, last_frame_bytes: usize) -> ReadPlan {
    let trusted = if received.is_empty() { 0 } else { last_frame_bytes + last_frame_bytes / 4 };
    ReadPlan { missing, trusted, allocation_min: ReadPlan::allocation_after(last_frame_bytes, RECEIVE_BYTES) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_as_large_as_the_last_gets_its_buffer_at_once_but_an_idle_connection_does_not() {
        const LAST: usize = 1 << 20;
        let mut received = BytesMut::new();
        read_plan(&received, LAST, LAST).reserve(&mut received);
        assert!(received.capacity() <= 2 * RECEIVE_BYTES, "{} bytes while idle", received.capacity());
        received.extend_from_slice(&[0; 100]);
        read_plan(&received, LAST - 100, LAST).reserve(&mut received);
        assert!(received.capacity() >= LAST);
    }
}
