//! Incremental changes to topic settings, as in Kafka's IncrementalAlterConfigs: set, delete, append and
//! subtract.

use super::keys::{self, items};
use super::{SettingType, TopicSettings};
use crate::error::{Code, Error, Result};

/// A change to one setting.
#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize, Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Sets the value.
    Set(String),
    /// Restores the default. An unknown key is ignored, since clients delete settings that only other brokers
    /// have.
    Unset,
    /// Appends these items to a list, except those that it already has.
    Append(String),
    /// Removes these items from a list.
    Subtract(String),
}

impl TopicSettings {
    /// Returns these settings with all changes applied. A list that is not set starts from its value in
    /// `defaults`.
    ///
    /// # Errors
    /// [`Code::InvalidSetting`] for an unknown key, a value out of range, or a list operation on a setting
    /// that is not a list.
    pub fn changed(&self, defaults: &TopicSettings, changes: &[(String, Change)]) -> Result<TopicSettings> {
        let mut changed = self.clone();
        for (key, change) in changes {
            match change {
                Change::Set(value) => changed.set(key, value)?,
                Change::Unset => drop(changed.unset(key)),
                Change::Append(more) => {
                    let mut list = changed.list(key, more, defaults)?;
                    for item in items(more) {
                        if !list.iter().any(|known| known == item) {
                            list.push(item.to_owned());
                        }
                    }
                    changed.set(key, &list.join(","))?;
                }
                Change::Subtract(less) => {
                    let mut list = changed.list(key, less, defaults)?;
                    list.retain(|known| items(less).all(|item| item != known));
                    changed.set(key, &list.join(","))?;
                }
            }
        }
        Ok(changed)
    }

    /// The current items of the list that `by` is about to change.
    fn list(&self, key: &str, by: &str, defaults: &TopicSettings) -> Result<Vec<String>> {
        let (place, setting) = keys::find(key)?;
        if setting.setting_type() != SettingType::List {
            let message = format!(
                "{key} is not a list; it can be set or deleted, but not appended to or subtracted from"
            );
            return Err(Error::new(Code::InvalidSetting, message));
        }
        setting.check_list_bytes(by)?;
        let held = self.text(place).or_else(|| defaults.text(place));
        let held = held.unwrap_or_else(|| setting.format(setting.default(None)));
        Ok(items(&held).map(str::to_owned).collect())
    }

    /// The values to set and the keys to unset in order to get from `old` to these settings.
    pub fn since(&self, old: &TopicSettings) -> (TopicSettings, Vec<String>) {
        let mut set = self.clone();
        set.set.iter_mut().zip(old.set).filter(|(new, old)| **new == *old).for_each(|(new, _)| *new = None);
        set.texts.retain(|number, text| old.texts.get(number) != Some(text));
        let unset = old.pairs().map(|(key, _)| key).filter(|key| self.pairs().all(|(kept, _)| kept != *key));
        (set, unset.map(str::to_owned).collect())
    }
}
