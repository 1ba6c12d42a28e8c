//! Node liveness. The metadata leader receives responses from all nodes, and commits a command when one goes
//! offline or returns. A new leader gives every node the full timeout before it marks it offline.

use super::Controller;
use crate::metadata::{Command, MetadataView};
use flumen_io::IoBackend;
use std::collections::BTreeMap;
use std::time::Duration;

/// The interval between liveness checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// A node is marked offline after it has been unresponsive for this long. "Responsive" means a response
/// within about the last second.
const OFFLINE_TIMEOUT: Duration = Duration::from_secs(2);

impl<B: IoBackend> Controller<B> {
    /// Keeps the nodes' offline flags in the metadata current, while this node is the active controller.
    pub(crate) async fn monitor_nodes(&self) {
        let shard = self.shard();
        let mut last_response = BTreeMap::new();
        while !shard.closing.get() {
            let before = shard.backend.now();
            shard.backend.sleep(CHECK_INTERVAL).await;
            let was_paused = shard.backend.now().since(before) > OFFLINE_TIMEOUT / 2;
            if was_paused || !self.metadata.is_serving() {
                last_response.clear();
                continue;
            }
            let now = shard.backend.now();
            let view = self.view();
            for (id, is_responding) in self.metadata.responsive() {
                let last = last_response.entry(id).or_insert(now);
                if is_responding {
                    *last = now;
                }
                let Some(known) = view.node(id) else { continue };
                let offline = !is_responding && (known.offline || now.since(*last) > OFFLINE_TIMEOUT);
                if offline == known.offline {
                    continue;
                }
                if self.commit(&Command::SetOffline { node: id, offline }).await.is_err() {
                    // Leadership was lost; the new controller does its own checks.
                    break;
                }
            }
        }
    }

    /// Logs the nodes that have gone offline or come online since the last published view. Every node does
    /// this, not only the active controller.
    pub(super) fn log_liveness_changes(&self, view: &MetadataView) {
        let before = self.published.replace(view.clone());
        for node in view.nodes() {
            match (before.node(node.id).map(|before| before.offline), node.offline) {
                (Some(false), true) => {
                    tracing::warn!(node = node.id.0, "node is offline: it does not respond to the controller")
                }
                (Some(true), false) => tracing::info!(node = node.id.0, "node is online"),
                _ => {}
            }
        }
    }
}
