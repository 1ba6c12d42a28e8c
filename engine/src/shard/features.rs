//! The shard's part in the release level: its data directory gets the feature bits of the metadata.

use super::{Shard, shutting_down};
use crate::controller::check_known;
use crate::metadata::MetadataView;
use crate::raft_replica::RaftReplica;
use flumen_io::IoBackend;
use flumen_log::superblock::{FEATURES_OF_DIRECTORIES, FEATURES_OF_MEMBERS, Feature};
use flumen_model::Result;
use std::time::Duration;

/// The retry interval after a data directory failed to enable a feature.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

impl<B: IoBackend> Shard<B> {
    /// Enables the metadata's features in the data directory, before this shard writes anything that needs them.
    /// A member's directory never gets them earlier, or no release could rejoin peers that lack them.
    ///
    /// # Errors
    /// This release does not support one of them, or the node shuts down.
    pub(super) async fn enable_finalized_features(&self, view: &MetadataView) -> Result<()> {
        let features = view.features() & !FEATURES_OF_MEMBERS;
        let new = features & !self.view.borrow().features();
        check_known(new)?;
        if new == 0 {
            return Ok(());
        }
        while let Err(error) = self.log.enable_features(features | FEATURES_OF_DIRECTORIES).await {
            tracing::error!(%error, "failed to store the release level in the data directory; retrying");
            self.backend.sleep(RETRY_INTERVAL).await;
            if self.closing.get() {
                return Err(shutting_down());
            }
        }

        // New drivers take this from the log. The existing ones are told, and a leader identifies its current
        // term.
        if Feature::TermIds.is_in(new) {
            self.partitions().iter().for_each(|partition| self.enable_term_ids(&**partition));
            self.internal_replicas().for_each(|replica| self.enable_term_ids(replica));
            self.flush();
        }
        Ok(())
    }

    fn enable_term_ids(&self, replica: &dyn RaftReplica<B>) {
        if let Some(driver) = replica.driver().borrow_mut().as_mut() {
            driver.enable_term_ids();
            if driver.is_leader() {
                self.mark_dirty(replica);
            }
        }
    }
}
