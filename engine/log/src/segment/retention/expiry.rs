//! The segments that retention may delete, by age and by size. Records without a timestamp never expire by
//! age.

use crate::segment::retention::Retention;
use flumen_io::IoBackend;
use flumen_model::{Offset, UnixMillis};

impl<B: IoBackend> Retention<'_, B> {
    /// The end of the oldest segments that are below `limit` and have only timestamps before `cutoff`. The
    /// active segment is included only if all batches are expired; the next batch then starts a new one.
    pub fn expired_by_age(self, cutoff: UnixMillis, limit: Offset) -> Option<Offset> {
        let inner = self.segments.inner();
        let is_expired = |max_timestamp: i64| (0..cutoff.0).contains(&max_timestamp);
        let expired =
            inner.sealed.iter().take_while(|one| one.end_offset <= limit.0 && is_expired(one.max_timestamp));
        let count = expired.count();
        let active = inner.active.iter().map(|active| active.max_timestamp);
        let mut rest = active.chain(inner.cache.pending().map(|batch| batch.max_timestamp));
        if count == inner.sealed.len() && inner.end_offset <= limit.0 && rest.all(is_expired) {
            return (self.segments.stored_bytes() > 0).then_some(Offset(inner.end_offset));
        }
        count.checked_sub(1).map(|last| Offset(inner.sealed[last].end_offset))
    }

    /// The end of the oldest sealed segments that can be deleted while at least `retention_bytes` remain.
    pub fn expired_by_size(self, retention_bytes: u64) -> Option<Offset> {
        let mut left = self.segments.stored_bytes();
        let inner = self.segments.inner();
        let expired = inner.sealed.iter().take_while(|segment| {
            left -= segment.bytes;
            left >= retention_bytes
        });
        expired.last().map(|segment| Offset(segment.end_offset))
    }

    /// The bytes that are freed if the log start offset advances to `offset`.
    pub fn bytes_below(self, offset: Offset) -> u64 {
        let inner = self.segments.inner();
        if offset.0 >= inner.end_offset {
            return self.segments.stored_bytes();
        }
        inner
            .sealed
            .iter()
            .take_while(|segment| segment.end_offset <= offset.0)
            .map(|segment| segment.bytes)
            .sum()
    }
}
