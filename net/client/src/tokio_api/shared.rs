//! The state that a client's handles and tasks share: the engine, behind a lock that is never held across an
//! await, its sockets, and its timer task.

use crate::blocking::socket::LARGE_WRITE_BYTES;
use crate::core::moment::Moment;
use crate::core::session::{Engine, SocketId};
use crate::servers::Servers;
use crate::target::Target;
use crate::tokio_api::connection::{self, Socket};
use bytes::Buf;
use flumen_model::{Code, Error, Result};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::time::Instant;

/// The timer resolution; a nearer deadline would only spin.
const SLEEP_MIN: Duration = Duration::from_millis(1);

/// An engine whose results are delivered to waiting futures.
pub(crate) trait AsyncEngine: Engine {
    /// The futures that wait for results.
    type Waiters: Default + Send;

    /// Delivers the available results.
    fn deliver(&mut self, waiters: &mut Self::Waiters);

    /// Fails all waiters.
    fn end(waiters: &mut Self::Waiters, error: &Error);
}

/// The state under the lock.
pub(crate) struct State<E: AsyncEngine> {
    pub(crate) engine: E,
    pub(crate) waiters: E::Waiters,
    sockets: BTreeMap<SocketId, Arc<Socket>>,
    /// When the timer task wakes next.
    armed: Option<Moment>,
    closed: bool,
}

impl<E: AsyncEngine> State<E> {
    pub(crate) fn is_closed(&self) -> bool {
        self.closed
    }
}

/// One client's shared state.
pub(crate) struct Shared<E: AsyncEngine> {
    state: Mutex<State<E>>,
    pub(crate) servers: Servers,
    origin: Instant,
    runtime: Handle,
    /// Wakes the timer task.
    timer: Notify,
    /// Notifies all tasks that wait for a state change to recheck their condition.
    pub(crate) changed: Notify,
}

impl<E: AsyncEngine> Shared<E> {
    /// Starts to run an engine on the current runtime.
    pub(crate) fn start(target: &Target, mut engine: E) -> Result<Arc<Shared<E>>> {
        let runtime = Handle::try_current().map_err(|_| {
            Error::new(
                Code::InvalidRequest,
                "this client needs a tokio runtime; create it within one, or use the `blocking` API",
            )
        })?;
        target.apply_to(engine.session());
        let state = State {
            engine,
            waiters: E::Waiters::default(),
            sockets: BTreeMap::new(),
            armed: None,
            closed: false,
        };
        let shared = Arc::new(Shared {
            state: Mutex::new(state),
            servers: target.servers.clone(),
            origin: Instant::now(),
            runtime,
            timer: Notify::new(),
            changed: Notify::new(),
        });
        shared.runtime.spawn(run_timer(shared.clone()));
        Ok(shared)
    }

    pub(crate) fn now(&self) -> Moment {
        Moment(self.origin.elapsed())
    }

    /// Locks the state for reading. Changes to the engine go through [`Shared::update`].
    pub(crate) fn lock(&self) -> MutexGuard<'_, State<E>> {
        // A panic under the lock was already reported, and the state is consistent between calls.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Applies a change to the engine, then drives it.
    pub(crate) fn update<T>(
        self: &Arc<Self>,
        update: impl FnOnce(&mut E, &mut E::Waiters, Moment) -> T,
    ) -> T {
        let mut state = self.lock();
        let now = self.now();
        let State { engine, waiters, .. } = &mut *state;
        let result = update(engine, waiters, now);
        self.drive(&mut state, now);
        result
    }

    /// Steps the engine until it is idle: opens sockets, writes, delivers results and arms the timer.
    pub(crate) fn drive(self: &Arc<Self>, state: &mut State<E>, now: Moment) {
        if state.closed {
            return E::end(&mut state.waiters, &closed());
        }
        loop {
            state.engine.step(now);
            self.open_and_close(state, now);
            if !self.write(state, now) {
                break;
            }
        }
        let State { engine, waiters, .. } = state;
        engine.deliver(waiters);
        self.changed.notify_waiters();
        let deadline = state.engine.deadline(now);
        if deadline.is_some_and(|deadline| state.armed.is_none_or(|armed| deadline < armed)) {
            state.armed = deadline;
            self.timer.notify_one();
        }
    }

    fn open_and_close(self: &Arc<Self>, state: &mut State<E>, now: Moment) {
        while let Some(socket) = state.engine.session().next_given_up() {
            if let Some(open_socket) = state.sockets.remove(&socket) {
                open_socket.changed.notify_one();
            }
        }
        while let Some((socket, _)) = state.engine.session().next_connect(now) {
            self.runtime.spawn(connection::run(self.clone(), socket));
        }
    }

