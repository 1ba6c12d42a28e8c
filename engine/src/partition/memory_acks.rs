//! Acknowledgements that do not wait for a disk. `docs/reference/durability.md` says what they can lose.

use super::Partition;
use crate::raft_replica::is_sole_replica;
use flumen_io::IoBackend;
use flumen_model::Offset;
use flumen_model::node::topic::Durability;
use flumen_replication::Index;

impl<B: IoBackend> Partition<B> {
    /// `quorum-memory`: acknowledges a sole replica's appends. Their Ready is in the journal's queue.
    pub(crate) fn ack_memory(&self) {
        if self.settings.borrow().durability() == Durability::QuorumMemory && is_sole_replica(&self.log) {
            self.waiters.in_memory(Index(u64::MAX));
        }
    }

    /// `replicated-memory`: acknowledges the appends that all voters have received. The role must be up to
    /// date, so that all waiters belong to the driver's term.
    pub(super) fn ack_replicated_memory(&self) {
        if !self.settings.borrow().is_replicated_memory() || !self.waiters.has_waiters() {
            return;
        }
        let received = self.driver.borrow().as_ref().and_then(|driver| {
            // Two replicas on one node would crash together.
            let voters = &driver.conf().voters;
            driver
                .received_by_all()
                .filter(|_| self.nodes_among(voters.iter().copied()) >= voters.len().max(self.min_insync()))
        });
        if let Some(index) = received {
            self.waiters.in_memory(index);
        }
    }

    /// Whether a producer may know of this offset before it is committed. A reader there waits, where an
    /// out-of-range error would reset it.
    pub(super) fn may_be_acked_from_memory(&self, offset: Offset) -> bool {
        let settings = self.settings.borrow();
        offset <= self.log_end()
            && (settings.is_replicated_memory() || settings.durability() == Durability::QuorumMemory)
    }
}
