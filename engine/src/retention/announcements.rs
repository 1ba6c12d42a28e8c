//! The defaults that each node announced last. Nodes pass the whole table on, so the defaults of an offline
//! node also reach a node that joins later.

use super::Retention;
use flumen_model::NodeId;
use flumen_model::node::limits::Limits;
use flumen_model::node::topic::TopicSettings;
use rkyv::{Archive, Deserialize, Serialize};
use std::collections::BTreeMap;

/// The configured defaults of one node.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct Announcement {
    /// The node.
    pub node: NodeId,
    /// Rises with each change; the higher version replaces the lower.
    pub version: u64,
    /// `[topic] retention.ms` and `retention.bytes`.
    pub retention: Retention,
    /// `limits.offsets_retention_ms`.
    pub offsets_retention_ms: u64,
    /// `limits.retention_grace_ms`.
    pub grace_ms: u64,
    /// The settings that should be equal on all nodes, by configuration key.
    pub settings: Vec<(String, String)>,
}

impl Announcement {
    /// The first version of a node's defaults.
    pub fn new(node: NodeId, defaults: &TopicSettings, limits: &Limits) -> Announcement {
        let topic = defaults.effective(limits).into_iter().filter(|setting| setting.has_effect);
        let topic = topic.map(|setting| (config_key(setting.key), setting.value));
        let others = [
            ("default_partitions", u64::from(limits.default_partitions)),
            ("default_replicas", limits.default_replicas as u64),
            ("limits.offsets_retention_ms", limits.group_retention_ms),
            ("limits.retention_grace_ms", limits.retention_grace_ms),
        ];
        Announcement {
            node,
            version: 1,
            retention: Retention::of(defaults),
            offsets_retention_ms: limits.group_retention_ms,
            grace_ms: limits.retention_grace_ms,
            settings: topic.chain(others.map(|(key, value)| (key.to_owned(), value.to_string()))).collect(),
        }
    }

    fn has_values_of(&self, other: &Announcement) -> bool {
        *self == Announcement { version: self.version, ..other.clone() }
    }
}

/// The configuration key of a topic setting's default.
fn config_key(setting: &str) -> String {
    match setting {
        "segment.bytes" => "segment_bytes".to_owned(),
        "max.message.bytes" => "limits.batch_bytes_max".to_owned(),
        _ => format!("topic.{setting}"),
    }
}

/// A setting that differs between nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mismatch {
    /// The configuration key, such as `topic.retention.ms`.
    pub key: String,
    /// Each value with the nodes that have it.
    pub values: BTreeMap<String, Vec<NodeId>>,
}

impl std::fmt::Display for Mismatch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let describe = |(value, nodes): (&String, &Vec<NodeId>)| {
            let noun = if nodes.len() == 1 { "node" } else { "nodes" };
            let nodes: Vec<_> = nodes.iter().map(ToString::to_string).collect();
            format!("{value} on {noun} {}", nodes.join(", "))
        };
        write!(f, "{} is {}", self.key, self.values.iter().map(describe).collect::<Vec<_>>().join(" but "))
    }
}

/// The last announcement of each node.
pub(super) struct Announcements {
    own: Announcement,
    others: BTreeMap<NodeId, Announcement>,
}

impl Announcements {
    pub(super) fn new(own: Announcement) -> Announcements {
        Announcements { own, others: BTreeMap::new() }
    }

    pub(super) fn own(&self) -> &Announcement {
        &self.own
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Announcement> {
        let (before, after) = (self.others.range(..self.own.node), self.others.range(self.own.node..));
        before.map(|(_, one)| one).chain([&self.own]).chain(after.map(|(_, one)| one))
    }

    /// Stores an announcement unless a newer one is known. One from an earlier run of this node is
    /// superseded.
    pub(super) fn merge(&mut self, announcement: Announcement) {
        if announcement.node == self.own.node {
            let step = u64::from(!self.own.has_values_of(&announcement));
            self.own.version = self.own.version.max(announcement.version.saturating_add(step));
        } else if self.others.get(&announcement.node).is_none_or(|known| known.version < announcement.version)
        {
            self.others.insert(announcement.node, announcement);
        }
    }

    /// Stores an announcement received from its own node. It wins regardless of its version: the node may
    /// have lost its counter with its disk.
    pub(super) fn merge_direct(&mut self, mut announcement: Announcement) {
        if let Some(known) =
            self.others.get(&announcement.node).filter(|known| !known.has_values_of(&announcement))
        {
            announcement.version = announcement.version.max(known.version.saturating_add(1));
        }
        self.merge(announcement);
    }

    pub(super) fn retain(&mut self, is_member: impl Fn(NodeId) -> bool) {
        self.others.retain(|node, _| is_member(*node));
    }

    /// Differs between two nodes if one of them has something to learn from the other.
    pub(super) fn digest(&self) -> u32 {
        self.iter().fold(0, |crc, one| {
            let numbers = [u64::from(one.node.0), one.version].map(u64::to_le_bytes);
            let texts = one.settings.iter().map(|(_, value)| value.as_bytes());
            texts.fold(crc32c::crc32c_append(crc, numbers.as_flattened()), crc32c::crc32c_append)
        })
    }

    pub(super) fn mismatches(&self) -> Vec<Mismatch> {
        let mut by_key: BTreeMap<&str, BTreeMap<String, Vec<NodeId>>> = BTreeMap::new();
        for announcement in self.iter() {
            for (key, value) in &announcement.settings {
                by_key.entry(key).or_default().entry(value.clone()).or_default().push(announcement.node);
            }
        }
        let differing = by_key.into_iter().filter(|(_, values)| values.len() > 1);
        differing.map(|(key, values)| Mismatch { key: key.to_owned(), values }).collect()
    }
}
