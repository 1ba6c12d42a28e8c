//! The status of a node's shards. It is JSON, whose keys depend on the node's release.

use super::node_client::NodeClient;
use flumen_model::{Code, Error, Result, ShardId};
use flumen_wire::StatusRequest;
use serde_json::Value;

/// The status of every shard of the node.
pub fn of_shards(node_client: &mut NodeClient) -> Result<Vec<Value>> {
    (0..node_client.hello().shards).map(|shard| of_shard(node_client, ShardId(shard))).collect()
}

/// The status of one shard.
pub fn of_shard(node_client: &mut NodeClient, shard: ShardId) -> Result<Value> {
    parse(shard, &node_client.call_shard(shard, &StatusRequest {})?.json)
}

/// Parses the status of a shard.
pub fn parse(shard: ShardId, json: &str) -> Result<Value> {
    serde_json::from_str(json).map_err(|error| {
        Error::new(Code::Unsupported, format!("failed to parse the status of shard {shard}: {error}"))
    })
}
