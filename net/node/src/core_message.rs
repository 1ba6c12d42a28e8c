//! What the cores of a node say to each other beside requests for shards: the first core tells the others what to open, follow
//! and serve, and hears what came of it. Connections move from core to core. It never leaves the node.

use flumen_engine::controller::{MetadataUpdate, ShardReport};
use flumen_engine::retention::RetentionPolicy;
use flumen_io::IoBackend;
use flumen_kafka_server::Arrival;
use flumen_log::superblock::Superblock;
use flumen_model::{NodeId, ShardId};
use flumen_net::Handoff;
use flumen_peers::Member;
use std::rc::Rc;

/// One core's lines to all others.
pub(crate) type Channels<B> = Rc<flumen_cores::CoreChannels<CoreMessage<<B as IoBackend>::Parts>>>;

/// A word to one core.
pub(crate) enum CoreMessage<P> {
    /// Open your shards of this directory.
    Open(Box<Superblock>),
    /// News of the metadata for one of your shards.
    Follow(ShardId, MetadataUpdate),
    /// The retention policy for all of your shards.
    Retention(Box<RetentionPolicy>),
    /// A connection for one of your shards.
    Serve(ShardId, Handoff<P>),
    /// A Kafka client's connection.
    ServeKafka(Arrival<P>),
    /// Where the other nodes are, and the cluster's finalized features.
    Members(Vec<(NodeId, Member)>, u64),
    /// Another node's connection to one of your shards.
    ServePeer(flumen_peers::Handoff<P>),
    /// To the first core: a shard has something to say of what it follows.
    Report(ShardReport),
    /// End cleanly. Whoever has done so closes his lines.
    Stop,
}
