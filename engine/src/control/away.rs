//! Who is away: the leader of the metadata hears from all nodes, and has it committed when one falls silent or is back. It must
//! not call a node silent because it has just begun to listen.

use crate::metadata::{Command, Metadata};
use crate::shard::Shard;
use flumen_io::IoBackend;
use std::collections::BTreeMap;
use std::time::Duration;

/// How often it is looked who answers.
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// How long a node may have been missing among those that answer. Who is among them has answered within a second or so.
const MISSING_MOST: Duration = Duration::from_secs(2);

impl<B: IoBackend> Shard<B> {
    /// Keeps the metadata's word on who is away, whenever this node leads them.
    pub(super) async fn note_who_is_away(&self) {
        let Some(control) = self.control() else { return };
        let mut heard = BTreeMap::new();
        while !self.closing.get() {
            let before = self.backend.now();
            self.backend.sleep(LOOK_EVERY).await;
            let has_stood_still = self.backend.now().since(before) > MISSING_MOST / 2;
            if has_stood_still || !control.metadata.is_serving() {
                heard.clear();
                continue;
            }
            let (now, view) = (self.backend.now(), control.metadata.with(Metadata::view));
            for (id, answers) in control.metadata.answering() {
                let last = heard.entry(id).or_insert(now);
                if answers {
                    *last = now;
                }
                let Some(known) = view.node(id) else { continue };
                let away = !answers && (known.away || now.since(*last) > MISSING_MOST);
                if away == known.away {
                    continue;
                }
                match self.command(&Command::SetAway { node: id, away }).await {
                    Ok(_) if away => tracing::warn!(node = id.0, "a node does not answer: it is away"),
                    Ok(_) => tracing::info!(node = id.0, "a node answers again"),
                    // Whoever leads now looks by himself.
                    Err(_) => break,
                }
            }
        }
    }
}
