//! The figures as Prometheus reads them. One list of families: names, labels and units stand here and in docs/metrics.md,
//! and a test compares the two. Pure: reports in, text out.

mod cluster;
mod process;

use super::lag::Lag;
use flumen_engine::HoldReason;
use flumen_engine::metrics::{BUCKETS, Counts, LatencyHistogram, Stage};
use flumen_node::{CoreReport, ShardReport};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{
    DescriptorEncoder, EncodeMetric, MetricEncoder, NoLabelSet, prometheus_text,
};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::{Registry, Unit};
use std::fmt;

pub(super) use process::{Process, Usage};
/// What [`text`] is.
pub(super) use prometheus_text::CONTENT_TYPE;

type Labels = Vec<(&'static str, String)>;

/// One sample, or the samples of one histogram.
#[derive(Debug)]
enum Value {
    Counter(u64),
    Gauge(u64),
    Seconds(f64),
    /// Seconds that only become more.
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

/// Everything of one name.
#[derive(Debug)]
struct Family {
    name: &'static str,
    unit: Option<Unit>,
    help: &'static str,
    rows: Vec<(Labels, Value)>,
}

#[derive(Debug)]
struct Families(Vec<Family>);

impl Collector for Families {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        for family in &self.0 {
            // Nothing to show yet, such as an error.
            let Some((_, first)) = family.rows.first() else { continue };
            let (unit, kind) = (family.unit.as_ref(), first.metric_type());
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

/// All figures of a node that runs this release in such a process.
pub(super) fn text(build: Build, usage: &Usage, cores: &[CoreReport], lags: &[Lag]) -> String {
    let mut families = of_node(build, cores);
    families.extend(of_clients(cores));
    families.extend(of_groups(cores, lags));
    families.extend(of_shards(cores));
    families.extend(of_retention(cores));
    families.extend(cluster::families(cores));
    families.extend(cluster::agreement(cores));
    let mut registry = Registry::default();
    registry.register_collector(Box::new(Families(process::families(usage))));
    registry.sub_registry_with_prefix("flumen").register_collector(Box::new(Families(families)));
    let mut text = String::new();
    prometheus_text::encode(&mut text, &registry).expect("a string takes everything");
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
            help: "The release and its commit, as labels",
            rows: vec![build],
        },
        Family {
            name: "connections",
            unit: None,
            help: "Open connections of clients",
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
    // The native protocol's stages are not told apart.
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
            help: "From the read that completed an append's request until it was as durable as it was asked to be",
            rows: each(|counts| Value::Histogram(Box::new(counts.appends))),
        },
        Family {
            name: "append_stage_duration",
            unit: Some(Unit::Seconds),
            help: "The same by stages: until its place in the log was fixed, until it was durable, until it was answered",
            rows: stages,
        },
        Family {
            name: "connections_refused",
            unit: None,
            help: "Connections that were turned away at the door",
            rows: each(|counts| Value::Counter(counts.refused_connections)),
        },
        Family {
            name: "received",
            unit: Some(Unit::Bytes),
            help: "Bytes that clients sent",
            rows: each(|counts| Value::Counter(counts.received_bytes)),
        },
        Family {
            name: "sent",
            unit: Some(Unit::Bytes),
            help: "Bytes that clients were sent",
            rows: each(|counts| Value::Counter(counts.sent_bytes)),
        },
        Family { name: "errors", unit: None, help: "Errors that were answered", rows: errors.collect() },
        Family {
            name: "connections_ended",
            unit: None,
            help: "Connections that the node ended because of what the client did",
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
            help: "Records that a group has not committed, of all partitions that it reads",
            rows: each(|lag| Value::Gauge(lag.records)),
        },
        Family {
            name: "group_lag",
            unit: Some(Unit::Seconds),
            help: "For how long the oldest record that a group has not committed has been there",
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
        each(
            "partitions",
            None,
            "Partitions of a shard",
            |shard| Value::Gauge(shard.partitions.len() as u64),
        ),
        each("partitions_damaged", None, "Partitions whose replica here is known to be damaged", |shard| {
            Value::Gauge(shard.partitions_corrupt as u64)
        }),
        each("disk_full", None, "1 while a shard refuses records for want of space", |shard| {
            Value::Gauge(u64::from(shard.is_full))
        }),
        each("cached", bytes(), "Records in memory", |shard| Value::Gauge(shard.log.cached_bytes as u64)),
        each("journal_writes", None, "Durable writes of the journal", |shard| {
            Value::Counter(shard.journal.writes)
        }),
        each("journal_appends", None, "Appends that these writes made durable", |shard| {
            Value::Counter(shard.journal.appends)
        }),
        each("journal_written", bytes(), "Bytes that the journal wrote", |shard| {
            Value::Counter(shard.journal.bytes)
        }),
        each("journal_padding", bytes(), "Bytes of these that only filled a block", |shard| {
            Value::Counter(shard.journal.padding)
        }),
        Family {
            name: "journal_files",
            unit: None,
            help: "Journal files that are still needed, and that may be written over",
            rows: journal_files.collect(),
        },
        each("journal_files_freed", None, "Journal files that checkpoints freed", |shard| {
            Value::Counter(shard.log.files_freed)
        }),
        each("checkpoints", None, "Checkpoints written", |shard| Value::Counter(shard.log.checkpoints)),
        each("spread", bytes(), "Bytes written to segments", |shard| {
            Value::Counter(shard.log.segment_flush_bytes)
        }),
        each("written_once", bytes(), "Bytes written to segments and not to the journal", |shard| {
            Value::Counter(shard.log.bypass_bytes)
        }),
        each("segments_sealed", None, "Segments that were closed", |shard| {
            Value::Counter(shard.log.segments_rolled)
        }),
        each("segments_deleted", None, "Segments that retention or a trim deleted", |shard| {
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
            help: "Bytes of partitions led here whose deletion by retention is held back",
            rows: held.collect(),
        },
        Family {
            name: "partitions_with_future_timestamps",
            unit: None,
            help: "Partitions led here with a record stamped more than an hour ahead",
            rows: future.collect(),
        },
    ]
}

fn shards(cores: &[CoreReport]) -> impl Iterator<Item = &ShardReport> {
    cores.iter().flat_map(|core| &core.shards)
}

#[cfg(test)]
mod tests;
