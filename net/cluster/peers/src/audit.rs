//! The audit log of a secured node's peer port, in the format of the client ports.

use crate::roster::Identity;
use flumen_connection::LogLimit;
use flumen_io::Mono;
use flumen_model::{Code, Error};
use std::net::SocketAddr;

const MECHANISM: &str = "peer secret";

/// Repeats are limited, since a node opens a link for each shard and retries refused ones.
#[derive(Default)]
pub(crate) struct PeerAudit {
    logins: LogLimit,
    refusals: LogLimit,
}

impl PeerAudit {
    pub(crate) fn record(&self, peer: SocketAddr, outcome: Result<&Identity, &Error>, now: Mono) {
        match outcome {
            Ok(caller) => {
                let principal = caller.node.map_or("Node:new".to_owned(), |node| format!("Node:{node}"));
                let Some(suppressed) = self.logins.admit(now, peer.ip(), &principal) else { return };
                let suppressed = (suppressed > 0).then_some(suppressed);
                tracing::info!(principal, mechanism = MECHANISM, %peer, suppressed, "accepted login");
            }
            // Such as a load balancer's health check.
            Err(error) if error.code == Code::Closed => {}
            Err(error) => {
                let Some(suppressed) = self.refusals.admit(now, peer.ip(), &error.message) else { return };
                let suppressed = (suppressed > 0).then_some(suppressed);
                tracing::info!(mechanism = MECHANISM, %peer, %error, suppressed, "refused login");
            }
        }
    }
}
