//! The coordinator's handlers for the settings of consumer groups.

use super::GroupCoordinator;
use crate::groups::{AlterGroupSettings, ConsumerSettings, ListGroupSettings, check_named};
use crate::offsets::{Command, SubscriptionName, UpdateSettings};
use flumen_io::IoBackend;
use flumen_log::superblock::Feature;
use flumen_model::Result;

impl<B: IoBackend> GroupCoordinator<B> {
    pub(super) async fn alter_group_settings(&self, request: AlterGroupSettings) -> Result<()> {
        check_named(&request.group)?;
        let group = SubscriptionName::of_group(&request.group)?;
        self.shard().view().require(Feature::GroupSettings)?;
        self.offsets.check_serving()?;
        let update = UpdateSettings { group, bounds: self.bounds(), updates: request.updates };
        self.commit(&Command::UpdateSettings(update)).await.map(drop)
    }

    /// The stored settings for a group's name, according to this node's state.
    pub fn settings_of(&self, group: &str) -> ConsumerSettings {
        self.offsets.with(|offsets| offsets.group_settings().get(group).cloned().unwrap_or_default())
    }

    pub(super) fn list_group_settings(&self, request: &ListGroupSettings) -> Vec<(String, ConsumerSettings)> {
        let all = self.offsets.with(|offsets| offsets.group_settings().clone());
        let entry = |(group, settings): (&SubscriptionName, &ConsumerSettings)| {
            (group.as_str().to_owned(), settings.clone())
        };
        match &request.group {
            Some(group) => all.get_key_value(group.as_str()).map(entry).into_iter().collect(),
            None => all.iter().map(entry).collect(),
        }
    }
}
