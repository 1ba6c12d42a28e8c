//! Cluster metrics: leaderships, replica lag, clock skew. Of these, a standalone node has only its failed
//! drives.

use super::{Family, Labels, Value};
use flumen_engine::ReplicaLag;
use flumen_node::{CoreReport, ShardReport, ShardStatus};
use prometheus_client::registry::Unit;
use std::collections::BTreeMap;

pub(super) fn families(cores: &[CoreReport]) -> Vec<Family> {
    let shards = || {
        let all = super::shards(cores);
        all.filter_map(|shard: &ShardReport| Some((shard.shard.to_string(), shard.status.as_ref()?)))
    };
    let each = |name, help, value: fn(&ShardStatus) -> usize| {
        let rows =
            shards().map(|(shard, status)| (vec![("shard", shard)], Value::Gauge(value(status) as u64)));
        Family { name, unit: None, help, rows: rows.collect() }
    };
    let behind = |name, help, value: fn(&ReplicaLag) -> u64| {
        let rows = shards().flat_map(|(shard, status)| {
            status.behind.iter().map(move |(node, behind)| {
                let labels: Labels = vec![("shard", shard.clone()), ("node", node.to_string())];
                (labels, Value::Gauge(value(behind)))
            })
        });
        Family { name, unit: None, help, rows: rows.collect() }
    };
    let controls = shards().filter_map(|(_, status)| status.controls);
    let records_missing = super::shards(cores).filter(|shard| shard.status.is_some());
    let records_missing = records_missing
        .map(|shard| (vec![("shard", shard.shard.to_string())], Value::Gauge(shard.records_missing)));
    vec![
        each("partitions_led", "Partitions that this node leads", |status| status.leads),
        each("partitions_without_leader", "Partitions with a replica on this node and no leader", |status| {
            status.leaderless
        }),
        behind(
            "replicas_behind",
            "Replicas on another node that lack committed records of partitions that this node leads",
            |behind| behind.replicas as u64,
        ),
        behind(
            "replicas_out_of_sync",
            "Replicas on another node that are outside the ISR of partitions that this node leads",
            |behind| behind.out_of_sync as u64,
        ),
        behind(
            "replica_lag_entries",
            "Largest lag in committed log entries among another node's replicas of partitions that \
             this node leads",
            |behind| behind.entries_max,
        ),
        each(
            "replicas_catching_up",
            "Replicas on this node that are still copying records from other nodes",
            |status| status.catching_up,
        ),
        Family {
            name: "catch_up_remaining_records",
            unit: None,
            help: "Records that replicas on this node have left to copy",
            rows: records_missing.collect(),
        },
        by_drive(cores, "drive_failed", "1 if the node runs without the drive", |shard| {
            Some(shard.is_offline)
        }),
        by_drive(cores, "drive_slow", "1 if leaders avoid the drive because of its latency", |shard| {
            shard.status.as_ref().map(|status| status.is_drive_slow)
        }),
        Family {
            name: "controller",
            unit: None,
            help: "1 if this node is the controller",
            rows: controls.map(|controls| (Labels::new(), Value::Gauge(controls.into()))).collect(),
        },
    ]
}

/// Whether a condition holds for any shard of each data directory.
fn by_drive(
    cores: &[CoreReport],
    name: &'static str,
    help: &'static str,
    holds: fn(&ShardReport) -> Option<bool>,
) -> Family {
    let mut drives = BTreeMap::<_, bool>::new();
    for (shard, holds) in super::shards(cores).filter_map(|shard| Some((shard, holds(shard)?))) {
        *drives.entry(shard.activity.directory.clone()).or_default() |= holds;
    }
    Family::of(
        name,
        help,
        drives.into_iter().map(|(path, holds)| (vec![("directory", path)], Value::Gauge(holds.into()))),
    )
}

/// How this node's clock and configuration compare with the other nodes'.
pub(super) fn agreement(cores: &[CoreReport]) -> Vec<Family> {
    let first =
        super::shards(cores).filter_map(|shard| shard.status.as_ref()).find(|one| one.controls.is_some());
    let skew = first.and_then(|status| status.clock_skew_ms).map(|ms| Value::Seconds(ms as f64 / 1e3));
    let mismatches = first.map(|status| Value::Gauge(status.mismatches.len() as u64));
    let rows = |value: Option<Value>| value.into_iter().map(|value| (Labels::new(), value)).collect();
    vec![
        Family {
            name: "clock_skew",
            unit: Some(Unit::Seconds),
            help: "How far this node's clock is ahead of the cluster's median",
            rows: rows(skew),
        },
        Family {
            name: "config_mismatches",
            unit: None,
            help: "Settings whose defaults differ between nodes",
            rows: rows(mismatches),
        },
    ]
}
