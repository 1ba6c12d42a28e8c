//! Share groups of a partition: many workers take single records of it, and what they have settled never comes again.
//! [`Shares`] is what every replica knows, and committed commands alone change it. [`Lending`] is what the leader knows beside
//! that: who has which records now.

mod acquisitions;
mod command;
mod ledger;
mod snapshot;
mod terms;
#[cfg(test)]
mod tests;

pub use acquisitions::{AcknowledgeType, Acquired, Acquisitions, Counts, Holder, Member, PartitionBounds};
pub use command::{Acknowledge, Command};
pub use ledger::{DeadLetterReason, Ledger, RecordState};
pub use snapshot::{join, split};
pub use terms::{Rules, Share, Start, Terms};

use std::collections::BTreeMap;

/// All share groups of a partition, by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Shares {
    ledgers: BTreeMap<Box<str>, Ledger>,
}

impl Shares {
    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.ledgers.is_empty()
    }

    /// What one has settled, if it was ever opened.
    pub fn get(&self, name: &str) -> Option<&Ledger> {
        self.ledgers.get(name)
    }

    /// Whether one is there, and takes if it shall. When a topic becomes a queue its group begins anew: what that has passed by as a
    /// mere reader must not be deleted.
    pub fn has(&self, name: &str, deletes_acknowledged: bool) -> bool {
        self.get(name).is_some_and(|known| known.deletes_acknowledged() || !deletes_acknowledged)
    }

    /// All of them.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Ledger)> {
        self.ledgers.iter().map(|(name, ledger)| (&**name, ledger))
    }

    /// Does what a committed command says. One about a group that is gone does nothing.
    pub fn apply(&mut self, command: &Command) {
        match command {
            Command::Open { name, start, deletes_acknowledged } => {
                if !self.has(name, *deletes_acknowledged) {
                    self.ledgers.insert(name.clone(), Ledger::new(*start, *deletes_acknowledged));
                }
            }
            Command::Acknowledge(acknowledge) => {
                if let Some(ledger) = self.ledgers.get_mut(&acknowledge.name) {
                    ledger.acknowledge(acknowledge);
                }
            }
            Command::Close { name } => drop(self.ledgers.remove(name)),
        }
    }
}
