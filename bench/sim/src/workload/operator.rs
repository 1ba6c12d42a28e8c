//! The operator: it creates, alters and deletes topics (often reusing a name that was just deleted), trims
//! partitions, and queries status. No other client changes topics, so the node's topic list can be checked.

use super::{random_partition, verify};
use crate::oracle::{Invariant, Memory, TopicConfig, TopicKey, TopicState};
use crate::rng::{self, Rng};
use crate::sim::Shared;
use crate::transport::{NativeClient, Response};
use flumen_io::IoBackend;
use flumen_io::mem::MemBackend;
use flumen_model::{Code, Error, Kind, Offset, ShardId};
use flumen_wire::*;
use std::time::Duration;

/// Few topic names, so that they are reused.
const NAMES: u64 = 5;
const PARTITIONS_MAX: u64 = 3;
/// The number of topics to create before any other action.
const TOPICS_MIN: usize = 2;

/// The operator's task during one node incarnation.
pub(crate) struct Operator {
    backend: MemBackend,
    shared: Shared,
    rpc: NativeClient,
    rng: Rng,
}

fn pairs(settings: &[(&str, &str)]) -> Vec<(String, String)> {
    settings.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect()
}

/// Extracts a number from the status JSON by its key.
fn number(json: &str, name: &str) -> Option<u64> {
    let (_, rest) = json.split_once(&format!("\"{name}\":"))?;
    let end = rest.find(|letter: char| !letter.is_ascii_digit()).unwrap_or(rest.len());
    rest[..end].parse().ok()
}

/// Whether an error guarantees that the request had no effect.
fn is_certain(error: &Error) -> bool {
    matches!(error.kind(), Kind::Invalid | Kind::Full)
}

impl Operator {
    pub(crate) fn new(backend: &MemBackend, shared: &Shared, state: u64) -> Operator {
        let rng = rng::stream(shared.lock().plan.seed, (state << 8) + 0x0b);
        Operator {
            backend: backend.clone(),
            shared: shared.clone(),
            rpc: NativeClient::new(backend, "operator"),
            rng,
        }
    }

    pub(crate) async fn run(&mut self) {
        while self.shared.step() {
            let live = self.shared.lock().oracle.topics.live().count();
            match self.rng.below(20) {
                _ if live < TOPICS_MIN => self.create().await,
                0 => self.create().await,
                1 => self.delete().await,
                2..=3 => self.alter().await,
                4..=7 => self.trim().await,
                8..=9 => self.look().await,
                10 => self.verify_one().await,
                _ => {}
            }
            let wait = self.rng.skewed(1, 400);
            self.backend.sleep(Duration::from_millis(wait)).await;
        }
    }

    /// Sometimes schedules a kill of the node during the next request.
    fn maybe_kill_node(&mut self) {
        let polls = self.rng.skewed(1, 500);
        let soon = self.rng.one_in(12);
        let mut sim = self.shared.lock();
        if sim.killed_during_request && !sim.kill_scheduled && soon {
            sim.kill_scheduled = true;
            sim.stats.count("nodes killed during a request", 1);
            self.backend.kill_after(polls);
        }
    }

    async fn create(&mut self) {
        let name = format!("t{}", self.rng.below(NAMES));
        let taken = self.shared.lock().oracle.topics.current(&name).map(|run| (run.key, run.state));
        if let Some((key, state)) = taken {
            return self.settle(key, &name, state).await;
        }
        let config = TopicConfig {
            partitions: self.rng.between(1, PARTITIONS_MAX) as u32,
            bounded: self.rng.one_in(3),
            memory: self.rng.one_in(5),
            append_time: self.rng.one_in(6),
        };
        let mut settings = vec![("retention.ms", "-1"), ("segment.bytes", "262144")];
        if config.bounded {
            settings.push(("retention.bytes", "700000"));
        }
        if config.memory {
            settings.push(("durability", "quorum-memory"));
        }
        if config.append_time {
            settings.push(("message.timestamp.type", "LogAppendTime"));
        }
        let key = self.shared.lock().oracle.topics.requested(&name, config, self.backend.now().0);
        let request = CreateTopicRequest {
            name: name.clone(),
            partitions: config.partitions,
            settings: pairs(&settings),
        };
        self.maybe_kill_node();
        let response = self.rpc.request(ShardId(0), &request).await;
        self.log(|| format!("create topic {name} with {config:?}: {response:?}"));
        match response {
            Response::Ok(_) => self.shared.count("topics created", 1),
            Response::Refused(error) if is_certain(&error) => {
                self.shared.count(&format!("topics refused: {:?}", error.code), 1);
                self.shared.lock().oracle.topics.refused(key, self.backend.now().0);
                if error.code == Code::TopicExists {
                    let what = format!("topic {name} exists, but was deleted or never created");
                    self.shared.report(Invariant::TopicExistence, what);
                }
            }
            Response::Refused(_) | Response::Lost => {}
        }
        self.list().await;
    }

