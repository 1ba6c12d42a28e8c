//! Who is away: the leader of the metadata hears from all nodes, and has it committed when one falls silent or is back. It must
//! not call a node silent because it has just begun to listen.

use crate::metadata::{Command, Metadata};
use crate::shard::Shard;
use flumen_io::IoBackend;
use std::collections::BTreeMap;
use std::time::Duration;

/// How often it is looked who answers.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// How long a node may have been missing among those that answer. Who is among them has answered within a second or so.
const OFFLINE_TIMEOUT: Duration = Duration::from_secs(2);

impl<B: IoBackend> Shard<B> {
    /// Keeps the metadata's word on who is away, whenever this node leads them.
    pub(super) async fn monitor_nodes(&self) {
        let Some(controller) = self.controller() else { return };
        let mut last_response = BTreeMap::new();
        while !self.closing.get() {
            let before = self.backend.now();
            self.backend.sleep(CHECK_INTERVAL).await;
            let was_paused = self.backend.now().since(before) > OFFLINE_TIMEOUT / 2;
            if was_paused || !controller.metadata.is_serving() {
                last_response.clear();
                continue;
            }
            let (now, view) = (self.backend.now(), controller.metadata.with(Metadata::view));
            for (id, is_responding) in controller.metadata.responsive() {
                let last = last_response.entry(id).or_insert(now);
                if is_responding {
                    *last = now;
                }
                let Some(known) = view.node(id) else { continue };
                let offline = !is_responding && (known.offline || now.since(*last) > OFFLINE_TIMEOUT);
                if offline == known.offline {
                    continue;
                }
                match self.commit(&Command::SetOffline { node: id, offline }).await {
                    Ok(_) if offline => tracing::warn!(node = id.0, "a node does not answer: it is away"),
                    Ok(_) => tracing::info!(node = id.0, "a node answers again"),
                    // Whoever leads now looks by himself.
                    Err(_) => break,
                }
            }
        }
    }
}
