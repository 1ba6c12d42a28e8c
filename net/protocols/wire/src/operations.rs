//! The messages that monitor and configure a running node, with [`crate::node::FEATURE_OPERATIONS`].

use crate::message::message;
use bytes::Bytes;
use flumen_model::NodeId;

message! {
    /// Requests a page of a shard's activity.
    struct ActivityRequest {
        /// 0, or the `next` of the previous page.
        from: u32,
    }
    /// A page of a shard's activity.
    struct ActivityReply {
        /// The start of the next page; 0 after the last.
        next: u32,
        /// One JSON object per line.
        entries: Bytes,
    }
    /// Changes live settings atomically.
    struct ChangeSettingsRequest {
        /// The node; `None` for the cluster.
        node: Option<NodeId>,
        /// The keys and their new values.
        set: Vec<(String, String)>,
        /// The keys whose overrides are removed.
        unset: Vec<String>,
    }
}
