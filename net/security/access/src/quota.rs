//! Byte rate quotas. The connections of one client may be on any core, so each quota has one atomic value per
//! node: the time until which the bytes so far use up its rate. A client is throttled while that time is in
//! the future.

use crate::access::Access;
use flumen_engine::security::SecurityTables;
use flumen_io::{IoBackend, Mono};
use flumen_model::security::{ANONYMOUS, QuotaKind, name_of};
use std::cell::{Cell, RefCell};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// An idle client may send this much time's worth of bytes at once.
const BURST_NANOS: u64 = 1_000_000_000;
/// The number of quotas that can be in use on a node at one time. Beyond it, clients may share a bucket.
const BUCKETS: usize = 16 * 1024;
/// How many buckets are searched for a quota's own, or for a free one.
const PROBES: usize = 32;

/// The quota that applies to a connection.
#[derive(Clone, Copy)]
struct Quota {
    /// Equal for all connections that share the rate.
    key: u64,
    bytes_per_second: u64,
}

#[derive(Default)]
struct Bucket {
    key: AtomicU64,
    /// In nanoseconds of the monotonic clock, plus the burst.
    used_until: AtomicU64,
}

/// A fixed hash table of buckets. A bucket that has refilled holds no information, so any quota may take it
/// over.
pub struct QuotaBuckets(Box<[Bucket]>);

impl Default for QuotaBuckets {
    fn default() -> QuotaBuckets {
        QuotaBuckets((0..BUCKETS).map(|_| Bucket::default()).collect())
    }
}

impl QuotaBuckets {
    fn bucket(&self, key: u64, now: Mono) -> &Bucket {
        let candidates = || (0..PROBES).map(|probe| &self.0[(key as usize).wrapping_add(probe) % BUCKETS]);
        let take_over = |bucket: &&Bucket| {
            let owner = bucket.key.load(Relaxed);
            bucket.used_until.load(Relaxed) <= now.0
                && bucket
                    .key
                    .compare_exchange(owner, key, Relaxed, Relaxed)
                    .map_or_else(|new| new == key, |_| true)
        };
        let own = candidates().find(|bucket| bucket.key.load(Relaxed) == key);
        own.or_else(|| candidates().find(take_over)).unwrap_or(&self.0[key as usize % BUCKETS])
    }

    /// Adds bytes to a quota's bucket, and returns how long its clients must pause.
    fn charge(&self, quota: Quota, bytes: usize, now: Mono) -> Duration {
        let cost = bytes as u128 * 1_000_000_000 / u128::from(quota.bytes_per_second.max(1));
        let cost = u64::try_from(cost).unwrap_or(u64::MAX);
        let add = |used_until: u64| used_until.max(now.0).saturating_add(cost);
        let used_until = &self.bucket(quota.key, now).used_until;
        let before = match cost {
            0 => used_until.load(Relaxed),
            _ => used_until.update(Relaxed, Relaxed, add),
        };
        Mono(add(before)).since(Mono(now.0 + BURST_NANOS))
    }
}

/// The quotas of one connection. Without security, its user is the anonymous one.
pub(crate) struct ClientQuotas {
    buckets: Arc<QuotaBuckets>,
    client_id: RefCell<Box<str>>,
    /// Boxed to keep connections small while the cluster has no quota.
    cached: Cell<Option<Box<CachedQuotas>>>,
}

/// By [`QuotaKind`], with the version of the tables and the login for which they were looked up.
type CachedQuotas = (u64, [Option<Quota>; 2]);

impl ClientQuotas {
    pub(crate) fn new(buckets: Arc<QuotaBuckets>) -> ClientQuotas {
        ClientQuotas { buckets, client_id: RefCell::default(), cached: Cell::new(None) }
    }

    pub(crate) fn set_client_id(&self, client_id: &str) {
        self.client_id.replace(client_id.into());
        self.cached.set(None);
    }

