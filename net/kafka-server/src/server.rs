//! The Kafka connections of one core: taken over from the door, served, watched for silence, ended with the core.

use crate::acceptor::{Arrival, Luggage};
use crate::budget::{Budgets, Reservation};
use crate::connection::Connection;
use crate::fetch_session::FetchSession;
use flumen_engine::Shard;
use flumen_io::local::LocalQueue;
use flumen_io::{IoBackend, Stream};
use flumen_model::Code;
use flumen_rpc::Router;
use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};
use std::time::Duration;

/// How often silent and stuck connections are looked for.
const SWEEP_EVERY: Duration = Duration::from_secs(1);
/// The same while requests wait for memory that stalled requests may hold.
const SWEEP_CONTENDED_EVERY: Duration = Duration::from_millis(250);

/// Serves one core's connections.
pub struct Server<B: IoBackend> {
    router: Rc<Router<B>>,
    shard: Rc<Shard<B>>,
    /// Takes a connection to another core.
    pass_on: Box<dyn Fn(usize, Arrival<B::Parts>)>,
    budgets: Budgets,
    /// How many fetch sessions there ever were.
    sessions: Cell<i32>,
    connections: RefCell<Vec<Weak<Connection<B>>>>,
    closing: Cell<bool>,
}

impl<B: IoBackend> Server<B> {
    /// A server without connections, on a core that has `shard` among its own. `pass_on` takes a connection to another core.
    pub fn new(
        router: Rc<Router<B>>,
        shard: Rc<Shard<B>>,
        pass_on: impl Fn(usize, Arrival<B::Parts>) + 'static,
    ) -> Rc<Server<B>> {
        let budgets = Budgets::new(shard.limits());
        Rc::new(Server {
            router,
            shard,
            pass_on: Box::new(pass_on),
            budgets,
            sessions: Cell::new(0),
            connections: RefCell::default(),
            closing: Cell::new(false),
        })
    }

    pub(crate) fn backend(&self) -> &B {
        self.shard.backend()
    }

    pub(crate) fn router(&self) -> &Rc<Router<B>> {
        &self.router
    }

    pub(crate) fn shard(&self) -> &Rc<Shard<B>> {
        &self.shard
    }

    pub(crate) fn budgets(&self) -> &Budgets {
        &self.budgets
    }

    /// A number for a new fetch session; never 0, which is none.
    pub(crate) fn next_session(&self) -> i32 {
        self.sessions.set(self.sessions.get().checked_add(1).unwrap_or(1));
        self.sessions.get()
    }

    /// No room yet, of that which sessions have.
    pub(crate) fn session_reservation(&self) -> Reservation {
        self.budgets.sessions.empty_reservation()
    }

    /// Finds room for a fetch session. Without room a client goes on naming all that it wants.
    pub(crate) fn keep(&self, session: FetchSession) -> Option<(FetchSession, Reservation)> {
        let mut share = self.session_reservation();
        share.resize(session.bytes()).then_some((session, share))
    }

    /// Takes over connections until the queue closes.
    pub async fn run(self: Rc<Self>, incoming: LocalQueue<Arrival<B::Parts>>) {
        while let Some(arrival) = incoming.pop().await {
            if !self.closing.get() {
                self.serve(arrival);
            }
        }
    }

    fn serve(self: &Rc<Self>, arrival: Arrival<B::Parts>) {
        let Arrival { parts, setup, seat, luggage } = arrival;
        let Luggage { received, software, client, migrations, session, share_sessions } = luggage;
        let stream = match self.backend().adopt(parts) {
            Ok(stream) => stream,
            Err(error) => return tracing::warn!(%error, "a connection was lost on its way to its core"),
        };
        let connection = Connection::new(self.clone(), setup, stream, migrations);
        connection.software.replace(software);
        connection.client.replace(client);
        connection.session.replace(session.and_then(|session| self.keep(session)));
        // Without room here they end with their next requests.
        connection.share_session_memory.borrow_mut().resize(share_sessions.bytes());
        connection.share_sessions.replace(share_sessions);
        self.connections.borrow_mut().push(Rc::downgrade(&connection));
        drop(self.backend().spawn(connection.clone().run_reader(received)));
        let this = self.clone();
        drop(self.backend().spawn(async move {
            connection.clone().run_writer().await;
            let leaving = connection.leaving.take();
            // Whoever still had it would keep the socket here, and it would be closed with him.
            if let (Some((core, luggage)), Some(connection)) = (leaving, Rc::into_inner(connection)) {
                let (parts, setup) = (connection.stream.detach(), connection.setup);
                (this.pass_on)(core, Arrival { parts, setup, seat, luggage });
            }
        }));
    }

    /// Ends connections that are silent or stuck for too long, until the server closes.
    pub async fn run_sweeper(self: Rc<Self>) {
        while !self.closing.get() {
            let pause =
                if self.budgets.is_receiving_contended() { SWEEP_CONTENDED_EVERY } else { SWEEP_EVERY };
            let due = self.backend().now().plus(pause);
            self.backend().sleep(pause).await;
            let now = self.backend().now();
            // After a stall of this core, bytes may have arrived that are not read yet.
            let is_on_time = now.since(due) < SWEEP_CONTENDED_EVERY;
            self.connections.borrow_mut().retain(|connection| match connection.upgrade() {
                Some(connection) if connection.is_stale(now) || (is_on_time && connection.blocks_others(now)) => {
                    tracing::info!(peer = %connection.stream.peer_addr(), "a silent Kafka connection is closed");
                    connection.note_ended(Code::Timeout);
                    connection.abort();
                    false
                }
                Some(_) => true,
                None => false,
            });
        }
    }

    /// Ends every connection once what is ready has left.
    pub fn close(&self) {
        self.closing.set(true);
        for connection in self.connections.borrow_mut().drain(..) {
            if let Some(connection) = connection.upgrade() {
                connection.close();
            }
        }
    }
}
