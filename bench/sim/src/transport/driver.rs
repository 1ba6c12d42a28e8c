//! Drives one engine of the client core over simulated streams. The engine outlives a run of the machine, as
//! a real client outlives a node restart: requests in flight are lost with the sockets, and the engine
//! recovers by its own logic.

use super::{NATIVE, assert_no_protocol_violation, moment};
use crate::rng::Rng;
use bytes::{Buf, Bytes, BytesMut};
use flumen_client::core::session::{Engine, SocketId};
use flumen_io::local::{Notify, select2, timeout};
use flumen_io::mem::{MemBackend, MemStream};
use flumen_io::{IoBackend, Read, Stream};
use flumen_model::{Code, Error, ShardId};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{Shutdown, SocketAddr};
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The size of one read.
const READ_BYTES: usize = 64 * 1024;
/// The maximum size of one write. The rest stays in the engine, as it would with a full socket.
const WRITE_BYTES_MAX: usize = 128 * 1024;
/// No simulated node has more shards.
const SHARDS_MAX: u16 = 4;
/// The timer resolution, as in the async and blocking APIs.
const SLEEP_MIN: Duration = Duration::from_millis(1);

/// An engine and the sockets that it considers open.
#[derive(Debug)]
pub struct EngineState<E> {
    /// The engine.
    pub engine: E,
    sockets: BTreeSet<SocketId>,
}

/// An engine that outlives the runs of the machine. The lock is never contended: everything runs on one
/// thread.
#[derive(Debug)]
pub struct SharedEngine<E>(Arc<Mutex<EngineState<E>>>);

impl<E> Clone for SharedEngine<E> {
    fn clone(&self) -> Self {
        SharedEngine(self.0.clone())
    }
}

impl<E> SharedEngine<E> {
    /// Wraps an engine that has no sockets.
    pub fn new(engine: E) -> SharedEngine<E> {
        SharedEngine(Arc::new(Mutex::new(EngineState { engine, sockets: BTreeSet::new() })))
    }

    /// Replaces the engine, as if the client had restarted.
    pub fn renew(&self, engine: E) {
        *self.lock() = EngineState { engine, sockets: BTreeSet::new() };
    }

    /// Locks the engine.
    pub fn lock(&self) -> MutexGuard<'_, EngineState<E>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

struct Wire {
    stream: MemStream,
    /// There may be something to write.
    queued: Notify,
    over: Cell<bool>,
}

impl Wire {
    fn end(&self) {
        self.over.set(true);
        // The error of a stream that is already closed is irrelevant.
        let _ = self.stream.shutdown(Shutdown::Both);
        self.queued.notify_one();
    }
}

/// Drives an engine during one run of the machine.
pub struct Driver<E: Engine> {
    backend: MemBackend,
    held: SharedEngine<E>,
    wires: RefCell<BTreeMap<SocketId, Rc<Wire>>>,
    armed: Cell<Option<Duration>>,
    keeper: Notify,
    changed: Notify,
    over: Cell<bool>,
}

fn gone() -> Error {
    Error::new(Code::Closed, "the node closed the connection")
}

impl<E: Engine> Driver<E> {
    /// Starts driving an engine. The sockets of an earlier run are reported as lost.
    pub fn start(backend: &MemBackend, held: SharedEngine<E>) -> Rc<Driver<E>> {
        {
            let mut kept = held.lock();
            let now = moment(backend);
            for socket in std::mem::take(&mut kept.sockets) {
                kept.engine.session().lost(socket, gone(), now);
            }
        }
        let driver = Rc::new(Driver {
            backend: backend.clone(),
            held,
            wires: RefCell::default(),
            armed: Cell::new(None),
            keeper: Notify::new(),
            changed: Notify::new(),
            over: Cell::new(false),
        });
        drop(backend.spawn(driver.clone().keep()));
        driver
    }

    /// Calls `act` on the engine, then performs the resulting I/O.
    pub fn act<T>(self: &Rc<Self>, act: impl FnOnce(&mut E, flumen_client::core::moment::Moment) -> T) -> T {
        let result = act(&mut self.held.lock().engine, moment(&self.backend));
        self.drive();
        result
    }

    /// Waits until the engine's state may have changed, or the timeout expires.
    pub async fn wait_for_change(&self, within: Duration) {
        let _ = timeout(&self.backend, within, self.changed.notified()).await;
    }

    /// Closes the sockets and ends the tasks, as when a client exits. The engine is unchanged.
    pub fn stop(&self) {
        self.over.set(true);
        let wires = std::mem::take(&mut *self.wires.borrow_mut());
        wires.values().for_each(|wire| wire.end());
        self.keeper.notify_one();
    }

    /// Breaks one of the open connections, as a proxy might.
    pub fn cut_connection(self: &Rc<Self>, rng: &mut Rng) {
        let sockets = Vec::from_iter(self.wires.borrow().keys().copied());
        if !sockets.is_empty() {
            self.lost(sockets[rng.index(sockets.len())], gone());
        }
    }

