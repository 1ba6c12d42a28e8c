//! Redirection of clients away from a node that is cut off from its peers. Kafka clients retry on an existing
//! connection, and the protocol has no error for "ask another broker". So the node responds with what it
//! knows and then closes the connection. It still serves the partitions that it leads.

use crate::connection::Connection;
use crate::context::RequestContext;
use flumen_io::IoBackend;
use flumen_kafka::Api;
use flumen_model::RaftGroupId;
use std::rc::Rc;
use std::time::Duration;

/// A connection younger than this stays open. Clients send Metadata first, and could otherwise never reach
/// the partitions that this node leads.
const GRACE: Duration = Duration::from_millis(500);

impl<B: IoBackend> Connection<B> {
    /// Closes the connection after a request that another node may be able to serve better.
    pub(crate) fn close_if_isolated(self: &Rc<Self>, api: Api) {
        let RequestContext { server, profile, peer, .. } = &self.context;
        let Some(raft_group) = required_raft_group(api) else { return };
        let is_producing = profile.take_new_batches();
        if !server.router().leaders().is_unreachable(raft_group)
            || server.backend().now().since(self.opened) <= GRACE
        {
            return;
        }
        // The client would repeat the batches that are in flight, or without acks lose them.
        if is_producing && server.router().leaders().leads_any(server.shard().node()) {
            return;
        }
        let api = api.row().name;
        tracing::debug!(%peer, api, "closed Kafka connection: this node cannot reach a majority");
        if profile.has_produced() {
            drop(server.backend().spawn(self.clone().drain_and_close()));
        } else {
            self.close();
        }
    }
}

/// The internal Raft group whose leader is needed for an up-to-date response.
fn required_raft_group(api: Api) -> Option<RaftGroupId> {
    match api {
        Api::ApiVersions
        | Api::SaslHandshake
        | Api::SaslAuthenticate
        | Api::Produce
        | Api::Fetch
        | Api::ListOffsets
        | Api::OffsetForLeaderEpoch
        | Api::ShareFetch
        | Api::ShareAcknowledge => None,
        Api::FindCoordinator
        | Api::JoinGroup
        | Api::SyncGroup
        | Api::Heartbeat
        | Api::LeaveGroup
        | Api::ConsumerGroupHeartbeat
        | Api::ShareGroupHeartbeat
        | Api::OffsetCommit
        | Api::OffsetFetch => Some(RaftGroupId::OFFSETS),
        _ => Some(RaftGroupId::METADATA),
    }
}
