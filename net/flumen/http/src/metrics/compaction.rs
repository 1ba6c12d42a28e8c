//! Compaction metrics. Every replica cleans its own segments, so they cover followers too.

use super::{Family, Value, shards};
use flumen_engine::compaction::{CompactionHoldReason, CompactionMetrics};
use flumen_node::CoreReport;
use prometheus_client::registry::Unit;

pub(super) fn families(cores: &[CoreReport]) -> Vec<Family> {
    let each = |name, unit, help, value: fn(&CompactionMetrics) -> Value| {
        let rows =
            shards(cores).map(|shard| (vec![("shard", shard.shard.to_string())], value(&shard.compaction)));
        Family { name, unit, help, rows: rows.collect() }
    };
    let held = shards(cores).flat_map(|shard| {
        CompactionHoldReason::ALL.map(|reason| {
            let labels = vec![("shard", shard.shard.to_string()), ("reason", reason.name().to_owned())];
            (labels, Value::Gauge(shard.compaction.held.get(&reason).copied().unwrap_or(0) as u64))
        })
    });
    let bytes = || Some(Unit::Bytes);
    vec![
        each("compaction_partitions", None, "Replicas of compacted topics", |of| {
            Value::Gauge(of.partitions as u64)
        }),
        each("compaction_dirty", bytes(), "Bytes of compacted topics that no pass has covered", |of| {
            Value::Gauge(of.dirty_bytes)
        }),
        each(
            "compaction_pending_partitions",
            None,
            "Replicas with a compaction pass queued or running",
            |of| Value::Gauge(of.pending as u64),
        ),
        each(
            "compaction_delay",
            Some(Unit::Seconds),
            "The longest time for which a replica has had a pass queued or running",
            |of| Value::Seconds(of.pending_for.as_secs_f64()),
        ),
        Family {
            name: "compaction_held_partitions",
            unit: None,
            help: "Replicas whose compaction is held",
            rows: held.collect(),
        },
        each("compaction_passes", None, "Compaction passes finished", |of| Value::Counter(of.passes)),
        each("compaction_failures", None, "Compaction passes that failed", |of| Value::Counter(of.failures)),
        each("compaction_read", bytes(), "Bytes read by compaction", |of| Value::Counter(of.bytes_read)),
        each("compaction_written", bytes(), "Bytes written by compaction", |of| {
            Value::Counter(of.bytes_written)
        }),
        each("compaction_freed", bytes(), "Bytes freed by compaction", |of| Value::Counter(of.bytes_freed)),
        each("compaction_removed_records", None, "Records removed by compaction", |of| {
            Value::Counter(of.records_removed)
        }),
    ]
}
