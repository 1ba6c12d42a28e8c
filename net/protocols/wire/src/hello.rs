//! The handshake, which negotiates the protocol version and features and selects the connection's shard.

use crate::message::message;
use flumen_model::limits::CLIENT_ID_BYTES_MAX;
use flumen_model::{Code, Error, Result, ShardId};
use uuid::Uuid;

/// The oldest supported protocol version.
pub const VERSION_MIN: u16 = 1;
/// The newest supported protocol version.
pub const VERSION_MAX: u16 = 4;
/// The first version whose clients follow leaders themselves. Older clients send everything to one node.
pub const VERSION_FOLLOWING: u16 = 2;
/// The first version with queues.
pub const VERSION_QUEUES: u16 = 3;
/// The first version with admin operations.
pub const VERSION_ADMIN_OPERATIONS: u16 = 4;
/// The client id that a node accepts even while it waits for a majority of its cluster.
pub const RECOVERY_CLIENT_ID: &str = "flumen-recover";
/// The feature bits that [`HelloRequest::new`] requests: none.
pub const FEATURES: u64 = 0;

message! {
    /// The first request on a connection.
    struct HelloRequest {
        /// The oldest protocol version that the client supports.
        version_min: u16,
        /// The newest protocol version that the client supports.
        version_max: u16,
        /// The feature bits that the client supports.
        features: u64,
        /// The shard to connect to; `None` for any.
        shard_wanted: Option<ShardId>,
        /// The client's name in logs and metrics.
        client_id: String,
    }

    /// The negotiated parameters of a connection.
    struct HelloReply {
        /// The protocol version of all following frames.
        version: u16,
        /// The feature bits that both sides support.
        features: u64,
        /// The shard that serves the connection.
        shard: ShardId,
        /// The number of shards on the node.
        shards: u16,
        /// The id of the node's data directory. A different id means different data.
        node: Uuid,
        /// The server's release, for display.
        server_version: String,
    }
}

impl HelloRequest {
    /// The Hello of a client that sends everything to one node, which forwards requests to the leaders.
    pub fn new(client_id: impl Into<String>, shard_wanted: Option<ShardId>) -> HelloRequest {
        HelloRequest {
            version_min: VERSION_MIN,
            version_max: VERSION_FOLLOWING - 1,
            features: FEATURES,
            shard_wanted,
            client_id: client_id.into(),
        }
    }

    /// The Hello of a client that follows leaders itself, if the node supports that.
    pub fn following(client_id: impl Into<String>, shard_wanted: Option<ShardId>) -> HelloRequest {
        HelloRequest { version_max: VERSION_MAX, ..HelloRequest::new(client_id, shard_wanted) }
    }

    /// The newest version and the features that both sides support. `Unsupported` if they have no version in
    /// common.
    pub fn negotiate(&self) -> Result<(u16, u64)> {
        let version = self.version_max.min(VERSION_MAX);
        if self.version_min > self.version_max || version < self.version_min.max(VERSION_MIN) {
            return Err(Error::new(
                Code::Unsupported,
                format!(
                    "the client supports protocol versions {} to {}, but this node supports \
                     {VERSION_MIN} to {VERSION_MAX}; use a matching release",
                    self.version_min, self.version_max
                ),
            ));
        }
        if self.client_id.len() > CLIENT_ID_BYTES_MAX {
            return Err(Error::new(
                Code::InvalidRequest,
                format!("a client id may have at most {CLIENT_ID_BYTES_MAX} bytes"),
            ));
        }
        Ok((version, self.features & FEATURES))
    }
}
