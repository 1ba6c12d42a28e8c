//! The rates and percentiles between two samples. The serialized names are those of `flumen top --json`. No
//! I/O.

use super::{CLIENT_ID, NodeSample, Sample, ShardSample};
use flumen_engine::activity::{ClientIdentity, DiskSpace, Latencies, QueueDepth, TopicActivity, Traffic};
use flumen_engine::health::{PartitionStatus, StatusCounts};
use flumen_model::node::latency::LatencyHistogram;
use serde::Serialize;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// The load of a cluster. Topics and clients are sorted by their traffic.
#[derive(Serialize)]
pub struct Overview {
    pub time_ms: i64,
    pub problems: Vec<String>,
    pub per_second: Traffic,
    pub latency: Latency,
    pub nodes: Vec<NodeRow>,
    pub topics: Vec<TopicRow>,
    pub clients: Vec<ClientRow>,
    #[serde(skip)]
    pub settings: Vec<SettingRow>,
}

#[derive(Serialize)]
pub struct NodeRow {
    pub node: u64,
    /// Why the node has no figures.
    pub error: Option<&'static str>,
    pub per_second: Traffic,
    pub disk: Option<DiskSpace>,
    pub latency: Latency,
    pub shards: Vec<ShardRow>,
}

#[derive(Serialize)]
pub struct ShardRow {
    pub cpu_percent: Option<u64>,
    per_second: Traffic,
}

#[derive(Clone, Copy, Serialize)]
pub struct Percentiles {
    p50_us: u64,
    pub p99_us: u64,
}

/// See [`Latencies`].
#[derive(Clone, Copy, Serialize)]
pub struct Latency {
    pub ack: Option<Percentiles>,
    pub queueing: Option<Percentiles>,
    pub disk: Option<Percentiles>,
    pub followers: Option<Percentiles>,
    pub journal: Option<Percentiles>,
    /// The stage of the acks with the highest p99.
    pub slowest: Option<&'static str>,
}

#[derive(Serialize)]
pub struct TopicRow {
    pub name: String,
    partitions: usize,
    pub partitions_unavailable: usize,
    pub status: PartitionStatus,
    partitions_by_status: StatusCounts,
    pub bytes: u64,
    records: u64,
    disk_bytes: u64,
    /// The change of `disk_bytes`, which counts all replicas.
    pub growth_bytes_per_second: i64,
    pub per_second: Traffic,
    queue: Option<QueueDepth>,
}

/// The connections with one identity from one machine.
#[derive(Serialize)]
pub struct ClientRow {
    #[serde(flatten)]
    pub identity: ClientIdentity,
    pub address: String,
    pub connections: u64,
    nodes: BTreeSet<u64>,
    pub per_second: Traffic,
    total: Traffic,
    pub produces: BTreeSet<String>,
    pub consumes: BTreeSet<String>,
}

/// A value of a live setting, and the nodes that have it.
#[derive(Serialize)]
pub struct SettingRow {
    pub key: String,
    pub value: String,
    pub source: String,
    pub nodes: Vec<u64>,
}

/// Two samples of one process of a node. Without an earlier one, both are the same.
struct Interval<'a> {
    node: u64,
    before: &'a NodeSample,
    now: &'a NodeSample,
    micros: u64,
}

impl<'a> Interval<'a> {
    fn of(node: u64, before: &'a Sample, now: &'a Sample) -> Option<Interval<'a>> {
        let load = |sample: &NodeSample| {
            sample.shards.first().map(|shard| (shard.load.started_ms, shard.load.uptime_us))
        };
        let now = now.nodes.get(&node)?;
        let (started, uptime) = load(now)?;
        let before = before
            .nodes
            .get(&node)
            .filter(|before| load(before).is_some_and(|load| load.0 == started))
            .unwrap_or(now);
        Some(Interval { node, before, now, micros: uptime.saturating_sub(load(before)?.1).max(1) })
    }

    fn shards(&self) -> impl Iterator<Item = (&'a ShardSample, &'a ShardSample)> {
        self.before.shards.iter().zip(&self.now.shards)
    }

    /// Rounded up, so that a single error shows.
    fn rate(&self, before: u64, now: u64) -> u64 {
        now.saturating_sub(before).saturating_mul(1_000_000).div_ceil(self.micros)
    }

    fn rates(&self, before: Traffic, now: Traffic) -> Traffic {
        before.zip(now, |before, now| self.rate(before, now))
    }
}

impl Overview {
    /// The nodes that the figures leave out.
    pub fn nodes_missing(&self) -> Vec<u64> {
        self.nodes.iter().filter_map(|node| node.error.map(|_| node.node)).collect()
    }

    pub fn between(before: &Sample, now: &Sample) -> Overview {
        let mut intervals = Vec::new();
        let mut nodes = Vec::new();
        for node in &now.cluster.nodes {
            let interval = Interval::of(node.node, before, now).filter(|_| !node.shards.is_empty());
            nodes.push(NodeRow {
                error: interval.is_none().then_some("does not respond"),
                ..node_row(node.node, interval.as_slice())
            });
            intervals.extend(interval);
        }
        let NodeRow { per_second, latency, .. } = node_row(0, &intervals);
        Overview {
            time_ms: now.time_ms,
            problems: now.cluster.problems().into_iter().map(|problem| problem.text).collect(),
            per_second,
            latency,
            nodes,
            topics: topics(&intervals),
            clients: clients(&intervals),
            settings: settings(&intervals),
        }
    }
}

