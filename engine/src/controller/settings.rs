//! Changes of live settings.

use super::Controller;
use crate::metadata::{Command, Outcome, SettingsChange};
use flumen_io::IoBackend;
use flumen_log::superblock::Feature;
use flumen_model::Result;
use flumen_model::node::live::LiveSetting;

impl<B: IoBackend> Controller<B> {
    /// Commits a change, and waits until every shard of this node has applied it.
    ///
    /// # Errors
    /// As [`Controller::enable_feature`] and [`Controller::commit`].
    pub async fn change_settings(&self, change: SettingsChange) -> Result<()> {
        let set = change.values.iter().filter(|(_, value)| value.is_some());
        let features = Vec::from_iter(set.filter_map(|(key, _)| Some(LiveSetting::named(key).ok()?.feature)));
        let command = Command::Settings(change);
        // Enabling a feature is permanent, so a change without effect must not get that far.
        self.latest_metadata_version().await?;
        if self.metadata.read(|metadata| metadata.validate(&command))?? == Outcome::Unchanged {
            return Ok(());
        }
        if features.contains(&Feature::FiveReplicas) {
            self.enable_reassignments(false).await?;
        }
        for feature in features.into_iter().chain([Feature::LiveSettings]) {
            match self.view().is_cluster() {
                // The first change is often made during an outage.
                true => self.finalize_despite_outage(feature, false).await?,
                false => self.enable_feature(feature).await?,
            }
        }
        self.wait_until_applied().await?;
        self.commit_and_wait(&command).await.map(drop)
    }
}
