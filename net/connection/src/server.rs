//! The connections that one server holds on one core: adopting them, timing them out, migrating them and
//! closing them.

use crate::accept::Permit;
use crate::close::{abort, close};
use crate::link::{Link, LinkParts};
use crate::protocol::Protocol;
use crate::transport::Transport;
use crate::{reader, writer};
use bytes::BytesMut;
use flumen_io::local::LocalQueue;
use flumen_io::{IoBackend, Mono, Stream};
use std::cell::{Cell, RefCell};
use std::io;
use std::rc::{Rc, Weak};
use std::time::Duration;

/// The default interval between checks for timeouts.
pub const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// A sweep that starts this much too late follows a stall of the core.
const SWEEP_LATE: Duration = Duration::from_millis(250);
/// A sweep yields after this many connections.
const SWEEP_SLICE: usize = 256;

/// A connection in transit to the core that will serve it. Dropping it closes the socket and releases the
/// permit.
pub struct Handoff<Socket, State> {
    link: LinkParts<Socket>,
    permit: Permit,
    /// Bytes that have been read from the link but not handled.
    unread: BytesMut,
    state: State,
}

impl<Socket, State> Handoff<Socket, State> {
    /// Detaches a link from this core. No read or write may be in flight.
    pub fn new<B: IoBackend<Parts = Socket>>(
        link: Link<B>,
        permit: Permit,
        unread: BytesMut,
        state: State,
    ) -> Self {
        Handoff { link: link.detach(), permit, unread, state }
    }
}

/// The handoff of a protocol's connections.
type HandoffOf<P> = Handoff<<<P as Protocol>::Backend as IoBackend>::Parts, <P as Protocol>::State>;

/// A protocol's server on one core, which creates its connections.
pub trait Server<P: Protocol>: 'static {
    /// This core's I/O backend.
    fn backend(&self) -> &P::Backend;

    /// The embedded list of connections.
    fn connections(&self) -> &Connections<P>;

    /// Creates the connection for a socket that has arrived on this core.
    fn open(self: &Rc<Self>, transport: Transport<P>, state: P::State) -> P;

    /// Called when a connection is lost because this core could not adopt its socket.
    fn on_handoff_failed(&self, error: &io::Error);

    /// Sends a migrating connection to another core. Required if [`Protocol::preferred_core`] is implemented.
    fn migrate(&self, _core: usize, _handoff: HandoffOf<P>) {}

    /// The time until the next check for timeouts.
    fn sweep_interval(&self) -> Duration {
        SWEEP_INTERVAL
    }
}

/// The open connections of a server. Their tasks own them.
pub struct Connections<P> {
    open: RefCell<Vec<Weak<P>>>,
    is_closing: Cell<bool>,
}

impl<P> Default for Connections<P> {
    fn default() -> Self {
        Connections { open: RefCell::default(), is_closing: Cell::new(false) }
    }
}

impl<P: Protocol> Connections<P> {
    /// The connections, some of which may have closed. Holding one across a wait would prevent its migration.
    pub fn list(&self) -> Vec<Weak<P>> {
        self.open.borrow().clone()
    }

    /// Closes every connection once its output is written, drops later handoffs, and stops the sweeper.
    pub fn close(&self) {
        self.is_closing.set(true);
        for connection in self.open.borrow_mut().drain(..).filter_map(|weak| weak.upgrade()) {
            close(&*connection);
        }
    }
}

/// Serves the connections that arrive on this core, until `incoming` is closed.
pub async fn serve<P: Protocol, S: Server<P>>(server: Rc<S>, incoming: LocalQueue<HandoffOf<P>>) {
    while let Some(handoff) = incoming.pop().await {
        if !server.connections().is_closing.get() {
            start(&server, handoff);
        }
    }
}

fn start<P: Protocol, S: Server<P>>(server: &Rc<S>, Handoff { link, permit, unread, state }: HandoffOf<P>) {
    let backend = server.backend();
    let stream = match Link::adopt(backend, link) {
        Ok(stream) => stream,
        Err(error) => return server.on_handoff_failed(&error),
    };
    let connection = Rc::new(server.open(Transport::new(stream, backend.now()), state));
    server.connections().open.borrow_mut().push(Rc::downgrade(&connection));
    drop(backend.spawn(reader::run(connection.clone(), unread)));
    let server = server.clone();
    drop(backend.spawn(async move {
        writer::run(&*connection).await;
        finish_migration(&*server, connection, permit);
    }));
}

/// Sends a connection to its new core if it is migrating. Otherwise releases its permit.
fn finish_migration<P: Protocol, S: Server<P>>(server: &S, connection: Rc<P>, permit: Permit) {
    let migration = connection.transport().migration.take();
    // If another task still holds the connection, the socket stays on this core and is closed when that task
    // ends.
    if let (Some(migration), Some(connection)) = (migration, Rc::into_inner(connection)) {
        let stream = connection.into_transport().stream;
        server.migrate(migration.core, Handoff::new(stream, permit, migration.unread, migration.state));
    }
}

/// Aborts connections that are idle or stalled for too long, until the server is closed.
pub async fn run_sweeper<P: Protocol, S: Server<P>>(server: Rc<S>) {
    let backend = server.backend();
    let connections = server.connections();
    while !connections.is_closing.get() {
        let interval = server.sweep_interval();
        let due = backend.now().plus(interval);
        backend.sleep(interval).await;
        let mut now = backend.now();
        let mut is_on_time = now.since(due) < SWEEP_LATE;
        let mut next = 0;
        while sweep_slice(connections, &mut next, now, is_on_time) {
            backend.yield_now().await;
            is_on_time &= backend.now().since(now) < SWEEP_LATE;
            now = backend.now();
        }
    }
}

/// Checks some connections from the index `next` on. Returns whether more are left.
fn sweep_slice<P: Protocol>(
    connections: &Connections<P>,
    next: &mut usize,
    now: Mono,
    is_on_time: bool,
) -> bool {
    let mut open = connections.open.borrow_mut();
    for _ in 0..SWEEP_SLICE {
        match open.get(*next).map(Weak::upgrade) {
            None => return false,
            Some(None) => drop(open.swap_remove(*next)),
            Some(Some(connection)) if has_timed_out(&*connection, now, is_on_time) => {
                connection.on_timeout();
                abort(&*connection);
                open.swap_remove(*next);
                // Logging and closing take as long as a whole slice of checks.
                break;
            }
            // A closed connection stays in the list, since its last write may still stall.
            Some(Some(_)) => *next += 1,
        }
    }
    true
}

fn has_timed_out<P: Protocol>(connection: &P, now: Mono, is_on_time: bool) -> bool {
    let transport = connection.transport();
    let limits = &connection.settings().limits;
    transport.is_write_stalled(now, limits)
        || (transport.is_idle(now, limits) && !connection.is_client_waiting())
        || connection.sweep(now, is_on_time)
}
