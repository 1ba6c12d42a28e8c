//! Early acks: an append is acknowledged once a majority of followers has it on disk, although the leader's
//! own write is still in flight.
//!
//! Raft has committed such an entry, so every later leader has it. This replica applies it only after its own
//! write, so reads wait for that. Until then the batch counts as in flight, which bounds the memory.

use super::Partition;
use super::waiters::Requirement;
use crate::raft_replica::Role;
use flumen_io::IoBackend;
use flumen_io::local::Notify;
use flumen_model::RaftGroupId;
use flumen_replication::{Index, Term};
use std::cell::RefCell;
use std::rc::{Rc, Weak};

/// The last early ack of a partition.
#[derive(Clone)]
struct EarlyAck<B: IoBackend> {
    partition: Weak<Partition<B>>,
    term: Term,
    index: Index,
}

impl<B: IoBackend> EarlyAck<B> {
    /// Whether the partition would serve a read without this record.
    fn is_pending(&self) -> bool {
        self.partition.upgrade().is_some_and(|partition| {
            partition.role.get() == Role::Leader(self.term)
                && partition.log.state().start.index < self.index
                && !partition.closed.get()
        })
    }
}

/// The early acks of one shard that may not be applied yet, ordered by partition.
pub(crate) struct EarlyAcks<B: IoBackend>(RefCell<Vec<(RaftGroupId, EarlyAck<B>)>>);

impl<B: IoBackend> EarlyAcks<B> {
    pub(crate) fn new() -> EarlyAcks<B> {
        EarlyAcks(RefCell::default())
    }

    /// Acknowledges a partition's committed appends. Its role must be up to date.
    pub(crate) fn release(&self, partition: &Rc<Partition<B>>) {
        let driver = partition.driver.borrow();
        let (Some(driver), Role::Leader(term)) = (driver.as_ref(), partition.role.get()) else { return };
        let is_durable = |index, requirement: Requirement| {
            index <= driver.commit()
                && !(requirement.needs_min_insync()
                    && partition.wants_more_than_majority()
                    && partition.nodes_among(driver.members().holding(index)) < partition.min_insync())
        };
        partition.waiters.durable_elsewhere(is_durable);
        // Recorded without an ack too, because a consumer may get the record from a follower.
        let ack = EarlyAck { partition: Rc::downgrade(partition), term, index: driver.commit() };
        let mut all = self.0.borrow_mut();
        if all.len() == all.capacity() {
            all.retain(|(_, ack)| ack.is_pending());
        }
        match all.binary_search_by_key(&partition.raft_group(), |(id, _)| *id) {
            Ok(at) if (all[at].1.term, all[at].1.index) == (term, ack.index) => return,
            Ok(at) => all[at].1 = ack,
            Err(at) => all.insert(at, (partition.raft_group(), ack)),
        }
        partition.notify_watchers();
    }

    /// Waits for the acks that some partitions sent before this call; `None` if all are applied.
    pub(crate) fn applied<'a>(
        &self,
        is_read: impl Fn(RaftGroupId) -> bool,
        progress: &'a Notify,
        is_closing: impl Fn() -> bool + 'a,
    ) -> Option<impl Future<Output = ()> + 'a> {
        let mut all = self.0.borrow_mut();
        all.retain(|(_, ack)| ack.is_pending());
        let pending = Vec::from_iter(all.iter().filter(|(id, _)| is_read(*id)).cloned());
        (!pending.is_empty()).then_some(async move {
            for (_, ack) in pending {
                while ack.is_pending() && !is_closing() {
                    progress.notified().await;
                }
            }
        })
    }
}

impl<B: IoBackend> Partition<B> {
    /// Whether a producer may have an ack for a record above the high watermark, because of this leader's
    /// disk.
    pub fn is_acked_ahead(&self) -> bool {
        self.is_serving()
            && self.driver.borrow().as_ref().is_some_and(|one| one.commit() > one.applied_index())
    }
}
