//! Metrics of the state that clients can grow up to a limit.

use super::{Family, Value};
use flumen_node::CoreReport;

pub(super) fn families(cores: &[CoreReport]) -> [Family; 4] {
    let shards = || cores.iter().flat_map(|core| &core.shards);
    let limits = || cores.iter().flat_map(|core| &core.coordinator_limits);
    let row = |label, name: String, value| (vec![(label, name)], Value::Gauge(value));
    [
        Family::of(
            "producer_states",
            "Producer states, one for each producer in each partition replica",
            shards().map(|of| row("shard", of.shard.0.to_string(), of.producer_states as u64)),
        ),
        Family::of(
            "producer_evictions",
            "Producers that were evicted although they might still have retried",
            shards().map(|of| (vec![("shard", of.shard.0.to_string())], Value::Counter(of.early_evictions))),
        ),
        Family::of(
            "coordinator_usage",
            "Use of a limit of the coordinator",
            limits().map(|of| row("limit", of.name.to_owned(), of.used)),
        ),
        Family::of(
            "coordinator_limit",
            "A limit of the coordinator",
            limits().map(|of| row("limit", of.name.to_owned(), of.max)),
        ),
    ]
}
