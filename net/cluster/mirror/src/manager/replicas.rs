//! The check for a replicated topic whose copy has only one replica by accident. No I/O.

use crate::advice;
use flumen_engine::metadata::{MetadataView, MirrorOptions};
use flumen_kafka::source::SourceTopic;
use flumen_model::node::limits::{FAILOVER_REPLICAS, Limits};

/// Why the copy of a topic is less safe than its source, and the remedy. The copy need not exist yet.
///
/// One replica is the operator's choice if it is not the cluster's default, the mirror accepts it, or the
/// topic has its own `min.insync.replicas=1`, which a mirror never copies.
pub(super) fn single_replica(
    view: &MetadataView,
    limits: &Limits,
    options: &MirrorOptions,
    source: &SourceTopic,
) -> Option<String> {
    let replicas = source.partitions.iter().map(|partition| partition.replicas).min()?;
    if options.accepts_one_replica
        || replicas < 2
        || limits.default_replicas > 1
        || view.size() < FAILOVER_REPLICAS
    {
        return None;
    }
    let Some(local) = view.topic(&source.name) else {
        return Some(format!(
            "it has {replicas} replicas at the source, and gets one here because default_replicas is 1; remove \
             that setting, or pass --accept-one-replica"
        ));
    };
    let is_chosen = local.settings.pairs().any(|(key, value)| key == "min.insync.replicas" && value == "1");
    let alter = |flags| advice::command("topic alter", &[&source.name], flags);
    (local.replication.is_single() && !is_chosen).then(|| {
        format!(
            "it has {replicas} replicas at the source, and one here; run {}, or accept one replica with {}",
            alter("--replicas 3"),
            alter("--set min.insync.replicas=1")
        )
    })
}
