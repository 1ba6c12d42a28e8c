//! Who leads each partition and where the nodes are: what a client needs to take records straight to their leader, and to go
//! on with the next one. From version 2 on.

use crate::frame;
use crate::kind::FrameKind;
use crate::message::{Body, message};
use bytes::BytesMut;
use flumen_model::{NodeId, RaftGroupId, ShardId, TopicId};

/// So many new leaders go into one frame; more go into further ones.
const LEADERS_PER_FRAME_MAX: usize = 100_000;

message! {
    /// Asks who leads the partitions of topics. From then on the client is told of each new leader of theirs.
    struct RoutesRequest {
        /// Names of topics; none at all asks for every topic.
        topics: Vec<String>,
    }

    /// Where to go.
    struct RoutesReply {
        /// The node that answers.
        node: NodeId,
        /// Where nodes listen for clients. None of a node that is alone: it is where it was asked.
        nodes: Vec<NodeRoute>,
        /// The topics; one that was asked for and is not here does not exist.
        topics: Vec<TopicRoutes>,
    }

    /// Where a node listens for clients.
    struct NodeRoute {
        /// Its number.
        node: NodeId,
        /// A name or an address.
        host: String,
        /// The port.
        port: u16,
    }

    /// Who leads a topic's partitions.
    struct TopicRoutes {
        /// Its name.
        name: String,
        /// Its id; a new topic of an old name has a new one.
        id: TopicId,
        /// Its partitions, by number.
        partitions: Vec<Leader>,
    }

    /// Who leads a partition.
    struct Leader {
        /// The partition's group.
        group: RaftGroupId,
        /// The node; none while there is no leader.
        node: Option<NodeId>,
        /// The shard of that node.
        shard: ShardId,
        /// The leader's epoch: a higher one is newer. 0 is not known.
        epoch: u32,
    }

    /// New leaders, as the node hears of them.
    struct Led {
        /// Each newer than what the client was told before.
        leaders: Vec<Leader>,
    }
}

/// Writes what a client is told of new leaders behind `out`.
pub fn encode_led(leaders: &[Leader], out: &mut BytesMut) {
    for some in leaders.chunks(LEADERS_PER_FRAME_MAX) {
        let led = Led { leaders: some.to_vec() };
        frame::write(FrameKind::Led.number(), 0, out, |out| Body::put(&led, out)).expect("so many fit");
    }
}
