//! Test fixture: the network between the nodes, which delays, reorders and drops messages. It also tracks
//! which nodes are up.

use bytes::{Bytes, BytesMut};
use flumen_engine::{CatchUpSource, CompactedChunk, Peers, Records, ResponseFuture, Shard};
use flumen_io::IoBackend;
use flumen_io::mem::MemBackend;
use flumen_model::{Code, Error, NodeId, Offset, RaftGroupId, Result, ShardId};
use flumen_replication::{EntryKind, Message};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

/// The maximum delay of a message, and the loss rate as one in so many.
const DELAY_MICROS: u64 = 2000;
const LOST_ONE_IN: u64 = 50;

/// Random numbers from the machine's seed.
#[derive(Clone)]
pub struct Rng(pub MemBackend);

impl Rng {
    pub fn draw<T>(&self, of: impl FnOnce(u64) -> T) -> T {
        of(self.0.entropy())
    }
}

/// One node's endpoint: its shard while it is up, and whether its outbound and inbound traffic is cut.
#[derive(Default)]
struct End {
    shard: RefCell<Option<Rc<Shard<MemBackend>>>>,
    incarnations: Cell<u64>,
    out: Cell<bool>,
    inward: Cell<bool>,
}

pub struct Network {
    rng: Rng,
    ends: Vec<End>,
    is_lossless: Cell<bool>,
    /// A Raft group whose messages are all dropped.
    silent: Cell<Option<RaftGroupId>>,
    /// All backfill requests fail.
    withholds_records: Cell<bool>,
    sent: Cell<u64>,
    /// The node that receives every command with an unknown kind, and the error that has stopped it.
    outdated: Cell<Option<usize>>,
    failure: RefCell<Option<Error>>,
}

impl Network {
    pub fn new(rng: Rng, nodes: usize) -> Rc<Network> {
        let ends = (0..nodes).map(|_| End::default()).collect();
        Rc::new(Network {
            rng,
            ends,
            is_lossless: Cell::new(false),
            silent: Cell::new(None),
            withholds_records: Cell::new(false),
            sent: Cell::new(0),
            outdated: Cell::new(None),
            failure: RefCell::new(None),
        })
    }

    pub fn join(self: &Rc<Self>, node: usize, shard: &Rc<Shard<MemBackend>>) {
        let port = Rc::new(Port { network: self.clone(), from: node });
        shard.connect_peers(port.clone());
        shard.jobs().catch_up.connect_sources(port);
        *self.ends[node].shard.borrow_mut() = Some(shard.clone());
        self.ends[node].incarnations.set(self.ends[node].incarnations.get() + 1);
    }

    /// Removes a node.
    pub fn leave(&self, node: usize) {
        self.ends[node].incarnations.set(self.ends[node].incarnations.get() + 1);
        drop(self.ends[node].shard.take());
    }

    /// Changes whenever the node starts or stops.
    pub fn incarnation(&self, node: usize) -> u64 {
        self.ends[node].incarnations.get()
    }

    /// A node's shard, if it is up.
    pub fn shard(&self, node: usize) -> Option<Rc<Shard<MemBackend>>> {
        self.ends[node].shard.borrow().clone()
    }

    /// The shards that are up.
    pub fn shards(&self) -> Vec<Rc<Shard<MemBackend>>> {
        (0..self.ends.len()).filter_map(|node| self.shard(node)).collect()
    }

    /// Cuts a node's outbound traffic, its inbound traffic, or both.
    pub fn cut(&self, node: usize, out: bool, inward: bool) {
        self.ends[node].out.set(out);
        self.ends[node].inward.set(inward);
    }

    /// Drops all messages of one Raft group from now on.
    pub fn silence(&self, raft_group: Option<RaftGroupId>) {
        self.silent.set(raft_group);
    }

    /// How many messages the replicas have sent.
    pub fn sent(&self) -> u64 {
        self.sent.get()
    }

    /// Sets whether backfill requests fail.
    pub fn hold_records(&self, held: bool) {
        self.withholds_records.set(held);
    }

    pub fn send_unknown_commands(&self, node: usize) {
        self.outdated.set(Some(node));
    }

    pub fn report_failure(&self, node: usize, error: Error) {
        assert_eq!(self.outdated.get(), Some(node), "the log failed: {error}");
        self.failure.borrow_mut().get_or_insert(error);
    }

