//! The health check behind `flumen cluster check`, `/clusterz` and `/restartz`. It fails safe: a node that
//! cannot be reached counts as down.

pub mod hardware;
pub mod limits;
pub mod partitions;
mod queues;
pub mod security;
pub mod snapshot;
pub mod tiering;
pub mod warnings;

use flumen_config::display::{counted, names};
use flumen_engine::health::PartitionStatus;
use flumen_model::{Code, Error, NodeId, Result};
use serde::Serialize;
use serde_json::Value;
use snapshot::{Cluster, Connect, Node, number, strings, total, view};
use std::collections::BTreeSet;

/// A condition that makes the cluster unhealthy until it passes or is repaired.
#[derive(Debug)]
pub struct Problem {
    /// The node to which it is confined. Restarting that node cannot make it worse.
    pub node: Option<u64>,
    pub text: String,
    /// No restart makes it worse, and its remedy may need one.
    allows_restarts: bool,
}

/// The kind of check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Check {
    /// Is the cluster healthy?
    Healthy,
    /// May this node restart now? `None` means the node that received the request.
    Restart(Option<NodeId>),
}

/// The result of a check, as printed in JSON.
#[derive(Debug, Serialize)]
pub struct Verdict {
    /// Whether the check passed.
    pub ok: bool,
    pub healthy: bool,
    /// The node that a restart check is about.
    pub node: Option<u64>,
    pub problems: Vec<String>,
    /// Risks that waiting does not remove. They never fail a check.
    pub warnings: Vec<String>,
}

impl Verdict {
    /// The verdict of a check that could not run.
    pub fn failed(reason: String) -> Verdict {
        Verdict { ok: false, healthy: false, node: None, problems: vec![reason], warnings: Vec::new() }
    }
}

/// Runs a check through the node at a native address. Blocks until every node has responded or timed out. A
/// public verdict is for a client without a login.
pub fn check(address: &str, check_kind: Check, connect: &Connect<'_>, is_public: bool) -> Result<Verdict> {
    let local = snapshot::poll(address, connect)?;
    let cluster = Cluster::gather(&local, connect).unwrap_or_else(|| standalone_node(local));
    if is_public { cluster.public_verdict(check_kind) } else { cluster.verdict(check_kind) }
}

/// A standalone node as a cluster of one.
pub fn standalone_node(shards: Vec<Value>) -> Cluster {
    let id = u64::from(NodeId::FIRST.0);
    let unavailable_if_node_fails = [(id.to_string(), total(&shards, "/partitions"))].into();
    let mut node = Node { node: id, votes: true, ..Node::default() };
    node.add_own_status(shards);
    let this = Some(id);
    Cluster {
        controller: this,
        coordinator: this,
        contacted: this,
        unavailable_if_node_fails,
        nodes: vec![node],
        ..Cluster::default()
    }
}

impl Cluster {
    fn verdict(&self, check_kind: Check) -> Result<Verdict> {
        let node = match check_kind {
            Check::Healthy => None,
            Check::Restart(named) => Some(self.member(named)?),
        };
        let problems = self.problems();
        let restarted = self.nodes.iter().filter(|one| Some(one.node) == node).flat_map(|one| &one.shards);
        let blockers = Vec::from_iter(restarted.flat_map(security::restart_blockers));
        let mut warnings = self.warnings();
        warnings.retain(|warning| !blockers.contains(warning));
        warnings.extend(node.into_iter().flat_map(|node| warnings::of_restart(self, node)));
        Ok(Verdict {
            ok: blockers.is_empty()
                && problems
                    .iter()
                    .all(|problem| node.is_some() && (problem.node == node || problem.allows_restarts)),
            healthy: problems.is_empty(),
            node,
            problems: problems.into_iter().map(|problem| problem.text).chain(blockers).collect(),
            warnings,
        })
    }

    /// The verdict without warnings and without the names of topics.
    fn public_verdict(mut self, check_kind: Check) -> Result<Verdict> {
        self.without_leader.clear();
        self.nodes
            .iter_mut()
            .flat_map(|node| &mut node.shards)
            .for_each(|shard| snapshot::hide_names(shard, &|_| false));
        Ok(Verdict { warnings: Vec::new(), ..self.verdict(check_kind)? })
    }

    fn member(&self, named: Option<NodeId>) -> Result<u64> {
        let id = named.map(|node| node.0.into()).or(self.contacted).ok_or_else(|| {
            let message = "this node's release does not report its id: name the node, as in `--restart 2`";
            Error::new(Code::InvalidRequest, message)
        })?;
        self.nodes.iter().any(|node| node.node == id).then_some(id).ok_or_else(|| {
            let message = format!("the cluster has no node {id}; `flumen cluster status` lists its nodes");
            Error::new(Code::InvalidRequest, message)
        })
    }

