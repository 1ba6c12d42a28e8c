//! The warning of a copy that is too recent to be refused. It may be one of the snapshots of a whole cluster,
//! which must start, but it has forgotten writes all the same.

use super::OldCopyCheck;
use crate::directory::drive_ids;
use crate::state_file;
use flumen_io::IoBackend;
use flumen_io::local::timeout;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

pub(super) const FILE: &str = "peer-positions-recent.state";
/// The time between two saves. Each is one durable write, and an idle cluster needs none.
const INTERVAL: Duration = Duration::from_secs(2);

/// Saves the other nodes' positions without a delay, and keeps the warnings about this node's drives.
pub(super) struct RecentPositions<'a, B: IoBackend> {
    check: &'a OldCopyCheck<B>,
    /// What this process has last written to the file; empty before its first write.
    saved: Vec<u8>,
    /// The drives with a warning, and whether it has its marker file.
    warned: BTreeMap<usize, bool>,
}

impl<'a, B: IoBackend> RecentPositions<'a, B> {
    pub(super) fn new(check: &'a OldCopyCheck<B>) -> Self {
        let drives = 0..check.context.config.data.all().len();
        // The first update drops the drives without a marker from an earlier start.
        RecentPositions { check, saved: Vec::new(), warned: drives.map(|drive| (drive, true)).collect() }
    }

    /// Updates the warnings and saves the positions, forever.
    pub(super) async fn run(mut self) {
        loop {
            self.update_warnings().await;
            if timeout(&self.check.backend, INTERVAL, self.check.found_behind.notified()).await.is_err() {
                self.save().await;
            }
        }
    }

    async fn save(&mut self) {
        let backend = &self.check.backend;
        let data = &self.check.context.config.data;
        let next = self.check.exchange.borrow().save_recent();
        if next == self.saved {
            return;
        }

        // The first save creates the file, and the later ones overwrite it in place.
        let written = if self.saved.is_empty() {
            state_file::write(backend, data, FILE, &next).await
        } else {
            state_file::overwrite(backend, &data.join(FILE), &next).await
        };

        // A failure needs no log line, because the shards report a full or failing drive.
        if written.is_ok() {
            self.saved = next;
        }
    }

    /// Adds the warnings that the exchange has found, and drops those whose marker an operator has deleted.
    async fn update_warnings(&mut self) {
        let check = self.check;
        let paths = self.check.context.config.data.all();

        let behind = std::mem::take(&mut check.exchange.borrow_mut().behind_recent);
        for drive in check.drives_of(&behind) {
            let is_new = self.warned.insert(drive, false).is_none();
            if is_new {
                tracing::warn!(directory = %paths[drive].display(),
                    "this directory lacks writes that another node has seen; see \"An old copy of a node\" \
                     in docs/recovery.md");
            }
        }

        for (drive, has_marker) in std::mem::take(&mut self.warned) {
            // Once a warning has its marker file, it lasts as long as that file.
            let is_warned = !has_marker || drive_ids::has_lost_writes(&check.backend, &paths[drive]).await;
            for shard in check.superblock.shards_in(drive) {
                check.journals[usize::from(shard.0)].has_lost_writes.store(is_warned, Relaxed);
            }

            // The marker keeps the warning across restarts. The next update retries a failed write.
            if is_warned {
                let has_marker =
                    has_marker || drive_ids::mark_lost_writes(&check.backend, &paths[drive]).await.is_ok();
                self.warned.insert(drive, has_marker);
            }
        }
    }
}
