//! The handshake: which versions and features both sides speak, and on which shard the connection lands.

use crate::message::message;
use flumen_model::limits::CLIENT_ID_BYTES_MAX;
use flumen_model::{Code, Error, Result, ShardId};
use uuid::Uuid;

/// The oldest protocol version that is spoken here.
pub const VERSION_MIN: u16 = 1;
/// The newest protocol version that is spoken here.
pub const VERSION_MAX: u16 = 4;
/// The first version whose clients follow leaders by themselves; older ones ask one node for everything.
pub const VERSION_FOLLOWING: u16 = 2;
/// The first version with queues.
pub const VERSION_QUEUES: u16 = 3;
/// The first version with orders to a cluster.
pub const VERSION_ORDERS: u16 = 4;
/// A node that cannot serve for want of the others still lets in whoever calls himself so.
pub const RECOVERY_CLIENT_ID: &str = "flumen-recover";
/// The feature bits that [`HelloRequest::new`] asks for: none.
pub const FEATURES: u64 = 0;

message! {
    /// A client's first words.
    struct HelloRequest {
        /// The oldest protocol version it speaks.
        version_min: u16,
        /// The newest protocol version it speaks.
        version_max: u16,
        /// The feature bits it knows.
        features: u64,
        /// The shard it wants to be on; none takes any.
        shard_wanted: Option<ShardId>,
        /// What it calls itself in logs and metrics.
        client_id: String,
    }

    /// What both speak from here on, and where the connection is.
    struct HelloReply {
        /// The version of all that follows.
        version: u16,
        /// The feature bits that both know.
        features: u64,
        /// The shard it landed on.
        shard: ShardId,
        /// The node's shards.
        shards: u16,
        /// The node's directory: another one means other data.
        node: Uuid,
        /// The server's release, for people.
        server_version: String,
    }
}

impl HelloRequest {
    /// A client that asks one node for everything, which passes on what others lead.
    pub fn new(client_id: impl Into<String>, shard_wanted: Option<ShardId>) -> HelloRequest {
        HelloRequest {
            version_min: VERSION_MIN,
            version_max: VERSION_FOLLOWING - 1,
            features: FEATURES,
            shard_wanted,
            client_id: client_id.into(),
        }
    }

    /// A client that follows leaders by itself, where the node is new enough to let it.
    pub fn following(client_id: impl Into<String>, shard_wanted: Option<ShardId>) -> HelloRequest {
        HelloRequest { version_max: VERSION_MAX, ..HelloRequest::new(client_id, shard_wanted) }
    }

    /// The newest version that both speak, and the features that both know. `Unsupported` when there is no such
    /// version.
    pub fn negotiate(&self) -> Result<(u16, u64)> {
        let version = self.version_max.min(VERSION_MAX);
        if self.version_min > self.version_max || version < self.version_min.max(VERSION_MIN) {
            return Err(Error::new(
                Code::Unsupported,
                format!(
                    "the client speaks versions {} to {} but this node {VERSION_MIN} to {VERSION_MAX}; use a matching release",
                    self.version_min, self.version_max
                ),
            ));
        }
        if self.client_id.len() > CLIENT_ID_BYTES_MAX {
            return Err(Error::new(
                Code::InvalidRequest,
                format!("a client id has at most {CLIENT_ID_BYTES_MAX} bytes"),
            ));
        }
        Ok((version, self.features & FEATURES))
    }
}
