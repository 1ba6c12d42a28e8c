//! The metrics of each shard's load and disk space, of the stages of acks, and of changes in the cluster.

use super::{Family, Labels, Value, shards};
use flumen_engine::activity::{DiskSpace, Latencies, ShardActivity};
use flumen_model::node::latency::LatencyHistogram;
use flumen_node::CoreReport;
use std::collections::BTreeMap;

pub(super) fn families(cores: &[CoreReport]) -> Vec<Family> {
    let each = |name, help, value: fn(&ShardActivity) -> Option<Value>| {
        Family::of(
            name,
            help,
            shards(cores).filter_map(|shard| {
                Some((vec![("shard", shard.shard.to_string())], value(&shard.activity)?))
            }),
        )
    };
    let disk = |name, help, value: fn(DiskSpace) -> Option<u64>| {
        let rows =
            shards(cores).filter_map(|shard| Some((&shard.activity.directory, value(shard.activity.disk?)?)));
        Family::of(
            name,
            help,
            BTreeMap::from_iter(rows)
                .into_iter()
                .map(|(path, value)| (vec![("directory", path.clone())], Value::Gauge(value))),
        )
    };
    let histogram = |labels, of: fn(&Latencies) -> &LatencyHistogram| {
        let mut sum = LatencyHistogram::default();
        shards(cores).for_each(|shard| sum.add(of(&shard.activity.latencies)));
        cores.first().map(|_| (labels, Value::Histogram(Box::new(sum))))
    };
    let stage = |name: &str| vec![("stage", name.to_owned())];
    let stages = [
        histogram(stage("queueing"), |all| &all.queueing),
        histogram(stage("disk"), |all| &all.disk),
        histogram(stage("followers"), |all| &all.followers),
    ];
    let metadata = cores.iter().find_map(|core| core.metadata.as_ref());
    let reassigning =
        metadata.map(|view| view.partitions().filter(|partition| partition.reassignment.is_some()).count());
    vec![
        Family::of(
            "ack_stage_duration_seconds",
            "Time that a batch spends in each stage on its leader",
            stages.into_iter().flatten(),
        ),
        Family::of(
            "journal_write_duration_seconds",
            "Latency of durable writes to the journal",
            histogram(Labels::new(), |all| &all.journal),
        ),
        each("shard_cpu_seconds", "CPU time of a shard's core", |of| {
            Some(Value::SecondsCounter(of.cpu_us? as f64 / 1e6))
        }),
        each("shard_in_bytes", "Bytes that a shard appended as leader", |of| {
            Some(Value::Counter(of.traffic.bytes_in))
        }),
        each("shard_out_bytes", "Bytes of records that a shard sent to consumers", |of| {
            Some(Value::Counter(of.traffic.bytes_out))
        }),
        disk("disk_size_bytes", "Size of a data directory's filesystem", |of| Some(of.total_bytes)),
        disk("disk_free_bytes", "Free space for a data directory", |of| Some(of.free_bytes)),
        disk("disk_time_until_full_seconds", "Forecast of when a data directory rejects records", |of| {
            of.full_in_seconds
        }),
        each("elections", "Elections and leadership transfers that a shard has won", |of| {
            Some(Value::Counter(of.elections))
        }),
        Family::of(
            "partitions_reassigning",
            "Partitions of the cluster that are being reassigned",
            reassigning.map(|count| (Labels::new(), Value::Gauge(count as u64))),
        ),
    ]
}