    /// Writes the engine's queued bytes without a step.
    pub(crate) fn write_now(self: &Arc<Self>, state: &mut State<E>, now: Moment) {
        if self.write(state, now) {
            self.drive(state, now);
        }
    }

    /// Writes as much as the sockets accept. Returns true if the engine needs another step: a socket has
    /// failed, or has taken a large write.
    fn write(&self, state: &mut State<E>, now: Moment) -> bool {
        let mut lost = Vec::new();
        let mut has_drained = false;
        for (socket, open_socket) in &state.sockets {
            let Some(out) = state.engine.session().outgoing(*socket) else { continue };
            let is_large = out.remaining() >= LARGE_WRITE_BYTES;
            if let Err(error) = open_socket.write(out) {
                lost.push((*socket, error));
            }
            has_drained |= is_large && !out.has_remaining();
        }
        let any = has_drained || !lost.is_empty();
        lost.into_iter().for_each(|(socket, error)| drop_socket(state, socket, error, now));
        any
    }

    /// Registers a connected socket. Returns false if it is not used.
    pub(crate) fn connected(self: &Arc<Self>, socket: SocketId, open_socket: &Arc<Socket>) -> bool {
        let mut state = self.lock();
        let now = self.now();
        let is_used = !state.closed && state.engine.session().connected(socket, now);
        if is_used {
            state.sockets.insert(socket, open_socket.clone());
        }
        self.drive(&mut state, now);
        is_used
    }

    /// Reports that a socket failed to connect or was closed.
    pub(crate) fn lost(self: &Arc<Self>, socket: SocketId, error: Error) {
        let mut state = self.lock();
        let now = self.now();
        drop_socket(&mut state, socket, error, now);
        self.drive(&mut state, now);
    }

    /// Reads the available data. Returns false if the socket is closed.
    pub(crate) fn read(self: &Arc<Self>, socket: SocketId, open_socket: &Socket) -> bool {
        let mut state = self.lock();
        let now = self.now();
        let Some(buffer) = state.engine.session().room(socket).filter(|_| !open_socket.is_over()) else {
            return false;
        };
        match open_socket.read(buffer) {
            // The socket may have become writable.
            Ok(0) if open_socket.is_blocked() => {}
            Ok(0) => return true,
            Ok(bytes) => state.engine.session().received(socket, bytes, now),
            Err(error) => drop_socket(&mut state, socket, error, now),
        }
        self.drive(&mut state, now);
        state.sockets.contains_key(&socket)
    }

    /// Stops the tasks, closes the sockets and fails all waiters.
    pub(crate) fn close(&self) {
        let mut state = self.lock();
        state.closed = true;
        for (_, open_socket) in std::mem::take(&mut state.sockets) {
            open_socket.end();
        }
        E::end(&mut state.waiters, &closed());
        self.changed.notify_waiters();
        self.timer.notify_one();
    }
}

fn drop_socket<E: AsyncEngine>(state: &mut State<E>, socket: SocketId, error: Error, now: Moment) {
    state.sockets.remove(&socket);
    state.engine.session().lost(socket, error, now);
}

/// The timer task: steps the engine at its deadlines.
async fn run_timer<E: AsyncEngine>(shared: Arc<Shared<E>>) {
    loop {
        let next = {
            let mut state = shared.lock();
            if state.closed {
                return;
            }
            let now = shared.now();
            // The task is awake and needs no notification.
            state.armed = Some(Moment::default());
            shared.drive(&mut state, now);
            let deadline = state.engine.deadline(now);
            state.armed = deadline;
            deadline.map(|deadline| deadline.max(now.plus(SLEEP_MIN)))
        };
        match next {
            Some(at) => {
                let sleep = tokio::time::sleep_until(shared.origin + at.0);
                tokio::select! {
                    () = sleep => {}
                    () = shared.timer.notified() => {}
                }
            }
            None => shared.timer.notified().await,
        }
    }
}

/// Closes the client when its last handle is dropped.
pub(crate) struct Owner<E: AsyncEngine>(pub(crate) Arc<Shared<E>>);

impl<E: AsyncEngine> Drop for Owner<E> {
    fn drop(&mut self) {
        self.0.close();
    }
}

#[cold]
pub(crate) fn closed() -> Error {
    Error::new(Code::Closed, "the client was closed before the response arrived")
}
