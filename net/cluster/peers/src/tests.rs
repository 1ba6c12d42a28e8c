//! The fixtures for link tests, on the simulated network or real sockets. A test node is a peer listener, the
//! links of one shard, and a handler that records everything.

mod authentication;
mod faults;
mod first_release;
mod frames;
mod links;
mod raft_group;
mod real;
mod requests;
mod tls;

use crate::{Identity, LinkHandler, Links, Member, PeerListener, Responder, Roster, Secret};
use bytes::{BufMut, Bytes, BytesMut};
use flumen_io::mem::{MemBackend, MemMachine, MemWorld};
use flumen_io::{IoBackend, Machine};
use flumen_model::batch::{BatchBuilder, Compression};
use flumen_model::node::features::Level;
use flumen_model::{NodeId, RaftGroupId, Result, ShardId, UnixMillis};
use flumen_replication::{Message, ReplicaId};
use std::cell::{Cell, RefCell};
use std::future::Future;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;
use uuid::Uuid;

const RAFT_GROUP: RaftGroupId = RaftGroupId(17);
const SHARD: ShardId = ShardId(0);
const LOOPBACK: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 0);

/// A Raft message of the given wire kind, with entries of the given kinds.
fn message(kind: u8, from: u64, index: u64, entries: &[(u32, Bytes)]) -> Message {
    let mut heads = BytesMut::new();
    [from, u64::MAX, index, 0, 0].into_iter().for_each(|field| heads.put_u64_le(field));
    [5, 5, 0].into_iter().for_each(|term| heads.put_u32_le(term));
    heads.put_u16_le(entries.len() as u16);
    heads.put_slice(&[kind, 0]);
    for (kind, data) in entries {
        [5, data.len() as u32, *kind].into_iter().for_each(|field| heads.put_u32_le(field));
    }
    let mut payloads = Bytes::from(entries.iter().map(|(_, data)| &data[..]).collect::<Vec<_>>().concat());
    Message::decode(&mut &heads[..], &mut payloads).expect("a valid message")
}

/// Appends one command at `index`.
fn append(index: u64, data: Bytes) -> Message {
    message(1, 1, index - 1, &[(2, data)])
}

fn heartbeat(from: u64) -> Message {
    message(6, from, 0, &[])
}

fn batch(value_bytes: usize) -> Bytes {
    let mut builder = BatchBuilder::new(value_bytes + 1024, Compression::None).expect("no codec is needed");
    builder.append(UnixMillis(1), None, Some(&vec![7; value_bytes]), &[]).expect("it fits");
    builder.finish()
}

/// Records all traffic, and echoes requests.
#[derive(Default)]
struct Recorder {
    requests: RefCell<Vec<Bytes>>,
    responses: RefCell<Vec<Bytes>>,
    /// Requests are held here while `holds_responses` is set.
    responders: RefCell<Vec<Responder>>,
    holds_responses: Cell<bool>,
    /// The `was_sent` flag of each disconnect.
    was_sent: RefCell<Vec<bool>>,
    messages: RefCell<Vec<(RaftGroupId, Message)>>,
    lost: RefCell<Vec<(RaftGroupId, ReplicaId, bool)>>,
    disconnects: Cell<usize>,
    ended: RefCell<Vec<NodeId>>,
    heartbeat: Cell<Option<crate::Heartbeat>>,
}

impl LinkHandler for Recorder {
    fn on_heartbeat(&self, _: NodeId, heartbeat: crate::Heartbeat) {
        self.heartbeat.set(Some(heartbeat));
    }

    fn on_message(&self, raft_group: RaftGroupId, message: Message) {
        self.messages.borrow_mut().push((raft_group, message));
    }

    fn on_message_dropped(&self, raft_group: RaftGroupId, to: ReplicaId, was_snapshot: bool) {
        self.lost.borrow_mut().push((raft_group, to, was_snapshot));
    }

    fn on_disconnect(&self, _: NodeId, _: ShardId, was_sent: bool) {
        self.disconnects.set(self.disconnects.get() + 1);
        self.was_sent.borrow_mut().push(was_sent);
    }

    fn on_process_exit(&self, node: NodeId) {
        self.ended.borrow_mut().push(node);
    }

