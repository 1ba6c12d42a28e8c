//! Reads from a follower (KIP-392). It serves what it has applied, and leaves all other cases to the leader.
//! It never reports an offset as out of range, since its own offsets may be stale.

use super::Partition;
use flumen_io::{IoBackend, Mono};
use flumen_model::{NodeId, Offset, Result};
use flumen_replication::{Driver, ReplicaId};
use std::cell::Cell;
use std::time::Duration;

/// A follower in the ISR reaches every offset that a consumer can know within this time.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

/// The replicas that may serve a read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReadFrom {
    /// Only the leader.
    #[default]
    Leader,
    /// A follower too, if it has all records and a leader.
    AnyReplica,
}

/// One replica's state for such reads.
#[derive(Default)]
pub(super) struct FollowerReads {
    /// The lowest offset above the high watermark that a consumer waits at, and since when.
    awaited: Cell<Option<(Offset, Mono)>>,
    pub(super) snapshots: Cell<u32>,
}

impl FollowerReads {
    fn is_overdue(&self, from: Offset, end: Offset, now: Mono) -> bool {
        let known = self.awaited.get().filter(|(offset, _)| end < *offset && *offset <= from);
        let (offset, since) = known.unwrap_or((from, now));
        self.awaited.set(Some((offset, since)));
        now.since(since) > CATCH_UP_TIMEOUT
    }
}

fn is_impaired(driver: &Driver, id: ReplicaId) -> bool {
    driver.hints().is_slow(id) || driver.hints().lacks_store(id)
}

impl<B: IoBackend> Partition<B> {
    /// Whether this leader may send consumers to the follower on a node.
    pub fn may_redirect_to(&self, node: NodeId) -> bool {
        let driver = self.driver.borrow();
        let replicas = self.replicas.borrow();
        driver
            .as_ref()
            .is_none_or(|driver| !replicas.iter().any(|one| one.node == node && is_impaired(driver, one.id)))
    }

    /// Starts a read with [`ReadFrom::AnyReplica`].
    ///
    /// # Errors
    /// `NotLeader` if only the leader can tell whether the offset exists.
    pub fn admit_reader(&self, from: Offset, now: Mono) -> Result<()> {
        self.driver.borrow_mut().iter_mut().for_each(|driver| driver.hints_mut().note_reader());
        let end = self.high_watermark();
        match self.is_follower() && from > end && self.follower_reads.is_overdue(from, end, now) {
            true => Err(self.not_leader()),
            false => Ok(()),
        }
    }

    /// As [`Partition::readable_end`], for a read that a follower may serve.
    ///
    /// # Errors
    /// The same.
    pub fn end_for(&self, replica: ReadFrom) -> Result<Offset> {
        if replica == ReadFrom::Leader || !self.is_follower() {
            return self.readable_end();
        }
        let follows =
            self.driver.borrow().as_ref().is_some_and(|one| {
                one.leader().is_some() && !one.is_installing() && !is_impaired(one, one.id())
            });
        let has_all =
            self.log.is_complete() && self.log.state().start.index.0 > 0 && !self.is_behind_horizon.get();
        if follows && has_all && !self.is_queue() {
            Ok(self.high_watermark())
        } else {
            Err(self.not_leader())
        }
    }

    /// The number of installed snapshots. A read that overlaps one may have missed records and abort markers.
    pub fn snapshots_installed(&self) -> u32 {
        self.follower_reads.snapshots.get()
    }
}
