//! The metrics of the stall recorder.

use super::{Family, Value, shards};
use flumen_engine::stalls::{StallCounts, StallStage};
use flumen_node::CoreReport;
use prometheus_client::registry::Unit;

pub(super) fn families(cores: &[CoreReport]) -> [Family; 2] {
    let by_stage = |name, unit, help, value: fn(&StallCounts, usize) -> Value| {
        let rows = shards(cores).flat_map(|shard| {
            StallStage::ALL.map(|stage| {
                (
                    vec![("shard", shard.shard.to_string()), ("stage", stage.name().to_owned())],
                    value(&shard.stalls, stage as usize),
                )
            })
        });
        Family { name, unit, help, rows: rows.collect() }
    };
    [
        by_stage("stalls", None, "Slow acknowledgements, by their longest stage", |of, stage| {
            Value::Counter(of.stalls[stage])
        }),
        by_stage(
            "stalled",
            Some(Unit::Seconds),
            "Time that slow acknowledgements spent in each stage",
            |of, stage| Value::SecondsCounter(of.times[stage].as_secs_f64()),
        ),
    ]
}
