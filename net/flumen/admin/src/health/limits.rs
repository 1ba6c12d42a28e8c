//! Findings about the limits on state that clients can grow: a warning near one, and a problem at one that
//! rejects requests.

use super::snapshot::number;
use flumen_config::display::{bytes, count};
use serde_json::Value;

/// Each limit's name in a shard's status, its subject, the percentage from which to warn, and the remedy.
/// Early expiry holds transactional ids at 90%.
const LIMITS: [(&str, &str, u64, &str); 4] = [
    ("offsets_bytes", "committed offsets", 80, "delete unused groups with `flumen group delete`"),
    ("groups", "consumer groups", 80, "delete unused ones, or raise limits.consumer_groups_max"),
    ("transactional_ids", "transactional ids", 95, "reuse ids, or raise limits.transactional_ids_max"),
    ("transactional_ids_bytes", "transactional ids", 95, "reuse ids, or use shorter ones"),
];

/// The limits at which a shard rejects requests.
pub fn problems(shard: &Value) -> impl Iterator<Item = String> {
    findings(shard, true)
}

/// The limits at which it soon will, or at which it forgets producers.
pub(super) fn warnings(shard: &Value) -> impl Iterator<Item = String> {
    findings(shard, false).chain(producer_eviction(shard))
}

fn producer_eviction(shard: &Value) -> Option<String> {
    let eviction = &shard["producer_eviction"];
    Some(format!(
        "partition {} has evicted idempotent producers that may still retry, so a retry would be stored \
         twice: raise {}",
        eviction["partition"].as_str()?,
        eviction["setting"].as_str()?
    ))
}

fn findings(shard: &Value, is_reached: bool) -> impl Iterator<Item = String> {
    LIMITS.into_iter().filter_map(move |(name, subject, percent, remedy)| {
        let usage = &shard["coordinator_limits"][name];
        let used = number(usage, "/used");
        let max = number(usage, "/max");
        let shown = if name.ends_with("_bytes") { bytes } else { count };
        let state = if is_reached { "at their limit, so new ones are rejected" } else { "near their limit" };
        (usage["reached"] == is_reached && used.saturating_mul(100) > max.saturating_mul(percent))
            .then(|| format!("the {subject} are {state} ({} of {}): {remedy}", shown(used), shown(max)))
    })
}
