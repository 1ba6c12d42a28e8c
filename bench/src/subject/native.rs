//! A node accessed through the native protocol: per-shard connections, topics and counters. It uses raw
//! connections with one batch per request, so that client-side batching and lingering are not measured.

use super::crowd::CrowdTarget;
use super::reading::NativeReader;
use super::target::NativeTarget;
use super::{Clients, Load, Node, Reader};
use crate::drive::Target;
use crate::measure::ServerCounters;
use flumen_client::blocking::RawConnection;
use flumen_client::{Security, Settings};
use flumen_model::error::{Code, Error, Kind, Result};
use flumen_model::{Offset, RaftGroupId, ShardId};
use flumen_wire::{
    CreateTopicRequest, DescribeRequest, MetadataRequest, PartitionMetadata, StatusRequest, TopicMetadata,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

/// Timeout for all partitions of a new topic to become ready.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// The delay between readiness polls.
const RETRY_DELAY: Duration = Duration::from_millis(5);

/// The segment size of a topic with a retention limit, which is a whole number of segments.
const SEGMENT_BYTES: u64 = 16 << 20;

/// The location of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PartitionLocation {
    pub(super) raft_group: RaftGroupId,
    pub(super) shard: ShardId,
    /// Its high watermark at the time of the lookup.
    pub(super) end: Offset,
}

/// A node at an address.
pub struct NativeNode {
    pub(super) address: String,
    /// For new connections.
    pub(super) security: Security,
    /// The topics that the benchmark has not created, and must not write to.
    pub(super) foreign_topics: BTreeSet<String>,
    /// One persistent connection per shard, so that reading the counters costs one round trip.
    inspectors: Mutex<Vec<RawConnection>>,
}

impl NativeNode {
    /// Connects to a running node.
    pub fn connect(address: &str) -> Result<NativeNode> {
        NativeNode::connect_secure(address, &Security::plaintext())
    }

    /// Connects to a running node with TLS and a login.
    pub fn connect_secure(address: &str, security: &Security) -> Result<NativeNode> {
        let dial = |shard| {
            RawConnection::connect_secure(address, Some(ShardId(shard)), &Settings::default(), security)
        };
        let first = dial(0)?;
        let shards = first.hello().shards;
        let mut inspectors = vec![first];
        for shard in 1..shards {
            inspectors.push(dial(shard)?);
        }
        Ok(NativeNode {
            address: address.to_owned(),
            security: security.clone(),
            foreign_topics: BTreeSet::new(),
            inspectors: Mutex::new(inspectors),
        })
    }

    /// A connection to a shard.
    pub(super) fn dial(&self, shard: ShardId) -> Result<RawConnection> {
        RawConnection::connect_secure(&self.address, Some(shard), &Settings::default(), &self.security)
    }

    /// The names of all topics.
    pub(super) fn topic_names(&self) -> Result<BTreeSet<String>> {
        let reply = self.dial(ShardId(0))?.call(&MetadataRequest { topics: Vec::new() })?;
        Ok(reply.topics.into_iter().map(|topic| topic.name).collect())
    }

    /// Returns a topic's partitions once all are ready. Creates the topic if it is missing.
    fn topic(&self, name: &str, load: Option<&Load>) -> Result<Vec<PartitionLocation>> {
        if self.foreign_topics.contains(name) {
            let message = format!(
                "topic {name} exists, and the benchmark would write to it; if an earlier run has left it, run \
                 `flumen topic delete {name}`"
            );
            return Err(Error::new(Code::TopicExists, message));
        }
        let mut connection = self.dial(ShardId(0))?;
        if find(&mut connection, name)?.is_none() {
            let load = load.ok_or_else(|| {
                Error::new(
                    Code::UnknownTopic,
                    format!("topic '{name}' does not exist; write to it before reading"),
                )
            })?;
            let partitions = load.partitions;
            let settings = settings(load);
            connection.call(&CreateTopicRequest { name: name.to_owned(), partitions, settings })?;
        }
        let deadline = Instant::now() + READY_TIMEOUT;
        let topic = loop {
            match find(&mut connection, name)? {
                Some(topic) => break topic,
                None => pause(deadline, name)?,
            }
        };
        self.wait_until_ready(&topic.partitions, name, deadline)
    }

    /// Polls each shard until all of its partitions can be described.
    fn wait_until_ready(
        &self,
        partitions: &[PartitionMetadata],
        name: &str,
        deadline: Instant,
    ) -> Result<Vec<PartitionLocation>> {
        let mut ends: Vec<Option<Offset>> = vec![None; partitions.len()];
        let mut shards: Vec<ShardId> = partitions.iter().map(|partition| partition.shard).collect();
        shards.sort_unstable();
        shards.dedup();
        for shard in shards {
            let mine: Vec<usize> =
                (0..partitions.len()).filter(|at| partitions[*at].shard == shard).collect();
            let groups: Vec<RaftGroupId> = mine.iter().map(|at| partitions[*at].group).collect();
            let mut connection = self.dial(shard)?;
            while mine.iter().any(|at| ends[*at].is_none()) {
                let reply = connection.call(&DescribeRequest { groups: groups.clone() })?;
                for (at, group) in mine.iter().zip(reply.groups) {
                    ends[*at] = is_ready(group.error, name)?.then_some(group.high_watermark);
                }
                if mine.iter().any(|at| ends[*at].is_none()) {
                    pause(deadline, name)?;
                }
            }
        }
        let place = |(partition, end): (&PartitionMetadata, Option<Offset>)| PartitionLocation {
            raft_group: partition.group,
            shard: partition.shard,
            end: end.expect("resolved above"),
        };
        Ok(partitions.iter().zip(ends).map(place).collect())
    }
}