fn node_row(node: u64, intervals: &[Interval<'_>]) -> NodeRow {
    let mut row = NodeRow {
        node,
        error: None,
        per_second: Traffic::default(),
        disk: None,
        latency: latency(intervals),
        shards: Vec::new(),
    };
    for interval in intervals {
        for (before, now) in interval.shards().map(|(before, now)| (&before.load, &now.load)) {
            let per_second = interval.rates(before.traffic, now.traffic);
            let cpu_percent = before
                .cpu_us
                .zip(now.cpu_us)
                .map(|(before, now)| (interval.rate(before, now) / 10_000).min(100));
            row.per_second += per_second;
            let disks = row.disk.into_iter().chain(now.disk);
            let full_in_seconds = disks.clone().filter_map(|disk| disk.full_in_seconds).min();
            row.disk =
                disks.min_by_key(|disk| disk.free_bytes).map(|disk| DiskSpace { full_in_seconds, ..disk });
            row.shards.push(ShardRow { cpu_percent, per_second });
        }
    }
    row
}

fn latency(intervals: &[Interval<'_>]) -> Latency {
    let of = |stage: fn(&Latencies) -> &LatencyHistogram| {
        let mut sum = LatencyHistogram::default();
        for (before, now) in intervals.iter().flat_map(Interval::shards) {
            sum.add(&stage(&now.load.latencies).since(stage(&before.load.latencies)));
        }
        Some(Percentiles { p50_us: sum.quantile_us(0.5)?, p99_us: sum.quantile_us(0.99)? })
    };
    let queueing = of(|all| &all.queueing);
    let disk = of(|all| &all.disk);
    let followers = of(|all| &all.followers);
    let stages = [(queueing, "queueing"), (disk, "disk"), (followers, "followers")];
    let slowest = stages
        .into_iter()
        .filter_map(|(times, name)| Some((times?.p99_us, name)))
        .max()
        .map(|(_, name)| name);
    Latency { ack: of(|all| &all.ack), queueing, disk, followers, journal: of(|all| &all.journal), slowest }
}

/// A partition that no sample includes is unavailable.
fn topics(intervals: &[Interval<'_>]) -> Vec<TopicRow> {
    let mut sums: BTreeMap<&String, (TopicActivity, i64)> = BTreeMap::new();
    for interval in intervals {
        for (before, now) in interval.shards() {
            for (name, topic) in &now.topics {
                let earlier =
                    before.topics.get(name).filter(|earlier| earlier.created_ms == topic.created_ms);
                let (traffic, bytes) =
                    earlier.map(|earlier| (earlier.traffic, earlier.disk_bytes)).unwrap_or_default();
                let (sum, growth) = sums.entry(name).or_default();
                sum.add(&TopicActivity {
                    traffic: interval.rates(traffic, topic.traffic),
                    name: String::new(),
                    statuses: topic.statuses.clone(),
                    ..*topic
                });
                *growth += interval.rate(bytes, topic.disk_bytes) as i64
                    - interval.rate(topic.disk_bytes, bytes) as i64;
            }
        }
    }
    for (sum, _) in sums.values_mut() {
        sum.statuses.add_rest(PartitionStatus::Unknown, sum.available);
        sum.statuses.add_rest(PartitionStatus::Unavailable, sum.partitions);
    }
    let mut rows = Vec::from_iter(sums.into_iter().map(|(name, (sum, growth))| TopicRow {
        name: name.clone(),
        partitions: sum.partitions,
        partitions_unavailable: sum.partitions.saturating_sub(sum.available),
        status: sum.statuses.worst(),
        partitions_by_status: sum.statuses,
        bytes: sum.bytes,
        records: sum.records,
        disk_bytes: sum.disk_bytes,
        growth_bytes_per_second: growth,
        per_second: sum.traffic,
        queue: sum.queue,
    }));
    rows.sort_by_key(|row| Reverse((row.per_second.bytes_in + row.per_second.bytes_out, row.bytes)));
    rows
}

fn clients(intervals: &[Interval<'_>]) -> Vec<ClientRow> {
    let mut rows = BTreeMap::new();
    for interval in intervals {
        for (key, client) in &interval.now.clients {
            let earlier = match interval.before.clients.get(key) {
                _ if client.age_us <= interval.micros => Traffic::default(),
                // An older connection is missing from a sample while it migrates.
                earlier => earlier.unwrap_or(client).traffic,
            };
            if client.identity.client_id == CLIENT_ID && client.traffic == earlier {
                continue;
            }
            let address = client.address.ip().to_canonical();
            let row = rows.entry((&client.identity, address)).or_insert_with(|| ClientRow {
                identity: client.identity.clone(),
                address: address.to_string(),
                connections: 0,
                nodes: BTreeSet::new(),
                per_second: Traffic::default(),
                total: Traffic::default(),
                produces: BTreeSet::new(),
                consumes: BTreeSet::new(),
            });
            row.connections += 1;
            row.nodes.insert(interval.node);
            row.per_second += interval.rates(earlier, client.traffic);
            row.total += client.traffic;
            row.produces.extend(client.produces.iter().cloned());
            row.consumes.extend(client.consumes.iter().cloned());
        }
    }
    let mut rows = Vec::from_iter(rows.into_values());
    rows.sort_by_key(|row| Reverse(row.per_second.bytes_in + row.per_second.bytes_out));
    rows
}

fn settings(intervals: &[Interval<'_>]) -> Vec<SettingRow> {
    let mut nodes: BTreeMap<_, Vec<u64>> = BTreeMap::new();
    for interval in intervals {
        interval.now.shards[0]
            .load
            .settings
            .iter()
            .for_each(|setting| nodes.entry(setting).or_default().push(interval.node));
    }
    Vec::from_iter(nodes.into_iter().map(|((key, setting), nodes)| SettingRow {
        key: key.clone(),
        value: flumen_config::with_unit(key, &setting.value).unwrap_or_else(|_| setting.value.clone()),
        source: setting.source.clone(),
        nodes,
    }))
}
