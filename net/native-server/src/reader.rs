//! Reads a connection's frames: everything in the receive buffer is parsed before the next wait, so that the
//! appends of one read go to the journal together. It never believes a length before the bytes are there.

use crate::connection::{Connection, SOFTWARE};
use bytes::{Buf, BytesMut};
use flumen_engine::{Ack, AckSink, Acks};
use flumen_io::local::{Either, select2};
use flumen_io::{IoBackend, Read, Stream};
use flumen_model::{Code, Error, RaftGroupId, Result};
use flumen_rpc::needs_validation;
use flumen_wire::node::FrameKind;
use flumen_wire::{FRAME_HEADER_BYTES, FrameHeader, Next, PRODUCE_HEAD_BYTES, ProduceHead, frame};
use std::rc::Rc;
use std::time::Duration;

/// Receive buffers are taken in pieces of this size; larger frames get more once a part of them is there.
const RECEIVE_BYTES: usize = 64 * 1024;
/// A read with less room than this is not worth its call.
const RECEIVE_BYTES_MIN: usize = 4 * 1024;
/// So many times what has come is reserved at once for a large frame.
const GROWTH: usize = 4;
/// The reader yields after this long: one read may bring thousands of requests that each walk all partitions.
const TIME_SLICE: Duration = Duration::from_micros(250);

impl<B: IoBackend> Connection<B> {
    /// Reads until the peer ends, lies or is closed.
    pub(crate) async fn run_reader(self: Rc<Self>, mut received: BytesMut) {
        if let Err(error) = self.read_all(&mut received).await {
            tracing::debug!(peer = %self.stream.peer_addr(), %error, "connection refused");
            self.shard.metrics().native.closed(SOFTWARE, error.code);
            // Frames cannot be found any more: say why, outside of any request, and end.
            self.end_subscriptions();
            // Boxed, so that those who behave have no room for it.
            Box::pin(self.refuse_all(&error)).await;
        }
        self.close();
        self.end_subscriptions();
        self.release_workers();
    }

    async fn read_all(self: &Rc<Self>, received: &mut BytesMut) -> Result<()> {
        let sink: Rc<dyn AckSink> = self.clone();
        // Bytes of the last whole frame: the next one may have that much room at once.
        let mut whole = 0;
        loop {
            self.shard.detect_pause();
            let missing = self.take_frames(received, &sink, &mut whole).await?;
            self.shard.flush();
            reserve(received, missing, whole);
            let (read, buf) = self.stream.read(std::mem::take(received)).await;
            *received = buf;
            match read {
                Ok(Read::Bytes(bytes)) if !self.is_closed() => self.note_read(bytes),
                _ => return Ok(()),
            }
        }
    }

    /// Handles every whole frame. Returns how many bytes the next one lacks.
    async fn take_frames(
        self: &Rc<Self>,
        received: &mut BytesMut,
        sink: &Rc<dyn AckSink>,
        whole: &mut usize,
    ) -> Result<usize> {
        let backend = self.shard.backend();
        let mut slice_began = backend.now();
        while !self.is_closed() {
            let (header, frame_bytes) = match frame::next_request(received)? {
                Next::NeedMore(missing) => return Ok(missing),
                Next::Frame { header, frame_bytes } => (header, frame_bytes),
            };
            *whole = frame_bytes;
            let mut body = received.split_to(frame_bytes);
            body.advance(FRAME_HEADER_BYTES);
            if header.kind() == FrameKind::Produce.number() {
                self.handle_produce(header, body, sink).await;
                continue;
            }
            self.wait_room(frame_bytes).await;
            self.handle_any(header, body.freeze())?;
            if backend.now().since(slice_began) > TIME_SLICE {
                self.shard.flush();
                backend.yield_now().await;
                slice_began = backend.now();
            }
        }
        Ok(0)
    }

    /// Back-pressure: a client that does not read its replies, or a journal without room, stops the reading.
    async fn wait_room(self: &Rc<Self>, frame_bytes: usize) {
        while !self.has_room() && !self.is_closed() {
            self.shard.flush();
            self.drained.notified().await;
        }
        while !self.shard.admits(frame_bytes) && !self.is_closed() {
            self.shard.flush();
            self.shard.wait_for_capacity().await;
        }
        self.wait_for_forwarding_capacity().await;
    }

