//! The checks of what a consumer of a compacted partition receives.

use super::{History, violated};
use crate::oracle::{Invariant, Violation};
use std::collections::BTreeMap;
use std::time::Duration;

/// A consumer that reads forward from an offset.
#[derive(Debug, Default)]
pub struct Consumer {
    /// The next offset to fetch.
    pub next: u64,
    /// The offsets that it has received, each with the time of its request.
    received: BTreeMap<u64, u64>,
}

impl Consumer {
    /// A consumer that starts at this offset.
    pub fn at(next: u64) -> Consumer {
        Consumer { next, received: BTreeMap::new() }
    }

    /// The offsets that it has received.
    pub fn received(&self) -> impl Iterator<Item = u64> {
        self.received.keys().copied()
    }

    /// Checks the response to a fetch at [`Consumer::next`], and advances. Returns the number of offsets that
    /// had no record.
    ///
    /// # Errors
    /// The first violation.
    pub fn fetched(
        &mut self,
        history: &History,
        batches: &[u8],
        (requested_at, now): (u64, u64),
    ) -> Result<u64, Violation> {
        let (offsets, span) = history.check_batches(batches)?;
        let mut skipped = 0;
        for offset in self.next..span.end {
            if offsets.binary_search(&offset).is_ok() {
                self.received.insert(offset, requested_at);
            } else if offset >= history.trim_requested {
                skipped += 1;
                history.check_missing(offset, history.end(), now)?;
                self.check_tombstone(history, offset, now)?;
            }
        }
        self.next = self.next.max(span.end);
        Ok(skipped)
    }

    /// A consumer that received a value within `delete.retention.ms` must also receive its tombstone.
    fn check_tombstone(&self, history: &History, missing: u64, now: u64) -> Result<(), Violation> {
        if history.successors(missing, history.end()).next().is_some() {
            return Ok(());
        }
        let known = history.predecessors(missing).find_map(|offset| self.received.get_key_value(&offset));
        let Some((&value, &since)) = known.filter(|(offset, _)| history.is_value(**offset)) else {
            return Ok(());
        };
        let waited = Duration::from_nanos(now - since);
        if waited >= history.retention.tombstones {
            return Ok(());
        }
        let what = format!(
            "a consumer received offset {value}, and {waited:?} later not its tombstone at {missing}"
        );
        violated(Invariant::NoDeletedKeyReturns, what)
    }
}
