//! The segments that retention may delete, by age and by size.

use crate::segment::retention::Retention;
use flumen_io::IoBackend;
use flumen_model::{Offset, UnixMillis};

/// What shows that records are older than a retention time.
#[derive(Clone, Copy, Debug)]
pub struct Age {
    /// Earlier timestamps have expired.
    pub cutoff: UnixMillis,
    /// Later timestamps are in the future. Records with one of those, or with none, are *untimed*.
    pub horizon: UnixMillis,
    /// The records below this offset are old enough by the monotonic clock, whatever their timestamps.
    pub appended_to: Offset,
    /// The untimed records below this offset are old enough. It can come from a wall clock that was wrong, so
    /// it does not apply to the others.
    pub untimed_to: Offset,
}

impl From<UnixMillis> for Age {
    /// Only the timestamps before this cutoff count.
    fn from(cutoff: UnixMillis) -> Age {
        Age { cutoff, horizon: UnixMillis(i64::MAX), appended_to: Offset(0), untimed_to: Offset(0) }
    }
}

impl Age {
    /// Whether a timestamp is missing, or in the future.
    pub fn is_untimed(&self, timestamp: UnixMillis) -> bool {
        !(0..=self.horizon.0).contains(&timestamp.0)
    }

    /// Whether all records of a batch, segment or object have expired.
    pub fn covers(&self, max_timestamp: UnixMillis, end: Offset) -> bool {
        (0..self.cutoff.0).contains(&max_timestamp.0)
            || end <= self.appended_to
            || (end <= self.untimed_to && self.is_untimed(max_timestamp))
    }
}

/// A segment, or a batch that is in none yet.
struct Span {
    end: Offset,
    max_timestamp: UnixMillis,
    is_sealed: bool,
    /// The timestamp from which an active segment rolls. If it is untimed, the segment only rolls when it is
    /// full. The others repeat their largest one.
    first_timestamp: UnixMillis,
}

impl Span {
    fn is_untimed(&self, age: &Age) -> bool {
        age.is_untimed(self.max_timestamp) || age.is_untimed(self.first_timestamp)
    }
}

impl<B: IoBackend> Retention<'_, B> {
    /// The end of the oldest segments that have expired and are below `limit`. The active segment is included
    /// only if all batches are expired; the next batch then starts a new one. An untimed segment also expires
    /// in part.
    pub fn expired_by_age(self, age: impl Into<Age>, limit: Offset) -> Option<Offset> {
        let age = age.into();
        self.with_spans(|spans| {
            let mut to = Offset(0);
            for span in spans {
                if span.end > limit || !age.covers(span.max_timestamp, span.end) {
                    if span.is_untimed(&age) {
                        to = to.max(age.untimed_to.min(span.end).min(limit));
                    }
                    return (to > Offset(0)).then_some(to);
                }

                if span.is_sealed {
                    to = span.end;
                } else if span.is_untimed(&age) {
                    to = to.max(age.untimed_to.min(span.end));
                }
            }

            // No span has stopped the search, so the active segment and the unflushed batches have expired
            // too.
            let end = Offset(self.segments.inner().end_offset);
            let all = (end <= limit && self.segments.stored_bytes() > 0).then_some(end);
            all.or((to > Offset(0)).then_some(to))
        })
    }

    /// The end of the last untimed segment or batch.
    pub fn untimed_end(self, age: &Age) -> Option<Offset> {
        self.with_spans(|spans| spans.filter(|span| span.is_untimed(age)).map(|span| span.end).max())
    }

    fn with_spans<T>(self, access: impl FnOnce(&mut dyn Iterator<Item = Span>) -> T) -> T {
        let inner = self.segments.inner();
        let span = |end, max_timestamp, first_timestamp, is_sealed| Span {
            end: Offset(end),
            max_timestamp: UnixMillis(max_timestamp),
            first_timestamp: UnixMillis(first_timestamp),
            is_sealed,
        };
        let sealed =
            inner.sealed.iter().map(|one| span(one.end_offset, one.max_timestamp, one.max_timestamp, true));
        let active = inner
            .active
            .iter()
            .map(|one| span(one.end_offset(), one.max_timestamp, one.first_timestamp, false));
        let pending = inner
            .cache
            .pending()
            .map(|one| span(one.last_offset + 1, one.max_timestamp, one.max_timestamp, false));
        access(&mut sealed.chain(active).chain(pending))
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
