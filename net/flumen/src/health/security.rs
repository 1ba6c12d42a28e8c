//! The findings about a node's certificates, secrets and keys, from the status of its first shard.

use super::snapshot::strings;
use serde_json::Value;

/// Why some clients or nodes cannot connect to it now.
pub(crate) fn problems(shard: &Value) -> Vec<String> {
    findings(shard, "problems")
}

/// Why it must not restart.
pub(super) fn restart_blockers(shard: &Value) -> Vec<String> {
    findings(shard, "restart_blockers")
}

/// A node that must not restart still serves its clients, so that is a warning until a restart is checked.
pub(crate) fn warnings(shard: &Value) -> Vec<String> {
    [restart_blockers(shard), findings(shard, "warnings")].concat()
}

fn findings(shard: &Value, kind: &str) -> Vec<String> {
    strings(&shard["security"][kind]).iter().map(|text| format!("node {} {text}", shard["node_id"])).collect()
}
