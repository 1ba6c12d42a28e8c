//! What holds for a topic, and why: its own value, else the node's default, else the house's.

use super::keys::SETTINGS;
use super::{SettingType, TopicSettings};
use crate::node::limits::Limits;

/// Where an effective value comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Source {
    /// It was set for this topic.
    Topic,
    /// The node's configuration says it, for all topics without a value of their own.
    Node,
    /// It is the house's default.
    Default,
}

/// One effective setting, for describing a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Effective {
    /// Kafka's name of it.
    pub key: &'static str,
    /// Kafka's type of it.
    pub setting_type: SettingType,
    /// The value that holds.
    pub value: String,
    /// Where it comes from.
    pub source: Source,
    /// What would hold without it, the next first; the house's default is the last.
    pub beneath: Vec<(Source, String)>,
    /// One sentence on what it does.
    pub about: &'static str,
    /// Whether it changes anything here; see [`super::Setting::has_effect`].
    pub has_effect: bool,
}

impl TopicSettings {
    /// Every setting with the value that holds on a node with these limits, and no defaults of its own.
    pub fn effective(&self, limits: &Limits) -> Vec<Effective> {
        self.effective_over(&TopicSettings::default(), limits)
    }

    /// Every setting with the value that holds on a node with these defaults and limits.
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
            let (source, value) = beneath.pop().expect("the house has a default");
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
