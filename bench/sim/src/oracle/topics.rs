//! The oracle's topics, one entry per incarnation of a name, each of them requested, live, deleting or gone.
//! A deleted topic must not come back.

use super::invariant::{Findings, Invariant};
use super::partition::{PartitionHistory, PartitionKey};
use std::collections::BTreeMap;

/// The unique id of a topic incarnation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicKey(pub u32);

/// The parts of a topic's configuration that the oracle needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct TopicConfig {
    /// The number of partitions.
    pub partitions: u32,
    /// Retention may move the log start offsets.
    pub bounded: bool,
    /// The durability is `quorum-memory`.
    pub memory: bool,
    /// Records get the node's append time as their timestamp.
    pub append_time: bool,
}

/// The state of a topic incarnation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TopicState {
    /// Creation was requested; the topic may or may not exist.
    Requested,
    /// The topic exists.
    Live,
    /// Deletion was requested; the topic may or may not exist.
    Deleting,
    /// The topic was deleted, or never created.
    Gone,
}

/// One incarnation of a topic name.
#[derive(Debug)]
pub struct TopicIncarnation {
    /// The incarnation's id.
    pub key: TopicKey,
    /// The name.
    pub name: String,
    /// The configuration.
    pub config: TopicConfig,
    /// The current state.
    pub state: TopicState,
    /// When creation was requested.
    pub requested_at: u64,
    /// When the topic was known to be gone.
    pub gone_at: Option<u64>,
    /// The Raft group and shard of each partition, once known.
    pub raft_groups: Vec<(u64, u16)>,
    /// Time-based retention was enabled at some point.
    pub timed: bool,
    parts: Vec<PartitionHistory>,
}

impl TopicIncarnation {
    /// Whether the topic may have existed at some time between `from` and `to`.
    pub fn could_hold(&self, from: u64, to: u64) -> bool {
        self.requested_at <= to && self.gone_at.is_none_or(|gone| gone >= from)
    }

    /// Its partitions.
    pub fn keys(&self) -> impl Iterator<Item = PartitionKey> + '_ {
        self.parts.iter().map(|part| part.key)
    }
}

/// A topic as the node lists it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedTopic {
    /// The topic's name.
    pub name: String,
    /// The Raft group and shard of each partition.
    pub raft_groups: Vec<(u64, u16)>,
}

/// All incarnations of all topics.
#[derive(Debug, Default)]
pub struct Topics {
    runs: Vec<TopicIncarnation>,
    by_raft_group: BTreeMap<u64, PartitionKey>,
}

impl Topics {
    /// A client is requesting the creation of a topic.
    pub fn requested(&mut self, name: &str, config: TopicConfig, now: u64) -> TopicKey {
        let key = TopicKey(self.runs.len() as u32);
        let part = |number| PartitionHistory::new(PartitionKey { topic: key, number });
        self.runs.push(TopicIncarnation {
            key,
            name: name.to_string(),
            config,
            state: TopicState::Requested,
            requested_at: now,
            gone_at: None,
            raft_groups: Vec::new(),
            timed: false,
            parts: (0..config.partitions).map(part).collect(),
        });
        key
    }

    pub(super) fn latest(&self) -> u64 {
        self.runs.iter().map(|run| run.requested_at.max(run.gone_at.unwrap_or(0))).max().unwrap_or(0)
    }

    /// The node confirmed the creation.
    pub fn created(&mut self, key: TopicKey) {
        self.run_mut(key).state = TopicState::Live;
    }

    /// The node refused the creation.
    pub fn refused(&mut self, key: TopicKey, now: u64) {
        self.end(key, now);
    }

    /// A client is requesting the deletion.
    pub fn delete_requested(&mut self, key: TopicKey) {
        self.run_mut(key).state = TopicState::Deleting;
    }

    /// The node confirmed the deletion.
    pub fn deleted(&mut self, key: TopicKey, now: u64) {
        self.end(key, now);
    }

    /// From now on, retention may move the topic's log start offsets.
    pub fn bounded(&mut self, key: TopicKey) {
        self.run_mut(key).config.bounded = true;
    }

    /// From now on, time-based retention may move the topic's log start offsets.
    pub fn timed(&mut self, key: TopicKey) {
        self.run_mut(key).timed = true;
    }

    /// A client is requesting a new log start offset.
    pub fn trim_requested(&mut self, key: PartitionKey, to: u64) {
        let part = self.part_mut(key);
        part.trim_requested = part.trim_requested.max(to);
    }

    fn end(&mut self, key: TopicKey, now: u64) {
        let run = self.run_mut(key);
        run.state = TopicState::Gone;
        run.gone_at.get_or_insert(now);
    }

    /// Looks an incarnation up.
    pub fn run(&self, key: TopicKey) -> &TopicIncarnation {
        &self.runs[key.0 as usize]
    }

    fn run_mut(&mut self, key: TopicKey) -> &mut TopicIncarnation {
        &mut self.runs[key.0 as usize]
    }

