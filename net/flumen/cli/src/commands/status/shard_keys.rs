//! The keys of a shard's status in `flumen status --json`. Some have another name on the wire, which cannot
//! change because the command lines of other releases read it.

use serde::Serializer;
use serde_json::Value;

/// An object, a key of it on the wire, and the printed key. A key comes before the key of its object.
const RENAMED: [(&str, &str, &str); 8] = [
    ("", "partitions_damaged", "partitions_corrupt"),
    ("", "spread_bytes", "segment_flush_bytes"),
    ("", "written_once_bytes", "journal_bypass_bytes"),
    ("/journal", "turns", "wraps"),
    ("/cluster/whole", "lost_with", "at_risk_if_disk_fails"),
    ("/cluster/whole", "moving", "reassigning"),
    ("/cluster/whole", "stop_with", "unavailable_if_node_fails"),
    ("/cluster", "whole", "overview"),
];

pub(super) fn serialize<S: Serializer>(shards: &[Value], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(shards.iter().cloned().map(printed))
}

fn printed(mut status: Value) -> Value {
    let nodes = status.pointer_mut("/cluster/whole/nodes").and_then(Value::as_array_mut);
    for node in nodes.into_iter().flatten() {
        rename(node, "away", "offline");
    }
    for (pointer, from, to) in RENAMED {
        if let Some(object) = status.pointer_mut(pointer) {
            rename(object, from, to);
        }
    }
    status
}

fn rename(object: &mut Value, from: &str, to: &str) {
    if let Some(value) = object.as_object_mut().and_then(|object| object.remove(from)) {
        object[to] = value;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn keys_are_renamed_at_each_depth_but_a_queue_keeps_its_name() {
        let sent = json!({
            "spread_bytes": 7,
            "journal": { "turns": 2 },
            "queue_risks": { "moving": 1 },
            "cluster": { "whole": { "moving": 3, "nodes": [{ "away": true }] } },
        });
        let expected = json!({
            "segment_flush_bytes": 7,
            "journal": { "wraps": 2 },
            "queue_risks": { "moving": 1 },
            "cluster": { "overview": { "reassigning": 3, "nodes": [{ "offline": true }] } },
        });
        assert_eq!(printed(sent), expected);
    }
}
