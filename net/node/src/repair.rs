//! `repair`: lets an operator accept, in so many words, that damaged records of one partition are lost. It is the
//! only thing in the house that gives acked data up, it runs on a stopped node, and it is logged.

use crate::directory::{holds_no_node, lock, on_one_core, shard_spec};
use flumen_engine::{Shard, ShardConfig, inspect};
use flumen_io::{IoBackend, Machine};
use flumen_log::superblock::Superblock;
use flumen_model::node::limits::Limits;
use flumen_model::node::topic::TopicSettings;
use flumen_model::{Code, Error, NodeId, Offset, PartitionNumber, Result, ShardId};
use std::path::{Path, PathBuf};

/// Accepts the loss of a partition's damaged records, on one core of a machine. Returns the offset ranges that were
/// given up, half open.
///
/// # Errors
/// A running node has the directory, the partition is unknown or not damaged, or the disk.
pub fn accept_loss<M: Machine>(
    machine: M,
    data: PathBuf,
    limits: Limits,
    topic: String,
    partition: PartitionNumber,
) -> Result<Vec<(Offset, Offset)>> {
    on_one_core(
        machine,
        move |backend| async move { accept(&backend, &data, &limits, &topic, partition).await },
    )
}

/// Accepts the loss of a partition's damaged records.
///
/// # Errors
/// As [`accept_loss`].
pub async fn accept<B: IoBackend>(
    backend: &B,
    data: &Path,
    limits: &Limits,
    topic: &str,
    partition: PartitionNumber,
) -> Result<Vec<(Offset, Offset)>> {
    let _lock = lock(backend, data).await?;
    let superblock = Superblock::load(backend, data).await?.ok_or_else(|| holds_no_node(data))?;
    let spec = |shard| shard_spec(data, &superblock, shard, limits);
    let view = inspect(backend, spec(ShardId(0))).await?.view;
    let place = view.topic(topic).and_then(|topic| topic.partition(partition)).ok_or_else(|| {
        Error::new(Code::UnknownTopic, format!("there is no partition {partition} of a topic {topic} here"))
    })?;
    let alone = superblock.member.as_ref().map_or(NodeId::FIRST, |member| member.node);
    if place.replicas.iter().any(|replica| replica.node != alone) {
        let message = "this directory belongs to a node of a cluster: the others have what is lost here, so nothing is given up";
        return Err(Error::new(Code::InvalidRequest, message));
    }
    let (raft_group, home) = (place.raft_group, place.shard());
    // The node's configuration is not known here, and may keep for ever what the house's default would delete meanwhile.
    let topic_defaults = TopicSettings::default().altered([("retention.ms", "-1")])?;
    let config = ShardConfig {
        node: alone,
        members: vec![alone],
        log: spec(home),
        topic_defaults,
        seed: backend.entropy(),
    };
    let (shard, _) = Shard::open(backend.clone(), config).await?;
    shard.start(|error| tracing::error!(%error, "the repair failed"));
    // A partition whose whole state is lost has its place once the shard knows that it should be there.
    let accepted = match shard.apply_metadata(view).await {
        Ok(()) => shard.accept_loss(raft_group).await,
        Err(error) => Err(error),
    };
    shard.close();
    shard.ended().await;
    accepted
}
