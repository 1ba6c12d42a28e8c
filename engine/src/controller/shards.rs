//! Changes of a node's shards and drives.

use super::Controller;
use crate::metadata::{Command, DriveChange, Outcome, ShardsChange};
use flumen_io::IoBackend;
use flumen_log::superblock::Feature;
use flumen_model::Result;

impl<B: IoBackend> Controller<B> {
    /// Commits a node's report of a drive.
    ///
    /// # Errors
    /// As [`Controller::enable_feature`] and [`Controller::commit`].
    pub async fn change_drive(&self, change: DriveChange) -> Result<()> {
        let command = Command::Drive(change);
        self.metadata.read(|metadata| metadata.validate(&command))??;
        if self.view().is_cluster() {
            self.finalize_despite_outage(Feature::DriveFailures, false).await?;
            self.enable_reassignments(false).await?;
            self.wait_until_applied().await?;
        } else {
            self.enable_feature(Feature::DriveFailures).await?;
        }
        self.commit_and_wait(&command).await.map(drop)
    }

    /// Commits a node's report of its shards.
    ///
    /// # Errors
    /// As [`Controller::enable_feature`] and [`Controller::commit`].
    pub async fn change_shards(&self, change: ShardsChange) -> Result<()> {
        let rebalances = change.rebalances;
        let command = Command::Shards(change);
        if self.metadata.read(|metadata| metadata.validate(&command))?? == Outcome::Unchanged {
            return Ok(());
        }
        if self.view().is_cluster() {
            self.finalize_despite_outage(Feature::ShardLayout, false).await?;
            if rebalances {
                self.enable_reassignments(false).await?;
            }
            self.wait_until_applied().await?;
        }
        self.commit_and_wait(&command).await.map(drop)
    }
}
