//! What a request handler may use. It cannot reach the socket, the response queue or the subscriptions.

use crate::routes::FollowedTopic;
use flumen_access::Access;
use flumen_engine::Shard;
use flumen_engine::activity::ClientTraffic;
use flumen_io::IoBackend;
use flumen_model::node::placement::ShardPlacement;
use flumen_rpc::Router;
use std::cell::RefCell;
use std::net::SocketAddr;
use std::rc::Rc;

/// How many responses of unknown size a connection may build at a time.
const UNSIZED_REPLIES_MAX: usize = 4;

/// The client of a request, and the shard that serves it.
pub(crate) struct RequestContext<B: IoBackend> {
    pub(crate) peer: SocketAddr,
    /// A random id, which identifies the connection as a holder of queue records or as a reader.
    pub(crate) id: u64,
    pub(crate) traffic: ClientTraffic,
    pub(crate) shard: Rc<Shard<B>>,
    pub(crate) placement: Option<Rc<ShardPlacement>>,
    pub(crate) router: Rc<Router<B>>,
    pub(crate) access: Access<B>,
    /// The negotiated protocol version.
    pub(crate) version: u16,
    /// The feature bits that both sides support.
    pub(crate) features: u64,
    /// The leaders that the client knows, once it has sent a Routes request.
    pub(crate) followed: RefCell<Option<Vec<FollowedTopic>>>,
}

impl<B: IoBackend> RequestContext<B> {
    /// The memory reserved for a response of unknown size until it is built.
    pub(crate) fn reply_reservation(&self) -> usize {
        self.shard.limits().reply_bytes_per_connection_max / UNSIZED_REPLIES_MAX
    }
}
