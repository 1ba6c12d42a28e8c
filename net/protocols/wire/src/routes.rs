//! Routing messages: partition leaders and node addresses, which a client needs to reach leaders directly and
//! to follow leader changes. Since protocol version 2.

use crate::frame;
use crate::kind::FrameKind;
use crate::message::{Body, message};
use bytes::BytesMut;
use flumen_model::{NodeId, RaftGroupId, ShardId, TopicId};

/// The maximum number of leader changes in one frame.
const LEADERS_PER_FRAME_MAX: usize = 100_000;

message! {
    /// Requests the partition leaders of topics, and subscribes to their leader changes.
    struct RoutesRequest {
        /// The topic names; an empty list requests all topics.
        topics: Vec<String>,
    }

    /// The partition leaders and node addresses.
    struct RoutesReply {
        /// The responding node.
        node: NodeId,
        /// The nodes' client addresses. Empty for a standalone node, which the client has already reached.
        nodes: Vec<NodeRoute>,
        /// The topics. A requested topic that is missing here does not exist.
        topics: Vec<TopicRoutes>,
    }

    /// The client address of a node.
    struct NodeRoute {
        /// The node id.
        node: NodeId,
        /// The host name or IP address.
        host: String,
        /// The port.
        port: u16,
    }

    /// The leaders of a topic's partitions.
    struct TopicRoutes {
        /// The topic name.
        name: String,
        /// The topic id. A recreated topic gets a new one.
        id: TopicId,
        /// The leaders, indexed by partition number.
        partitions: Vec<Leader>,
    }

    /// The leader of a partition.
    struct Leader {
        /// The partition's Raft group.
        group: RaftGroupId,
        /// The node; `None` while there is no leader.
        node: Option<NodeId>,
        /// The shard on the leader's node.
        shard: ShardId,
        /// The leader epoch; higher is newer, and 0 is unknown.
        epoch: u32,
    }

    /// A push of leader changes.
    struct LeaderUpdates {
        /// The leaders, each newer than the last one sent for its partition.
        leaders: Vec<Leader>,
    }
}

/// Appends pushes of leader changes to `out`.
pub fn encode_leader_updates(leaders: &[Leader], out: &mut BytesMut) {
    for some in leaders.chunks(LEADERS_PER_FRAME_MAX) {
        let led = LeaderUpdates { leaders: some.to_vec() };
        frame::write(FrameKind::LeaderUpdates.number(), 0, out, |out| Body::put(&led, out))
            .expect("a chunk of leaders fits a frame");
    }
}
