//! Findings about the object store. Only unreadable records are a problem, and none forbids a restart.

use super::named_partitions;
use super::snapshot::{number, strings};
use flumen_config::display::names;
use serde_json::Value;
use std::collections::BTreeSet;

/// The first names in a list of all shards, and their number.
fn merged(shards: &[&Value], list: &str, key: &str) -> Option<(Vec<String>, u64)> {
    let lists = shards.iter().map(|shard| &shard["tiering"][list]);
    let count = lists.clone().map(|list| number(list, "/count")).sum();
    (count > 0).then(|| (lists.flat_map(|list| strings(&list[key])).collect(), count))
}

pub fn problem(shards: &[&Value]) -> Option<String> {
    let (first, count) = merged(shards, "unreadable", "partitions")?;
    Some(format!(
        "records in the object store cannot be read in {}; see `flumen tiering status`",
        named_partitions(&first, count)
    ))
}

pub(super) fn warnings(shards: &[&Value]) -> BTreeSet<String> {
    let mut warnings = BTreeSet::new();
    for (node, tiering) in shards.iter().map(|shard| (&shard["node_id"], &shard["tiering"])) {
        warnings.extend(tiering["notice"].as_str().map(str::to_owned));
        if tiering["reachable"] == false {
            warnings
                .insert(format!("node {node} cannot reach the object store; see `flumen tiering status`"));
        }
        if tiering["claimed"] == false {
            let warning = "a copy of this cluster could delete its objects in the store; upgrade all nodes, \
                and run `flumen tiering attach`, which prevents a downgrade";
            warnings.insert(warning.to_owned());
        }
    }
    warnings.extend(merged(shards, "failing", "partitions").map(|(first, count)| {
        format!("tiered storage fails in {}; see `flumen tiering status`", named_partitions(&first, count))
    }));
    warnings.extend(merged(shards, "failing_purges", "topics").map(|(first, count)| {
        format!(
            "the controller fails to delete the objects of deleted topics, and logs why: {}",
            names(&first, count)
        )
    }));
    warnings
}
