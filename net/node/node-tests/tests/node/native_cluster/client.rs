//! A driver that runs the shipped client's core over simulated streams and time.

use crate::common::MemHost;
use bytes::{Buf, Bytes, BytesMut};
use flumen_client::core::moment::Moment;
use flumen_client::core::session::{Engine, SocketId};
use flumen_io::local::{Notify, select2};
use flumen_io::{IoBackend, Read, Stream};
use flumen_model::node::limits::FRAME_BYTES_MAX;
use flumen_model::{Code, Error, UnixMillis};
use flumen_wire::{FrameKind, Next, PREFACE, frame};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::{Shutdown, SocketAddr};
use std::rc::Rc;
use std::time::Duration;

type MemStream = <MemHost as IoBackend>::Stream;

struct Wire {
    address: String,
    stream: MemStream,
    queued: Notify,
}

/// A client core with its sockets. One task drives the core and its timers; reads and writes have their own
/// tasks.
pub struct Client<E> {
    backend: MemHost,
    engine: RefCell<E>,
    wires: RefCell<BTreeMap<SocketId, Rc<Wire>>>,
    /// Requests for routes so far.
    asked: Cell<usize>,
    /// Wakes the driving task.
    wake: Notify,
    has_crashed: Cell<bool>,
}

fn gone() -> Error {
    Error::new(Code::Closed, "the connection is gone")
}

impl<E: Engine> Client<E> {
    pub fn start(backend: &MemHost, servers: &str, mut engine: E) -> Rc<Client<E>> {
        engine.session().set_servers(&servers.parse().unwrap());
        let client = Rc::new(Client {
            backend: backend.clone(),
            engine: RefCell::new(engine),
            wires: RefCell::default(),
            asked: Cell::new(0),
            wake: Notify::new(),
            has_crashed: Cell::new(false),
        });
        drop(backend.spawn(client.clone().keep()));
        client
    }

    fn now(&self) -> Moment {
        Moment(Duration::from_nanos(self.backend.now().0))
    }

    /// The current wall-clock time, so that retention does not delete the records.
    pub fn time(&self) -> UnixMillis {
        UnixMillis(self.backend.wall_ms())
    }

    /// Calls the core, and wakes the driving task.
    pub fn act<T>(&self, act: impl FnOnce(&mut E, Moment) -> T) -> T {
        let result = act(&mut self.engine.borrow_mut(), self.now());
        self.wake.notify_one();
        result
    }

    /// Closes the connections without sending anything more.
    pub fn crash(&self) {
        self.has_crashed.set(true);
        for wire in self.wires.take().values() {
            let _ = wire.stream.shutdown(Shutdown::Both);
        }
    }

    /// Whether there is a connection to an address.
    pub fn talks_to(&self, address: SocketAddr) -> bool {
        self.wires.borrow().values().any(|wire| wire.address == address.to_string())
    }

    /// How many route requests it has sent.
    pub fn asked(&self) -> usize {
        self.asked.get()
    }

    /// Waits a millisecond.
    pub async fn news(&self) {
        self.backend.sleep(Duration::from_millis(1)).await;
    }

    async fn keep(self: Rc<Self>) {
        while !self.has_crashed.get() {
            self.go_on();
            let deadline = self.engine.borrow().deadline(self.now());
            let wait = deadline.map_or(Duration::from_secs(60), |at| self.now().until(at));
            select2(self.backend.sleep(wait.max(Duration::from_millis(1))), self.wake.notified()).await;
        }
    }

    fn go_on(self: &Rc<Self>) {
        let now = self.now();
        let mut engine = self.engine.borrow_mut();
        engine.step(now);
        while let Some(socket) = engine.session().next_given_up() {
            if let Some(wire) = self.wires.borrow_mut().remove(&socket) {
                let _ = wire.stream.shutdown(Shutdown::Both);
            }
        }
        while let Some((socket, _)) = engine.session().next_connect(now) {
            let address = engine.session().address(socket).expect("the core knows where to go");
            drop(self.backend.spawn(self.clone().connection(socket, address.to_string())));
        }
        self.wires.borrow().values().for_each(|wire| wire.queued.notify_one());
    }

    async fn connection(self: Rc<Self>, socket: SocketId, address: String) {
        let Ok(stream) = self.backend.connect(address.parse().unwrap()).await else {
            return self.act(|engine, now| engine.session().lost(socket, gone(), now));
        };
        if !self.act(|engine, now| engine.session().connected(socket, now)) {
            return;
        }
        let wire = Rc::new(Wire { address, stream, queued: Notify::new() });
        self.wires.borrow_mut().insert(socket, wire.clone());
        drop(self.backend.spawn(self.clone().write(socket, wire.clone())));
        let mut buf = BytesMut::new();
        loop {
            buf.clear();
            buf.reserve(64 * 1024);
            let (read, back) = wire.stream.read(buf).await;
            buf = back;
            match read {
                Ok(Read::Bytes(_)) => self.act(|engine, now| take(engine, socket, &buf, now)),
                _ => return self.lost(socket),
            }
        }
    }

    async fn write(self: Rc<Self>, socket: SocketId, wire: Rc<Wire>) {
        loop {
            let mut bytes = Bytes::new();
            if let Some(out) = self.engine.borrow_mut().session().outgoing(socket) {
                bytes = out.copy_to_bytes(out.remaining());
            }
            if bytes.is_empty() {
                if !self.wires.borrow().contains_key(&socket) {
                    return;
                }
                wire.queued.notified().await;
                continue;
            }
            self.asked.set(self.asked.get() + asked_in(&bytes));
            if wire.stream.write(vec![bytes]).await.0.is_err() {
                return self.lost(socket);
            }
        }
    }

    fn lost(&self, socket: SocketId) {
        if let Some(wire) = self.wires.borrow_mut().remove(&socket) {
            wire.queued.notify_one();
            self.act(|engine, now| engine.session().lost(socket, gone(), now));
        }
    }
}

/// Requests for routes among the whole frames that leave, the first ones behind the preface.
fn asked_in(bytes: &[u8]) -> usize {
    let mut rest = bytes.strip_prefix(&PREFACE).unwrap_or(bytes);
    let mut count = 0;
    while let Ok(Next::Frame { header, frame_bytes }) = frame::next(rest, FRAME_BYTES_MAX) {
        count += usize::from(header.kind() == FrameKind::Routes.number());
        rest = &rest[frame_bytes..];
    }
    count
}

fn take(engine: &mut impl Engine, socket: SocketId, mut bytes: &[u8], now: Moment) {
    while !bytes.is_empty() {
        let Some(room) = engine.session().room(socket) else { return };
        let part = room.len().min(bytes.len());
        room[..part].copy_from_slice(&bytes[..part]);
        engine.session().received(socket, part, now);
        bytes = &bytes[part..];
    }
}