    /// Everything that makes the cluster unhealthy.
    pub fn problems(&self) -> Vec<Problem> {
        // A node that refuses this client may well serve its partitions.
        let is_complete = self.nodes.iter().all(|node| node.refusal.is_none());
        let unavailable = if is_complete { self.unavailable.max(self.stopped) } else { self.stopped };
        let general = [
            self.controller.is_none().then(|| {
                "no controller is known: a majority of the voting nodes must run and reach each other"
                    .to_owned()
            }),
            (self.controller.is_some() && self.coordinator.is_none())
                .then(|| "no group coordinator is known".to_owned()),
            (unavailable > 0).then(|| {
                format!("no reachable node serves {}", named_partitions(&self.without_leader, unavailable))
            }),
            (self.reassigning > 0).then(|| format!("reassigning {}", counted(self.reassigning, "partition"))),
        ];
        let general =
            general.into_iter().flatten().map(|text| Problem { node: None, text, allows_restarts: false });
        let members = self.nodes.iter().filter(|node| node.state != "lost");
        let of_nodes = members.flat_map(|node| {
            let problem = |text| Problem {
                // Without its status, it is unknown whether it would start again.
                node: node.refusal.is_none().then_some(node.node),
                text: format!("node {} {text}", node.node),
                allows_restarts: false,
            };
            node.problems(self.controller.is_some()).into_iter().map(problem)
        });
        let limits = self.nodes.iter().flat_map(|node| &node.shards).flat_map(limits::problems);
        let mut problems = Vec::from_iter(general.chain(of_nodes).chain(limits.map(|text| Problem {
            node: None,
            text,
            allows_restarts: true,
        })));
        // These follow from the problems above, and must not forbid the restart of the node that causes them.
        let node = problems.first().and_then(|cause| cause.node);
        let shards = Vec::from_iter(self.nodes.iter().flat_map(|node| &node.shards));
        problems.extend(replication_problems(&shards).into_iter().map(|text| Problem {
            node,
            text,
            allows_restarts: false,
        }));
        let listeners = security::conflicting_listeners(shards.iter().copied())
            .or_else(|| security::missing_listener(&shards));
        problems.extend(tiering::problem(&shards).into_iter().chain(listeners).map(|text| Problem {
            node: None,
            text,
            allows_restarts: true,
        }));
        problems
    }
}

/// The effects of missing replicas on the partitions that some shards lead.
pub fn replication_problems(shards: &[&Value]) -> Vec<String> {
    let effects = [
        (PartitionStatus::NotCommitting, "too few followers store records, so writes fail in"),
        (PartitionStatus::UnderMinIsr, "the ISR is below min.insync.replicas, so acks=all fails in"),
        (PartitionStatus::UnderReplicated, "a replica is outside the ISR in"),
    ];
    let problem = |(status, effect): (PartitionStatus, &str)| {
        let lists = shards.iter().map(|shard| &shard["cluster"]["degraded"][status.name()]);
        let count = lists.clone().map(|list| number(list, "/count")).sum();
        let mut first = Vec::from_iter(lists.flat_map(|list| strings(&list["partitions"])));
        first.sort();
        (count > 0).then(|| format!("{effect} {}", named_partitions(&first, count)))
    };
    effects.into_iter().filter_map(problem).collect()
}

/// The problem of a node with a full disk.
pub fn full_disk(shards: &[Value]) -> String {
    let full = shards.iter().filter(|shard| shard["full"] == true);
    let paths =
        BTreeSet::from_iter(full.filter_map(|shard| Some(format!(" at {}", shard["directory"].as_str()?))));
    format!("a full disk{}: free some space", Vec::from_iter(paths).join(" and"))
}

fn named_partitions(first: &[String], count: u64) -> String {
    match &first[..first.len().min(count as usize)] {
        [] => counted(count, "partition"),
        first => format!("{}: {}", counted(count, "partition"), names(first, count)),
    }
}

impl Node {
    fn problems(&self, has_controller: bool) -> Vec<String> {
        if self.shards.is_empty() {
            return vec![match &self.native {
                Some(address) if let Some(error) = &self.refusal => match error.code {
                    Code::Tls => format!("fails the TLS handshake at {address}: {error}"),
                    _ => format!("refuses this login at {address}, so its state is unknown: {error}"),
                },
                Some(address) if !self.offline => format!("does not respond at {address}"),
                _ => {
                    "is offline: start it, or remove it with `flumen cluster remove`; if it runs, check its \
                    link to the controller"
                        .to_owned()
                }
            }];
        }
        let view = view(&self.shards);
        let is_isolated = self.offline || (has_controller && !view.is_null() && view["controller"].is_null());
        let corrupt = total(&self.shards, "/partitions_damaged");
        let to_copy = match self.records_missing {
            0 => String::new(),
            records => format!(", with {} left to copy", counted(records, "record")),
        };
        let problems = [
            (total(&self.shards, "/cluster/diverged") > 0).then(|| {
                "may have the only copy of acknowledged records, which their leaders lack: keep its \
                 directory, and see \"An old copy of a node\" in docs/recovery.md"
                    .to_owned()
            }),
            (self.shards[0]["refuses_all_addresses"] == true).then(|| {
                "refuses every client address: run `flumen config unset max.connections.per.ip`, with --node \
                 if the limit is this node's own"
                    .to_owned()
            }),
            is_isolated.then(|| "is running, but has no contact with the controller".to_owned()),
            (self.out_of_sync > 0)
                .then(|| format!("has {} out of sync{to_copy}", counted(self.out_of_sync, "replica"))),
            self.full.then(|| format!("has {}", full_disk(&self.shards))),
            (corrupt > 0).then(|| format!("has {}: see its log", counted(corrupt, "corrupt replica"))),
        ];
        let drives = hardware::failed_drives(&self.shards).into_iter().map(|drive| format!("has {drive}"));
        drives
            .chain(problems.into_iter().flatten())
            .chain(strings(&self.shards[0]["security"]["problems"]))
            .collect()
    }
}

#[cfg(test)]
mod tests;
