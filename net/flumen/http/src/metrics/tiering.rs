//! Metrics of tiered storage: the partitions that the node leads, and its use of the store.

use super::{Family, Value};
use flumen_engine::tiering::RequestCounts;
use flumen_engine::tiering::api::TierTotals;
use flumen_node::CoreReport;
use prometheus_client::registry::Unit;
use std::collections::BTreeMap;

pub(super) fn families(cores: &[CoreReport]) -> Vec<Family> {
    let mut topics = BTreeMap::<_, TierTotals>::new();
    cores
        .iter()
        .flat_map(|core| &core.tiers)
        .for_each(|(name, totals)| topics.entry(name).or_default().add(totals));
    let one = |name, unit, help, value: fn(&TierTotals) -> Value| Family {
        name,
        unit,
        help,
        rows: topics
            .iter()
            .map(|(name, totals)| (vec![("topic", String::clone(name))], value(totals)))
            .collect(),
    };
    vec![
        one("tiering_local", Some(Unit::Bytes), "Bytes of a tiered topic on its leaders' drives", |of| {
            Value::Gauge(of.local_bytes)
        }),
        one("tiering_remote", Some(Unit::Bytes), "Bytes in the object store", |of| {
            Value::Gauge(of.remote_bytes)
        }),
        one("tiering_pending", Some(Unit::Bytes), "Bytes that are not uploaded yet", |of| {
            Value::Gauge(of.upload_lag_bytes)
        }),
        one(
            "tiering_upload_lag",
            Some(Unit::Seconds),
            "Time that the oldest record has waited for its upload",
            |of| Value::Seconds(of.upload_lag_ms as f64 / 1e3),
        ),
        one(
            "tiering_partitions_failing_uploads",
            None,
            "Partitions whose last upload or deletion has failed",
            |of| Value::Gauge(of.partitions_failing_uploads),
        ),
        one(
            "tiering_partitions_failing_reads",
            None,
            "Partitions with unreadable objects, or with a failed download in the last minute",
            |of| Value::Gauge(of.partitions_failing_reads),
        ),
    ]
}

pub(super) fn store_families(cores: &[CoreReport]) -> Vec<Family> {
    let shards = || cores.iter().flat_map(|core| &core.store);
    let Some(node) = shards().next() else { return Vec::new() };
    let gauge = |name, help, value| Family::of(name, help, [(Vec::new(), Value::Gauge(value))]);
    let counter = |name, help, value: fn(&RequestCounts) -> u64| {
        Family::of(
            name,
            help,
            node.requests
                .iter()
                .map(|one| (vec![("operation", one.operation.to_owned())], Value::Counter(value(one)))),
        )
    };
    let purges = shards().map(|shard| shard.failing_purges.len() as u64).sum();
    vec![
        gauge(
            "tiering_store_reachable",
            "1 while the node reaches the object store",
            node.is_reachable.into(),
        ),
        gauge(
            "tiering_purges_failing",
            "Deleted topics whose objects the controller fails to delete",
            purges,
        ),
        counter("tiering_requests", "Requests to object stores", |one| one.requests),
        counter("tiering_request_failures", "Requests to object stores that have failed", |one| one.failures),
        counter("tiering_transferred_bytes", "Bytes of objects that were read or written", |one| one.bytes),
    ]
}
