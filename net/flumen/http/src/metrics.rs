//! The Prometheus exposition of the cores' reports. Metric names, labels and units are defined here and
//! documented in docs/reference/metrics.md; a test compares the two. No I/O.

mod cluster;
mod compaction;
mod limits;
mod load;
mod mirrors;
mod process;
mod security;
mod stalls;
mod tiering;
mod topics;
mod transactions;

use super::lag::Lag;
use flumen_engine::HoldReason;
use flumen_engine::metrics::{Counts, Stage};
use flumen_model::node::latency::{BUCKETS, LatencyHistogram};
use flumen_node::{CoreReport, ShardReport};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{
    DescriptorEncoder, EncodeMetric, MetricEncoder, NoLabelSet, prometheus_text,
};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::{Registry, Unit};
use std::fmt;

pub(super) use process::{Process, Usage};
/// The content type of [`text`].
pub(super) use prometheus_text::CONTENT_TYPE;
pub(super) use security::SecurityReport;

type Labels = Vec<(&'static str, String)>;

/// One sample, or the samples of one histogram.
#[derive(Clone, Debug)]
enum Value {
    Counter(u64),
    Gauge(u64),
    Seconds(f64),
    /// A counter of seconds.
    SecondsCounter(f64),
    Histogram(Box<LatencyHistogram>),
}

impl EncodeMetric for Value {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        match self {
            Value::Counter(count) => encoder.encode_counter::<NoLabelSet, _, u64>(count, None),
            Value::Gauge(value) => encoder.encode_gauge(value),
            Value::Seconds(value) => encoder.encode_gauge(value),
            Value::SecondsCounter(value) => encoder.encode_counter::<NoLabelSet, _, u64>(value, None),
            Value::Histogram(times) => {
                let bound =
                    |bucket| LatencyHistogram::bound_us(bucket).map_or(f64::INFINITY, |us| us as f64 / 1e6);
                let buckets: Vec<(f64, u64)> =
                    (0..BUCKETS).map(|bucket| (bound(bucket), times.buckets[bucket])).collect();
                let count = times.buckets.iter().sum();
                encoder.encode_histogram::<NoLabelSet>(times.sum_ns as f64 / 1e9, count, &buckets, None)
            }
        }
    }

    fn metric_type(&self) -> MetricType {
        match self {
            Value::Counter(_) | Value::SecondsCounter(_) => MetricType::Counter,
            Value::Gauge(_) | Value::Seconds(_) => MetricType::Gauge,
            Value::Histogram(_) => MetricType::Histogram,
        }
    }
}

/// A metric family: all samples with one name.
#[derive(Debug)]
struct Family {
    name: &'static str,
    unit: Option<Unit>,
    help: &'static str,
    rows: Vec<(Labels, Value)>,
}

impl Family {
    /// A family whose name includes its unit.
    fn of(name: &'static str, help: &'static str, rows: impl IntoIterator<Item = (Labels, Value)>) -> Family {
        Family { name, unit: None, help, rows: rows.into_iter().collect() }
    }
}

#[derive(Debug)]
struct Families(Vec<Family>);

impl Collector for Families {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        for family in &self.0 {
            // A family without samples is omitted, such as errors before the first one.
            let Some((_, first)) = family.rows.first() else { continue };
            let unit = family.unit.as_ref();
            let kind = first.metric_type();
            let mut metric = encoder.encode_descriptor(family.name, family.help, unit, kind)?;
            for (labels, value) in &family.rows {
                value.encode(metric.encode_family(labels)?)?;
            }
        }
        Ok(())
    }
}

/// The identity of this binary.
#[derive(Clone, Copy)]
pub(super) struct Build {
    pub(super) version: &'static str,
    pub(super) commit: &'static str,
}

/// Renders all metrics of a node.
pub(super) fn text(
    build: Build,
    usage: &Usage,
    cores: &[CoreReport],
    lags: &[Lag],
    security: Option<&SecurityReport<'_>>,
) -> String {
    let mut families = of_node(build, cores);
    families.extend(of_clients(cores));
    families.extend(of_groups(cores, lags));
    families.extend(topics::families(cores, lags));
    families.extend(load::families(cores));
    families.extend(of_shards(cores));
    families.extend(of_retention(cores));
    families.extend(compaction::families(cores));
    families.extend(stalls::families(cores));
    families.extend(transactions::families(cores));
    families.extend(mirrors::families(cores));
    families.extend(tiering::families(cores));
    families.extend(tiering::store_families(cores));
    families.extend(limits::families(cores));
    families.extend(cluster::families(cores));
    families.extend(cluster::agreement(cores));
    families.extend(security.into_iter().flat_map(security::families));
    let mut registry = Registry::default();
    registry.register_collector(Box::new(Families(process::families(usage))));
    registry.sub_registry_with_prefix("flumen").register_collector(Box::new(Families(families)));
    let mut text = String::new();
    prometheus_text::encode(&mut text, &registry).expect("writing to a string cannot fail");
    text
}

