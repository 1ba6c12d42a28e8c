//! Receipts, with which a follower tells its leader that it has entries in memory before they are durable.
//! They commit nothing, and only make room in Raft's window of appends in flight.
//!
//! An entry of the leader's term that all voters have received survives one crash: the others are a majority,
//! they accepted it before any later vote, and their writes complete. A mere majority is not enough, because
//! the crashed replica can restart without the entry and vote for one that never had it.

use super::Driver;
use crate::ids::{Index, ReplicaId, Term};
use crate::message::Message;

/// With fewer voters, the survivors of a crash are no majority.
const VOTERS_MIN: usize = 3;
/// A follower with more than this waiting for its disk sends no receipts, so that the leader's window closes.
const PENDING_WRITES_MAX: usize = 1024;
const PENDING_BYTES_MAX: usize = 4 << 20;

/// The newest receipt of each follower.
#[derive(Debug, Default)]
pub(super) struct Receipts(Vec<(ReplicaId, Term, Index)>);

impl Receipts {
    pub(super) fn forget(&mut self, id: ReplicaId) {
        self.0.retain(|(from, ..)| *from != id);
    }

    fn of(&self, id: ReplicaId, term: Term) -> Option<Index> {
        self.0.iter().find(|(from, of, _)| (*from, *of) == (id, term)).map(|(.., index)| *index)
    }
}

impl Driver {
    /// Sets whether this replica sends receipts.
    pub fn set_sends_receipts(&mut self, sends_receipts: bool) {
        self.sends_receipts = sends_receipts;
    }

    /// The index up to which the entries of this leader's term survive the crash of any one replica, durable
    /// or not. `None` on a follower, with fewer than three voters, and while the membership changes.
    pub fn received_by_all(&self) -> Option<Index> {
        let conf = self.conf();
        if !self.is_leader()
            || conf.voters.len() < VOTERS_MIN
            || conf.is_joint()
            || self.raw.raft.has_pending_conf()
        {
            return None;
        }
        let followers = conf.voters.iter().filter(|id| **id != self.id());
        followers.map(|id| self.matched(*id).max(self.receipts.of(*id, self.term()))).min()?
    }

    pub(super) fn record_receipt(&mut self, receipt: &Message) {
        let from = receipt.from();
        let term = Term::from_raft(receipt.0.term);
        let index = Index(receipt.0.index);
        if self.is_leader() && term == self.term() && self.conf().is_voter(from) && index <= self.last_index()
        {
            self.receipts.forget(from);
            self.receipts.0.push((from, term, index));
            self.free_window(from, index);
        }
    }

    /// Without this, each disk write would allow only one window of memory acks.
    fn free_window(&mut self, follower: ReplicaId, received: Index) {
        let last = self.last_index();
        let Some(progress) = self.raw.raft.mut_prs().get_mut(follower.0) else { return };
        let was_waiting = progress.is_paused() && progress.next_idx <= last.0;
        progress.ins.free_to(received.0);
        if was_waiting {
            self.raw.raft.send_append(follower.0);
        }
    }

    /// Sends the receipt for append responses that are about to wait for the disk.
    pub(super) fn send_receipt(&mut self, messages: &[Message]) {
        if self.sends_receipts
            && !self.in_flight.is_empty()
            && self.in_flight.is_within(PENDING_WRITES_MAX, PENDING_BYTES_MAX)
            && !self.is_installing()
            && let Some(receipt) = messages.iter().rev().find_map(Message::to_receipt)
        {
            self.in_flight.send(vec![receipt], true);
        }
    }
}