    pub fn failure(&self) -> Option<Error> {
        self.failure.borrow().clone()
    }

    pub fn heal(&self) {
        (0..self.ends.len()).for_each(|node| self.cut(node, false, false));
    }

    /// Stops random message loss.
    pub fn stop_dropping(&self) {
        self.is_lossless.set(true);
    }

    fn is_cut(&self, from: usize, to: usize) -> bool {
        self.ends[from].out.get() || self.ends[to].inward.get()
    }

    /// Delays a message, and returns the receiving shard unless the message is lost.
    async fn carry(&self, from: usize, to: usize) -> Option<Rc<Shard<MemBackend>>> {
        let (is_lost, micros) = self.rng.draw(|rng| (rng % LOST_ONE_IN == 0, rng / 64 % DELAY_MICROS));
        if self.is_cut(from, to) || (is_lost && !self.is_lossless.get()) {
            return None;
        }
        self.rng.0.sleep(Duration::from_micros(micros)).await;
        self.shard(to).filter(|_| !self.is_cut(from, to))
    }
}

/// One node's connection to the network.
struct Port {
    network: Rc<Network>,
    from: usize,
}

impl Peers for Port {
    fn send(&self, (node, shard): (NodeId, ShardId), raft_group: RaftGroupId, message: Message) {
        assert_eq!(shard, ShardId(0), "each node has one shard here");
        let network = self.network.clone();
        let from = self.from;
        let to = node.0 as usize - 1;
        network.sent.set(network.sent.get() + 1);
        if network.silent.get() == Some(raft_group) {
            return;
        }
        let message =
            if network.outdated.get() == Some(to) { with_unknown_commands(&message) } else { message };
        drop(self.network.rng.0.spawn(async move {
            if let Some(shard) = network.carry(from, to).await {
                shard.receive(raft_group, message);
                shard.flush();
            }
        }));
    }
}

fn with_unknown_commands(message: &Message) -> Message {
    let mut heads = BytesMut::new();
    let mut payloads = BytesMut::new();
    message.encode(&mut heads);
    for payload in message.payloads() {
        let start = payloads.len();
        payloads.extend_from_slice(payload);
        if message.entries().any(|entry| entry.kind == EntryKind::Command && entry.data == payload) {
            payloads[start] = u8::MAX;
        }
    }
    Message::decode(&mut &heads[..], &mut payloads.freeze()).unwrap()
}

impl Port {
    /// A request and its response; either may be lost.
    fn ask<T: 'static, F: Future<Output = Result<T>> + 'static>(
        &self,
        node: NodeId,
        ask: impl FnOnce(Rc<Shard<MemBackend>>) -> F + 'static,
    ) -> ResponseFuture<T> {
        let network = self.network.clone();
        let from = self.from;
        let to = node.0 as usize - 1;
        Box::pin(async move {
            let lost = || Error::new(Code::NotReady, "the link is broken");
            let shard = network.carry(from, to).await.ok_or_else(lost)?;
            let answer = ask(shard).await?;
            network.carry(to, from).await.map(|_| answer).ok_or_else(lost)
        })
    }
}

impl CatchUpSource for Port {
    fn snapshot(&self, (node, _): (NodeId, ShardId), raft_group: RaftGroupId) -> ResponseFuture<Bytes> {
        self.ask(node, move |shard| async move { shard.jobs().catch_up.snapshot(raft_group).await })
    }

    fn records(
        &self,
        (node, _): (NodeId, ShardId),
        raft_group: RaftGroupId,
        range: (Offset, Offset),
    ) -> ResponseFuture<Records> {
        let withholds_records = self.network.withholds_records.get();
        self.ask(node, move |shard| async move {
            match withholds_records {
                true => Err(Error::new(Code::NotReady, "not now")),
                false => shard.jobs().record_source.records(raft_group, range).await,
            }
        })
    }

    fn compacted_records(
        &self,
        (node, _): (NodeId, ShardId),
        raft_group: RaftGroupId,
        range: (Offset, Offset),
    ) -> ResponseFuture<CompactedChunk> {
        self.ask(node, move |shard| async move {
            shard.jobs().record_source.compacted_records(raft_group, range).await
        })
    }
}
