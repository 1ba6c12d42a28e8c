//! Metrics of tiered storage, for the partitions that the node leads.

use super::{Family, Value};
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
            "Partitions with a failed or corrupt download in the last minute",
            |of| Value::Gauge(of.partitions_failing_reads),
        ),
    ]
}
