//! A snapshot of a cluster, merged from the status that each node reports over the native protocol. Nothing
//! is cached.

use crate::credentials::is_denied;
use crate::node_client::settings;
use crate::status::parse;
use flumen_client::Settings;
use flumen_client::blocking::RawConnection;
use flumen_model::{Code, Error, Result, ShardId};
use flumen_wire::StatusRequest;
use serde::Serialize;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A node that takes longer to accept a connection, or to respond, counts as unreachable.
const NODE_TIMEOUT: Duration = Duration::from_secs(3);

/// Connects to a shard of the node at a native address, with the caller's credentials.
pub type Connect<'a> = dyn Fn(&str, Option<ShardId>, &Settings) -> Result<RawConnection> + Sync + 'a;

/// A cluster as its nodes report it. The serialized fields are those of `cluster status --json`.
#[derive(Serialize, Default)]
pub struct Cluster {
    pub id: String,
    pub controller: Option<u64>,
    pub coordinator: Option<u64>,
    pub nodes: Vec<Node>,
    pub partitions: u64,
    /// Partitions that are known to reject writes.
    pub stopped: u64,
    /// Partitions that no responding node serves: the stopped ones, and those led by an unreachable node.
    pub unavailable: u64,
    /// The names of the first of them.
    #[serde(skip)]
    pub(crate) without_leader: Vec<String>,
    /// By node: the partitions that would lose their majority if it failed now.
    pub unavailable_if_node_fails: BTreeMap<String, u64>,
    /// By rack: how many `partitions` would stop with it, and whether the `metadata` would.
    pub unavailable_if_rack_fails: serde_json::Map<String, Value>,
    /// The preferred racks that no node is in.
    #[serde(skip)]
    pub(crate) unknown_leader_racks: Vec<String>,
    /// The first 100 topics with a replication factor of 1. They are unavailable while their node is down.
    pub topics_with_one_replica: Vec<String>,
    #[serde(skip)]
    pub topics_with_one_replica_count: u64,
    /// By node: the partitions whose acknowledged records are only known to be on its disk.
    pub at_risk_if_disk_fails: BTreeMap<String, u64>,
    /// Partitions that are being reassigned.
    pub reassigning: u64,
    /// The release level.
    pub level: String,
    /// The levels of this release that the cluster has not reached.
    pub unfinalized: Vec<String>,
    /// One message for each setting whose default differs between nodes.
    pub mismatches: BTreeSet<String>,
    /// By reason: bytes whose deletion by retention is held back.
    pub(crate) retention_held_bytes: BTreeMap<String, u64>,
    /// The id of the node that was contacted first.
    #[serde(skip)]
    pub(crate) contacted: Option<u64>,
}

#[derive(Serialize, Default)]
pub struct Node {
    pub node: u64,
    pub offline: bool,
    /// Active, draining, leaving or lost.
    pub state: String,
    /// Whether it is a voter in the metadata and offsets Raft groups.
    pub votes: bool,
    pub rack: String,
    /// It leads only what no other node can.
    pub maintenance: bool,
    pub replicas: u64,
    pub native: Option<String>,
    pub kafka: Vec<String>,
    /// The number of partitions that it leads; `None` if it did not respond.
    pub leads: Option<u64>,
    /// The number of its replicas that lag, and the largest lag in log entries.
    pub behind: u64,
    pub entries_behind_max: u64,
    /// Its replicas that are outside the ISR, including those of the metadata and offsets Raft groups.
    pub out_of_sync: u64,
    /// Records that it still has to copy from other nodes.
    pub records_missing: u64,
    /// Its disk is full, so it rejects records.
    pub full: bool,
    /// How far its clock is ahead of the cluster's median, if known.
    pub clock_skew_ms: Option<i64>,
    /// The TLS error or the refusal that hides its status.
    #[serde(skip)]
    pub refusal: Option<Error>,
    /// The status of each of its shards; empty if it did not respond.
    #[serde(skip)]
    pub shards: Vec<Value>,
}

/// The status of every shard of the node at a native address.
pub fn poll(address: &str, connect: &Connect<'_>) -> Result<Vec<Value>> {
    let settings = Settings { connect_timeout: NODE_TIMEOUT, request_timeout: NODE_TIMEOUT, ..settings() };
    let status = |shard| {
        let mut connection = connect(address, Some(ShardId(shard)), &settings)?;
        let json = connection.call(&StatusRequest {})?.json;
        parse(ShardId(shard), &json).map(|status| (connection.hello().shards, status))
    };
    let (shards, first) = status(0)?;
    std::iter::once(Ok(first)).chain((1..shards).map(|shard| Ok(status(shard)?.1))).collect()
}

/// Polls nodes in parallel.
fn poll_all(nodes: &[&Node], connect: &Connect<'_>) -> BTreeMap<u64, Result<Vec<Value>>> {
    std::thread::scope(|scope| {
        let polls = nodes
            .iter()
            .map(|node| (node.node, scope.spawn(|| Some(poll(node.native.as_deref()?, connect)))));
        let polls: Vec<_> = polls.collect();
        polls.into_iter().filter_map(|(node, poll)| Some((node, poll.join().ok()??))).collect()
    })
}

