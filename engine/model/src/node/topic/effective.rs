//! The effective value of each topic setting and its source: the topic's own value, else the node's default,
//! else the built-in default.

use super::keys::SETTINGS;
use super::{SettingType, TopicSettings};
use crate::node::limits::Limits;

/// Where an effective value comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Source {
    /// It was set for this topic.
    Topic,
    /// The node's configuration sets it for all topics without their own value.
    Node,
    /// It is the built-in default.
    Default,
}

/// One effective setting, for describing a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Effective {
    /// The key, as in Kafka.
    pub key: &'static str,
    /// The type, as in Kafka.
    pub setting_type: SettingType,
    /// The effective value.
    pub value: String,
    /// The source of the value.
    pub source: Source,
    /// The values that it overrides, in order of precedence. The built-in default is last.
    pub beneath: Vec<(Source, String)>,
    /// The description.
    pub about: &'static str,
    /// Whether the setting has an effect in Flumen; see [`super::Setting::has_effect`].
    pub has_effect: bool,
}

impl TopicSettings {
    /// The effective value of every setting on a node with these limits and no topic defaults.
    pub fn effective(&self, limits: &Limits) -> Vec<Effective> {
        self.effective_over(&TopicSettings::default(), limits)
    }

    /// The effective value of every setting on a node with these defaults and limits.
    pub fn effective_over(&self, defaults: &TopicSettings, limits: &Limits) -> Vec<Effective> {
        let built_in = Limits::production();
        let describe = |place: usize| {
            let setting = &SETTINGS[place];
            let [node_value, built_in_value] =
                [limits, &built_in].map(|limits| setting.format(setting.default(Some(limits))));
            let node_value = defaults.text(place).or((node_value != built_in_value).then_some(node_value));
            let mut beneath = vec![(Source::Default, built_in_value)];
            beneath.extend(node_value.map(|value| (Source::Node, value)));
            beneath.extend(self.text(place).map(|value| (Source::Topic, value)));
            let (source, value) = beneath.pop().expect("every setting has a built-in default");
            beneath.reverse();
            Effective {
                key: setting.key,
                setting_type: setting.setting_type(),
                value,
                source,
                beneath,
                about: setting.about,
                has_effect: setting.has_effect,
            }
        };
        (0..SETTINGS.len()).map(describe).collect()
    }
}
