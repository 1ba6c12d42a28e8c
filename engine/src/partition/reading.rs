//! What of a partition can be read now, and from memory without waiting.

use super::Partition;
use super::waiters::not_leader;
use crate::raft_replica::{Role, is_sole_replica};
use bytes::Bytes;
use flumen_io::IoBackend;
use flumen_model::{Code, Error, Offset, Result};
use flumen_replication::Driver;

/// What a read from memory brought.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TailRead {
    /// Batches were added.
    Hit,
    /// Nothing to read yet: the offset is the readable end.
    AtEnd,
    /// It is on disk: read it from there.
    OnDisk,
}

impl<B: IoBackend> Partition<B> {
    /// Whether an offset can be read or waited for.
    ///
    /// # Errors
    /// [`Code::NotLeader`] where another replica leads: what this one has may end too early. [`Code::OffsetOutOfRange`] below
    /// the log start or above the readable end, [`Code::Corrupt`] at the damage, [`Code::UnknownTopic`] when the partition is
    /// gone.
    pub fn check_readable(&self, from: Offset) -> Result<()> {
        self.check_open()?;
        let (start, end) = (self.log_start(), self.high_watermark());
        // Whoever had read further before the damage was found is told of it too, not sent back to the start.
        if let Some(corruption) = self.corruption().filter(|corruption| from >= corruption.from.max(start)) {
            return Err(Error::new(
                Code::Corrupt,
                format!("records from offset {} on are damaged; see `flumen check`", corruption.from),
            ));
        }
        if self.is_follower() {
            return not_leader();
        }
        if self.log.has_holes() {
            return Err(Error::new(
                Code::NotReady,
                "the partition's leader lacks records, and another one will take over: ask again after a moment",
            ));
        }
        // A new leader does not know yet how far the one before it had come: its consumers wait, and are not sent away.
        let is_beyond =
            from > end && !matches!(self.role.get(), Role::NewLeader(_)) && !self.is_in_pending_gap(from);
        if is_beyond && !is_sole_replica(&self.log) && !self.has_lease() {
            // Another one may lead by now, and have more.
            return not_leader();
        }
        if self.effective_start(from) < start || is_beyond {
            return Err(Error::new(
                Code::OffsetOutOfRange,
                format!("offset {from} is outside of {start} to {end}: read from the start or the end"),
            ));
        }
        Ok(())
    }

    /// Whether its records go once they are taken. Whoever asks for some that are gone goes on with the next, and is not sent away:
    /// many clients would go to the end, and commit from there.
    fn is_queue(&self) -> bool {
        self.settings.borrow().is_queue()
    }

    /// Where a read begins that asks for this offset.
    pub(crate) fn effective_start(&self, from: Offset) -> Offset {
        if self.is_queue() || self.starts_after_gap() { from.max(self.log_start()) } else { from }
    }

    /// Where the readable records end.
    ///
    /// # Errors
    /// [`Code::NotLeader`], and [`Code::NotReady`] while a new leader does not know it yet.
    pub fn readable_end(&self) -> Result<Offset> {
        match self.role.get() {
            Role::NewLeader(_) if !is_sole_replica(&self.log) => Err(Error::new(
                Code::NotReady,
                "the partition has a new leader, which does not know its end yet: ask again after a moment",
            )),
            // Cut off from the others, it does not know how far a new leader has come: an end never falls.
            _ if self.is_follower() || !(is_sole_replica(&self.log) || self.has_lease()) => not_leader(),
            _ => Ok(self.high_watermark()),
        }
    }

    fn has_lease(&self) -> bool {
        self.driver.borrow().as_ref().is_some_and(Driver::has_lease)
    }

    /// Whether somebody else may lead. What a node has of a damaged partition is read where nobody else has it.
    fn is_follower(&self) -> bool {
        self.role.get() == Role::Follower && !is_sole_replica(&self.log)
    }

    /// Reads from memory without waiting: clones of whole batches, at most `bytes_max` but at least one.
    ///
    /// # Errors
    /// As [`Partition::check_readable`].
    pub fn read_tail(&self, from: Offset, bytes_max: usize, out: &mut Vec<Bytes>) -> Result<TailRead> {
        self.check_readable(from)?;
        let (from, end) = (self.effective_start(from), self.high_watermark());
        if from >= end {
            return Ok(TailRead::AtEnd);
        }
        let segments = self.log.segments().expect("a partition with records has segments");
        match segments.cached(from, end, bytes_max, out) {
            // Where the last records were given up, there is nothing although the end lies further on.
            true if out.is_empty() => Ok(TailRead::AtEnd),
            true => Ok(TailRead::Hit),
            false => Ok(TailRead::OnDisk),
        }
    }
}
