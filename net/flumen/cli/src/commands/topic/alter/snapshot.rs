//! The part of a topic's configuration that the user may see, and the prediction of a change from it. The
//! right to alter a topic does not include the right to describe it or the cluster.

use crate::commands::rights::Rights;
use flumen_access::Resource;
use flumen_admin::node_client::NodeClient;
use flumen_admin::status;
use flumen_model::node::topic::TopicSettings;
use flumen_model::security::Operation;
use flumen_model::{Result, ShardId};
use flumen_wire::TopicMetadata;

/// The settings that delete records, and whose defaults a node's configuration can change.
const RETENTION_KEYS: [&str; 2] = ["retention.ms", "retention.bytes"];

/// A topic at one moment. What is hidden from the user is `None`.
pub(super) struct Snapshot {
    pub(super) topic: Option<TopicMetadata>,
    /// The topic's own settings over the node's defaults.
    pub(super) settings: Option<TopicSettings>,
}

impl Snapshot {
    pub(super) fn fetch(node_client: &mut NodeClient, name: &str) -> Result<Snapshot> {
        // Naming a hidden topic would be audited as a denial.
        let topic = node_client.topics()?.into_iter().find(|topic| topic.name == name);
        let mut settings = None;
        if let Some(topic) = &topic
            && Rights(node_client).has(Operation::DescribeConfigs, Resource::Topic(name))?
        {
            settings = Some(with_changes(TopicSettings::default(), &topic.settings));
        }
        Ok(Snapshot { topic, settings })
    }

    /// Fails if the topic is missing, and not merely hidden.
    pub(super) fn check_exists(&self, node_client: &mut NodeClient, name: &str) -> Result<()> {
        if self.topic.is_none() && Rights(node_client).has(Operation::Describe, Resource::Topic(name))? {
            node_client.topic(name)?;
        }
        Ok(())
    }
}

/// The node's `[topic]` table. `None` if the user may not see it, or the node's release does not report it.
pub(super) fn node_defaults(node_client: &mut NodeClient) -> Option<TopicSettings> {
    if !Rights(node_client).has(Operation::Describe, Resource::Cluster).ok()? {
        return None;
    }
    let status = status::of_shard(node_client, ShardId(0)).ok()?;
    let pairs: Vec<(String, String)> = serde_json::from_value(status["topic_defaults"].clone()).ok()?;
    Some(with_changes(TopicSettings::default(), &pairs))
}

/// The settings that would apply after a change. For unknown `defaults` it assumes the shortest retention, so
/// that no deletion is overlooked.
pub(super) fn predict(
    old: &TopicSettings,
    changes: &[(String, String)],
    defaults: Option<&TopicSettings>,
) -> TopicSettings {
    let new = with_changes(old.clone(), changes).with_queue_presets();
    if let Some(defaults) = defaults {
        return new.over(defaults);
    }
    // The node has no default for a key that `old` lacks.
    let unknown = old.pairs().filter(|(key, _)| RETENTION_KEYS.contains(key));
    let shortest = Vec::from_iter(unknown.map(|(key, _)| (key.to_owned(), "0".to_owned())));
    new.over(&with_changes(TopicSettings::default(), &shortest))
}

/// Skips what this version does not accept: the node decides what is valid.
fn with_changes(settings: TopicSettings, changes: &[(String, String)]) -> TopicSettings {
    changes.iter().fold(settings, |settings, (key, value)| {
        settings.altered([(key.as_str(), value.as_str())]).unwrap_or(settings)
    })
}