/// A number in a status; 0 if the node's release does not report it.
pub fn number(value: &Value, pointer: &str) -> u64 {
    value.pointer(pointer).and_then(Value::as_u64).unwrap_or(0)
}

/// The sum of a number over shards.
pub fn total(shards: &[Value], pointer: &str) -> u64 {
    shards.iter().map(|shard| number(shard, pointer)).sum()
}

/// The elements of a list in a status.
pub fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// A list of strings in a status.
pub(crate) fn strings(value: &Value) -> Vec<String> {
    items(value).filter_map(Value::as_str).map(str::to_owned).collect()
}

/// Removes the names of hidden topics and of their partitions from a status. The counts stay.
pub fn hide_names(status: &mut Value, is_visible: &dyn Fn(&str) -> bool) {
    for (key, value) in status.as_object_mut().into_iter().flatten() {
        match (key.as_str(), value) {
            ("topics" | "partitions" | "without_leader" | "topics_with_one_replica", Value::Array(names)) => {
                names.retain(|name| {
                    name.as_str().and_then(|name| name.split('/').next()).is_some_and(is_visible)
                });
            }
            (_, value) => hide_names(value, is_visible),
        }
    }
}

/// The bytes that retention holds back on some shards, by reason.
pub fn held_bytes<'a>(shards: impl Iterator<Item = &'a Value>) -> BTreeMap<String, u64> {
    let mut held = BTreeMap::new();
    for (reason, bytes) in shards.filter_map(|shard| shard["retention_held_bytes"].as_object()).flatten() {
        *held.entry(reason.clone()).or_default() += number(bytes, "");
    }
    held
}

/// A node's view of the whole cluster; null for a standalone node.
pub fn view(shards: &[Value]) -> &Value {
    shards.first().map_or(&Value::Null, |first| &first["cluster"]["whole"])
}

/// A node's id; `None` without a status.
pub fn node_id(shards: &[Value]) -> Option<u64> {
    shards.first()?["node_id"].as_u64()
}

/// The release level in a node's view, or in the status of its first shard. A node of 0.1.4 reports none.
pub fn level(status: &Value) -> &str {
    status["level"].as_str().unwrap_or("0.1.4")
}

/// The level that a node supports above its current one.
pub fn next_level(shards: &[Value]) -> Option<&str> {
    let first = shards.first()?;
    first["level_max"].as_str().filter(|newest| *newest != level(first))
}

impl Cluster {
    /// The nodes that keep the release level from rising: they did not respond, or support no higher one.
    pub fn nodes_without_next_level(&self) -> Vec<String> {
        let nodes =
            self.nodes.iter().filter(|node| node.state != "lost" && next_level(&node.shards).is_none());
        nodes.map(|node| node.node.to_string()).collect()
    }

    /// Polls the other members in parallel, given the status of one node. `None` if that is a standalone
    /// node.
    pub fn gather(local: &[Value], connect: &Connect<'_>) -> Option<Cluster> {
        let known = Cluster::of(Some(view(local)).filter(|view| !view.is_null())?);
        let others = known.nodes.iter().filter(|node| Some(node.node) != node_id(local));
        // Without a controller, this node's record of the offline nodes may be stale.
        let (online, offline): (Vec<_>, Vec<_>) =
            others.partition(|node| !node.offline || known.controller.is_none());
        let merge = |results: &BTreeMap<u64, Result<Vec<Value>>>| {
            let responses = results.iter().filter_map(|(node, result)| Some((*node, result.clone().ok()?)));
            Cluster::merge(local, responses.collect())
        };
        let mut results = poll_all(&online, connect);
        let mut cluster = merge(&results);
        // A node that the controller does not hear may still lead. It is polled only then, because a dead
        // machine costs a timeout.
        if cluster.unavailable > 0 && !offline.is_empty() {
            results.extend(poll_all(&offline, connect));
            cluster = merge(&results);
        }
        for node in &mut cluster.nodes {
            let error = results.get(&node.node).and_then(|result| result.as_ref().err());
            node.refusal = error
                .filter(|error| {
                    matches!(error.code, Code::Tls | Code::AuthenticationFailed) || is_denied(error)
                })
                .cloned();
        }
        Some(cluster)
    }

