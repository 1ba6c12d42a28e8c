//! Settings of share groups. They may be set before the group has ever had a member: that makes it.

use super::Shown;
use crate::connection::Connection;
use flumen_engine::groups::{SHARE_SETTINGS, ShareChange, ShareGroup, ShareSetting};
use flumen_io::Host;
use flumen_model::Result;
use flumen_model::node::topic::{Change, Source};

/// All settings, as they are for a group.
pub(super) fn settings(group: &ShareGroup) -> Vec<Shown> {
    let shown = |setting: &ShareSetting| {
        let (name, (preset, setting_type)) = (setting.key.to_owned(), setting.preset());
        let own = group.setting(&name).map(|value| (name.clone(), Source::Topic, value.to_owned()));
        let values = own.into_iter().chain([(name.clone(), Source::Default, preset)]).collect();
        Shown { name, setting_type, values, about: setting.about, read_only: false }
    };
    SHARE_SETTINGS.iter().map(shown).collect()
}

impl<H: Host> Connection<H> {
    /// Changes a group's settings, all or none.
    pub(super) async fn alter_group(
        &self,
        name: &str,
        changes: Vec<(String, Change)>,
        replace: bool,
        rehearse: bool,
    ) -> Result<()> {
        let unset =
            SHARE_SETTINGS.iter().filter(|_| replace).map(|setting| (setting.key.to_owned(), Change::Unset));
        let change = ShareChange::Settings(unset.chain(changes).collect());
        let before = self.stored_share_group(name).await?;
        // What is refused, or changes nothing, makes no group and raises no format.
        if before.clone().altered(&change)? == before || rehearse {
            return Ok(());
        }
        self.alter_share_group(name, change).await
    }
}