    /// Looks a partition up.
    pub fn part(&self, key: PartitionKey) -> &PartitionHistory {
        &self.run(key.topic).parts[key.number as usize]
    }

    pub(super) fn part_mut(&mut self, key: PartitionKey) -> &mut PartitionHistory {
        &mut self.run_mut(key.topic).parts[key.number as usize]
    }

    pub(super) fn parts_mut(&mut self) -> impl Iterator<Item = &mut PartitionHistory> {
        self.runs.iter_mut().flat_map(|run| &mut run.parts)
    }

    /// The partition of a Raft group.
    pub fn of_raft_group(&self, raft_group: u64) -> Option<PartitionKey> {
        self.by_raft_group.get(&raft_group).copied()
    }

    /// All topics that certainly exist.
    pub fn live(&self) -> impl Iterator<Item = &TopicIncarnation> {
        self.runs.iter().filter(|run| run.state == TopicState::Live)
    }

    /// The incarnation of a name that may exist now.
    pub fn current(&self, name: &str) -> Option<&TopicIncarnation> {
        self.runs.iter().rev().find(|run| run.name == name && run.state != TopicState::Gone)
    }

    /// Whether any incarnation of a name was `quorum-memory`.
    pub fn may_forget(&self, name: &str) -> bool {
        self.runs.iter().any(|run| run.name == name && run.config.memory)
    }

    /// The highest partition count of any incarnation of a name.
    pub fn partitions_max(&self, name: &str) -> u32 {
        let named = self.runs.iter().filter(|run| run.name == name);
        named.map(|run| run.config.partitions).max().unwrap_or(0)
    }

    /// The partition with this number in each incarnation of a name that may have existed between two
    /// moments.
    pub fn candidates(&self, name: &str, number: u32, from: u64, to: u64) -> Vec<PartitionKey> {
        let fits = |run: &&TopicIncarnation| {
            run.name == name && run.could_hold(from, to) && (number as usize) < run.parts.len()
        };
        self.runs.iter().filter(fits).map(|run| PartitionKey { topic: run.key, number }).collect()
    }

    /// Checks the node's topic list. `settled` means that no request can still be in flight.
    pub(super) fn listed(
        &mut self,
        listing: &[ListedTopic],
        settled: bool,
        now: u64,
        findings: &mut Findings,
    ) {
        let listed: BTreeMap<&str, &ListedTopic> =
            listing.iter().map(|one| (one.name.as_str(), one)).collect();
        for at in 0..self.runs.len() {
            let key = self.runs[at].key;
            let state = self.runs[at].state;
            match (state, listed.get(self.runs[at].name.as_str()).copied()) {
                (TopicState::Gone, _) => {}
                (TopicState::Live, None) => {
                    let what = format!("topic {} is gone, but was never deleted", self.runs[at].name);
                    findings.report(Invariant::TopicExistence, what);
                }
                (TopicState::Deleting, None) => self.end(key, now),
                (TopicState::Requested, None) if settled => self.end(key, now),
                (TopicState::Requested, None) => {}
                (_, Some(found)) => self.found(key, found, settled, findings),
            }
        }
        for one in listing {
            if self.current(&one.name).is_none() {
                let what = format!("topic {} exists, but was deleted or never created", one.name);
                findings.report(Invariant::TopicExistence, what);
            }
        }
    }

    fn found(&mut self, key: TopicKey, found: &ListedTopic, settled: bool, findings: &mut Findings) {
        let run = self.run_mut(key);
        if found.raft_groups.len() != run.parts.len() {
            let what = format!(
                "topic {} has {} of its {} partitions",
                run.name,
                found.raft_groups.len(),
                run.parts.len()
            );
            findings.report(Invariant::TopicExistence, what);
        } else if run.raft_groups.is_empty() {
            run.raft_groups.clone_from(&found.raft_groups);
            if run.state == TopicState::Requested {
                run.state = TopicState::Live;
            }
            let raft_groups: Vec<u64> = run.raft_groups.iter().map(|(raft_group, _)| *raft_group).collect();
            self.register_raft_groups(key, &raft_groups, findings);
        } else if run.raft_groups != found.raft_groups {
            let what = format!(
                "topic {} had Raft groups {:?}, but has {:?} now",
                run.name, run.raft_groups, found.raft_groups
            );
            findings.report(Invariant::TopicExistence, what);
        }
        let run = self.run_mut(key);
        if run.state == TopicState::Deleting && settled {
            run.state = TopicState::Live;
        }
    }

    fn register_raft_groups(&mut self, key: TopicKey, raft_groups: &[u64], findings: &mut Findings) {
        for (number, raft_group) in raft_groups.iter().enumerate() {
            let own = PartitionKey { topic: key, number: number as u32 };
            if let Some(other) = self.by_raft_group.insert(*raft_group, own).filter(|other| *other != own) {
                let what = format!("Raft group {raft_group} of {own} belonged to {other} before");
                findings.report(Invariant::TopicExistence, what);
            }
        }
    }
}