    fn find(&self, tables: &SecurityTables, user: &str, kind: QuotaKind) -> Option<Quota> {
        let client_id = self.client_id.borrow();
        let (entity, bytes_per_second) = tables.quota(kind, user, &client_id)?;
        let sharers = (entity.user.as_ref().map(|_| user), entity.client_id.as_ref().map(|_| &*client_id));
        // The secret keeps a client from choosing an id that collides with another's. With the rate in the
        // key, a changed quota applies at once.
        let mut hasher = DefaultHasher::new();
        (tables.secret(), kind, sharers, bytes_per_second).hash(&mut hasher);
        Some(Quota { key: hasher.finish(), bytes_per_second })
    }
}

impl<B: IoBackend> Access<B> {
    #[inline]
    fn quota(&self, kind: QuotaKind) -> Option<Quota> {
        self.shard.with_view(|view| {
            if view.security().has_quotas() { self.look_up(view.security(), kind) } else { None }
        })
    }

    #[inline(never)]
    fn look_up(&self, tables: &SecurityTables, kind: QuotaKind) -> Option<Quota> {
        let session = self.session.borrow();
        if self.has_migrated.get() || session.as_ref().is_some_and(|session| session.has_local_token()) {
            return None;
        }
        let version = tables.version() + session.as_ref().map_or(0, |session| session.logins);
        let cached = self.quotas.cached.take().filter(|cached| cached.0 == version).unwrap_or_else(|| {
            let user = name_of(session.as_ref().map_or(ANONYMOUS, |session| session.principal()));
            Box::new((
                version,
                [QuotaKind::Produce, QuotaKind::Fetch].map(|kind| self.quotas.find(tables, user, kind)),
            ))
        });
        let quota = cached.1[usize::from(kind.number())];
        self.quotas.cached.set(Some(cached));
        quota
    }

    /// The client id.
    pub fn client_id(&self) -> String {
        self.quotas.client_id.borrow().to_string()
    }

    /// Counts bytes against the client's quota, and returns its throttle time.
    #[inline]
    pub fn charge(&self, kind: QuotaKind, bytes: usize) -> Duration {
        self.quota(kind).map_or(Duration::ZERO, |quota| self.charge_quota(quota, bytes))
    }

    #[inline(never)]
    fn charge_quota(&self, quota: Quota, bytes: usize) -> Duration {
        let throttle_time = self.quotas.buckets.charge(quota, bytes, self.now());
        if bytes > 0
            && !throttle_time.is_zero()
            && let Some(session) = &*self.session.borrow()
        {
            session.node.counters.throttled_requests.add(1);
            session.node.counters.throttle_ms.add(throttle_time.as_millis() as u64);
        }
        throttle_time
    }

    /// Keeps the session from expiring while the node does not read the connection.
    pub fn note_pause(&self, until: Mono) {
        self.with_session(|session, _| session.paused_until = Some(until));
    }

    /// How long the client must still pause. It is zero as soon as the quota is changed or deleted.
    #[inline]
    pub fn throttle_time(&self, kind: QuotaKind) -> Duration {
        self.charge(kind, 0)
    }

    /// The rate that applies to the client, in bytes per second.
    #[inline]
    pub fn quota_rate(&self, kind: QuotaKind) -> Option<u64> {
        self.quota(kind).map(|quota| quota.bytes_per_second)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn quota(key: u64) -> Quota {
        Quota { key, bytes_per_second: 1000 }
    }

    #[test]
    fn an_idle_client_gets_one_second_of_burst_and_no_more() {
        let buckets = QuotaBuckets::default();
        let now = Mono(0).plus(SECOND * 100);
        assert_eq!(buckets.charge(quota(7), 1000, now), Duration::ZERO);
        assert_eq!(buckets.charge(quota(7), 3000, now), SECOND * 3);
        assert_eq!(buckets.charge(quota(7), 0, now.plus(SECOND)), SECOND * 2);
        assert_eq!(buckets.charge(quota(7), 2000, now.plus(SECOND * 60)), SECOND);
    }

    #[test]
    fn colliding_quotas_keep_separate_buckets_and_reuse_refilled_ones() {
        let buckets = QuotaBuckets::default();
        for round in 0..3 {
            let now = Mono(0).plus(SECOND * 10 * round);
            for client in 1..=PROBES as u64 {
                let key = 5 + (u64::from(round) * PROBES as u64 + client) * BUCKETS as u64;
                assert_eq!(buckets.charge(quota(key), 2000, now), SECOND, "client {client} of round {round}");
            }
        }
    }
}