    async fn handle_produce(
        self: &Rc<Self>,
        header: FrameHeader,
        mut body: BytesMut,
        sink: &Rc<dyn AckSink>,
    ) {
        let head = ProduceHead::split(&body).map(|(head, _)| (head.group(), head.acks()));
        let mut validated = Ok(());
        if let Ok((raft_group, _)) = head {
            let batch = &body[PRODUCE_HEAD_BYTES..];
            self.shard.warn_of_future_timestamp(raft_group, batch, || {
                (self.client_id.clone(), self.stream.peer_addr())
            });
            if needs_validation(batch) {
                // Boxed to keep its state out of every idle connection's task.
                validated = Box::pin(self.validate(raft_group, batch)).await;
            }
        }
        // After the validation, which may yield: the room must still be there when the batch is proposed.
        self.wait_room(FRAME_HEADER_BYTES + body.len()).await;
        match (head, validated) {
            // Nobody hears of a failure; that is what acks 0 means.
            (Ok((_, flumen_wire::Acks::None)), Err(_)) => {}
            (Ok((raft_group, flumen_wire::Acks::None)), Ok(())) => {
                let batch = body.split_off(PRODUCE_HEAD_BYTES);
                match self.remote_leader(raft_group) {
                    None => drop(self.shard.produce(raft_group, batch, Acks::None, None)),
                    Some(place) => {
                        drop(place.map(|at| self.forward_produce(at, raft_group, batch, (Acks::None, None))))
                    }
                }
            }
            (Ok((raft_group, acks)), Ok(())) => {
                self.produce(header, raft_group, acks, body.split_off(PRODUCE_HEAD_BYTES), sink);
            }
            (Err(error), _) | (_, Err(error)) => {
                let slot = self.reserve_response(FrameKind::Produce, header.correlation(), None);
                self.respond_error(slot, &error);
            }
        }
    }

    /// Validates a batch. If that has to wait, the appends before it go to the journal meanwhile.
    async fn validate(&self, raft_group: RaftGroupId, batch: &[u8]) -> Result<()> {
        let flush = async {
            self.shard.flush();
            std::future::pending().await
        };
        let (Either::Left(result) | Either::Right(result)) =
            select2(self.router.validate_batch(&self.shard, raft_group, batch), flush).await;
        result
    }

    fn produce(
        self: &Rc<Self>,
        header: FrameHeader,
        raft_group: RaftGroupId,
        acks: flumen_wire::Acks,
        batch: BytesMut,
        sink: &Rc<dyn AckSink>,
    ) {
        let acks = match acks {
            flumen_wire::Acks::None | flumen_wire::Acks::Leader => Acks::Leader,
            flumen_wire::Acks::Quorum => Acks::Quorum,
        };
        let slot = self.reserve_response(FrameKind::Produce, header.correlation(), Some(raft_group));
        let done = match self.remote_leader_or_redirect(raft_group) {
            None => self.shard.produce(raft_group, batch, acks, Some(Ack { sink: sink.clone(), slot })),
            Some(place) => place.map(|at| self.forward_produce(at, raft_group, batch, (acks, Some(slot)))),
        };
        if let Err(error) = done {
            self.respond_error(slot, &error);
        }
    }
}

/// Makes room for the next read: for what is missing, but never for more than a few times what has come, or than the
/// last whole frame had. Room that grows in steps is copied from step to step.
fn reserve(received: &mut BytesMut, missing: usize, whole: usize) {
    let begun = if received.is_empty() { 0 } else { whole };
    let earned = received.len().saturating_mul(GROWTH).max(RECEIVE_BYTES).max(begun);
    let wanted = missing.min(earned).max(RECEIVE_BYTES_MIN);
    if received.capacity() - received.len() < wanted {
        received.reserve(wanted.max(RECEIVE_BYTES));
    }
}

/// The error of a frame that no request has.
pub(crate) fn unexpected(kind: FrameKind) -> Error {
    Error::new(
        Code::InvalidRequest,
        format!("{} is not expected here: see the protocol's document", kind.name()),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use flumen_model::node::limits::FRAME_BYTES_MAX;

    #[test]
    fn a_length_that_a_stranger_names_reserves_only_a_few_times_what_came() {
        let mut received = BytesMut::new();
        received.extend_from_slice(&[0; 16]);
        reserve(&mut received, FRAME_BYTES_MAX, 0);
        assert!(received.capacity() <= 2 * RECEIVE_BYTES, "{} bytes for 16", received.capacity());
        received.resize(RECEIVE_BYTES, 0);
        reserve(&mut received, FRAME_BYTES_MAX, 0);
        assert!(
            received.capacity() <= (GROWTH + 2) * RECEIVE_BYTES,
            "{} bytes for 64 KiB",
            received.capacity()
        );
    }

    #[test]
    fn a_frame_as_large_as_the_last_one_gets_its_room_at_once_but_an_idle_connection_holds_none() {
        const LAST: usize = 1 << 20;
        let mut received = BytesMut::new();
        reserve(&mut received, RECEIVE_BYTES_MIN, LAST);
        assert!(received.capacity() <= 2 * RECEIVE_BYTES, "{} bytes for nothing", received.capacity());
        received.extend_from_slice(&[0; 100]);
        reserve(&mut received, LAST - 100, LAST);
        assert!(received.capacity() >= LAST);
    }
}
