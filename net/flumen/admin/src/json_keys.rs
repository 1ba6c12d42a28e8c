//! JSON keys that have two names. Scripts rely on the released key, so both are printed with the same value,
//! the released one first.
//!
//! A field opts in with `#[serde(flatten, serialize_with = "json_keys::NAME")]`, where `NAME` is the
//! documented key.

use serde::{Serialize, Serializer};

macro_rules! keys {
    ($($key:ident was $released:ident,)*) => {$(
        pub fn $key<T: Serialize, S: Serializer>(value: &T, serializer: S) -> Result<S::Ok, S::Error> {
            serializer.collect_map([(stringify!($released), value), (stringify!($key), value)])
        }
    )*};
}

keys! {
    acquired was lent,
    at_risk_if_disk_fails was lost_with,
    baseline was floor,
    cluster_id was node,
    corrupt_from was damaged_from,
    corrupt_regions was damaged_places,
    corrupt_to was damaged_to,
    corruptions was damage,
    description was what,
    error was wrong,
    groups was subscriptions,
    journal_wraps was journal_turns,
    offline was away,
    offsets was positions,
    ok was whole,
    oldest_age_ms was oldest_ms,
    possible_loss was may_lose,
    raft_group was group,
    reassigning was moving,
    reassigning_from was moving_from,
    snapshot_time_ms was moment_ms,
    surviving_node was kept_by,
    unavailable_if_node_fails was stop_with,
}

/// Adds the documented keys to a shard's status. Nodes report the released keys, which every version of the
/// command line reads.
pub fn add_to_shard_status(status: &mut serde_json::Value) {
    for (key, released) in [
        ("journal_bypass_bytes", "written_once_bytes"),
        ("partitions_corrupt", "partitions_damaged"),
        ("segment_flush_bytes", "spread_bytes"),
    ] {
        if let Some(value) = status.get(released).cloned() {
            status[key] = value;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_keys_have_the_value_and_the_released_key_keeps_its_place() {
        #[derive(Serialize)]
        struct Node {
            node: u32,
            #[serde(flatten, serialize_with = "offline")]
            offline: bool,
            rack: Option<u32>,
        }
        let json = serde_json::to_string(&Node { node: 1, offline: true, rack: None }).unwrap();
        assert_eq!(json, r#"{"node":1,"away":true,"offline":true,"rack":null}"#);

        let mut status = serde_json::json!({ "spread_bytes": 7 });
        add_to_shard_status(&mut status);
        assert_eq!(status, serde_json::json!({ "spread_bytes": 7, "segment_flush_bytes": 7 }));
    }
}
