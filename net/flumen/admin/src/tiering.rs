//! The client side of operations on tiered storage.

use crate::node_client::NodeClient;
use flumen_engine::tiering::api::{Operation, TierReport};
use flumen_model::node::topic::REMOTE_STORAGE_ENABLE;
use flumen_model::{Code, Error, Result};
use flumen_wire::TopicMetadata;
use flumen_wire::node::TieringRequest;
use serde::de::DeserializeOwned;

/// Sends an operation to the node.
pub fn call<T: DeserializeOwned>(client: &mut NodeClient, operation: &Operation) -> Result<T> {
    let reply = client.call_node(&TieringRequest { json: serde_json::json!(operation).to_string() })?;
    serde_json::from_str(&reply.json).map_err(|error| {
        Error::new(
            Code::Unsupported,
            format!("failed to read the node's response: {error}; use the node's release"),
        )
    })
}

/// Whether a topic with these settings is tiered.
pub fn is_tiered(settings: &[(String, String)]) -> bool {
    settings.iter().any(|(key, value)| key == REMOTE_STORAGE_ENABLE && value == "true")
}

/// The report of each partition whose leader responds. It is empty unless the topic is tiered.
pub fn reports(client: &mut NodeClient, topic: &TopicMetadata) -> Result<Vec<Option<TierReport>>> {
    if is_tiered(&topic.settings) {
        call(client, &Operation::Topic(topic.name.clone()))
    } else {
        Ok(Vec::new())
    }
}
