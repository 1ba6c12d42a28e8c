//! What a shard reports to operators: its load and latencies, and the traffic of its topics and clients.
//! Counters are cumulative, and the reader derives rates. The serialized names are part of the native
//! protocol.

mod clients;
mod disk_trend;

pub use clients::{Client, ClientTraffic};
pub(crate) use disk_trend::DiskTrend;

use crate::health::StatusCounts;
use bytes::Bytes;
use flumen_model::batch::{BatchView, Batches};
use flumen_model::node::latency::LatencyHistogram;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// One line of a response to an Activity request.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ActivityEntry {
    /// The first line.
    Shard(Box<ShardActivity>),
    /// A topic.
    Topic(TopicActivity),
    /// A connection.
    Client(ClientActivity),
}

/// Counts of record batches, in their stored size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Traffic {
    /// Bytes produced.
    pub bytes_in: u64,
    /// Records produced.
    pub records_in: u64,
    /// Bytes sent to consumers.
    pub bytes_out: u64,
    /// Records sent to consumers.
    pub records_out: u64,
    /// Failed appends and reads.
    pub errors: u64,
}

impl Traffic {
    /// One error.
    pub const ERROR: Traffic =
        Traffic { bytes_in: 0, records_in: 0, bytes_out: 0, records_out: 0, errors: 1 };

    #[inline]
    pub(crate) fn produced(batch: &[u8]) -> Traffic {
        let records_in = BatchView::parse(batch).map_or(0, |batch| batch.record_count().into());
        Traffic { bytes_in: batch.len() as u64, records_in, ..Traffic::default() }
    }

    /// Runs of batches that are sent to a consumer.
    pub fn fetched(runs: &[Bytes]) -> Traffic {
        let batches = runs.iter().flat_map(|run| Batches::new(run)).filter(|batch| !batch.is_control());
        Traffic::acquired(runs, batches.map(|batch| u64::from(batch.record_count())).sum())
    }

    /// Runs of batches, of which a worker gets some records.
    pub fn acquired(runs: &[Bytes], records: u64) -> Traffic {
        Traffic {
            bytes_out: runs.iter().map(|run| run.len() as u64).sum(),
            records_out: records,
            ..Traffic::default()
        }
    }

    /// Combines each count with that of another value.
    #[inline]
    pub fn zip(self, other: Traffic, combine: impl Fn(u64, u64) -> u64) -> Traffic {
        Traffic {
            bytes_in: combine(self.bytes_in, other.bytes_in),
            records_in: combine(self.records_in, other.records_in),
            bytes_out: combine(self.bytes_out, other.bytes_out),
            records_out: combine(self.records_out, other.records_out),
            errors: combine(self.errors, other.errors),
        }
    }
}

impl std::ops::AddAssign for Traffic {
    #[inline]
    fn add_assign(&mut self, more: Traffic) {
        *self = self.zip(more, u64::wrapping_add);
    }
}

/// The latencies of the batches that a shard leads, and of its journal.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Latencies {
    /// From the request until the ack: the sum of the next three.
    #[serde(with = "histogram")]
    pub ack: LatencyHistogram,
    /// Until the batch has its offset.
    #[serde(with = "histogram")]
    pub queueing: LatencyHistogram,
    /// From the assignment of the batch's offset until it is durable on the leader.
    #[serde(with = "histogram")]
    pub disk: LatencyHistogram,
    /// The remaining wait for a quorum.
    #[serde(with = "histogram")]
    pub followers: LatencyHistogram,
    /// One durable write of the journal, as leader or follower.
    #[serde(with = "histogram")]
    pub journal: LatencyHistogram,
}

/// The load of a shard.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ShardActivity {
    /// When it started, which resets all counters, in milliseconds since the Unix epoch.
    pub started_ms: i64,
    /// The monotonic time since then.
    pub uptime_us: u64,
    /// The CPU time of its core.
    pub cpu_us: Option<u64>,
    /// The sum over all topics, including deleted ones.
    pub traffic: Traffic,
    /// Its latencies.
    pub latencies: Latencies,
    /// Its filesystem, once that was checked.
    pub disk: Option<DiskSpace>,
    /// The data directory that holds the shard.
    pub directory: String,
    /// The elections that its replicas have won, except their first.
    pub elections: u64,
    /// The live settings, by key.
    pub settings: BTreeMap<String, EffectiveSetting>,
}

