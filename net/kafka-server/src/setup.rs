//! The configuration of a node's Kafka listeners, fixed before the first connection.

use flumen_model::{NodeId, ShardId};
use std::net::SocketAddr;

/// How a node presents itself to Kafka clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KafkaConfig {
    /// The listeners. A client receives the broker addresses of the listener that it connected through.
    pub listeners: Vec<KafkaListener>,
    /// Advertises each core as a broker with its own port, so that clients connect directly to the owning
    /// core.
    pub broker_per_core: bool,
    /// Creates an unknown topic on a Metadata request that allows auto-creation.
    pub auto_create_topics: bool,
    /// The default number of partitions of a new topic.
    pub default_partitions: u32,
}

/// One Kafka listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KafkaListener {
    /// The address to bind; port 0 picks a free port.
    pub listen: SocketAddr,
    /// The advertised address; defaults to the bound address.
    pub advertised: Option<Advertised>,
}

/// The address at which clients reach a node, if it differs from the bound address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Advertised {
    /// The host name or IP address.
    pub host: String,
    /// The port of the first broker; defaults to the bound port.
    pub port: Option<u16>,
}

/// A broker as clients see it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broker {
    /// The broker id, from 1.
    pub id: i32,
    /// The advertised host.
    pub host: String,
    /// The advertised port.
    pub port: u16,
}

/// The node information shared by all connections of one listener, on all cores.
#[derive(Clone, Debug)]
pub struct Setup {
    /// The configuration.
    pub config: KafkaConfig,
    /// This node's id.
    pub node: NodeId,
    /// The index of this listener. Clients receive the other nodes' addresses at the same index. `None` on a
    /// standalone node.
    pub listener: Option<usize>,
    /// The position of this listener in the configuration, also on a standalone node.
    pub position: usize,
    /// This node's brokers: one, or one per core in core order.
    pub brokers: Vec<Broker>,
    /// The index in `brokers` of the broker that the client connected to.
    pub broker: usize,
    /// The cluster id.
    pub cluster: String,
    /// The path and the shards of each data directory.
    pub data: Vec<(String, Vec<flumen_model::ShardId>)>,
}

impl Setup {
    /// On a standalone node, the broker that leads a shard's partitions. A shard runs on core
    /// `shard % cores`.
    pub(crate) fn broker_of(&self, shard: ShardId) -> &Broker {
        &self.brokers[usize::from(shard.0) % self.brokers.len()]
    }

    /// The broker that the client connected to.
    pub(crate) fn own(&self) -> &Broker {
        &self.brokers[self.broker]
    }
}