    fn on_request(&self, rpc_frame: Bytes, responder: Responder) -> Result<()> {
        self.requests.borrow_mut().push(rpc_frame.clone());
        match self.holds_responses.get() {
            true => self.responders.borrow_mut().push(responder),
            false => responder.respond(vec![rpc_frame]),
        }
        Ok(())
    }

    fn on_response(&self, _: NodeId, _: ShardId, rpc_frame: Bytes) -> Result<()> {
        self.responses.borrow_mut().push(rpc_frame);
        Ok(())
    }
}

impl Recorder {
    /// The log indexes of the received appends.
    fn indexes(&self) -> Vec<u64> {
        let received = self.messages.borrow();
        received
            .iter()
            .filter_map(|(_, message)| message.entries().next())
            .map(|entry| entry.index.0)
            .collect()
    }
}

fn secret(word: &str) -> Option<Secret> {
    Some(Secret::from_file(format!("a secret that is long, and {word}\n").as_bytes()).expect("long enough"))
}

fn identity(node: u32) -> Identity {
    Identity {
        cluster: Some(Uuid::from_u128(0xc1)),
        node: Some(NodeId(node)),
        directory: Uuid::from_u128(0xd0 + u128::from(node)),
        shards: 2,
        batch_bytes_max: 1 << 20,
        features_needed: 0,
        features_known: Level::NEWEST.features(),
        accepts_loss: false,
    }
}

struct Node<B: IoBackend> {
    id: NodeId,
    roster: Rc<Roster>,
    recorder: Rc<Recorder>,
    links: Rc<Links<B>>,
    listener: Rc<PeerListener<B>>,
}

impl<B: IoBackend> Node<B> {
    async fn start(backend: &B, me: Identity, secret: Option<Secret>) -> Node<B> {
        Node::start_at(backend, Roster::new(me, secret), LOOPBACK).await
    }

    async fn start_at(backend: &B, roster: Roster, address: SocketAddr) -> Node<B> {
        let me = roster.me();
        let roster = Rc::new(roster);
        let recorder = Rc::new(Recorder::default());
        let links = Links::new(backend.clone(), roster.clone(), recorder.clone());
        let inside = links.clone();
        let listener = PeerListener::open(backend.clone(), roster.clone(), address, move |handoff| {
            inside.serve(handoff)
        });
        let listener = listener.await.expect("the address is allowed");
        drop(backend.spawn(listener.clone().run()));
        Node { id: me.node.unwrap_or_default(), roster, recorder, links, listener }
    }

    fn send(&self, to: &Node<B>, messages: impl IntoIterator<Item = Message>) {
        self.links.send(to.id, SHARD, RAFT_GROUP, messages);
    }

    fn request(&self, to: &Node<B>, rpc_frame: impl Into<Bytes>) -> Result<()> {
        self.links.send_request(to.id, SHARD, vec![rpc_frame.into()])
    }

    fn as_member(&self) -> (NodeId, Member) {
        (
            self.id,
            Member {
                directory: self.roster.me().directory,
                is_replacement: false,
                addresses: vec![self.listener.address()],
            },
        )
    }

    fn close(&self) {
        self.links.close();
        self.listener.close();
    }
}

/// Starts nodes that know each other as members.
async fn cluster<B: IoBackend>(backend: &B, nodes: u32) -> Vec<Node<B>> {
    let mut all = Vec::new();
    for node in 1..=nodes {
        all.push(Node::start(backend, identity(node), secret("shared")).await);
    }
    share_members(&all);
    all
}

fn share_members<B: IoBackend>(nodes: &[Node<B>]) {
    nodes.iter().for_each(|node| node.roster.set_members(nodes.iter().map(Node::as_member)));
}

/// Waits for a condition; fails after a minute.
async fn until<B: IoBackend>(backend: &B, what: &str, done: impl Fn() -> bool) {
    let start = backend.now();
    while !done() {
        assert!(backend.now().since(start) < Duration::from_secs(60), "never happened: {what}");
        backend.sleep(Duration::from_millis(5)).await;
    }
}

/// Runs on one simulated core.
fn run<F: Future<Output = ()> + 'static>(seed: u64, main: impl FnOnce(MemBackend) -> F + Send + 'static) {
    MemMachine::new(MemWorld::new(), seed).run(vec![main]).expect("the machine finishes");
}
