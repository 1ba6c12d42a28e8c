//! The state machine of the transaction coordinator (KIP-98, KIP-890): each transactional id with its
//! producer, its ongoing transaction, and its decided transactions whose markers may be missing.
//!
//! It shares the offsets Raft group, so a decision and its offsets are one log entry. Requests are validated
//! when they are applied, so there are no pending states, and a deposed coordinator rejects nothing. A
//! decided transaction does not block the next one: only its partitions wait for their markers.

mod apply;
mod command;
mod early_expiry;
mod snapshot;
#[cfg(test)]
mod tests;
mod transactional_id;

pub use command::{Action, TransactionBounds, TransactionChange};
pub use early_expiry::EarlyExpiry;
pub use transactional_id::{DecidedTransaction, Transaction, TransactionalId};

use crate::offsets::{Commit, SubscriptionName};
use crate::shared_map::SharedMap;
use flumen_model::node::limits::TRANSACTIONAL_ID_BYTES_MAX;
use flumen_model::node::transactions::{Decision, TransactionNumber};
use flumen_model::{Code, Error, ProducerId, Result};
use std::rc::Rc;

/// The committed offsets, as transactions change them.
pub(crate) trait OffsetStore {
    /// Stores offsets until their transaction ends. An error changes nothing.
    fn stage(&mut self, number: TransactionNumber, commit: Commit) -> Result<()>;

    /// Commits or discards the staged offsets of one group.
    fn resolve(&mut self, number: TransactionNumber, group: &SubscriptionName, decision: Decision);
}

/// All transactional ids. A clone is cheap and unaffected by later changes.
#[derive(Clone, Debug, Default)]
pub struct Transactions {
    /// The Raft term of the last change; 0 before the first.
    term: u32,
    next_number: u64,
    ids: SharedMap<Rc<str>, Rc<TransactionalId>>,
    by_producer: SharedMap<ProducerId, Rc<str>>,
    /// The ids with an ongoing or a decided transaction.
    active: SharedMap<Rc<str>, ()>,
    /// The size of the ids in a snapshot.
    bytes: u64,
}

impl Transactions {
    /// Whether there ever was a transactional id. A snapshot then needs the feature *transactions*.
    pub fn is_used(&self) -> bool {
        self.term > 0
    }

    /// The number of ids.
    pub fn count(&self) -> usize {
        self.ids.len()
    }

    /// Looks up an id.
    ///
    /// # Errors
    /// [`Code::UnknownTransactionalId`].
    pub fn get(&self, id: &str) -> Result<&Rc<TransactionalId>> {
        self.ids.get(id).ok_or_else(unknown_id)
    }

    /// The id that has a producer id now.
    pub fn id_of(&self, producer: ProducerId) -> Option<&Rc<str>> {
        self.by_producer.get(&producer)
    }

    /// The ids that sort after `after`, in order.
    pub fn after<'a>(&'a self, after: &'a str) -> impl Iterator<Item = &'a (Rc<str>, Rc<TransactionalId>)> {
        self.ids.iter_from(after).skip_while(move |(id, _)| **id == *after)
    }

    /// The ids with an ongoing or a decided transaction.
    pub fn active(&self) -> impl Iterator<Item = (&Rc<str>, &Rc<TransactionalId>)> {
        self.active.iter().filter_map(|(id, ())| Some((id, self.ids.get(id)?)))
    }

    /// The size of the ids in a snapshot.
    pub fn state_bytes(&self) -> u64 {
        self.bytes
    }

    /// Replaces or deletes an id's state, and updates the indexes.
    fn store(&mut self, id: Rc<str>, new: Option<TransactionalId>) {
        let summary =
            |state: &TransactionalId| (Some(state.producer.id), state.is_active(), state.bytes(&id));
        let (producer, is_active, bytes) = new.as_ref().map(summary).unwrap_or_default();
        let old = match new {
            Some(new) => self.ids.insert(id.clone(), Rc::new(new)),
            None => self.ids.remove(&id),
        };
        let (old_producer, was_active, old_bytes) = old.as_deref().map(summary).unwrap_or_default();
        self.bytes = self.bytes + bytes - old_bytes;
        if producer != old_producer {
            old_producer.and_then(|old| self.by_producer.remove(&old));
            producer.and_then(|new| self.by_producer.insert(new, id.clone()));
        }
        if is_active != was_active {
            if is_active {
                self.active.insert(id, ())
            } else {
                self.active.remove(&id)
            };
        }
    }
}

/// Validates a transactional id.
///
/// # Errors
/// [`Code::InvalidRequest`] if it is empty or too long.
pub fn check_id(id: &str) -> Result<()> {
    if (1..=TRANSACTIONAL_ID_BYTES_MAX).contains(&id.len()) {
        return Ok(());
    }
    let message =
        format!("the transactional id has {} bytes; use 1 to {TRANSACTIONAL_ID_BYTES_MAX}", id.len());
    Err(Error::new(Code::InvalidRequest, message))
}

/// The error for a transactional id that does not exist.
pub fn unknown_id() -> Error {
    Error::new(
        Code::UnknownTransactionalId,
        "the transactional id does not exist, or has expired; a new producer creates it",
    )
}