fn of_node(Build { version, commit }: Build, cores: &[CoreReport]) -> Vec<Family> {
    let build = (vec![("version", version.to_owned()), ("commit", commit.to_owned())], Value::Gauge(1));
    let connections = cores.iter().map(|core| core.connections).max();
    let connections = connections.map(|count| (Labels::new(), Value::Gauge(count as u64)));
    vec![
        Family {
            name: "build_info",
            unit: None,
            help: "The version and commit, as labels",
            rows: vec![build],
        },
        Family {
            name: "connections",
            unit: None,
            help: "Open client connections",
            rows: connections.into_iter().collect(),
        },
    ]
}

fn of_clients(cores: &[CoreReport]) -> Vec<Family> {
    let mut protocols = [("native", Counts::default()), ("kafka", Counts::default())];
    for shard in shards(cores) {
        protocols[0].1.add(&shard.native);
        protocols[1].1.add(&shard.kafka);
    }
    let protocol = |name: &str| ("protocol", name.to_owned());
    let each = |value: fn(&Counts) -> Value| -> Vec<(Labels, Value)> {
        match cores.is_empty() {
            true => Vec::new(),
            false => protocols.iter().map(|(name, counts)| (vec![protocol(name)], value(counts))).collect(),
        }
    };
    // Stages are measured only for the Kafka protocol.
    let stages = Stage::ALL.iter().map(|&(stage, name)| {
        let times = protocols[1].1.stages[stage as usize];
        (vec![protocol("kafka"), ("stage", name.to_owned())], Value::Histogram(Box::new(times)))
    });
    let stages = if cores.is_empty() { Vec::new() } else { stages.collect() };
    let errors = protocols.iter().flat_map(|(name, counts)| {
        let row = move |(code, count): (&flumen_model::Code, &u64)| {
            (vec![protocol(name), ("code", format!("{code:?}"))], Value::Counter(*count))
        };
        counts.errors.iter().map(row)
    });
    let ended = protocols.iter().flat_map(|(name, counts)| {
        counts.closed.iter().map(move |((software, code), count)| {
            let labels = vec![protocol(name), ("software", software.clone()), ("code", format!("{code:?}"))];
            (labels, Value::Counter(*count))
        })
    });
    vec![
        Family {
            name: "append_duration",
            unit: Some(Unit::Seconds),
            help: "Produce latency: from reading the end of a request until its records are as durable \
                 as requested",
            rows: each(|counts| Value::Histogram(Box::new(counts.appends))),
        },
        Family {
            name: "append_stage_duration",
            unit: Some(Unit::Seconds),
            help: "Produce latency by stage: until offsets are assigned, until the records are durable, \
                 until the response is sent",
            rows: stages,
        },
        Family {
            name: "connections_refused",
            unit: None,
            help: "Connections refused by the listener",
            rows: each(|counts| Value::Counter(counts.refused_connections)),
        },
        Family {
            name: "received",
            unit: Some(Unit::Bytes),
            help: "Bytes received from clients",
            rows: each(|counts| Value::Counter(counts.received_bytes)),
        },
        Family {
            name: "sent",
            unit: Some(Unit::Bytes),
            help: "Bytes sent to clients",
            rows: each(|counts| Value::Counter(counts.sent_bytes)),
        },
        Family { name: "errors", unit: None, help: "Error responses", rows: errors.collect() },
        Family {
            name: "connections_ended",
            unit: None,
            help: "Connections that the node closed because of a client error",
            rows: ended.collect(),
        },
    ]
}

fn of_groups(cores: &[CoreReport], lags: &[Lag]) -> Vec<Family> {
    let count = cores.iter().map(|core| core.groups_count).max();
    let count = count.map(|count| (Labels::new(), Value::Gauge(count as u64)));
    let each = |value: fn(&Lag) -> Value| -> Vec<(Labels, Value)> {
        lags.iter().map(|lag| (vec![("group", lag.group.clone())], value(lag))).collect()
    };
    vec![
        Family {
            name: "groups",
            unit: None,
            help: "Consumer groups and subscriptions",
            rows: count.into_iter().collect(),
        },
        Family {
            name: "group_lag",
            unit: Some(Unit::Other("records".to_owned())),
            help: "Consumer group lag in records, summed over the partitions that the group consumes",
            rows: each(|lag| Value::Gauge(lag.records)),
        },
        Family {
            name: "group_lag",
            unit: Some(Unit::Seconds),
            help: "Age of the oldest record after a consumer group's committed offsets",
            rows: each(|lag| Value::Seconds(lag.time.as_secs_f64())),
        },
        Family {
            name: "group_lag_unknown_partitions",
            unit: None,
            help: "Partitions that a group's lag leaves out because their leader did not respond",
            rows: each(|lag| Value::Gauge(lag.unknown_partitions as u64)),
        },
    ]
}

