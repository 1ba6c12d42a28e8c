//! Warnings: risks that come from configuration, clocks or clients. They do not make a restart unsafe, and
//! some need one.

use super::hardware;
use super::snapshot::{Cluster, held_bytes, number, strings};
use flumen_config::display::{bytes, counted, duration, names};
use flumen_engine::HoldReason;
use flumen_engine::compaction::CompactionHoldReason;
use flumen_model::node::limits::CLOCK_SKEW_MS_MAX;
use flumen_model::node::live::KEEP_RESTORED_RECORDS;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const REFUSED_CLIENTS_MAX: usize = 10;

impl Cluster {
    /// The warnings about the whole cluster.
    pub fn warnings(&self) -> Vec<String> {
        let of_nodes = of_nodes(&self.nodes.iter().map(|node| &node.shards[..]).collect::<Vec<_>>());
        of_nodes.into_iter().chain(hardware::layout_warnings(self)).collect()
    }

    /// Names the topics that have one replica, if there are any.
    pub fn single_replica_warning(&self) -> Option<String> {
        let topics = names(&self.topics_with_one_replica, self.topics_with_one_replica_count);
        (!topics.is_empty()).then(|| format!("topics with a replication factor of 1: {topics}"))
    }
}

/// The warnings about some nodes, from the status of each node's shards.
pub fn of_nodes(nodes: &[&[Value]]) -> Vec<String> {
    let shards = || nodes.iter().copied().flatten();
    let mismatches: BTreeSet<String> =
        shards().flat_map(|shard| strings(&shard["cluster"]["mismatches"])).collect();
    let mismatches =
        mismatches.into_iter().map(|mismatch| format!("{mismatch}: give all nodes the same value"));
    let held = held_bytes(shards());
    let restored =
        restored(&Vec::from_iter(shards()), held.get(HoldReason::Restored.name()).copied().unwrap_or(0));
    let held = HoldReason::ALL.into_iter().filter_map(|reason| {
        let held = held.get(reason.name()).copied().filter(|held| *held > 0)?;
        Some(format!("the deletion of {} is held back: {}", bytes(held), cause(reason)?))
    });
    let capped = topics(shards(), "min_insync_capped").map(|topics| {
        format!("min.insync.replicas exceeds the assigned replicas and is capped at their number: {topics}")
    });
    let compaction =
        CompactionHoldReason::ALL.map(CompactionHoldReason::name).into_iter().filter_map(|reason| {
            let held: u64 = shards().map(|shard| number(&shard["compaction_held"][reason], "")).sum();
            (held > 0).then(|| {
                format!(
                    "the compaction of {} is held ({reason}); see `flumen topic describe`",
                    counted(held, "replica")
                )
            })
        });
    let mirrors = shards().flat_map(|shard| strings(&shard["failing_mirrors"]));
    let mirrors = mirrors.map(|name| {
        format!("mirror {name} fails to copy a partition, a topic or offsets; see `flumen mirror status`")
    });
    let clocks = shards().filter_map(clock_skew);
    let limits = shards().flat_map(super::limits::warnings);
    let security = shards().flat_map(super::security::warnings).chain(super::security::mismatches(shards()));
    security
        .chain(mismatches)
        .chain(limits)
        .chain(hardware::slow_drives(shards()))
        .chain(hardware::lost_writes(shards()))
        .chain(BTreeSet::from_iter(shards().flat_map(|shard| strings(&shard["cluster"]["warnings"]))))
        .chain(super::tiering::warnings(&Vec::from_iter(shards())))
        .chain(mirrors)
        .chain(refused_clients(shards()))
        .chain(super::queues::warnings(&Vec::from_iter(shards())))
        .chain(clocks)
        .chain(held)
        .chain(compaction)
        .chain(restored)
        .chain(capped)
        .collect()
}

