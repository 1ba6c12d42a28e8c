//! The settings of a deleted share group. As in Kafka they apply to the next share group with its name, which
//! would otherwise start at the latest record, or read aborted ones.
//!
//! They are stored among the settings of consumer groups, which outlast a group. Those have only numbers as
//! values, so each key is a whole `KEY=VALUE` line. Earlier releases preserve such rows and ignore them.

use super::{SHARE_SETTINGS, ShareGroup};
use crate::groups::ConsumerSettings;
use std::collections::BTreeSet;

impl ShareGroup {
    /// A new share group with the settings that were kept for its name.
    pub fn with_kept_settings(stored: &ConsumerSettings) -> ShareGroup {
        let kept = stored.0.iter().filter_map(|(row, _)| row.split_once('='));
        let settings = kept.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        ShareGroup { settings, topics: Vec::new() }
    }

    /// The updates after which `stored` keeps exactly this group's settings.
    pub fn updates_to_keep_settings(&self, stored: &ConsumerSettings) -> Vec<(String, Option<i32>)> {
        let old = ShareGroup::with_kept_settings(stored).rows();
        let new = self.rows();
        let removed = old.difference(&new).map(|row| (row.clone(), None));
        let added = new.difference(&old).map(|row| (row.clone(), Some(0)));
        removed.chain(added).collect()
    }

    /// The settings as `KEY=VALUE`, without the partition counts, which belong to the group's progress.
    fn rows(&self) -> BTreeSet<String> {
        let keys = SHARE_SETTINGS.iter().map(|setting| setting.key);
        keys.filter_map(|key| Some(format!("{key}={}", self.setting(key)?))).collect()
    }
}