    fn drive(self: &Rc<Self>) {
        if self.over.get() {
            return;
        }
        let now = moment(&self.backend);
        let mut kept = self.held.lock();
        kept.engine.step(now);
        while let Some(socket) = kept.engine.session().next_given_up() {
            kept.sockets.remove(&socket);
            if let Some(wire) = self.wires.borrow_mut().remove(&socket) {
                wire.end();
            }
            let session = kept.engine.session();
            (0..SHARDS_MAX)
                .filter_map(|shard| session.trouble(ShardId(shard)))
                .for_each(assert_no_protocol_violation);
        }
        while let Some((socket, _)) = kept.engine.session().next_connect(now) {
            kept.sockets.insert(socket);
            drop(self.backend.spawn(self.clone().connection(socket)));
        }
        for (socket, wire) in self.wires.borrow().iter() {
            if kept.engine.session().outgoing(*socket).is_some_and(|out| out.has_remaining()) {
                wire.queued.notify_one();
            }
        }
        let deadline = kept.engine.deadline(now).map(|at| at.0);
        drop(kept);
        self.changed.notify_all();
        if deadline.is_some_and(|at| self.armed.get().is_none_or(|armed| at < armed)) {
            self.armed.set(deadline);
            self.keeper.notify_one();
        }
    }

    /// Steps the engine at its deadlines.
    async fn keep(self: Rc<Self>) {
        while !self.over.get() {
            self.armed.set(Some(Duration::ZERO));
            self.drive();
            let now = moment(&self.backend);
            let deadline = self.held.lock().engine.deadline(now).map(|at| at.0);
            self.armed.set(deadline);
            match deadline {
                Some(at) => {
                    let wait = at.saturating_sub(now.0).max(SLEEP_MIN);
                    select2(self.backend.sleep(wait), self.keeper.notified()).await;
                }
                None => self.keeper.notified().await,
            }
        }
    }

    /// Runs one connection from connect to close.
    async fn connection(self: Rc<Self>, socket: SocketId) {
        let wait = self.held.lock().engine.session().settings().connect_timeout;
        let address = self.held.lock().engine.session().address(socket);
        let address = address
            .and_then(|address| address.parse().ok())
            .filter(|address: &SocketAddr| !address.ip().is_loopback());
        let address = address.unwrap_or_else(|| NATIVE.parse().expect("a constant address"));
        let stream = match timeout(&self.backend, wait, self.backend.connect(address)).await {
            Ok(Ok(stream)) => stream,
            Ok(Err(error)) => return self.lost(socket, Error::new(Code::Closed, error.to_string())),
            Err(_) => return self.lost(socket, Error::new(Code::Timeout, "no connection in time")),
        };
        let wire = Rc::new(Wire { stream, queued: Notify::new(), over: Cell::new(false) });
        if self.over.get() || !self.held.lock().engine.session().connected(socket, moment(&self.backend)) {
            return;
        }
        self.wires.borrow_mut().insert(socket, wire.clone());
        drop(self.backend.spawn(self.clone().write(socket, wire.clone())));
        self.drive();
        self.read(socket, &wire).await;
    }

    async fn read(self: &Rc<Self>, socket: SocketId, wire: &Wire) {
        let mut buf = BytesMut::new();
        loop {
            buf.clear();
            buf.reserve(READ_BYTES);
            let (read, back) = wire.stream.read(buf).await;
            buf = back;
            if wire.over.get() {
                return;
            }
            match read {
                Ok(Read::Bytes(_)) if self.take(socket, &buf) => self.drive(),
                Ok(Read::Bytes(_)) => return,
                Ok(Read::End) => return self.lost(socket, gone()),
                Err(error) => return self.lost(socket, Error::new(Code::Closed, error.to_string())),
            }
        }
    }

    /// Passes received bytes to the engine. Returns false if the engine has dropped the socket.
    fn take(&self, socket: SocketId, mut bytes: &[u8]) -> bool {
        let now = moment(&self.backend);
        let mut kept = self.held.lock();
        let session = kept.engine.session();
        while !bytes.is_empty() {
            let Some(room) = session.room(socket) else { return false };
            let part = room.len().min(bytes.len());
            room[..part].copy_from_slice(&bytes[..part]);
            session.received(socket, part, now);
            bytes = &bytes[part..];
        }
        true
    }

    async fn write(self: Rc<Self>, socket: SocketId, wire: Rc<Wire>) {
        let mut slices: Vec<Bytes> = Vec::new();
        while !wire.over.get() {
            self.take_out(socket, &mut slices);
            if slices.is_empty() {
                wire.queued.notified().await;
                continue;
            }
            let (written, back) = wire.stream.write(slices).await;
            slices = back;
            match written {
                // A congested engine waits for this.
                Ok(()) => self.drive(),
                Err(_) if wire.over.get() => return,
                Err(error) => return self.lost(socket, Error::new(Code::Closed, error.to_string())),
            }
        }
    }

    fn take_out(&self, socket: SocketId, slices: &mut Vec<Bytes>) {
        let mut kept = self.held.lock();
        let Some(out) = kept.engine.session().outgoing(socket) else { return };
        let mut taken = 0;
        while out.has_remaining() && taken < WRITE_BYTES_MAX {
            let part = out.chunk().len().min(WRITE_BYTES_MAX - taken);
            slices.push(out.copy_to_bytes(part));
            taken += part;
        }
    }

    /// Reports that the socket failed to connect or was closed.
    fn lost(self: &Rc<Self>, socket: SocketId, error: Error) {
        if let Some(wire) = self.wires.borrow_mut().remove(&socket) {
            wire.end();
        }
        if self.over.get() {
            return;
        }
        {
            let mut kept = self.held.lock();
            kept.sockets.remove(&socket);
            kept.engine.session().lost(socket, error, moment(&self.backend));
        }
        self.drive();
    }
}
