//! The connections of one shard: taken over from the acceptor, served, watched for silence, ended with the shard.

use crate::acceptor::Handoff;
use crate::connection::{Connection, SOFTWARE};
use bytes::BytesMut;
use flumen_engine::Shard;
use flumen_io::local::LocalQueue;
use flumen_io::{IoBackend, Stream};
use flumen_model::Code;
use flumen_rpc::Router;
use flumen_wire::{HelloReply, HelloRequest, encode_reply};
use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// How often silent and stuck connections are looked for.
const SWEEP_EVERY: Duration = Duration::from_secs(1);

/// What a hello is answered with beside the connection's own.
#[derive(Clone, Debug)]
pub struct ServerStatus {
    /// The node's directory.
    pub node: uuid::Uuid,
    /// The node's shards.
    pub shards: u16,
    /// The release, for people.
    pub version: &'static str,
}

/// Serves one shard's connections.
pub struct Server<B: IoBackend> {
    shard: Rc<Shard<B>>,
    router: Rc<Router<B>>,
    status: ServerStatus,
    connections: RefCell<Vec<Weak<Connection<B>>>>,
    /// Open connections of the whole node: the only number that cores share here.
    open: Arc<AtomicUsize>,
    closing: Cell<bool>,
}

impl<B: IoBackend> Server<B> {
    /// A server without connections. `open` counts those of the whole node.
    pub fn new(
        shard: Rc<Shard<B>>,
        router: Rc<Router<B>>,
        status: ServerStatus,
        open: Arc<AtomicUsize>,
    ) -> Rc<Server<B>> {
        Rc::new(Server {
            shard,
            router,
            status,
            connections: RefCell::default(),
            open,
            closing: Cell::new(false),
        })
    }

    /// The shard.
    pub fn shard(&self) -> &Rc<Shard<B>> {
        &self.shard
    }

    /// Takes over connections until the queue closes.
    pub async fn run(self: Rc<Self>, incoming: LocalQueue<Handoff<B::Parts>>) {
        while let Some(handoff) = incoming.pop().await {
            match self.shard.backend().adopt(handoff.parts) {
                Ok(stream) => self.serve(stream, handoff.correlation, &handoff.hello, handoff.unread),
                Err(error) => {
                    self.open.fetch_sub(1, Ordering::Relaxed);
                    tracing::warn!(%error, "a connection was lost on its way to its shard");
                }
            }
        }
    }

    fn serve(self: &Rc<Self>, stream: B::Stream, correlation: u32, hello: &HelloRequest, unread: BytesMut) {
        let (version, _) = hello.negotiate().expect("the acceptor has negotiated before");
        let features = hello.features & flumen_wire::node::FEATURES;
        let connection = Connection::new(
            self.shard.clone(),
            self.router.clone(),
            stream,
            version,
            hello.client_id.clone(),
        );
        connection.features.set(features);
        if self.closing.get() {
            self.open.fetch_sub(1, Ordering::Relaxed);
            connection.abort();
            return;
        }
        let reply = HelloReply {
            version,
            features,
            shard: self.shard.id(),
            shards: self.status.shards,
            node: self.status.node,
            server_version: self.status.version.to_string(),
        };
        // In memory of its own: what frames are packed in is too much for those who only say hello.
        let mut hello = BytesMut::new();
        encode_reply::<HelloRequest>(correlation, &reply, &mut hello);
        connection.out(|out| out.slice(hello.freeze()));
        self.connections.borrow_mut().push(Rc::downgrade(&connection));
        let backend = self.shard.backend();
        drop(backend.spawn(connection.clone().run_reader(unread)));
        let open = self.open.clone();
        drop(backend.spawn(async move {
            connection.run_writer().await;
            open.fetch_sub(1, Ordering::Relaxed);
        }));
    }

    /// Ends connections that are silent or stuck for too long, and takes memory from idle ones, until the server closes.
    pub async fn run_sweeper(self: Rc<Self>) {
        while !self.closing.get() {
            self.shard.backend().sleep(SWEEP_EVERY).await;
            let now = self.shard.backend().now();
            self.connections.borrow_mut().retain(|connection| match connection.upgrade() {
                Some(connection) if connection.is_stale(now) => {
                    tracing::info!(peer = %connection.stream.peer_addr(), "a silent connection is closed");
                    self.shard.metrics().native.closed(SOFTWARE, Code::Timeout);
                    connection.abort();
                    false
                }
                // A closed one may still be stuck in its last write.
                Some(connection) => {
                    connection.rest(now);
                    true
                }
                None => false,
            });
        }
    }

    /// Ends every connection once its queue has left.
    pub fn close(&self) {
        self.closing.set(true);
        for connection in self.connections.borrow_mut().drain(..) {
            if let Some(connection) = connection.upgrade() {
                connection.close();
            }
        }
    }
}

/// A shard's state as a JSON object.
pub(crate) fn status_json<B: IoBackend>(shard: &Shard<B>) -> String {
    let log = shard.log();
    let journal = log.journal();
    let stats = log.stats();
    let written = journal.stats();
    let native = shard.metrics().native.counts();
    let mut status = serde_json::json!({
        "shard": shard.id().0,
        "core": shard.backend().core().0,
        "core_enters": shard.backend().io_uring_enters(),
        "appends": native.appends.buckets.iter().sum::<u64>(),
        "partitions": shard.partitions().len(),
        "journal": {
            "capacity_bytes": log.journal_bytes(),
            "turns": journal.turns(),
            "live_files": journal.live_files(),
            "free_files": journal.free_files(),
            "writes": written.writes,
            "bytes": written.bytes,
            "padding_bytes": written.padding,
            "slow_us": written.slow_us,
        },
        "spread_bytes": stats.segment_flush_bytes,
        "written_once_bytes": stats.bypass_bytes,
        "checkpoints": stats.checkpoints,
        "journal_files_freed": stats.files_freed,
        "segments_rolled": stats.segments_rolled,
        "segments_deleted": stats.segments_deleted,
        "cached_bytes": stats.cached_bytes,
        "full": log.is_full(),
        "batch_bytes_max": shard.limits().batch_bytes_max,
    });
    crate::health::add_to(&mut status, shard);
    status.to_string()
}