fn of_shards(cores: &[CoreReport]) -> Vec<Family> {
    let each = |name, unit, help, value: fn(&ShardReport) -> Value| {
        let rows = shards(cores).map(|shard| (vec![("shard", shard.shard.to_string())], value(shard)));
        Family { name, unit, help, rows: rows.collect() }
    };
    let bytes = || Some(Unit::Bytes);
    let journal_files = shards(cores).flat_map(|shard| {
        [("live", shard.journal_files_live), ("free", shard.journal_files_free)].map(|(state, files)| {
            let labels = vec![("shard", shard.shard.to_string()), ("state", state.to_owned())];
            (labels, Value::Gauge(files as u64))
        })
    });
    vec![
        each("partitions", None, "Partition replicas on a shard", |shard| {
            Value::Gauge(shard.partitions.len() as u64)
        }),
        each(
            "partitions_corrupt",
            None,
            "Partitions whose replica on this node is known to be corrupt",
            |shard| Value::Gauge(shard.partitions_corrupt as u64),
        ),
        each("disk_full", None, "1 while a shard rejects records because the disk is full", |shard| {
            Value::Gauge(u64::from(shard.is_full))
        }),
        each("cached", bytes(), "Bytes of records in the cache", |shard| {
            Value::Gauge(shard.log.cached_bytes as u64)
        }),
        each("journal_writes", None, "Durable writes to the journal", |shard| {
            Value::Counter(shard.journal.writes)
        }),
        each("journal_appends", None, "Appends made durable by journal writes", |shard| {
            Value::Counter(shard.journal.appends)
        }),
        each("journal_written", bytes(), "Bytes written to the journal", |shard| {
            Value::Counter(shard.journal.bytes)
        }),
        each(
            "journal_padding",
            bytes(),
            "Bytes written to the journal as padding to a block boundary",
            |shard| Value::Counter(shard.journal.padding),
        ),
        Family {
            name: "journal_files",
            unit: None,
            help: "Journal files that are in use (live) or can be reused (free)",
            rows: journal_files.collect(),
        },
        each("journal_files_freed", None, "Journal files freed by checkpoints", |shard| {
            Value::Counter(shard.log.files_freed)
        }),
        each("checkpoints", None, "Checkpoints written", |shard| Value::Counter(shard.log.checkpoints)),
        each("segment_flush", bytes(), "Bytes flushed to segments", |shard| {
            Value::Counter(shard.log.segment_flush_bytes)
        }),
        each(
            "journal_bypass",
            bytes(),
            "Bytes that bypassed the journal and were written only to segments",
            |shard| Value::Counter(shard.log.bypass_bytes),
        ),
        each("segments_sealed", None, "Segments rolled", |shard| Value::Counter(shard.log.segments_rolled)),
        each("segments_deleted", None, "Segments deleted by retention or a trim", |shard| {
            Value::Counter(shard.log.segments_deleted)
        }),
    ]
}

fn of_retention(cores: &[CoreReport]) -> Vec<Family> {
    let held = shards(cores).flat_map(|shard| {
        HoldReason::ALL.map(|reason| {
            let labels = vec![("shard", shard.shard.to_string()), ("reason", reason.name().to_owned())];
            (labels, Value::Gauge(shard.retention.held_bytes.get(&reason).copied().unwrap_or(0)))
        })
    });
    let future = shards(cores).map(|shard| {
        (
            vec![("shard", shard.shard.to_string())],
            Value::Gauge(shard.retention.future_timestamp_partitions as u64),
        )
    });
    vec![
        Family {
            name: "retention_held",
            unit: Some(Unit::Bytes),
            help: "Bytes whose deletion by retention is held back, in partitions that this node leads",
            rows: held.collect(),
        },
        Family {
            name: "partitions_with_future_timestamps",
            unit: None,
            help: "Partitions that this node leads with a record timestamp more than an hour in the future",
            rows: future.collect(),
        },
    ]
}

fn shards(cores: &[CoreReport]) -> impl Iterator<Item = &ShardReport> {
    cores.iter().flat_map(|core| &core.shards)
}

#[cfg(test)]
mod tests;