    /// Merges the status of the node that was contacted first with the responses from the members' addresses.
    pub fn merge(local: &[Value], mut responses: BTreeMap<u64, Vec<Value>>) -> Cluster {
        // A wrong advertised address may lead to another node, or another cluster.
        responses.retain(|node, shards| {
            node_id(shards).is_none_or(|id| id == *node) && view(shards)["id"] == view(local)["id"]
        });
        // Prefer the view of a node that reaches the controller over that of an isolated node.
        let mut views = std::iter::once(view(local)).chain(responses.values().map(|shards| view(shards)));
        let mut cluster =
            Cluster::of(views.find(|view| !view["controller"].is_null()).unwrap_or(view(local)));
        cluster.contacted = node_id(local);
        responses.extend(cluster.contacted.map(|node| (node, local.to_vec())));
        responses.values().flatten().for_each(|shard| cluster.add_followers(shard));
        for node in &mut cluster.nodes {
            if let Some(shards) = responses.remove(&node.node) {
                node.add_own_status(shards);
            }
        }
        let shards = || cluster.nodes.iter().flat_map(|node| &node.shards);
        cluster.mismatches = shards().flat_map(|shard| strings(&shard["cluster"]["mismatches"])).collect();
        // The metadata's counts cover the leaders that do not report, but not the replicas that are out of
        // sync.
        for (node, count) in &mut cluster.unavailable_if_node_fails {
            let reported = shards().map(|shard| number(&shard["cluster"]["essential_nodes"][node], ""));
            *count = reported.sum::<u64>().max(*count);
        }
        if cluster.without_leader.is_empty() {
            let mut named = shards().map(|shard| strings(&shard["cluster"]["without_leader"]));
            cluster.without_leader = named.find(|names| !names.is_empty()).unwrap_or_default();
        }
        cluster.retention_held_bytes = held_bytes(shards());
        let available = shards().map(|shard| number(shard, "/cluster/available"));
        cluster.unavailable = cluster.partitions.saturating_sub(available.sum());
        // The metadata Raft group cannot record an outage in which it lost its own majority.
        let leaderless = cluster.nodes.iter().map(|node| total(&node.shards, "/cluster/leaderless")).max();
        cluster.stopped = cluster.stopped.max(leaderless.unwrap_or(0).min(cluster.unavailable));
        cluster
    }

    /// The members and totals in one node's view, before any node is polled.
    pub fn of(view: &Value) -> Cluster {
        let by_node = |key: &str| {
            let counts = view[key].as_object().into_iter().flatten();
            counts.map(|(node, count)| (node.clone(), number(count, ""))).collect()
        };
        let nodes = items(&view["nodes"]).map(|node| Node {
            node: number(node, "/node"),
            offline: node["away"].as_bool().unwrap_or(false),
            native: node["native"].as_str().map(str::to_owned),
            kafka: strings(&node["kafka"]),
            state: node["state"].as_str().unwrap_or("active").to_owned(),
            votes: view["voters"].as_array().is_none_or(|voters| voters.contains(&node["node"])),
            rack: node["rack"].as_str().unwrap_or_default().to_owned(),
            maintenance: items(&view["maintenance"]).any(|id| *id == node["node"]),
            replicas: number(node, "/replicas"),
            ..Node::default()
        });
        Cluster {
            id: view["id"].as_str().unwrap_or_default().to_owned(),
            controller: view["controller"].as_u64(),
            coordinator: view["coordinator"].as_u64(),
            nodes: nodes.collect(),
            partitions: number(view, "/partitions"),
            without_leader: strings(&view["without_leader"]),
            stopped: number(view, "/stopped"),
            unavailable_if_node_fails: by_node("stop_with"),
            at_risk_if_disk_fails: by_node("lost_with"),
            unavailable_if_rack_fails: view["rack_loss"].as_object().cloned().unwrap_or_default(),
            unknown_leader_racks: strings(&view["unknown_leader_racks"]),
            reassigning: number(view, "/moving"),
            level: level(view).to_owned(),
            unfinalized: strings(&view["unfinalized"]),
            topics_with_one_replica: strings(&view["topics_with_one_replica"]),
            topics_with_one_replica_count: number(view, "/topics_with_one_replica_count"),
            ..Cluster::default()
        }
    }

    /// Adds what the leaders on one shard report of their followers.
    fn add_followers(&mut self, shard: &Value) {
        for behind in items(&shard["cluster"]["behind"]) {
            let Some(node) = self.nodes.iter_mut().find(|known| behind["node"] == known.node) else {
                continue;
            };
            let entries = number(behind, "/entries_max");
            node.behind += number(behind, "/replicas");
            node.entries_behind_max = node.entries_behind_max.max(entries);
            node.out_of_sync += number(behind, "/out_of_sync");
        }
    }
}

impl Node {
    /// Adds the node's own status. A node knows about its backfill even when no leader does.
    pub(super) fn add_own_status(&mut self, shards: Vec<Value>) {
        self.leads = Some(total(&shards, "/cluster/leads"));
        self.full = shards.iter().any(|shard| shard["full"] == true);
        self.records_missing = total(&shards, "/cluster/records_missing");
        let catching_up = total(&shards, "/cluster/catching_up").max((self.records_missing > 0).into());
        self.out_of_sync = self.out_of_sync.max(catching_up);
        self.behind = self.behind.max(catching_up);
        self.clock_skew_ms = shards.first().and_then(|first| first["cluster"]["clock_skew_ms"].as_i64());
        self.shards = shards;
    }

    /// Whether it is an online member and responded.
    pub fn is_up(&self) -> bool {
        !self.offline && self.leads.is_some()
    }
}
