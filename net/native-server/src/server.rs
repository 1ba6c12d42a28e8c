//! The native server of one shard. It completes the handshake of each connection that the acceptor hands
//! over.

use crate::acceptor::{Handoff, Handshake};
use crate::connection::Connection;
use bytes::BytesMut;
use flumen_access::{Access, QuotaBuckets};
use flumen_connection::{Connections, Transport};
use flumen_engine::Shard;
use flumen_io::IoBackend;
use flumen_io::local::LocalQueue;
use flumen_model::node::placement::ShardPlacement;
use flumen_rpc::Router;
use flumen_wire::{HelloReply, HelloRequest, encode_reply};
use std::io;
use std::rc::Rc;
use std::sync::Arc;

/// The node's details in a Hello response, and in the status.
#[derive(Clone, Debug)]
pub struct ServerStatus {
    /// The id of the node's data directory.
    pub node: uuid::Uuid,
    /// The number of shards.
    pub shards: u16,
    /// The release, for display.
    pub version: &'static str,
    /// Where this shard runs; `None` on a simulated machine. All its connections share it.
    pub placement: Option<Rc<ShardPlacement>>,
}

/// Serves one shard's native connections.
pub struct Server<B: IoBackend> {
    shard: Rc<Shard<B>>,
    router: Rc<Router<B>>,
    status: ServerStatus,
    quota_buckets: Arc<QuotaBuckets>,
    connections: Connections<Connection<B>>,
}

impl<B: IoBackend> Server<B> {
    /// Creates a server without connections.
    pub fn new(
        shard: Rc<Shard<B>>,
        router: Rc<Router<B>>,
        status: ServerStatus,
        quota_buckets: Arc<QuotaBuckets>,
    ) -> Rc<Server<B>> {
        Rc::new(Server { shard, router, status, quota_buckets, connections: Connections::default() })
    }

    /// Serves the connections that arrive, until `incoming` is closed.
    pub async fn run(self: Rc<Self>, incoming: LocalQueue<Handoff<B::Parts>>) {
        let server = Rc::downgrade(&self);
        self.shard.add_clients(move || {
            server.upgrade().map(|server| server.connections.list()).unwrap_or_default()
        });
        flumen_connection::serve::<Connection<B>, _>(self, incoming).await;
    }

    /// Times out idle and stalled connections and frees the buffers of idle ones, until the server is closed.
    pub async fn run_sweeper(self: Rc<Self>) {
        flumen_connection::run_sweeper::<Connection<B>, _>(self).await;
    }

    /// Closes every connection once its output is written.
    pub fn close(&self) {
        self.connections.close();
    }
}

impl<B: IoBackend> flumen_connection::Server<Connection<B>> for Server<B> {
    fn backend(&self) -> &B {
        self.shard.backend()
    }

    fn connections(&self) -> &Connections<Connection<B>> {
        &self.connections
    }

    fn open(self: &Rc<Self>, transport: Transport<Connection<B>>, handshake: Handshake) -> Connection<B> {
        let Handshake { correlation, hello, session } = handshake;
        let (version, _) = hello.negotiate().expect("the acceptor has validated the Hello");
        let features = hello.features & flumen_wire::node::FEATURES;
        let shard = self.shard.clone();
        let router = self.router.clone();
        let access = Access::new(shard.clone(), session, self.quota_buckets.clone(), &hello.client_id);
        let connection = Connection::new(
            transport,
            shard,
            self.status.placement.clone(),
            router,
            access,
            (version, features),
        );
        let reply = HelloReply {
            version,
            features,
            shard: self.shard.id(),
            shards: self.status.shards,
            node: self.status.node,
            server_version: self.status.version.to_string(),
        };
        // Use a separate small buffer: a shared pack buffer is too large for a client that sends nothing
        // else.
        let mut frame = BytesMut::new();
        encode_reply::<HelloRequest>(correlation, &reply, &mut frame);
        connection.send(|out| out.slice(frame.freeze()));
        connection
    }

    fn on_handoff_failed(&self, error: &io::Error) {
        tracing::warn!(%error, "failed to move a connection to its shard's core; closed it");
    }
}
