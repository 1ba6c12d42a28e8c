//! The messages between a node's cores, other than RPC. The first core tells the others what to open, apply
//! and serve, and receives their reports; connections migrate between cores. These messages never leave the
//! node.

use crate::heartbeats::LivenessUpdate;
use flumen_engine::controller::{MetadataUpdate, ShardReport};
use flumen_engine::retention::RetentionPolicy;
use flumen_io::IoBackend;
use flumen_kafka_server::Arrival;
use flumen_log::superblock::Superblock;
use flumen_model::{NodeId, ShardId};
use flumen_native_server::Handoff;
use flumen_peers::Member;
use std::rc::Rc;

/// One core's channels to all others.
pub(crate) type Channels<B> = Rc<flumen_rpc::CoreChannels<CoreMessage<<B as IoBackend>::Parts>>>;

/// A message to one core.
pub(crate) enum CoreMessage<P> {
    /// Open your shards of the directory with this superblock.
    Open(Box<Superblock>),
    /// A metadata update for one of your shards.
    Metadata(ShardId, MetadataUpdate),
    /// The retention policy for all of your shards.
    Retention(Box<RetentionPolicy>),
    /// A connection for one of your shards.
    Serve(ShardId, Handoff<P>),
    /// A Kafka client's connection.
    ServeKafka(Arrival<P>),
    /// The members' addresses, and the cluster's finalized features.
    Members(Vec<(NodeId, Member)>, u64),
    /// The result of the heartbeats between nodes.
    Liveness(LivenessUpdate),
    /// Another node's connection to one of your shards.
    ServePeer(flumen_peers::Handoff<P>),
    /// For the first core: a shard's report on the metadata that it has applied.
    Report(ShardReport),
    /// Shut down cleanly, then close your channels.
    Stop,
}
