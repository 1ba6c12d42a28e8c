//! A node's health, derived from the status of all nodes: whether its disk is full and whether it lags.

use flumen_client::blocking::RawConnection;
use flumen_model::ShardId;
use flumen_model::error::{Code, Error, Result};
use flumen_wire::StatusRequest;
use serde_json::Value;
use std::net::SocketAddr;

/// Entries that a replica may lack under load without counting as lagging: half a second's worth.
const IN_FLIGHT_ENTRIES: u64 = 100;

/// The status of one node, according to itself and to the leaders.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct NodeStatus {
    /// It rejects writes because its disk is full.
    pub(super) is_full: bool,
    /// It lacks records that other nodes have.
    pub(super) is_behind: bool,
    /// The node is backfilling records from the other nodes' segments.
    pub(super) is_catching_up: bool,
    /// One of its replicas is outside the ISR, or knows no leader.
    pub(super) is_out_of_sync: bool,
}

impl NodeStatus {
    /// Queries all nodes about the node with index `node`.
    pub(super) fn fetch(nodes: &[SocketAddr], node: usize) -> Result<NodeStatus> {
        let mut status = NodeStatus::default();
        for (at, address) in nodes.iter().enumerate() {
            shards(*address)?.iter().for_each(|shard| status.add(shard, at, node));
        }
        Ok(status)
    }

    /// Merges the status that one shard of node `by` reported.
    fn add(&mut self, shard: &Value, by: usize, node: usize) {
        let number = |value: &Value| value.as_u64().unwrap_or(0);
        let cluster = &shard["cluster"];
        if by == node {
            self.is_full |= shard["full"] == true;
            self.is_catching_up |= number(&cluster["records_missing"]) > 0;
            self.is_behind |= self.is_catching_up;
            self.is_out_of_sync |= number(&cluster["leaderless"]) > 0;
        }
        let behind = cluster["behind"].as_array().into_iter().flatten();
        let lagging = behind.filter(|behind| number(&behind["node"]) == node as u64 + 1);
        self.is_out_of_sync |= lagging.clone().any(|behind| number(&behind["out_of_sync"]) > 0);
        self.is_behind |=
            lagging.map(|behind| number(&behind["entries_max"])).max() > Some(IN_FLIGHT_ENTRIES);
    }
}

pub(super) fn shards(address: SocketAddr) -> Result<Vec<Value>> {
    let shard = |shard| {
        let mut connection = RawConnection::connect(address, Some(ShardId(shard)))?;
        let reported = connection.call(&StatusRequest {})?.json;
        let read = serde_json::from_str(&reported);
        let read = read.map_err(|_| Error::new(Code::InvalidRequest, "a node's status is not valid JSON"));
        Ok((connection.hello().shards, read?))
    };
    let (shards, first) = shard(0)?;
    let rest = (1..shards).map(|number| shard(number).map(|(_, state)| state));
    std::iter::once(Ok(first)).chain(rest).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_the_node_reports_its_full_disk_but_any_node_reports_its_lag() {
        let reported = |by, state| {
            let mut status = NodeStatus::default();
            status.add(&state, by, 1);
            (status.is_full, status.is_behind)
        };
        assert_eq!(reported(1, json!({ "full": true, "cluster": { "records_missing": 0 } })), (true, false));
        assert_eq!(reported(0, json!({ "full": true, "cluster": { "records_missing": 7 } })), (false, false));
        assert_eq!(reported(1, json!({ "full": false, "cluster": { "records_missing": 7 } })), (false, true));
        let behind =
            |node, entries| json!({ "cluster": { "behind": [{ "node": node, "entries_max": entries }] } });
        assert_eq!(reported(0, behind(2, IN_FLIGHT_ENTRIES)), (false, false));
        assert_eq!(reported(0, behind(2, IN_FLIGHT_ENTRIES + 1)), (false, true));
        assert_eq!(reported(0, behind(3, IN_FLIGHT_ENTRIES + 1)), (false, false));
    }
}