    /// Resolves a topic whose existence is uncertain, by repeating the request or listing topics.
    async fn settle(&mut self, key: TopicKey, name: &str, state: TopicState) {
        match state {
            TopicState::Deleting => self.delete_run(key, name.to_string()).await,
            _ => self.list().await,
        }
    }

    async fn delete(&mut self) {
        let some = {
            let sim = self.shared.lock();
            let live: Vec<_> = sim.oracle.topics.live().map(|run| (run.key, run.name.clone())).collect();
            self.rng.pick(&live).cloned()
        };
        if let Some((key, name)) = some {
            self.delete_run(key, name).await;
            if self.rng.one_in(2) {
                self.create().await;
            }
        }
    }

    async fn delete_run(&mut self, key: TopicKey, name: String) {
        let before = self.shared.lock().oracle.topics.run(key).state;
        self.shared.lock().oracle.topics.delete_requested(key);
        self.maybe_kill_node();
        let response = self.rpc.request(ShardId(0), &DeleteTopicRequest { name: name.clone() }).await;
        self.log(|| format!("delete topic {name}: {response:?}"));
        let now = self.backend.now().0;
        match response {
            Response::Ok(_) => {
                self.shared.count("topics deleted", 1);
                self.shared.lock().oracle.topics.deleted(key, now);
                self.list().await;
            }
            Response::Refused(error) if error.code == Code::UnknownTopic => {
                if before == TopicState::Live {
                    let what = format!("topic {name} is gone, but was never deleted");
                    self.shared.report(Invariant::TopicExistence, what);
                }
                self.shared.lock().oracle.topics.deleted(key, now);
            }
            Response::Refused(_) | Response::Lost => {}
        }
    }

    async fn alter(&mut self) {
        let Some(place) = random_partition(&self.shared, &mut self.rng) else { return };
        let change = match self.rng.below(4) {
            0 => ("retention.bytes", "400000"),
            1 => ("retention.ms", "8000"),
            2 => ("retention.bytes", "-1"),
            _ => ("retention.ms", "-1"),
        };
        if change.1 != "-1" {
            let mut sim = self.shared.lock();
            sim.oracle.topics.bounded(place.key.topic);
            if change.0 == "retention.ms" {
                sim.oracle.topics.timed(place.key.topic);
            }
        }
        let request = AlterTopicRequest { name: place.topic.clone(), settings: pairs(&[change]) };
        let response = self.rpc.request(ShardId(0), &request).await;
        self.log(|| format!("alter topic {} with {change:?}: {response:?}", place.topic));
        if response.ok().is_some() {
            self.shared.count("topics altered", 1);
        }
    }

    async fn trim(&mut self) {
        let Some(place) = random_partition(&self.shared, &mut self.rng) else { return };
        let to = {
            let mut sim = self.shared.lock();
            let part = sim.oracle.topics.part(place.key);
            let to = self.rng.between(part.log_start, part.end.max(part.log_start));
            sim.oracle.topics.trim_requested(place.key, to);
            to
        };
        let request = TrimRequest { group: place.raft_group, before_offset: Offset(to) };
        self.maybe_kill_node();
        let response = self.rpc.request(place.shard, &request).await;
        self.log(|| format!("trim {} to {to}: {response:?}", place.key));
        if let Response::Ok(reply) = response {
            self.shared.count("trims", 1);
            if reply.log_start.0 < to {
                let what = format!("{} starts at {} after a trim to {to}", place.key, reply.log_start);
                self.shared.report(Invariant::LogStart, what);
            }
        }
    }

    /// Sends a read-only request that an operator might send.
    async fn look(&mut self) {
        match self.rng.below(3) {
            0 => self.list().await,
            1 => self.check_memory().await,
            _ => drop(self.rpc.request(ShardId(0), &ListSubscriptionsRequest {}).await),
        }
    }

    async fn check_memory(&mut self) {
        let (shard, limits) = {
            let plan = &self.shared.lock().plan;
            (ShardId(self.rng.below(u64::from(plan.shards)) as u16), plan.limits())
        };
        let Response::Ok(status) = self.rpc.request(shard, &StatusRequest {}).await else { return };
        let Some(cached_bytes) = number(&status.json, "cached_bytes") else { return };
        // Data that is in the journal but not yet in segments stays in memory, however slow the disk is.
        let beside = limits.in_flight_bytes_per_shard_max as u64 + limits.journal_bytes;
        let allowed_bytes = limits.cache_bytes as u64 + beside;
        let mut sim = self.shared.lock();
        sim.stats.max("bytes of batches in a shard's memory", cached_bytes);
        sim.oracle.memory_reported(&Memory { cached_bytes, allowed_bytes });
    }

    async fn list(&mut self) {
        verify::topics(&mut self.rpc, &self.shared, self.backend.now().0, false).await;
    }

    async fn verify_one(&mut self) {
        let Some(place) = random_partition(&self.shared, &mut self.rng) else { return };
        verify::partition(&mut self.rpc, &self.backend, &self.shared, &place, false).await;
    }

    fn log(&self, what: impl FnOnce() -> String) {
        self.shared.log(self.backend.now().0, what);
    }
}
