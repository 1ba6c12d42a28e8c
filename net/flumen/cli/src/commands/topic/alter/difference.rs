//! The old and new values that `flumen topic alter` reports.

use super::snapshot::Snapshot;
use crate::args::topic::AlterTopic;
use crate::commands::topic::settings::{default_of, readable};
use crate::print;
use flumen_admin::node_client::NodeClient;
use flumen_model::node::topic::{SETTINGS, TopicSettings};
use flumen_wire::ReplicasRequest;
use serde::Serialize;

/// The text for a default that only the node knows.
const DEFAULT: &str = "default";

#[derive(Serialize)]
pub(super) struct Difference {
    key: &'static str,
    /// `None` if the user may not see it.
    old: Option<String>,
    new: String,
}

impl Difference {
    /// The settings that the command names, and those that change with them, such as a new queue's retention.
    pub(super) fn of_settings(
        args: &AlterTopic,
        before: Option<&TopicSettings>,
        after: Option<&TopicSettings>,
    ) -> Vec<Difference> {
        let changes = args.changes();
        let mut differences = Vec::new();
        for key in SETTINGS.iter().map(|setting| setting.key) {
            let requested = changes.iter().rfind(|change| change.0 == key).map(|change| change.1.as_str());
            let old = before.map(|settings| value(settings, key));
            let new = match (after, requested) {
                (Some(settings), _) => value(settings, key),
                (None, Some("")) => DEFAULT.to_owned(),
                (None, Some(value)) => value.to_owned(),
                (None, None) => continue,
            };
            if requested.is_some() || old.as_ref().is_some_and(|old| *old != new) {
                differences.push(Difference { key, old, new });
            }
        }
        differences
    }

    pub(super) fn of_partitions(before: &Snapshot, count: u32) -> Difference {
        let old = before.topic.as_ref().map(|topic| topic.partitions.len().to_string());
        Difference { key: "partitions", old, new: count.to_string() }
    }

    /// Call it before the change.
    pub(super) fn of_replicas(node_client: &mut NodeClient, before: &Snapshot, count: i16) -> Difference {
        let old = before.topic.as_ref().and_then(|topic| {
            let reply = node_client.call_node(&ReplicasRequest { topic: topic.name.clone() }).ok()?;
            // A standalone node lists no replicas.
            Some(reply.partitions.iter().map(|one| one.wanted.len()).max().unwrap_or(1).to_string())
        });
        Difference { key: "replicas", old, new: count.to_string() }
    }

    pub(super) fn print(&self) {
        let old = self.old.as_ref().map_or("unknown".to_owned(), |old| readable(self.key, old));
        print::note(&format!("{}: {old} -> {}", self.key, readable(self.key, &self.new)));
    }
}

fn value(settings: &TopicSettings, key: &str) -> String {
    let set = settings.pairs().find(|pair| pair.0 == key).map(|pair| pair.1);
    set.or_else(|| default_of(key)).unwrap_or_else(|| DEFAULT.to_owned())
}
