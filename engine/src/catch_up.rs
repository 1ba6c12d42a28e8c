//! Replica catch-up. A replica that is far behind installs a snapshot, and then backfills the records that it
//! skipped. A backfill also repairs corruption, which the scrubber searches for.

mod backfill;
mod scrubber;
mod snapshot;
mod source;

pub(crate) use backfill::blocks_partition;
pub use scrubber::Scrubber;
pub use source::RecordSource;

use crate::raft_replica::CatchUpSource;
use crate::shard::ShardHandle;
use bytes::Bytes;
use flumen_io::{IoBackend, Mono};
use flumen_model::{Offset, RaftGroupId};
use snapshot::SnapshotInstall;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// Installs snapshots, and backfills missing and corrupt records.
pub struct CatchUp<B: IoBackend> {
    shard: Rc<ShardHandle<B>>,
    sources: RefCell<Option<Rc<dyn CatchUpSource>>>,
    installs: RefCell<BTreeMap<RaftGroupId, SnapshotInstall>>,
    installed: Cell<u64>,
    /// Raft groups whose replica here is missing records.
    incomplete: RefCell<BTreeSet<RaftGroupId>>,
    /// Missing ranges that no replica has, and whose loss an operator has accepted.
    abandoned: RefCell<BTreeMap<RaftGroupId, Vec<(Offset, Offset)>>>,
    /// Per [`BackfillLane`](backfill::BackfillLane): the current or last Raft group, and whether a
    /// backfill is running.
    lanes: [Cell<(RaftGroupId, bool)>; 3],
    /// When the rate limit allows the next chunk.
    paced_until: Cell<Mono>,
    source: RecordSource<B>,
}

impl<B: IoBackend> CatchUp<B> {
    pub(crate) fn new(shard: &Rc<ShardHandle<B>>) -> Self {
        CatchUp {
            shard: shard.clone(),
            sources: RefCell::default(),
            installs: RefCell::default(),
            installed: Cell::default(),
            incomplete: RefCell::default(),
            abandoned: RefCell::default(),
            lanes: Default::default(),
            paced_until: Cell::default(),
            source: RecordSource::new(shard),
        }
    }

    /// The state machine of a snapshot that is queued but not durable yet.
    pub(crate) fn pending_state_machine(&self, raft_group: RaftGroupId) -> Option<Bytes> {
        match self.installs.borrow().get(&raft_group) {
            Some(SnapshotInstall::Queued(_, machine)) => Some(machine.clone()),
            _ => None,
        }
    }

    pub(crate) fn is_writing(&self, raft_group: RaftGroupId) -> bool {
        self.installs
            .borrow()
            .get(&raft_group)
            .is_some_and(|install| !matches!(install, SnapshotInstall::Requested))
    }

    pub(crate) fn mark_incomplete(&self, raft_group: RaftGroupId) {
        self.incomplete.borrow_mut().insert(raft_group);
    }

    pub(crate) fn is_backfilling(&self, raft_group: RaftGroupId) -> bool {
        self.lanes.iter().any(|lane| lane.get() == (raft_group, true))
    }

    /// The end of the first part of a missing range that is either wholly abandoned or wholly available, and
    /// whether it is abandoned.
    pub(crate) fn next_chunk(&self, raft_group: RaftGroupId, (from, to): (Offset, Offset)) -> (Offset, bool) {
        let abandoned = self.abandoned.borrow();
        match abandoned.get(&raft_group).and_then(|ranges| ranges.iter().find(|(_, end)| *end > from)) {
            Some(&(first, end)) if first <= from => (end.min(to), true),
            Some(&(first, _)) => (first.min(to), false),
            None => (to, false),
        }
    }

    /// Forgets a removed replica. Its Raft group may return with a new one.
    pub(crate) fn forget(&self, raft_group: RaftGroupId) {
        self.installs.borrow_mut().remove(&raft_group);
        self.incomplete.borrow_mut().remove(&raft_group);
        self.abandoned.borrow_mut().remove(&raft_group);
    }

    /// Gives up missing ranges whose loss an operator has accepted.
    pub(crate) fn abandon(&self, ranges: impl IntoIterator<Item = (RaftGroupId, Vec<(Offset, Offset)>)>) {
        self.abandoned.borrow_mut().extend(ranges);
    }
}