/// A topic's settings, by Kafka's names.
fn settings(load: &Load) -> Vec<(String, String)> {
    let mut settings = Vec::new();
    let mut set = |key: &str, value: String| settings.push((key.to_owned(), value));
    if let Some(bytes) = load.keep_bytes {
        set("retention.bytes", (bytes / u64::from(load.partitions)).to_string());
        set("segment.bytes", SEGMENT_BYTES.to_string());
    }
    if load.in_memory {
        set("durability", "quorum-memory".to_owned());
    }
    settings
}

/// Idle connections.
#[derive(Debug, Default)]
pub struct IdleConnections(Vec<RawConnection>);

impl IdleConnections {
    /// Whether all are still open. A node closes connections that are idle for too long.
    pub fn is_open(&mut self) -> bool {
        self.0.iter_mut().all(|connection| matches!(connection.poll(), Ok(None)))
    }
}

/// Whether a partition is ready. A non-retriable error ends the run.
fn is_ready(error: Option<Code>, name: &str) -> Result<bool> {
    match error {
        None => Ok(true),
        Some(code) if code.kind() == Kind::Retry => Ok(false),
        Some(code) => Err(Error::new(code, format!("a partition of topic '{name}' is unusable: {code:?}"))),
    }
}

fn find(connection: &mut RawConnection, name: &str) -> Result<Option<TopicMetadata>> {
    let reply = connection.call(&MetadataRequest { topics: vec![name.to_owned()] })?;
    Ok(reply.topics.into_iter().find(|topic| topic.name == name))
}

fn pause(deadline: Instant, name: &str) -> Result<()> {
    if Instant::now() > deadline {
        return Err(Error::new(
            Code::Timeout,
            format!("topic '{name}' is not ready after {} s", READY_TIMEOUT.as_secs()),
        ));
    }
    thread::sleep(RETRY_DELAY);
    Ok(())
}

impl Node for NativeNode {
    fn pids(&self) -> Vec<u32> {
        Vec::new()
    }

    fn durability(&self) -> String {
        // The benchmark's topics use the default durability.
        "quorum-durable".to_owned()
    }

    fn producer(&self, load: &Load) -> Result<Box<dyn Target>> {
        let places = self.topic(load.topic, Some(load))?;
        let dial = |shard| self.dial(shard);
        Ok(match load.clients {
            Clients::One => Box::new(NativeTarget::open(load, &places, dial)?),
            _ => Box::new(CrowdTarget::open(load, &places, dial)?),
        })
    }

    fn reader(&self, topic: &str) -> Result<Box<dyn Reader>> {
        let places = self.topic(topic, None)?;
        Ok(Box::new(NativeReader::open(&places, |shard| self.dial(shard))?))
    }

    fn counters(&self) -> Result<ServerCounters> {
        let mut inspectors = self.inspectors.lock().unwrap_or_else(PoisonError::into_inner);
        let mut all = ServerCounters::default();
        // Several shards may share a core.
        let mut enters = BTreeMap::new();
        for connection in inspectors.iter_mut() {
            let (core, shard) = counters_of(&connection.call(&StatusRequest {})?.json)?;
            enters.insert(core, shard.enters);
            all += shard;
        }
        all.enters = enters.values().sum();
        Ok(all)
    }

    fn idle_connections(&self, connections: usize) -> Result<IdleConnections> {
        let connect = |_| {
            let mut connection = self.dial(ShardId(0))?;
            connection.set_nonblocking(true).map(|()| connection)
        };
        (0..connections).map(connect).collect::<Result<_>>().map(IdleConnections)
    }

    fn set_paused(&self, _: bool) -> Result<()> {
        Ok(())
    }

    fn kill(&self) -> Result<()> {
        let text = "cannot kill a node that the benchmark did not start";
        Err(Error::new(Code::Unsupported, text))
    }
}

/// How often a journal has wrapped: computed from bytes if the capacity is reported, otherwise in whole
/// wraps. Bytes that bypassed the journal count too, because they also cause checkpoints.
fn wraps(journal: &serde_json::Value, referred_bytes: u64) -> Option<f64> {
    let written = journal["bytes"]
        .as_f64()
        .map(|bytes| bytes + referred_bytes as f64)
        .zip(journal["capacity_bytes"].as_f64());
    let exact = written.filter(|(_, capacity)| *capacity > 0.0).map(|(bytes, capacity)| bytes / capacity);
    exact.or_else(|| journal["turns"].as_f64())
}

/// Parses a shard's core and counters from its status. Missing counters are 0, except for the journal wraps,
/// without which no result can be validated.
fn counters_of(json: &str) -> Result<(u64, ServerCounters)> {
    let unexpected_frame = || {
        Error::new(
            Code::Unsupported,
            "the node's status lacks the journal wrap count; it runs an incompatible release",
        )
    };
    let state: serde_json::Value = serde_json::from_str(json).map_err(|_| unexpected_frame())?;
    let count = |name: &str| state[name].as_u64().unwrap_or(0);
    let counters = ServerCounters {
        wraps: wraps(&state["journal"], count("written_once_bytes")).ok_or_else(unexpected_frame)?,
        segment_flush_bytes: count("spread_bytes"),
        checkpoints: count("checkpoints"),
        rolls: count("segments_rolled"),
        deletions: count("segments_deleted"),
        slow_us: state["journal"]["slow_us"].as_u64().unwrap_or(0),
        acks: count("appends"),
        enters: count("core_enters"),
        ..ServerCounters::default()
    };
    Ok((count("core"), counters))
}

#[cfg(test)]
#[path = "native_tests.rs"]
mod tests;
