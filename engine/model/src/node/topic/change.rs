//! Changes of single settings as Kafka's clients ask for them, which know lists that grow and shrink.

use super::keys::{self, items};
use super::{SettingType, TopicSettings};
use crate::error::{Code, Error, Result};

/// What shall become of one setting.
#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize, Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// It has this value.
    Set(String),
    /// It is the node's to say again. What nobody knows is unset already: clients take away what other brokers have.
    Unset,
    /// These items are added to its list, unless they stand there.
    Append(String),
    /// These items are taken from its list.
    Subtract(String),
}

impl TopicSettings {
    /// These settings with changes on top, all or none. Lists grow and shrink from what holds on a node with these
    /// defaults.
    ///
    /// # Errors
    /// [`Code::InvalidSetting`] for an unknown key, a value out of range, and a list that is none.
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

    /// The items of a list that `by` is to change.
    fn list(&self, key: &str, by: &str, defaults: &TopicSettings) -> Result<Vec<String>> {
        let (place, setting) = keys::find(key)?;
        if setting.setting_type() != SettingType::List {
            let message =
                format!("{key} is no list: it can be set or deleted, not appended to or subtracted from");
            return Err(Error::new(Code::InvalidSetting, message));
        }
        setting.check_list_bytes(by)?;
        let held = self.text(place).or_else(|| defaults.text(place));
        let held = held.unwrap_or_else(|| setting.format(setting.default(None)));
        Ok(items(&held).map(str::to_owned).collect())
    }

    /// What must be set to come here from `old`, and which keys must be unset.
    pub fn since(&self, old: &TopicSettings) -> (TopicSettings, Vec<String>) {
        let mut set = self.clone();
        set.set.iter_mut().zip(old.set).filter(|(new, old)| **new == *old).for_each(|(new, _)| *new = None);
        set.texts.retain(|number, text| old.texts.get(number) != Some(text));
        let unset = old.pairs().map(|(key, _)| key).filter(|key| self.pairs().all(|(kept, _)| kept != *key));
        (set, unset.map(str::to_owned).collect())
    }
}
