//! Mirror metrics. Only the controller has them.

use super::{Family, Value};
use flumen_mirror::api::{MirrorStatus, State};
use flumen_node::CoreReport;
use prometheus_client::registry::Unit;

pub(super) fn families(cores: &[CoreReport]) -> Vec<Family> {
    let mirrors = || {
        cores.iter().flat_map(|core| &core.mirrors).filter(|mirror| mirror.progress.state != State::Promoted)
    };
    let one = |name, unit, help, value: fn(&MirrorStatus) -> Option<Value>| Family {
        name,
        unit,
        help,
        rows: mirrors()
            .filter_map(|mirror| Some((vec![("mirror", mirror.name.clone())], value(mirror)?)))
            .collect(),
    };
    vec![
        one("mirror_records", None, "Records in the mirror's unpromoted topics", |of| {
            Some(Value::Gauge(of.progress.records))
        }),
        one("mirror_lag_records", None, "Records of the source that are not copied yet", |of| {
            of.progress.lag_records.map(Value::Gauge)
        }),
        one("mirror_lag", Some(Unit::Seconds), "Time since the copy was last complete", |of| {
            Some(Value::Seconds(of.progress.lag_ms as f64 / 1e3))
        }),
        one("mirror_time_left", Some(Unit::Seconds), "Estimated time until the lag is 0", |of| {
            of.seconds_left.map(Value::Gauge)
        }),
        one("mirror_partitions_stopped", None, "Partitions that cannot continue", |of| {
            Some(Value::Gauge(of.progress.partitions_stopped))
        }),
        one("mirror_errors", None, "Current failures to follow topics, settings or offsets", |of| {
            Some(Value::Gauge(of.errors))
        }),
        one("mirror_paused", None, "1 while the mirror is paused", |of| {
            Some(Value::Gauge((of.progress.state == State::Paused).into()))
        }),
        one("mirror_promotable", None, "1 while nothing blocks its promotion", |of| {
            Some(Value::Gauge(of.blockers.is_empty().into()))
        }),
        // A promoted mirror still watches its source.
        Family::of(
            "mirror_warnings",
            "Warnings in the mirror's status",
            cores.iter().flat_map(|core| &core.mirrors).map(|mirror| {
                (vec![("mirror", mirror.name.clone())], Value::Gauge(mirror.warnings.len() as u64))
            }),
        ),
    ]
}
