//! How the node stands in its cluster. Nothing of one that is alone.

use super::{Family, Labels, Value};
use flumen_engine::Behind;
use flumen_node::{CoreReport, ShardReport, ShardStanding};

pub(super) fn families(cores: &[CoreReport]) -> Vec<Family> {
    let shards = || {
        let all = super::shards(cores);
        all.filter_map(|shard: &ShardReport| Some((shard.shard.to_string(), shard.standing.as_ref()?)))
    };
    let each = |name, help, value: fn(&ShardStanding) -> usize| {
        let rows =
            shards().map(|(shard, standing)| (vec![("shard", shard)], Value::Gauge(value(standing) as u64)));
        Family { name, unit: None, help, rows: rows.collect() }
    };
    let behind = |name, help, value: fn(&Behind) -> u64| {
        let rows = shards().flat_map(|(shard, standing)| {
            standing.behind.iter().map(move |(node, behind)| {
                let labels: Labels = vec![("shard", shard.clone()), ("node", node.to_string())];
                (labels, Value::Gauge(value(behind)))
            })
        });
        Family { name, unit: None, help, rows: rows.collect() }
    };
    let controls = shards().filter_map(|(_, standing)| standing.controls);
    vec![
        each("partitions_led", "Partitions that this node leads", |standing| standing.leads),
        each("partitions_without_leader", "Partitions with a replica here that nobody leads", |standing| {
            standing.leaderless
        }),
        behind(
            "replicas_behind",
            "Replicas on another node that lack committed records of partitions that are led here",
            |behind| behind.replicas as u64,
        ),
        behind(
            "replica_lag_entries",
            "The most committed entries that one of these replicas lacks",
            |behind| behind.entries_max,
        ),
        Family {
            name: "controller",
            unit: None,
            help: "1 on the node that makes changes of the metadata",
            rows: controls.map(|controls| (Labels::new(), Value::Gauge(controls.into()))).collect(),
        },
    ]
}
