//! The findings about a node's certificates, secrets and keys, from the status of its first shard.

use super::snapshot::strings;
use serde_json::Value;

/// Why some clients or nodes cannot connect to it now.
pub fn problems(shard: &Value) -> Vec<String> {
    findings(shard, "problems")
}

/// Why it must not restart.
pub(super) fn restart_blockers(shard: &Value) -> Vec<String> {
    findings(shard, "restart_blockers")
}

/// A node that must not restart still serves its clients, so that is a warning until a restart is checked.
pub fn warnings(shard: &Value) -> Vec<String> {
    [restart_blockers(shard), findings(shard, "warnings")].concat()
}

/// The settings for logins in which nodes differ from the first. A client can choose the most lenient node.
pub(super) fn mismatches<'a>(shards: impl Iterator<Item = &'a Value>) -> Vec<String> {
    let mut nodes =
        shards.filter_map(|shard| Some((&shard["node_id"], shard["security"]["settings"].as_object()?)));
    let Some((first, expected)) = nodes.next() else { return Vec::new() };
    let differences = nodes.flat_map(|(node, settings)| {
        let differing =
            settings.iter().filter(|(key, value)| expected.get(*key).is_some_and(|other| other != *value));
        differing.map(move |(key, _)| {
            format!("{key} differs between nodes {first} and {node}: give all nodes the same value")
        })
    });
    differences.collect()
}

/// The metadata sends a client to the listeners at the position of its own, so their protocols must agree.
pub(super) fn conflicting_listeners<'a>(shards: impl Iterator<Item = &'a Value>) -> Option<String> {
    let nodes = Vec::from_iter(shards.filter_map(|shard| {
        let names = shard["security"]["settings"]["kafka_security"].as_str()?.split(',');
        Some((
            &shard["node_id"],
            Vec::from_iter(names.map(|name| if name.is_empty() { "auto" } else { name })),
        ))
    }));
    let mut pairs = nodes.iter().flat_map(|one| nodes.iter().map(move |other| (one, other)));
    pairs.find_map(|((node, protocols), (other_node, other_protocols))| {
        let mut listeners = (1..).zip(protocols.iter().zip(other_protocols));
        let (number, (protocol, other)) = listeners.find(|(_, (one, other))| !are_compatible(one, other))?;
        Some(format!(
            "Kafka listener {number} is {protocol} on node {node} and {other} on node {other_node}, so its \
             clients cannot reach both: give all nodes the same kafka_security, and remove only the last \
             listener"
        ))
    })
}

/// Clients of a listener see no leader for the partitions of a node that lacks it. Without `kafka_security`,
/// that stays allowed.
pub(super) fn missing_listener(shards: &[&Value]) -> Option<String> {
    let protocols =
        shards.iter().filter_map(|shard| shard["security"]["settings"]["kafka_security"].as_str());
    let named = protocols.map(|list| list.split_terminator(',').count()).max()?;
    let nodes = shards.iter().find_map(|shard| shard["cluster"]["whole"]["nodes"].as_array())?;
    nodes.iter().filter(|node| node["away"] == false).find_map(|node| {
        let next = node["kafka"].as_array()?.len() + 1;
        (next <= named).then(|| {
            format!(
                "node {} lacks Kafka listener {next}, whose clients cannot reach its partitions: give all \
                 nodes the same listeners",
                node["node"]
            )
        })
    })
}

fn are_compatible(protocol: &str, other: &str) -> bool {
    protocol == other
        || matches!((protocol, other), ("auto", "SSL" | "SASL_SSL") | ("SSL" | "SASL_SSL", "auto"))
}

fn findings(shard: &Value, kind: &str) -> Vec<String> {
    strings(&shard["security"][kind]).iter().map(|text| format!("node {} {text}", shard["node_id"])).collect()
}
