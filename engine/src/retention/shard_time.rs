//! A shard's copy of the node's [`RetentionPolicy`], and the times that follow from it.

use super::{ClusterTime, RetentionPolicy};
use flumen_io::IoBackend;
use flumen_model::UnixMillis;
use flumen_model::node::limits::{CLOCK_SKEW_MS_MAX, Limits};
use flumen_model::node::topic::TopicSettings;
use std::cell::{Cell, RefCell};
use std::rc::Rc;

/// The wall clock of a shard, checked against those of the other nodes.
pub struct ShardTime<B: IoBackend> {
    backend: B,
    own_grace_ms: u64,
    pub(super) policy: RefCell<Rc<RetentionPolicy>>,
    /// The last result of [`ShardTime::timestamp`].
    pub(super) last_timestamp: Cell<UnixMillis>,
}

impl<B: IoBackend> ShardTime<B> {
    pub(crate) fn new(backend: B, limits: &Limits) -> Self {
        ShardTime {
            backend,
            own_grace_ms: limits.retention_grace_ms,
            policy: RefCell::default(),
            last_timestamp: Cell::default(),
        }
    }

    /// Replaces the policy. Until the first call, only a topic's own `retention.bytes` deletes records.
    pub fn set_retention_policy(&self, policy: RetentionPolicy) {
        *self.policy.borrow_mut() = Rc::new(policy);
    }

    /// The time to store with records and committed offsets; see [`ClusterTime::for_timestamps`].
    pub fn timestamp(&self) -> UnixMillis {
        let local = UnixMillis(self.backend.wall_ms());
        let timestamp = match self.policy.borrow().time {
            time @ ClusterTime::Majority(_) => time.for_timestamps(self.backend.now(), local),
            ClusterTime::Local | ClusterTime::Unknown => local,
        };
        self.last_timestamp.set(timestamp);
        timestamp
    }

    /// The local clock, or the majority's if the local one is far from it in either direction.
    pub fn corrected_time(&self) -> UnixMillis {
        let local = UnixMillis(self.backend.wall_ms());
        let majority = self.policy.borrow().time.for_expiry(self.backend.now(), local);
        majority
            .filter(|time| time.0.saturating_sub(local.0).saturating_abs() > CLOCK_SKEW_MS_MAX)
            .unwrap_or(local)
    }

    /// The time by which committed offsets expire, and their retention; `None` if none may expire now.
    pub(crate) fn offsets_expiry(&self) -> Option<(UnixMillis, u64)> {
        Some((self.expiry_time()?, self.policy.borrow().offsets_retention_ms))
    }

    /// The time by which records expire; `None` while the clocks of a majority are unknown.
    pub fn expiry_time(&self) -> Option<UnixMillis> {
        self.policy.borrow().time.for_expiry(self.backend.now(), UnixMillis(self.backend.wall_ms()))
    }

    /// The time on the clock that is furthest ahead; `None` while the clocks of a majority are unknown.
    pub(super) fn latest_time(&self) -> Option<UnixMillis> {
        let latest = self.expiry_time()?.0.saturating_add(self.policy.borrow().latest_clock_lead_ms);
        Some(UnixMillis(latest.max(self.backend.wall_ms())))
    }

    /// Whether a timestamp exceeds `message.timestamp.after.max.ms` on the clock of every node, since this
    /// node's may be behind. Without the other clocks, only a limit that the operator has set applies.
    #[cold]
    pub(crate) fn is_too_far_ahead(&self, timestamp: UnixMillis, settings: &TopicSettings) -> bool {
        let now =
            self.latest_time().or_else(|| settings.names_timestamp_after_ms_max().then(|| self.timestamp()));
        now.is_some_and(|now| timestamp.0 > now.0.saturating_add_unsigned(settings.timestamp_after_ms_max()))
    }

    /// The retention of a partition whose topic sets none.
    pub(crate) fn default_retention(&self, partition: flumen_model::RaftGroupId) -> super::Retention {
        self.policy.borrow().held_defaults(partition)
    }

    /// The longest `limits.retention_grace_ms` of all nodes.
    pub(crate) fn retention_grace_ms(&self) -> u64 {
        self.policy.borrow().grace_ms.max(self.own_grace_ms)
    }
}
