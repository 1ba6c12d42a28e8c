//! The memory of how long removed jobs have held up their keys. A successor's time to live starts no earlier,
//! and the index may read that successor only later.

use flumen_model::UnixMillis;
use std::collections::BTreeMap;
use std::num::NonZeroU64;

/// The bits of a key that select its bucket. They bound the memory to about 16 KiB.
const KEY_BUCKET_BITS: u32 = 10;

#[derive(Clone, Debug, Default)]
pub(super) struct Deferrals {
    /// The latest time for each bucket of keys. A collision only delays an expiry.
    by_bucket: BTreeMap<u16, UnixMillis>,
    /// The latest time that applies to every key.
    all_keys: UnixMillis,
}

fn bucket_of(key: NonZeroU64) -> u16 {
    (key.get() >> (u64::BITS - KEY_BUCKET_BITS)) as u16
}

impl Deferrals {
    /// Records that a removed job has held up its key until some time.
    pub(super) fn record(&mut self, key: NonZeroU64, until: UnixMillis) {
        if until > self.all_keys {
            let latest = self.by_bucket.entry(bucket_of(key)).or_default();
            *latest = until.max(*latest);
        }
    }

    /// Records that removed jobs with unknown keys may have held up any key until some time.
    pub(super) fn record_for_all_keys(&mut self, until: UnixMillis) {
        self.all_keys = until.max(self.all_keys);
    }

    /// The time until which removed jobs may have held up a key.
    pub(super) fn of(&self, key: NonZeroU64) -> UnixMillis {
        self.by_bucket.get(&bucket_of(key)).map_or(self.all_keys, |until| self.all_keys.max(*until))
    }
}
