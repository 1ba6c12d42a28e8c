//! The retention policy of a node: what its shards may delete where a topic has no setting of its own.

use super::ClusterTime;
use flumen_model::node::topic::TopicSettings;
use flumen_model::{RaftGroupId, UnixMillis};
use rkyv::{Archive, Deserialize, Serialize};

/// Values of `retention.ms` and `retention.bytes`; `None` is unlimited.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Retention {
    /// `retention.ms`.
    pub ms: Option<u64>,
    /// `retention.bytes`.
    pub bytes: Option<u64>,
}

impl Retention {
    /// Deletes nothing.
    pub const UNLIMITED: Retention = Retention { ms: None, bytes: None };

    /// The values in these settings, or the built-in defaults.
    pub fn of(settings: &TopicSettings) -> Retention {
        Retention { ms: settings.retention_ms(), bytes: settings.retention_bytes() }
    }

    /// The retention that keeps every record that either of the two keeps.
    pub fn max(self, other: Retention) -> Retention {
        let max = |a: Option<u64>, b: Option<u64>| Some(a?.max(b?));
        Retention { ms: max(self.ms, other.ms), bytes: max(self.bytes, other.bytes) }
    }

    /// The retention of a topic, with these values as the defaults.
    pub fn for_topic(self, own: &TopicSettings) -> Retention {
        Retention {
            ms: if own.names_retention_ms() { own.retention_ms() } else { self.ms },
            bytes: if own.names_retention_bytes() { own.retention_bytes() } else { self.bytes },
        }
    }
}

/// A default that was lowered. The previous one stays in force for a while, so that an operator can correct a
/// mistake.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hold {
    /// The defaults before the change.
    pub previous: Retention,
    /// The id of the first partition created after the change. It and later ones never had the previous
    /// defaults.
    pub next_partition: RaftGroupId,
    /// When the hold ends.
    pub until: UnixMillis,
}

/// What the shards of a node may delete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RetentionPolicy {
    /// The defaults that all nodes allow.
    pub defaults: Retention,
    /// The longest `limits.offsets_retention_ms` of all nodes.
    pub offsets_retention_ms: u64,
    /// The longest `limits.retention_grace_ms` of all nodes.
    pub grace_ms: u64,
    /// Defaults that were lowered recently.
    pub holds: Vec<Hold>,
    /// The clock for deletion by age.
    pub time: ClusterTime,
    /// How far the latest clock of any node is ahead of that one.
    pub latest_clock_lead_ms: i64,
    /// The node has started from a backup, and the metadata does not list the restored records yet. All
    /// records count as restored.
    pub is_restoring: bool,
}

impl Default for RetentionPolicy {
    /// The policy while nothing is known: only a topic's own `retention.bytes` deletes.
    fn default() -> RetentionPolicy {
        RetentionPolicy {
            defaults: Retention::UNLIMITED,
            offsets_retention_ms: u64::MAX,
            grace_ms: 0,
            holds: Vec::new(),
            time: ClusterTime::Unknown,
            latest_clock_lead_ms: 0,
            is_restoring: false,
        }
    }
}

impl RetentionPolicy {
    /// The defaults for a partition, including the holds that cover it.
    pub fn held_defaults(&self, partition: RaftGroupId) -> Retention {
        let holds = self.holds.iter().filter(|hold| partition < hold.next_partition);
        holds.fold(self.defaults, |defaults, hold| defaults.max(hold.previous))
    }
}
