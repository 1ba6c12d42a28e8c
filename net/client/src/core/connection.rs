//! The protocol state of one connection: the handshake, correlation ids, and the order of requests in flight.
//! Bytes go in and events come out. It has no socket, clock or retries; after a failure its owner opens a new
//! connection.

use crate::core::outgoing::Outgoing;
use crate::core::receive::ReceiveBuffer;
use bytes::{Bytes, BytesMut};
use flumen_model::{Code, Error, Offset, RaftGroupId, Result, ShardId};
use flumen_wire::node::{self, FEATURE_SKIP, Skip};
use flumen_wire::{
    Acks, Body, FrameHeader, FrameKind, HelloReply, HelloRequest, Leader, Led, ProduceReply, ProduceRequest,
    Push, Request, Role, VERSION_FOLLOWING, decode_push_end, decode_reply, encode_opening,
    encode_produce_header, encode_request, leader_told,
};
use std::collections::VecDeque;

/// The correlation id of the hello. Requests use other ids, and an error for the whole connection uses
/// [`u32::MAX`].
const HELLO_CORRELATION: u32 = 0;

/// An event from the server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The handshake is done.
    Opened(HelloReply),
    /// The response to a batch.
    Appended {
        /// The batch's correlation id.
        correlation: u32,
        /// The batch's offset, or the server's error.
        result: Result<ProduceReply>,
    },
    /// The response to any other request.
    Reply {
        /// The request's correlation id.
        correlation: u32,
        /// The request's kind.
        kind: FrameKind,
        /// For [`decode_reply`].
        body: Bytes,
    },
    /// Batches of a subscription.
    Push {
        /// The subscription's handle.
        handle: u32,
        /// The batches; the first may start before the requested offset.
        push: Push,
    },
    /// The end of a subscription. The handle is free again.
    PushEnd {
        /// The subscription's handle.
        handle: u32,
        /// Why it ended.
        error: Error,
    },
}

/// A request that awaits its response.
#[derive(Clone, Copy, Debug)]
struct Pending {
    correlation: u32,
    kind: FrameKind,
}

/// The state of one connection.
#[derive(Debug)]
pub struct Connection {
    receive: ReceiveBuffer,
    outgoing: Outgoing,
    pending: VecDeque<Pending>,
    last_correlation: u32,
    hello: Option<HelloReply>,
    /// Leader changes that have not been taken yet.
    led: Vec<Leader>,
    /// Skip frames that the session has not taken yet: handle and offset.
    skips: Vec<(u32, Offset)>,
}

impl Connection {
    /// Starts a connection by queueing the hello; with `shard` as `None` the server chooses. Requests may
    /// follow immediately. The server accepts requests for all partitions and proxies those that other nodes
    /// lead.
    pub fn open(client_id: &str, shard: Option<ShardId>) -> Result<Connection> {
        Connection::greet(&HelloRequest::new(client_id, shard))
    }

    /// Like [`Connection::open`], for a client that routes requests to the leaders itself.
    pub fn open_following(client_id: &str, shard: Option<ShardId>) -> Result<Connection> {
        Connection::greet(&HelloRequest::following(client_id, shard))
    }

    /// A connection that also accepts Skip frames. They are no [`Event`], so the owner must call [`Connection::take_skips`].
    pub(crate) fn open_with_skips(hello: HelloRequest) -> Result<Connection> {
        Connection::greet(&HelloRequest { features: FEATURE_SKIP, ..hello })
    }

    /// Whether the node sends Skip frames.
    pub(crate) fn reports_gaps(&self) -> bool {
        self.hello.as_ref().is_some_and(|hello| hello.features & FEATURE_SKIP != 0)
    }

    /// The Skip frames that preceded the latest result of [`Connection::next_event`].
    pub(crate) fn take_skips(&mut self) -> Vec<(u32, Offset)> {
        std::mem::take(&mut self.skips)
    }

    fn greet(hello: &HelloRequest) -> Result<Connection> {
        let mut outgoing = Outgoing::default();
        encode_opening(HELLO_CORRELATION, hello, outgoing.pack())?;
        Ok(Connection {
            receive: ReceiveBuffer::default(),
            outgoing,
            pending: VecDeque::new(),
            last_correlation: HELLO_CORRELATION,
            hello: None,
            led: Vec::new(),
            skips: Vec::new(),
        })
    }

    /// Whether the client must route to leaders itself. Known after the handshake.
    pub fn follows(&self) -> bool {
        self.hello.as_ref().is_some_and(|hello| hello.version >= VERSION_FOLLOWING)
    }

    /// Rejects a request kind that the negotiated protocol version lacks.
    pub fn check_has(&self, kind: FrameKind) -> Result<()> {
        if self.hello.as_ref().is_some_and(|hello| hello.version >= kind.since()) {
            return Ok(());
        }
        let message = format!(
            "{kind:?} needs protocol version {}; upgrade the node, and make all nodes reachable from \
             this client",
            kind.since()
        );
        Err(Error::new(Code::Unsupported, message))
    }

    /// The leader changes that the server has announced since the last call. They are not returned by
    /// [`Connection::next_event`].
    pub fn take_led(&mut self) -> Vec<Leader> {
        std::mem::take(&mut self.led)
    }

