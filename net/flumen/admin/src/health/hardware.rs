//! Findings about drives, racks and nodes in maintenance.

use super::snapshot::{Cluster, number};
use flumen_config::display::{counted, names};
use serde_json::Value;
use std::collections::BTreeSet;

/// One problem for each drive of a node whose shards are offline.
pub fn failed_drives(shards: &[Value]) -> BTreeSet<String> {
    let problem = |shard: &Value| {
        let directory = shard["directory"].as_str()?;
        Some(match shard["offline"].as_str()? {
            "failed" => format!("a failed drive at {directory}: see `flumen drive --help`"),
            _ => {
                format!(
                    "a new drive at {directory} that the controller has not accepted: keep the old drive, \
                     and see the node's log"
                )
            }
        })
    };
    shards.iter().filter_map(problem).collect()
}

/// One warning for each slow drive.
pub(super) fn slow_drives<'a>(shards: impl Iterator<Item = &'a Value>) -> BTreeSet<String> {
    let warning = |shard: &Value| {
        let directory = shard["directory"].as_str()?;
        let node = &shard["node_id"];
        Some(format!("the drive of {directory} on node {node} is slow, so leaders avoid it: check the drive"))
    };
    shards.filter(|shard| shard["cluster"]["drive_slow"] == true).filter_map(warning).collect()
}

/// One warning for each directory that has started on a recent copy.
pub(super) fn lost_writes<'a>(shards: impl Iterator<Item = &'a Value>) -> BTreeSet<String> {
    let warning = |shard: &Value| {
        let directory = shard["directory"].as_str()?;
        let node = &shard["node_id"];
        Some(format!(
            "{directory} on node {node} is an old copy, so its sole replicas may lack acknowledged records: \
             see \"An old copy of a node\" in docs/recovery.md"
        ))
    };
    shards.filter(|shard| shard["cluster"]["lost_writes"] == true).filter_map(warning).collect()
}

pub(super) fn layout_warnings(cluster: &Cluster) -> impl Iterator<Item = String> {
    let maintenance = cluster.nodes.iter().filter(|node| node.maintenance).map(|node| {
        format!("node {0} is in maintenance: end it with `flumen cluster maintenance {0} --end`", node.node)
    });
    let unknown = &cluster.unknown_leader_racks;
    let unknown = (!unknown.is_empty())
        .then(|| format!("no node is in these preferred racks: {}", names(unknown, unknown.len() as u64)));
    // With one rack, there is nothing to choose.
    let losses = &cluster.unavailable_if_rack_fails;
    let losses = losses.iter().filter(|_| losses.len() > 1).filter_map(|(rack, loss)| {
        let partitions = number(loss, "/partitions");
        let others = match loss["metadata"] == true {
            true => ", and all consumer groups, transactions and topic changes",
            false if partitions == 0 => return None,
            false => "",
        };
        Some(format!("the loss of rack {rack} would stop {}{others}", counted(partitions, "partition")))
    });
    maintenance.chain(unknown).chain(losses)
}
