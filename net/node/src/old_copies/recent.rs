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
/// Each save is one durable write, and an idle cluster needs none.
const INTERVAL: Duration = Duration::from_secs(2);

/// Saves the other nodes' positions without a delay, and keeps the warnings about this node's drives.
pub(super) struct RecentPositions<'a, B: IoBackend> {
    check: &'a OldCopyCheck<B>,
    saved: Vec<u8>,
    /// The drives with a warning, and whether it has its marker file.
    warned: BTreeMap<usize, bool>,
}

impl<'a, B: IoBackend> RecentPositions<'a, B> {
    pub(super) fn new(check: &'a OldCopyCheck<B>) -> Self {
        let drives = 0..check.context.config.data.all().len();
        // The first update drops those without a marker from an earlier start.
        RecentPositions { check, saved: Vec::new(), warned: drives.map(|drive| (drive, true)).collect() }
    }

    /// Never returns.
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
        let written = match &self.saved {
            saved if *saved == next => return,
            saved if saved.is_empty() => state_file::write(backend, data, FILE, &next).await,
            _ => state_file::overwrite(backend, &data.join(FILE), &next).await,
        };
        // The shards report a full or failing drive.
        if written.is_ok() {
            self.saved = next;
        }
    }

    async fn update_warnings(&mut self) {
        let check = self.check;
        let paths = self.check.context.config.data.all();
        let behind = std::mem::take(&mut check.exchange.borrow_mut().behind_recent);
        for drive in check.drives_of(&behind) {
            if self.warned.insert(drive, false).is_none() {
                tracing::warn!(directory = %paths[drive].display(),
                    "this directory lacks writes that another node has seen; see \"An old copy of a node\" \
                     in docs/recovery.md");
            }
        }
        for (drive, has_marker) in std::mem::take(&mut self.warned) {
            let is_warned = !has_marker || drive_ids::has_lost_writes(&check.backend, &paths[drive]).await;
            for shard in check.superblock.shards_in(drive) {
                check.journals[usize::from(shard.0)].has_lost_writes.store(is_warned, Relaxed);
            }
            if is_warned {
                let has_marker =
                    has_marker || drive_ids::mark_lost_writes(&check.backend, &paths[drive]).await.is_ok();
                self.warned.insert(drive, has_marker);
            }
        }
    }
}