    /// The server's hello, once it has arrived.
    pub fn hello(&self) -> Option<&HelloReply> {
        self.hello.as_ref()
    }

    /// The number of requests without a response.
    pub fn in_flight(&self) -> usize {
        self.pending.len()
    }

    /// Queues a request and returns its correlation id. Fails with `LimitReached`, and queues nothing, if it
    /// is too large.
    pub fn send<R: Request>(&mut self, request: &R) -> Result<u32> {
        let correlation = self.next_correlation();
        encode_request(correlation, request, self.outgoing.pack())?;
        self.last_correlation = correlation;
        if R::KIND != FrameKind::Credit {
            self.pending.push_back(Pending { correlation, kind: R::KIND });
        }
        Ok(correlation)
    }

    /// Queues a batch and returns its correlation id. [`Acks::None`] gets no response.
    pub fn send_batch(&mut self, raft_group: RaftGroupId, acks: Acks, batch: Bytes) -> u32 {
        let correlation = self.note_batch(acks);
        encode_produce_header(correlation, raft_group, acks, batch.len(), self.outgoing.pack());
        self.outgoing.push(batch);
        correlation
    }

    /// Like [`Connection::send_batch`], for a caller that writes the batch itself: `header` is set to the
    /// bytes that precede it. Everything in [`Connection::outgoing`] must be written first.
    pub fn begin_batch(
        &mut self,
        raft_group: RaftGroupId,
        acks: Acks,
        batch_bytes: usize,
        header: &mut BytesMut,
    ) -> u32 {
        let correlation = self.note_batch(acks);
        header.clear();
        encode_produce_header(correlation, raft_group, acks, batch_bytes, header);
        correlation
    }

    fn note_batch(&mut self, acks: Acks) -> u32 {
        let correlation = self.next_correlation();
        self.last_correlation = correlation;
        if acks != Acks::None {
            self.pending.push_back(Pending { correlation, kind: FrameKind::Produce });
        }
        correlation
    }

    fn next_correlation(&self) -> u32 {
        match self.last_correlation.wrapping_add(1) {
            u32::MAX | HELLO_CORRELATION => HELLO_CORRELATION + 1,
            next => next,
        }
    }

    /// The bytes to write to the socket.
    pub fn outgoing(&mut self) -> &mut Outgoing {
        &mut self.outgoing
    }

    /// The buffer for the next read; never empty.
    pub fn room(&mut self) -> &mut [u8] {
        self.receive.spare()
    }

    /// Records that `bytes` bytes were read into the buffer.
    pub fn received(&mut self, bytes: usize) {
        self.receive.filled(bytes);
    }

    /// The next event. An error, either from the server or for a protocol violation, is fatal to the
    /// connection.
    pub fn next_event(&mut self) -> Result<Option<Event>> {
        let (header, body) = loop {
            let Some((header, body)) = self.receive.next_frame()? else { return Ok(None) };
            match node::FrameKind::of_number(header.kind()) {
                Some((node::FrameKind::Led, Role::Push)) => self.led.extend(Led::get(&body)?.leaders),
                Some((node::FrameKind::Skip, Role::Push)) if self.reports_gaps() => {
                    self.skips.push((header.correlation(), Skip::get(&body)?.offset));
                }
                _ => break (header, body),
            }
        };
        match FrameKind::of_number(header.kind()) {
            Some((FrameKind::Hello, Role::Reply)) => self.hello_reply(&body).map(Some),
            Some((kind, Role::Reply)) => self.reply(kind, &header, body).map(Some),
            Some((FrameKind::Push, Role::Push)) => {
                Ok(Some(Event::Push { handle: header.correlation(), push: Push::get(&body)? }))
            }
            Some((FrameKind::PushEnd, Role::Push)) => {
                self.led.extend(leader_told(&body));
                Ok(Some(Event::PushEnd { handle: header.correlation(), error: decode_push_end(&body)? }))
            }
            _ => Err(protocol_violation(format!("unexpected frame kind {:#06x}", header.kind()))),
        }
    }

    fn hello_reply(&mut self, body: &Bytes) -> Result<Event> {
        // An error here rejects the whole connection, and can arrive at any time.
        let hello = decode_reply::<HelloRequest>(body)?;
        if self.hello.is_some() {
            return Err(protocol_violation("received a second hello"));
        }
        self.hello = Some(hello.clone());
        Ok(Event::Opened(hello))
    }

    fn reply(&mut self, kind: FrameKind, header: &FrameHeader, body: Bytes) -> Result<Event> {
        let correlation = header.correlation();
        let expected = self.pending.pop_front();
        if self.hello.is_none()
            || !expected.is_some_and(|one| one.correlation == correlation && one.kind == kind)
        {
            return Err(protocol_violation(format!(
                "out-of-order response to {} {correlation}",
                kind.name()
            )));
        }
        self.led.extend(leader_told(&body));
        if kind == FrameKind::Produce {
            let result = decode_reply::<ProduceRequest>(&body);
            return Ok(Event::Appended { correlation, result });
        }
        Ok(Event::Reply { correlation, kind, body })
    }
}

#[cold]
fn protocol_violation(what: impl std::fmt::Display) -> Error {
    Error::new(Code::InvalidRequest, format!("protocol violation by the server: {what}"))
}
