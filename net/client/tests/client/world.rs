//! A deterministic test world: one engine, one fake node and byte pipes between them, with a virtual clock
//! and seeded faults.

use crate::node::{Node, Peer};
use bytes::Buf;
use flumen_client::core::moment::Moment;
use flumen_client::core::session::{Engine, SocketId};
use flumen_client::model::{Code, Error};
use std::collections::BTreeMap;
use std::time::Duration;

/// A linear congruential generator (Knuth's MMIX) that returns its high bits.
pub(crate) struct Rng(pub u64);

impl Rng {
    pub(crate) fn roll(&mut self, sides: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % sides
    }
}

#[derive(Default)]
struct Pipe {
    to_node: Vec<u8>,
    to_client: Vec<u8>,
    peer: Peer,
}

/// Network faults, as probabilities per thousand per round.
#[derive(Clone, Copy, Default)]
pub(crate) struct NetworkFaults {
    pub(crate) drop: u64,
    pub(crate) refuse_connect: u64,
    /// Bytes arrive in fragments.
    pub(crate) dribble: bool,
}

/// The world.
pub(crate) struct World<E> {
    pub(crate) engine: E,
    pub(crate) node: Node,
    pub(crate) now: Moment,
    pub(crate) faults: NetworkFaults,
    pub(crate) rng: Rng,
    /// The node neither reads nor responds.
    pub(crate) mute: bool,
    /// An address whose connections fail.
    pub(crate) unreachable: Option<&'static str>,
    /// Connections so far.
    pub(crate) connections: usize,
    pipes: BTreeMap<SocketId, Pipe>,
}

impl<E: Engine> World<E> {
    /// Odd seeds get a node with protocol version 2, and even seeds one with version 1.
    pub(crate) fn new(engine: E, mut node: Node, seed: u64) -> World<E> {
        node.version_max = 1 + (seed % 2) as u16;
        World {
            engine,
            node,
            now: Moment::default(),
            faults: NetworkFaults::default(),
            rng: Rng(seed),
            mute: false,
            unreachable: None,
            connections: 0,
            pipes: BTreeMap::new(),
        }
    }

    /// Runs one round: advances the clock, steps the engine, moves bytes and injects faults.
    pub(crate) fn round(&mut self) {
        self.now = self.now.plus(Duration::from_millis(1));
        self.engine.step(self.now);
        while let Some(socket) = self.engine.session().next_given_up() {
            self.pipes.remove(&socket);
        }
        while let Some((socket, _)) = self.engine.session().next_connect(self.now) {
            self.connect(socket);
        }
        let sockets: Vec<SocketId> = self.pipes.keys().copied().collect();
        for socket in sockets {
            self.carry(socket);
        }
        self.engine.step(self.now);
    }

    fn is_unreachable(&mut self, socket: SocketId) -> bool {
        self.unreachable.is_some() && self.engine.session().address(socket).as_deref() == self.unreachable
    }

    fn connect(&mut self, socket: SocketId) {
        if self.rng.roll(1000) < self.faults.refuse_connect || self.is_unreachable(socket) {
            return self.engine.session().lost(socket, Error::new(Code::Closed, "refused"), self.now);
        }
        assert!(self.engine.session().connected(socket, self.now));
        self.connections += 1;
        self.pipes.insert(socket, Pipe::default());
    }

    fn carry(&mut self, socket: SocketId) {
        let is_unreachable = self.is_unreachable(socket);
        let pipe = self.pipes.get_mut(&socket).unwrap();
        if let Some(out) = self.engine.session().outgoing(socket) {
            while out.has_remaining() {
                let chunk = out.chunk().to_vec();
                pipe.to_node.extend_from_slice(&chunk);
                out.advance(chunk.len());
            }
        }
        if self.mute {
            return;
        }
        let piece = |rng: &mut Rng, bytes: &mut Vec<u8>, dribble: bool| -> Vec<u8> {
            let all = bytes.len() as u64;
            let take = if dribble { rng.roll(all + 1).max(all.min(1)) } else { all };
            bytes.drain(..take as usize).collect()
        };
        let up = piece(&mut self.rng, &mut pipe.to_node, self.faults.dribble);
        self.node.feed(&mut pipe.peer, &up).expect("the client follows the protocol");
        pipe.to_client.extend_from_slice(&pipe.peer.out.split());
        if self.rng.roll(1000) < self.faults.drop || is_unreachable {
            // The node's responses are lost, whatever it has already done.
            self.pipes.remove(&socket);
            return self.engine.session().lost(socket, Error::new(Code::Closed, "dropped"), self.now);
        }
        let down = piece(&mut self.rng, &mut pipe.to_client, self.faults.dribble);
        let mut down = &down[..];
        while !down.is_empty() {
            let Some(room) = self.engine.session().room(socket) else { return };
            let take = room.len().min(down.len());
            room[..take].copy_from_slice(&down[..take]);
            self.engine.session().received(socket, take, self.now);
            down = &down[take..];
        }
    }

    /// Drops all connections.
    pub(crate) fn cut(&mut self) {
        for (socket, _) in std::mem::take(&mut self.pipes) {
            self.engine.session().lost(socket, Error::new(Code::Closed, "cut"), self.now);
        }
    }

    /// Runs rounds until `done`, and panics if that never happens.
    pub(crate) fn until(&mut self, mut done: impl FnMut(&mut Self) -> bool) {
        for _ in 0..200_000 {
            self.round();
            if done(self) {
                return;
            }
        }
        panic!("the condition never became true");
    }
}
