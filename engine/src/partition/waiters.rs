//! The appends that wait for a commit in one partition. An entry is identified by its index *and* its term: a
//! new leader may have replaced it, and the replacement must never acknowledge the original append.

use crate::ack::{Ack, Acks, Appended};
use flumen_io::Mono;
use flumen_model::{Error, Result};
use flumen_replication::{Entry, Index, Term};
use std::cell::RefCell;
use std::collections::VecDeque;

/// What an acknowledgement waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Requirement {
    /// The commit.
    Commit,
    /// The commit, and the disks of `min.insync.replicas`.
    InSync,
    /// The commit and the disks of `min.insync.replicas`, or memory if the topic allows that.
    InSyncOrMemory,
}

impl Requirement {
    pub(super) fn of(acks: Acks, is_transactional: bool) -> Requirement {
        match acks {
            Acks::None | Acks::Leader => Requirement::Commit,
            // The loss of an acknowledged batch would tear its transaction.
            Acks::Quorum if !is_transactional => Requirement::InSyncOrMemory,
            Acks::Quorum | Acks::Conditional(_) => Requirement::InSync,
        }
    }

    pub(super) fn needs_min_insync(self) -> bool {
        self != Requirement::Commit
    }
}

/// An append that waits for its entry to commit.
struct Waiter {
    index: Index,
    term: Term,
    appended: Appended,
    ack: Ack,
    requirement: Requirement,
}

impl Waiter {
    /// Completes the append, given the entry that was committed at or after its index.
    fn complete(self, entry: &Entry, replaced: impl Fn() -> Error) {
        let is_own = (self.index, self.term) == (entry.index, entry.term);
        self.ack.complete(if is_own { Ok(self.appended) } else { Err(replaced()) });
    }
}

/// All waiting appends of one partition.
#[derive(Default)]
pub(super) struct Waiters {
    /// The waiting appends, in log order.
    appends: RefCell<VecDeque<Waiter>>,
    /// Duplicates whose original is still uncommitted; rare.
    duplicates: RefCell<Vec<Waiter>>,
    /// Committed appends that wait for more replicas than the commit needed.
    held: RefCell<VecDeque<(Index, Appended, Ack)>>,
    /// Refusals of conditional appends, each after the last entry that it rests on. In log order.
    refusals: RefCell<VecDeque<(Index, Term, Error, Ack)>>,
}

impl Waiters {
    /// Adds a batch that was proposed at this index and term.
    pub(super) fn append(
        &self,
        (index, term): (Index, Term),
        appended: Appended,
        (requirement, ack): (Requirement, Ack),
    ) {
        self.appends.borrow_mut().push_back(Waiter { index, term, appended, ack, requirement });
    }

    /// Adds a duplicate of the batch that this leader proposed at this index.
    pub(super) fn duplicate(
        &self,
        (index, term): (Index, Term),
        appended: Appended,
        (requirement, ack): (Requirement, Ack),
    ) {
        self.duplicates.borrow_mut().push(Waiter { index, term, appended, ack, requirement });
    }

    /// Sends a refusal once the entry at this index and term is committed.
    pub(super) fn refuse_after(&self, (index, term): (Index, Term), refusal: Error, ack: Ack) {
        self.refusals.borrow_mut().push_back((index, term, refusal, ack));
    }

    /// Notes when the appends up to an index became durable on this node.
    pub(super) fn persisted(&self, index: Index, now: Mono) {
        let mut appends = self.appends.borrow_mut();
        let durable = appends.partition_point(|waiter| waiter.index <= index);
        let timers = appends.range_mut(..durable).rev().filter_map(|waiter| waiter.ack.timer.as_mut());
        timers.take_while(|timer| timer.persisted.is_none()).for_each(|timer| timer.persisted = Some(now));
    }

    /// Whether any append waits for a commit.
    pub(super) fn has_waiters(&self) -> bool {
        !self.appends.borrow().is_empty() || !self.duplicates.borrow().is_empty()
    }

    /// Completes the appends up to a committed entry, or holds them if the topic `wants_more` replicas. An
    /// append whose entry was replaced gets the error `replaced`.
    pub(super) fn committed(
        &self,
        entry: &Entry,
        wants_more: impl Fn() -> bool,
        replaced: impl Fn() -> Error,
    ) {
        let complete = |waiter: Waiter| match waiter.requirement.needs_min_insync()
            && waiter.term == entry.term
            && wants_more()
        {
            true => self.hold(waiter.index, waiter.appended, waiter.ack),
            false => waiter.complete(entry, &replaced),
        };
        self.take_while(|waiter| waiter.index <= entry.index, complete);
        let due = || self.refusals.borrow_mut().pop_front_if(|(index, ..)| *index <= entry.index);
        while let Some((index, term, refusal, ack)) = due() {
            ack.complete(Err(if (index, term) == (entry.index, entry.term) { refusal } else { replaced() }));
        }
    }

    /// Holds a committed batch's acknowledgement until more replicas have the log up to `index`.
    pub(super) fn hold(&self, index: Index, appended: Appended, ack: Ack) {
        self.held.borrow_mut().push_back((index, appended, ack));
    }

    /// Completes held appends in order, as long as there is an `outcome` for their index.
    pub(super) fn release(&self, outcome: impl Fn(Index) -> Option<Result<()>>) {
        loop {
            let Some(outcome) = self.held.borrow().front().and_then(|(index, ..)| outcome(*index)) else {
                return;
            };
            let (_, appended, ack) = self.held.borrow_mut().pop_front().expect("the front was just read");
            ack.complete(outcome.map(|()| appended));
        }
    }

    /// Completes the appends up to an index that need only memory. An append that needs an fsync delays those
    /// after it, which is late but never wrong.
    pub(super) fn in_memory(&self, index: Index) {
        let is_due =
            |waiter: &Waiter| waiter.requirement == Requirement::InSyncOrMemory && waiter.index <= index;
        self.take_while(is_due, |waiter| waiter.ack.complete(Ok(waiter.appended)));
    }

    /// Completes the appends that are durable on enough other replicas.
    pub(super) fn durable_elsewhere(&self, is_durable: impl Fn(Index, Requirement) -> bool) {
        self.take_while(
            |waiter| is_durable(waiter.index, waiter.requirement),
            |waiter| waiter.ack.complete(Ok(waiter.appended)),
        );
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

    /// Fails all waiters, because this replica can no longer learn their outcome.
    pub(super) fn fail_all(&self, error: &Error) {
        self.release(|_| Some(Err(error.clone())));
        self.refusals.take().into_iter().for_each(|(.., ack)| ack.complete(Err(error.clone())));
        let (appends, duplicates) = self.take();
        appends.into_iter().chain(duplicates).for_each(|waiter| waiter.ack.complete(Err(error.clone())));
    }

    /// Drops all waiters without completing them.
    pub(super) fn clear(&self) {
        drop((self.take(), self.held.take(), self.refusals.take()));
    }

    fn take(&self) -> (VecDeque<Waiter>, Vec<Waiter>) {
        (self.appends.take(), self.duplicates.take())
    }
}
