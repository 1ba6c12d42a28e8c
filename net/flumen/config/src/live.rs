//! The live settings of a configuration, and what a reload of its file may change. No I/O.

use super::Config;
use super::keys::{Key, keys};
use flumen_model::node::live::{LIVE_SETTINGS, LiveSetting, NodeSettings};

impl Key {
    /// `None` if a change needs a restart.
    pub(super) fn live(&self) -> Option<&'static LiveSetting> {
        LIVE_SETTINGS.iter().find(|setting| setting.key == self.path())
    }
}

impl Config {
    /// The settings that can change while the node runs.
    pub fn live_settings(&self) -> NodeSettings {
        NodeSettings { log_level: self.log_level.clone(), ..NodeSettings::of(self.limits.clone()) }
    }

    /// Takes what differs between this configuration and a `new` one into `settings`. Returns the keys that
    /// differ and are not reloaded.
    pub fn reload(&self, new: &Config, settings: &mut NodeSettings) -> Vec<String> {
        let mut ignored = Vec::new();
        for key in keys() {
            let differs = key.literal(self) != key.literal(new);
            match key.live().filter(|setting| !setting.can_delete) {
                // An explicit value also replaces a default that was lowered to fit the machine.
                Some(setting) if differs || new.is_set(setting.key) => {
                    setting.set(settings, &setting.get(&new.live_settings()))
                }
                _ => ignored.extend(differs.then(|| key.path())),
            }
        }
        ignored
    }
}

/// The documented name of a key that is given by a former name, or without its table.
pub fn documented_key(name: &str) -> String {
    keys()
        .iter()
        .find(|key| key.name == name || key.is_named(name))
        .map_or_else(|| name.to_owned(), Key::path)
}

/// A value with its unit, as the file would have it. The error is why the file would not accept it.
pub fn with_unit(path: &str, value: &str) -> Result<String, String> {
    let Some(key) = keys().into_iter().find(|key| key.path() == path) else { return Ok(value.to_owned()) };
    let mut config = Config::default();
    key.set(&mut config, value).map(|()| key.literal(&config).trim_matches('"').to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::LoadedConfig;
    use flumen_model::node::live::LiveScope;

    #[test]
    fn every_live_setting_is_a_key_and_accepts_its_default() {
        let defaults = Config::default().live_settings();
        let in_files = LIVE_SETTINGS.iter().filter(|setting| setting.scope == LiveScope::Anywhere);
        assert_eq!(keys().iter().filter_map(Key::live).count(), in_files.count());
        for setting in &LIVE_SETTINGS {
            let shown = with_unit(setting.key, &setting.get(&defaults)).unwrap();
            assert_eq!(setting.parse(&shown).unwrap(), setting.get(&defaults));
        }
    }

    #[test]
    fn a_reload_resets_removed_keys_and_keeps_sized_defaults_and_all_that_can_delete() {
        let read = |text| LoadedConfig::from_text("file", text, &[]).unwrap().config;
        let (old, new) = (
            read("log_level = 'debug'"),
            read("replace_after_ms = 1\n[topic]\nretention.ms = 1\n[limits]\nidle_ms_max = 7"),
        );
        let mut settings = old.live_settings();
        settings.limits.connections_max = 300;
        let mut expected = NodeSettings { log_level: "info".into(), ..settings.clone() };
        expected.limits.idle_ms_max = 7;
        assert_eq!(old.reload(&new, &mut settings), ["replace_after_ms", "topic.retention.ms"]);
        assert_eq!(settings, expected);
    }
}