/// A client retries on every core and node, and is listed once.
fn refused_clients<'a>(shards: impl Iterator<Item = &'a Value>) -> Vec<String> {
    let all = shards.filter_map(|shard| shard["refused_clients"].as_array()).flatten();
    let clients = BTreeMap::from_iter(all.filter_map(|one| {
        Some(((one["client_id"].as_str()?, one["message"].as_str()?), one["address"].as_str()?))
    }));
    let named = clients.iter().take(REFUSED_CLIENTS_MAX).map(|((id, message), address)| {
        format!("refused the Kafka client {id:?} at {address} within the last hour: {message}")
    });
    let others = (clients.len() > REFUSED_CLIENTS_MAX)
        .then(|| "refused further Kafka clients; see the nodes' logs".to_owned());
    named.chain(others).collect()
}

fn clock_skew(shard: &Value) -> Option<String> {
    let ms =
        shard["cluster"]["clock_skew_ms"].as_i64().filter(|ms| ms.saturating_abs() > CLOCK_SKEW_MS_MAX)?;
    let skew = duration(Duration::from_millis(ms.unsigned_abs()));
    let side = if ms > 0 { "ahead of" } else { "behind" };
    Some(format!(
        "the clock of node {} is {skew} {side} the cluster's median: synchronize it",
        shard["node_id"]
    ))
}

/// The pause after a restore, and what its end would delete. The nodes count that only some seconds after a start,
/// so the warning never says that it is nothing.
fn restored(shards: &[&Value], expired_bytes: u64) -> Option<String> {
    let partitions: u64 = shards.iter().map(|shard| number(shard, "/partitions_restored")).sum();
    let lists = shards.iter().flat_map(|shard| strings(&shard["expired_restored"]["topics"]));
    let topics = Vec::from_iter(BTreeSet::from_iter(lists));
    let counts = shards.iter().map(|shard| number(shard, "/expired_restored/count"));
    let expired = match counts.fold(topics.len() as u64, u64::max) {
        0 => String::new(),
        count => format!(
            ", where retention would now delete {} of {}",
            bytes(expired_bytes),
            names(&topics, count)
        ),
    };
    (partitions > 0).then(|| {
        format!(
            "retention and compaction are paused in {} with restored records{expired}; check each topic's \
             retention, then run `flumen config set {KEEP_RESTORED_RECORDS}=false`",
            counted(partitions, "partition"),
        )
    })
}

/// `None` for a reason that has a warning of its own.
fn cause(reason: HoldReason) -> Option<&'static str> {
    Some(match reason {
        HoldReason::DefaultsMismatch => "another node's default keeps these records, or is not known yet",
        HoldReason::DefaultLowered => {
            "a default was lowered; the hold ends within an hour, and the log has the command that keeps the \
             records"
        }
        HoldReason::Clock => "a majority of the nodes' clocks does not confirm their age",
        HoldReason::Restored => return None,
    })
}

/// Warnings about the effects of restarting a node, which occur even in a healthy cluster.
pub(super) fn of_restart(cluster: &Cluster, node: u64) -> Vec<String> {
    let voters: Vec<u64> = cluster.nodes.iter().filter(|one| one.votes).map(|one| one.node).collect();
    let stops = cluster.unavailable_if_node_fails.get(&node.to_string()).copied().unwrap_or(0);
    let warnings = [
        (voters.contains(&node) && voters.len() < 3)
            .then(|| format!("consumer groups and topic changes stop while node {node} is down")),
        (stops > 0).then(|| {
            format!("{} will be unavailable while node {node} is down", counted(stops, "partition"))
        }),
        topics(cluster.nodes.iter().flat_map(|node| &node.shards), "min_insync_all").map(|topics| {
            format!("min.insync.replicas needs every replica, so acks=all fails while one is down: {topics}")
        }),
    ];
    warnings.into_iter().flatten().collect()
}

/// A list of topics, from the first node that reports one: each node applies its own defaults.
pub(super) fn topics<'a>(shards: impl Iterator<Item = &'a Value>, key: &str) -> Option<String> {
    let list = shards.map(|shard| &shard[key]).find(|list| number(list, "/count") > 0)?;
    Some(names(&strings(&list["topics"]), number(list, "/count")))
}
