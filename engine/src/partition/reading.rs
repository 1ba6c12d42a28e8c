//! Read checks of a partition, and reads that are served from memory without waiting.

use super::{Partition, ReadFrom};
use crate::raft_replica::{Role, is_sole_replica};
use bytes::Bytes;
use flumen_io::IoBackend;
use flumen_model::node::transactions::Isolation;
use flumen_model::{Code, Error, Offset, Result};
use std::ops::Range;

/// The result of a read from memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TailRead {
    /// Batches were added.
    Hit,
    /// Nothing to read yet: the offset is the high watermark.
    AtEnd,
    /// The records must be read from disk, or from the object store.
    OnDisk,
}

impl<B: IoBackend> Partition<B> {
    /// Checks that an offset can be read or waited for.
    ///
    /// # Errors
    /// [`Code::NotLeader`] if another replica leads, because this one may be behind.
    /// [`Code::OffsetOutOfRange`] below the log start offset or above the high watermark, [`Code::Corrupt`]
    /// at corrupt records, and [`Code::UnknownTopic`] if the topic was deleted.
    pub fn check_readable(&self, from: Offset, replica: ReadFrom) -> Result<()> {
        self.check_open()?;
        self.remote().check_adopted(from)?;
        if replica == ReadFrom::AnyReplica && self.is_follower() {
            self.end_for(replica)?;
            return if self.effective_start(from) < self.log_start() {
                Err(self.not_leader())
            } else {
                Ok(())
            };
        }
        let (start, end) = (self.log_start(), self.high_watermark());
        // A consumer that had read past the corruption before it was found gets this error too, not an offset
        // reset.
        if let Some(corruption) =
            self.corruption().filter(|corruption| from >= corruption.from.max(self.log.log_start()))
        {
            return Err(self.error(
                Code::Corrupt,
                &format!("records from offset {} on are corrupt; run `flumen check`", corruption.from),
            ));
        }
        if self.is_follower() {
            return Err(self.not_leader());
        }
        if self.log.has_holes() {
            return Err(self.error(
                Code::NotReady,
                "the leader is missing records and will transfer its leadership; retry",
            ));
        }
        // A new leader does not know the previous high watermark yet, so its consumers wait instead of
        // getting an error.
        let is_beyond = from > end
            && !matches!(self.role.get(), Role::NewLeader(_))
            && !self.is_in_pending_gap(from)
            && !self.is_mirrored()
            && (from > self.log_end() || !self.is_acked_ahead())
            && !self.may_be_acked_from_memory(from);
        if is_beyond && !is_sole_replica(&self.log) && !self.has_lease() {
            // Another replica may be the leader by now, and have more records.
            return Err(self.not_leader());
        }
        if self.effective_start(from) < start || is_beyond {
            return Err(Error::new(
                Code::OffsetOutOfRange,
                format!(
                    "partition {}: offset {from} is out of range ({start} to {end}); read from the start or \
                     the end",
                    self.name()
                ),
            ));
        }
        Ok(())
    }

    /// Whether records are deleted once consumed. A read of deleted records then continues at the log start:
    /// after an error, many clients would reset to the end and commit from there.
    pub(crate) fn is_queue(&self) -> bool {
        self.settings.borrow().is_queue()
    }

    /// The offset at which a read for `from` starts.
    pub(crate) fn effective_start(&self, from: Offset) -> Offset {
        if self.is_queue() || self.starts_after_gap() { from.max(self.log_start()) } else { from }
    }

    /// The deleted offsets of a queue over which a reader at `from` needs a placeholder. A group that has
    /// committed its last job is at such an offset, because the marker after that job is deleted too.
    pub(crate) fn deleted_gap(&self, from: Offset, requested: Isolation) -> Option<Range<Offset>> {
        Some(from..self.effective_start(from)).filter(|gap| !gap.is_empty()).filter(|gap| match requested {
            // A native client would report the offsets as lost records.
            Isolation::Filtered => self.scans.was_skipped(gap),
            // A Kafka client would not reach its end offset.
            Isolation::Committed | Isolation::Uncommitted => gap.end == self.last_stable_offset(),
        })
    }

    /// The high watermark, if it is known to be current.
    ///
    /// # Errors
    /// [`Code::NotLeader`], or [`Code::NotReady`] while a new leader does not know it yet.
    pub fn readable_end(&self) -> Result<Offset> {
        match self.role.get() {
            Role::NewLeader(_) if !is_sole_replica(&self.log) => {
                Err(self.error(Code::NotReady, "the new leader does not know the high watermark yet; retry"))
            }
            // A leader without a lease may have been replaced, and the reported end must never go backwards.
            _ if self.is_follower() || !(is_sole_replica(&self.log) || self.has_lease()) => {
                Err(self.not_leader())
            }
            _ => Ok(self.high_watermark()),
        }
    }

    fn has_lease(&self) -> bool {
        self.driver.borrow().as_ref().is_some_and(|driver| driver.members().has_lease())
    }

    /// Whether another replica may be the leader. A corrupt sole replica still serves its intact records.
    pub(super) fn is_follower(&self) -> bool {
        self.role.get() == Role::Follower && !is_sole_replica(&self.log)
    }

    /// A counter that changes with each segment replacement. Batches that were read earlier may then hold
    /// removed records.
    pub fn segment_replacements(&self) -> u64 {
        self.log.segments().map_or(0, |segments| segments.compaction().replacements())
    }

    /// Reads from memory without waiting: shared whole batches, at most `bytes_max` but at least one batch.
    ///
    /// # Errors
    /// As [`Partition::check_readable`].
    pub fn read_tail(
        &self,
        from: Offset,
        bytes_max: usize,
        out: &mut Vec<Bytes>,
        replica: ReadFrom,
    ) -> Result<TailRead> {
        self.check_readable(from, replica)?;
        let (from, end) = (self.effective_start(from), self.high_watermark());
        if from >= end {
            return Ok(TailRead::AtEnd);
        }
        if self.remote().serves(from) {
            return Ok(TailRead::OnDisk);
        }
        let segments = self.log.segments().expect("a partition with records has segments");
        match segments.cached(from, end, bytes_max, out) {
            // If the last records were discarded by a repair, there are none although the high watermark is
            // higher.
            true if out.is_empty() => Ok(TailRead::AtEnd),
            true => Ok(TailRead::Hit),
            false => Ok(TailRead::OnDisk),
        }
    }
}
