//! One connection's protocol: the opening, correlations, requests in flight in their order, and what came back.
//! Bytes in, events out. Never a socket, a clock, or a second try: who lost a connection opens another one.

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

/// The hello's correlation; requests have others, and a refusal of the whole connection has [`u32::MAX`].
const HELLO_CORRELATION: u32 = 0;

/// What came from the server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The handshake is done.
    Opened(HelloReply),
    /// The answer to a batch.
    Appended {
        /// The batch's correlation.
        correlation: u32,
        /// Where it lies, or the server's error.
        result: Result<ProduceReply>,
    },
    /// The answer to any other request.
    Reply {
        /// The request's correlation.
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
        /// The batches; the first may begin before the wanted offset.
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

/// A request without its answer.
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
    /// New leaders that nobody has looked at.
    led: Vec<Leader>,
    /// Skip frames that the session has not taken yet: handle and offset.
    skips: Vec<(u32, Offset)>,
}

impl Connection {
    /// A connection that greets the server; `shard` none takes any. Requests may follow at once. The server takes everything, and
    /// passes on what others lead.
    pub fn open(client_id: &str, shard: Option<ShardId>) -> Result<Connection> {
        Connection::greet(&HelloRequest::new(client_id, shard))
    }

    /// Like [`Connection::open`] for a client that takes records to their leaders itself.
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

    /// Whether the server leaves it to the client to find leaders. Known once its hello came.
    pub fn follows(&self) -> bool {
        self.hello.as_ref().is_some_and(|hello| hello.version >= VERSION_FOLLOWING)
    }

    /// Refuses a kind of request that the version which is spoken here does not have.
    pub fn check_has(&self, kind: FrameKind) -> Result<()> {
        if self.hello.as_ref().is_some_and(|hello| hello.version >= kind.since()) {
            return Ok(());
        }
        let message = format!(
            "{kind:?} needs version {} of the protocol: upgrade the node, and let this client reach all nodes",
            kind.since()
        );
        Err(Error::new(Code::Unsupported, message))
    }

    /// New leaders that the server has told of since the last call, beside what [`Connection::next_event`] gives.
    pub fn take_led(&mut self) -> Vec<Leader> {
        std::mem::take(&mut self.led)
    }

    /// The server's hello, once it came.
    pub fn hello(&self) -> Option<&HelloReply> {
        self.hello.as_ref()
    }

    /// Requests without an answer.
    pub fn in_flight(&self) -> usize {
        self.pending.len()
    }

    /// Queues a request and tells its correlation. `LimitReached`, and nothing queued, when it is too large.
    pub fn send<R: Request>(&mut self, request: &R) -> Result<u32> {
        let correlation = self.next_correlation();
        encode_request(correlation, request, self.outgoing.pack())?;
        self.last_correlation = correlation;
        if R::KIND != FrameKind::Credit {
            self.pending.push_back(Pending { correlation, kind: R::KIND });
        }
        Ok(correlation)
    }

    /// Queues a batch and tells its correlation; with [`Acks::None`] no answer comes.
    pub fn send_batch(&mut self, raft_group: RaftGroupId, acks: Acks, batch: Bytes) -> u32 {
        let correlation = self.note_batch(acks);
        encode_produce_header(correlation, raft_group, acks, batch.len(), self.outgoing.pack());
        self.outgoing.push(batch);
        correlation
    }

    /// Like [`Connection::send_batch`] for a caller that writes the bytes itself: `header` becomes what goes before
    /// the batch. Everything in [`Connection::outgoing`] must be written before it.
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

    /// What is to be written.
    pub fn outgoing(&mut self) -> &mut Outgoing {
        &mut self.outgoing
    }

    /// Room for the next read; never empty.
    pub fn room(&mut self) -> &mut [u8] {
        self.receive.spare()
    }

    /// So many bytes were read into the room.
    pub fn received(&mut self, bytes: usize) {
        self.receive.filled(bytes);
    }

    /// The next thing that came. An error ends the connection: it is the server's reason, or the server spoke
    /// nonsense.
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
            _ => Err(protocol_violation(format!("frame kind {:#06x} is none of a server's", header.kind()))),
        }
    }

    fn hello_reply(&mut self, body: &Bytes) -> Result<Event> {
        // An error is the server's refusal of the connection, at any time.
        let hello = decode_reply::<HelloRequest>(body)?;
        if self.hello.is_some() {
            return Err(protocol_violation("a second hello came"));
        }
        self.hello = Some(hello.clone());
        Ok(Event::Opened(hello))
    }

    fn reply(&mut self, kind: FrameKind, header: &FrameHeader, body: Bytes) -> Result<Event> {
        let correlation = header.correlation();
        let asked = self.pending.pop_front();
        if self.hello.is_none()
            || !asked.is_some_and(|one| one.correlation == correlation && one.kind == kind)
        {
            return Err(protocol_violation(format!(
                "an answer to {} {correlation} came out of its turn",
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
    Error::new(Code::InvalidRequest, format!("the server does not keep to the protocol: {what}"))
}
