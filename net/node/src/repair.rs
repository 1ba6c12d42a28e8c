//! `flumen repair`: lets an operator explicitly accept the loss of one partition's corrupt records. It runs
//! on a stopped node and is logged. Apart from `flumen cluster recover`, it is the only operation that
//! discards acked data.

mod lost_markers;

pub use lost_markers::InDoubtTransaction;

use crate::backup::label;
use crate::directory::{DataPaths, drives};
use crate::directory::{holds_no_node, lock, on_one_core, shard_spec};
use flumen_engine::{Shard, ShardConfig, inspect};
use flumen_io::{IoBackend, Machine};
use flumen_log::superblock::Superblock;
use flumen_model::node::limits::Limits;
use flumen_model::node::topic::TopicSettings;
use flumen_model::{Code, Error, NodeId, Offset, PartitionNumber, Result, ShardId};

/// The result of repairing one partition.
pub struct RepairOutcome {
    /// The discarded offset ranges, half-open.
    pub lost: Vec<(Offset, Offset)>,
    /// The transactions whose marker may have been in those ranges.
    pub in_doubt: Vec<InDoubtTransaction>,
}

/// Discards a partition's corrupt records, on one core.
///
/// # Errors
/// The directory is in use by a running node, the partition is unknown or not corrupt, or the disk fails.
pub fn accept_loss<M: Machine>(
    machine: M,
    data: DataPaths,
    limits: Limits,
    topic: String,
    partition: PartitionNumber,
) -> Result<RepairOutcome> {
    on_one_core(
        machine,
        move |backend| async move { accept(&backend, &data, &limits, &topic, partition).await },
    )
}

/// Discards a partition's corrupt records.
///
/// # Errors
/// See [`accept_loss`].
pub async fn accept<B: IoBackend>(
    backend: &B,
    data: &DataPaths,
    limits: &Limits,
    topic: &str,
    partition: PartitionNumber,
) -> Result<RepairOutcome> {
    let _lock = lock(backend, data).await?;
    let superblock = Superblock::load(backend, data).await?.ok_or_else(|| holds_no_node(data))?;
    let _locks = drives::open(backend, data.all(), &superblock).await?;
    label::finish_staged(backend, data, &superblock, limits).await?;
    let spec = |shard| shard_spec(data, &superblock, shard, limits);
    let view = inspect(backend, spec(ShardId(0))).await?.view;
    let place = view.topic(topic).and_then(|topic| topic.partition(partition)).ok_or_else(|| {
        Error::new(
            Code::UnknownTopic,
            format!("partition {partition} of topic {topic} does not exist in this directory"),
        )
    })?;
    let node = superblock.member.as_ref().map_or(NodeId::FIRST, |member| member.node);
    let Some(own) = view.only_copy(place).filter(|replica| replica.node == node) else {
        let message = "this directory belongs to a node of a cluster, and other replicas have the records; \
             nothing was discarded";
        return Err(Error::new(Code::InvalidRequest, message));
    };
    let raft_group = place.raft_group;
    let shard_id = own.shard;
    // The node's configuration is unknown here. It may retain forever what the built-in default would delete
    // during the repair.
    let topic_defaults = TopicSettings::default().altered([("retention.ms", "-1")])?;
    let config = ShardConfig {
        drive: Default::default(),
        node,
        members: vec![node],
        log: spec(shard_id),
        topic_defaults,
        seed: backend.entropy(),
    };
    let (shard, _) = Shard::open(backend.clone(), config).await?;
    shard.start(|error| tracing::error!(%error, "failed to repair the partition"));
    // A partition whose whole state is lost is created again when the shard applies the metadata.
    let accepted = async {
        shard.apply_metadata(view).await?;
        let lost = shard.accept_loss(raft_group).await?;
        Ok(RepairOutcome { in_doubt: lost_markers::find(&shard, raft_group, &lost).await?, lost })
    }
    .await;
    shard.close();
    shard.ended().await;
    accepted
}
