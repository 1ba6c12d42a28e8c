//! The shard's part in feature finalization: it enables the cluster's features in its data directory.

use super::{Shard, shutting_down};
use crate::controller::check_known;
use crate::metadata::MetadataView;
use crate::raft_replica::RaftReplica;
use flumen_io::IoBackend;
use flumen_log::superblock::{FEATURES_BEFORE_JOURNAL_BYPASS, FEATURES_OF_MEMBERS, Feature};
use flumen_model::Result;
use std::time::Duration;

/// The retry interval after a data directory failed to enable a feature.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

impl<B: IoBackend> Shard<B> {
    /// The features of this release that the cluster has not enabled.
    pub fn unfinalized(&self) -> impl Iterator<Item = Feature> {
        Feature::finalized(!self.view.borrow().features())
    }

    /// Enables the cluster's finalized features in the data directory, before this shard writes anything that
    /// needs them.
    ///
    /// # Errors
    /// This release does not support one of them, or the node shuts down.
    pub(super) async fn enable_finalized_features(&self, view: &MetadataView) -> Result<()> {
        let new = view.features() & !self.view.borrow().features() & !FEATURES_OF_MEMBERS;
        check_known(new)?;
        let is_final = new != 0 && FEATURES_BEFORE_JOURNAL_BYPASS & !view.features() == 0;
        let features =
            Vec::from_iter(Feature::finalized(new).chain(is_final.then_some(Feature::JournalBypass)));
        if features.is_empty() {
            return Ok(());
        }

        // The view is not applied before this succeeds, since it may need the features. So the only choices
        // are to retry or to stop.
        while let Err(error) = self.log.enable_features(&features).await {
            tracing::error!(%error, "failed to enable a cluster feature in the data directory; retrying");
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
