//! The single-node workload. Each client takes steps drawn from its own RNG stream, behaves like a real
//! application, and reports what it observes to the oracle.

mod clients;
mod fetcher;
pub(crate) mod kafka;
pub mod leftovers;
mod operator;
mod producer;
mod raw_producer;
mod subscriber;
pub mod verify;

pub use clients::{Clients, Leave};

use crate::oracle::{PartitionKey, TopicKey};
use crate::rng::Rng;
use crate::sim::Shared;
use flumen_client::Settings;
use flumen_model::{RaftGroupId, ShardId};
use std::time::Duration;

/// A partition with its Raft group and shard.
#[derive(Clone, Debug)]
pub(crate) struct PartitionRef {
    pub(crate) key: PartitionKey,
    pub(crate) topic: String,
    pub(crate) raft_group: RaftGroupId,
    pub(crate) shard: ShardId,
}

/// Whether a topic is nearly idle. Every third one is, so that it depends on data written long ago.
pub(crate) fn is_quiet(topic: TopicKey) -> bool {
    topic.0 % 3 == 2
}

/// All partitions of the topics that certainly exist.
pub(crate) fn live_partitions(shared: &Shared) -> Vec<PartitionRef> {
    let sim = shared.lock();
    let mut live_partitions = Vec::new();
    for run in sim.oracle.topics.live() {
        for (key, (raft_group, shard)) in run.keys().zip(&run.raft_groups) {
            let raft_group = RaftGroupId(*raft_group);
            let shard = ShardId(*shard);
            live_partitions.push(PartitionRef { key, topic: run.name.clone(), raft_group, shard });
        }
    }
    live_partitions
}

/// A random partition of a topic that certainly exists.
pub(crate) fn random_partition(shared: &Shared, rng: &mut Rng) -> Option<PartitionRef> {
    let live_partitions = live_partitions(shared);
    rng.pick(&live_partitions).cloned()
}

/// The client settings: the defaults, with timeouts that fit simulated runs.
pub(crate) fn settings(name: &str, seed: u64) -> Settings {
    Settings {
        client_id: name.to_string(),
        connect_timeout: Duration::from_secs(2),
        request_timeout: Duration::from_secs(4),
        // Some clients time out during a short outage, and must keep their sequence numbers consistent.
        delivery_timeout: Duration::from_secs([40, 40, 9, 4][(seed >> 17) as usize % 4]),
        backoff_min: Duration::from_millis(10),
        backoff_max: Duration::from_millis(500),
        seed,
    }
}
