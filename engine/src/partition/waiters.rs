//! Who waits for which entry of a partition. An entry is named by its index *and* its term: a new leader may have put another
//! one in its place, and whoever waits must never be answered by that.

use crate::ack::{Ack, Acks, Appended};
use flumen_model::{Code, Error, Result};
use flumen_replication::{Entry, Index, Term};
use std::cell::RefCell;
use std::collections::VecDeque;

/// Somebody waits for an entry to commit.
struct Waiter {
    index: Index,
    term: Term,
    appended: Appended,
    ack: Ack,
    /// Whether memory is enough where the topic says so.
    is_quorum_ack: bool,
}

impl Waiter {
    /// Answers by what was committed at its index, or behind it.
    fn complete(self, entry: &Entry) {
        let is_own = (self.index, self.term) == (entry.index, entry.term);
        self.ack.complete(if is_own { Ok(self.appended) } else { Err(lost_leadership()) });
    }
}

/// All who wait at one partition.
#[derive(Default)]
pub(super) struct Waiters {
    /// In the order of the log.
    appends: RefCell<VecDeque<Waiter>>,
    /// Repeats whose original is still in flight; rare.
    duplicates: RefCell<Vec<Waiter>>,
    /// Committed, and waiting for more disks than that took.
    held: RefCell<VecDeque<(Index, Appended, Ack)>>,
}

impl Waiters {
    /// A batch was proposed at this place.
    pub(super) fn append(&self, (index, term): (Index, Term), appended: Appended, (acks, ack): (Acks, Ack)) {
        let is_quorum_ack = acks == Acks::Quorum;
        self.appends.borrow_mut().push_back(Waiter { index, term, appended, ack, is_quorum_ack });
    }

    /// A batch repeats the one at this index, which this leader has proposed.
    pub(super) fn duplicate(
        &self,
        (index, term): (Index, Term),
        appended: Appended,
        (acks, ack): (Acks, Ack),
    ) {
        let is_quorum_ack = acks == Acks::Quorum;
        self.duplicates.borrow_mut().push(Waiter { index, term, appended, ack, is_quorum_ack });
    }

    /// Whether somebody waits.
    pub(super) fn has_waiters(&self) -> bool {
        !self.appends.borrow().is_empty() || !self.duplicates.borrow().is_empty()
    }

    /// An entry is committed and can be read. That is enough, unless its topic `wants_more`.
    pub(super) fn committed(&self, entry: &Entry, wants_more: impl Fn() -> bool) {
        let complete =
            |waiter: Waiter| match waiter.is_quorum_ack && waiter.term == entry.term && wants_more() {
                true => self.hold(waiter.index, waiter.appended, waiter.ack),
                false => waiter.complete(entry),
            };
        self.take_while(|waiter| waiter.index <= entry.index, complete);
    }

    /// A batch is committed, and its ack waits until more replicas have everything up to an index.
    pub(super) fn hold(&self, index: Index, appended: Appended, ack: Ack) {
        self.held.borrow_mut().push_back((index, appended, ack));
    }

    /// Answers those that are held, in order, as far as there is an `outcome` for their index.
    pub(super) fn release(&self, outcome: impl Fn(Index) -> Option<Result<()>>) {
        loop {
            let Some(outcome) = self.held.borrow().front().and_then(|(index, ..)| outcome(*index)) else {
                return;
            };
            let (_, appended, ack) = self.held.borrow_mut().pop_front().expect("it was looked at");
            ack.complete(outcome.map(|()| appended));
        }
    }

    /// Everything that was proposed is in the journal's queue. What wants the leader's stable storage holds up those behind
    /// it, which is late but never wrong.
    pub(super) fn in_memory(&self) {
        self.take_while(|waiter| waiter.is_quorum_ack, |waiter| waiter.ack.complete(Ok(waiter.appended)));
    }

    fn take_while(&self, is_due: impl Fn(&Waiter) -> bool, complete: impl Fn(Waiter)) {
        loop {
            let next = self.appends.borrow_mut().pop_front_if(|waiter| is_due(waiter));
            let Some(waiter) = next else { break };
            complete(waiter);
        }
        if !self.duplicates.borrow().is_empty() {
            let due: Vec<Waiter> =
                self.duplicates.borrow_mut().extract_if(.., |waiter| is_due(waiter)).collect();
            due.into_iter().for_each(complete);
        }
    }

    /// Nobody here can say any more what becomes of what they wait for.
    pub(super) fn fail_all(&self, error: &Error) {
        self.release(|_| Some(Err(error.clone())));
        let (appends, duplicates) = self.take();
        appends.into_iter().chain(duplicates).for_each(|waiter| waiter.ack.complete(Err(error.clone())));
    }

    /// Lets go of all, and tells nobody.
    pub(super) fn clear(&self) {
        drop((self.take(), self.held.take()));
    }

    fn take(&self) -> (VecDeque<Waiter>, Vec<Waiter>) {
        (self.appends.take(), self.duplicates.take())
    }
}

/// An unknown outcome: the next leader may commit the batch. Never `NotLeader`, which tells clients that nothing was written.
pub(super) fn lost_leadership() -> Error {
    Error::new(
        Code::Timeout,
        "this node stopped leading the partition before the batch was committed, so it may or may not be stored: send it again",
    )
}

/// Why a replica that does not lead takes and gives no records.
pub(super) fn not_leader<T>() -> Result<T> {
    Err(Error::new(Code::NotLeader, "this node does not lead the partition: refresh the metadata"))
}
