//! What retention may delete of a partition, with both tiers counted once. Where a manifest is not cached,
//! the result is lower until a later pass. Deleting all uploaded records needs no manifest, so it works while
//! the store is down.

use super::catalog::Catalog;
use crate::Partition;
use crate::tiered::{Extent, ManifestSummary};
use flumen_io::IoBackend;
use flumen_log::segment::{Age, Segments};
use flumen_model::{Offset, UnixMillis};

/// The queries of [`Retention`](flumen_log::segment::Retention) with the same names.
pub(crate) struct Expiry<'a, B: IoBackend> {
    catalog: Catalog<'a, B>,
    segments: &'a Segments<B>,
    /// `None` if all records are local.
    remote: Option<ManifestSummary>,
    log_start: Offset,
    local_start: Offset,
    /// At least this many bytes are not uploaded.
    pending_bytes: u64,
}

impl<'a, B: IoBackend> Expiry<'a, B> {
    pub(super) fn new(
        catalog: Catalog<'a, B>,
        partition: &Partition<B>,
        segments: &'a Segments<B>,
        pending_bytes: u64,
    ) -> Self {
        let remote = catalog.summary.filter(|_| partition.remote().has_records());
        Expiry {
            catalog,
            segments,
            remote,
            log_start: partition.log_start(),
            local_start: partition.remote().local_start(),
            pending_bytes,
        }
    }

    /// The end of the objects before the first one that stays.
    fn expired_objects(&self, stays: impl Fn(&Extent) -> bool) -> Option<Offset> {
        let ManifestSummary { end, end_position, max_timestamp, .. } = self.remote?;
        if !stays(&Extent { end, end_position, max_timestamp, ..Extent::default() }) {
            return Some(end);
        }
        Some(self.catalog.find(self.log_start, stays).ok()?.map_or(end, |object| object.base))
            .filter(|to| *to > self.log_start)
    }

    pub(crate) fn expired_by_age(&self, age: Age, limit: Offset) -> Option<Offset> {
        let remote = self.expired_objects(|one| one.end > limit || !age.covers(one.max_timestamp, one.end));
        let reaches_local = remote.unwrap_or(self.log_start) >= self.local_start;
        remote.max(self.segments.retention().expired_by_age(age, limit).filter(|_| reaches_local))
    }

    /// The objects that are only in the store count as untimed, since only the manifest has their timestamps.
    pub(crate) fn untimed_end(&self, age: &Age) -> Option<Offset> {
        self.segments.retention().untimed_end(age).max(self.remote.map(|_| self.local_start))
    }

    pub(crate) fn expired_by_size(&self, retention_bytes: u64) -> Option<Offset> {
        let total = self.remote.map_or(0, |all| all.end_position) + self.pending_bytes;
        self.expired_objects(|one| total.saturating_sub(one.end_position) < retention_bytes)
            .max(self.segments.retention().expired_by_size(retention_bytes))
    }

    /// It leaves out the bytes that are not uploaded, if more are in the store.
    pub(crate) fn bytes_below(&self, offset: Offset) -> u64 {
        let remote = self.remote.and_then(|all| {
            let position =
                self.catalog.find(offset, |_| true).ok()?.map_or(all.end_position, |object| object.position);
            position.checked_sub(all.oldest?.position)
        });
        self.segments.retention().bytes_below(offset).max(remote.unwrap_or(0))
    }

    pub(crate) fn max_timestamp(&self) -> Option<UnixMillis> {
        self.segments.max_timestamp().max(self.remote.map(|all| all.max_timestamp))
    }
}
