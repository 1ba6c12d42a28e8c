//! The settings of tiered storage. They are checked only for a tiered topic, because earlier releases stored
//! any value.

use super::TopicSettings;
use super::keys::{Key, SETTINGS};
use crate::{Code, Error, Result};

/// The key that makes a topic tiered.
pub const REMOTE_STORAGE_ENABLE: &str = "remote.storage.enable";
/// The settings that apply only to a tiered topic. Nodes have no defaults for them.
pub const TIERING_KEYS: [&str; 5] = [
    REMOTE_STORAGE_ENABLE,
    "local.retention.bytes",
    "local.retention.ms",
    "remote.log.copy.disable",
    "remote.log.delete.on.disable",
];

impl TopicSettings {
    /// `remote.storage.enable`.
    pub fn is_tiered(&self) -> bool {
        self.value(Key::RemoteStorageEnable, None) == 1
    }

    /// Whether the topic is tiered, and not paused by `remote.log.copy.disable`.
    pub fn uploads(&self) -> bool {
        self.is_tiered() && self.value(Key::RemoteCopyDisable, None) == 0
    }

    /// Whether tiering is off, with the permission to delete the topic's objects.
    pub fn deletes_remote_records(&self) -> bool {
        !self.is_tiered() && self.value(Key::RemoteDeleteOnDisable, None) == 1
    }

    /// `local.retention.ms`; `None` if only `retention.ms` applies.
    pub fn local_retention_ms(&self) -> Option<u64> {
        u64::try_from(self.value(Key::LocalRetentionMs, None)).ok()
    }

    /// `local.retention.bytes`; `None` if only `retention.bytes` applies.
    pub fn local_retention_bytes(&self) -> Option<u64> {
        u64::try_from(self.value(Key::LocalRetentionBytes, None)).ok()
    }

    /// These settings with tiering off.
    pub fn without_tiering(mut self) -> TopicSettings {
        self.set[Key::RemoteStorageEnable as usize].take_if(|value| *value == 1);
        self
    }

    /// Checks that a tiered topic's local retention is within its own total retention. Fails with
    /// `InvalidSetting`.
    pub fn check_local_retention(&self) -> Result<()> {
        for keys in
            [[Key::LocalRetentionMs, Key::RetentionMs], [Key::LocalRetentionBytes, Key::RetentionBytes]]
        {
            if let [Some(local), Some(total @ 0..)] = keys.map(|key| self.set[key as usize])
                && self.is_tiered()
                && (local > total || local == -1)
            {
                let [local_key, total_key] = keys.map(|key| SETTINGS[key as usize].key);
                let message = format!(
                    "{local_key} ({local}) exceeds {total_key} ({total}); change one of them in the same \
                     request"
                );
                return Err(Error::new(Code::InvalidSetting, message));
            }
        }
        Ok(())
    }
}
