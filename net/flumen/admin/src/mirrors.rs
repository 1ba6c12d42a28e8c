//! The client side of operations on mirrors.

use crate::node_client::NodeClient;
use flumen_mirror::api::{Operation, Response, to_json};
use flumen_model::{Code, Error, Result};
use flumen_wire::node::MirrorRequest;

/// Sends an operation to the controller.
pub fn call(client: &mut NodeClient, operation: &Operation) -> Result<Response> {
    let reply = client.call_node(&MirrorRequest { json: to_json(operation) })?;
    serde_json::from_str(&reply.json).map_err(|error| {
        Error::new(
            Code::Unsupported,
            format!("failed to read the node's response: {error}; use the node's release"),
        )
    })
}