/// The space of a filesystem.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct DiskSpace {
    /// Its size.
    pub total_bytes: u64,
    /// The free part.
    pub free_bytes: u64,
    /// The time until the node rejects records; `None` unless the free space shrinks.
    pub full_in_seconds: Option<u64>,
}

/// The value of a live setting on one node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct EffectiveSetting {
    /// The value, without a unit.
    pub value: String,
    /// `node` or `cluster` for an override, and otherwise `local`.
    pub source: String,
}

/// A shard's part of a topic.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TopicActivity {
    /// The topic's name.
    pub name: String,
    /// Its creation time, which tells it from a deleted topic of that name.
    pub created_ms: i64,
    /// The number of its partitions in the cluster.
    pub partitions: usize,
    /// The partitions that are served here.
    pub available: usize,
    /// The statuses of the topic's partitions here.
    pub statuses: StatusCounts,
    /// The size of the topic's partitions here.
    pub bytes: u64,
    /// The offsets from their log starts to their high watermarks.
    pub records: u64,
    /// The size of all replicas here.
    pub disk_bytes: u64,
    /// What was appended by leaders here, and sent to clients that are connected here.
    pub traffic: Traffic,
    /// The depth of the served partitions, if it is a queue.
    pub queue: Option<QueueDepth>,
}

impl TopicActivity {
    /// Adds another shard's part.
    pub fn add(&mut self, other: &TopicActivity) {
        self.partitions = self.partitions.max(other.partitions);
        self.available += other.available;
        self.statuses.merge(&other.statuses);
        self.bytes += other.bytes;
        self.records += other.records;
        self.disk_bytes += other.disk_bytes;
        self.traffic += other.traffic;
        other.queue.iter().for_each(|depth| self.queue.get_or_insert_default().add(depth));
    }
}

/// The unacknowledged records of a queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct QueueDepth {
    /// Available to workers.
    pub ready: u64,
    /// Held by workers.
    pub acquired: u64,
    /// Waiting for their next delivery.
    pub waiting: u64,
    /// Waiting to be written to the dead-letter topic.
    pub dead: u64,
    /// Waiting for an earlier job with their key.
    pub blocked: u64,
    /// Waiting for their due time. They are no backlog.
    pub scheduled: u64,
    /// The age of the oldest that is due.
    pub oldest_age_ms: u64,
}

impl QueueDepth {
    pub(crate) fn add(&mut self, other: &QueueDepth) {
        self.ready += other.ready;
        self.acquired += other.acquired;
        self.waiting += other.waiting;
        self.dead += other.dead;
        self.blocked += other.blocked;
        self.scheduled += other.scheduled;
        self.oldest_age_ms = self.oldest_age_ms.max(other.oldest_age_ms);
    }
}

/// How a client identifies itself.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ClientIdentity {
    /// The id that it chose.
    pub client_id: String,
    /// Its principal.
    pub principal: String,
    /// `kafka` or `native`.
    pub protocol: String,
    /// The name and version of its library, if it sent them.
    pub software: String,
}

/// One connection.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ClientActivity {
    /// The client.
    pub identity: ClientIdentity,
    /// Its address.
    pub address: SocketAddr,
    /// The age of the connection.
    pub age_us: u64,
    /// All of its traffic, including batches that were then refused.
    pub traffic: Traffic,
    /// The topics to which it has recently sent records.
    pub produces: Vec<String>,
    /// The topics from which it has recently received records.
    pub consumes: Vec<String>,
}

/// A histogram as its buckets and its sum.
mod histogram {
    use super::*;

    pub(super) fn serialize<S: serde::Serializer>(
        times: &LatencyHistogram,
        out: S,
    ) -> Result<S::Ok, S::Error> {
        (&times.buckets[..], times.sum_ns).serialize(out)
    }

    pub(super) fn deserialize<'a, D: serde::Deserializer<'a>>(from: D) -> Result<LatencyHistogram, D::Error> {
        let (buckets, sum_ns) = <(Vec<u64>, u64)>::deserialize(from)?;
        Ok(LatencyHistogram {
            buckets: buckets.try_into().map_err(|_| serde::de::Error::custom("wrong number of buckets"))?,
            sum_ns,
        })
    }
}
