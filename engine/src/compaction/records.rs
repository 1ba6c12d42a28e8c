//! The logic of the log cleaner, without I/O: the map of each key's newest record, and the filter of one
//! batch.
//!
//! A round adds the dirty batches to a [`KeyMap`] until it is full, then runs every batch below
//! [`KeyMap::end`] through a [`BatchFilter`]. A record is removed if the map has a later record of its key,
//! or if it lies below the tombstone horizon and is a tombstone or has no key. The final result does not
//! depend on where the rounds end.
//!
//! Each long operation is a [`Job`], which a [`WorkBudget`] runs in time slices.

mod budget;
mod filter;
mod filter_rule;
pub(super) mod fuzz;
mod key_map;
mod key_table;
mod offset_set;
#[cfg(test)]
mod tests;

pub(crate) use budget::{Job, JobStep, WorkBudget};
pub(crate) use filter::{BatchFilter, Filtered};
pub(crate) use filter_rule::{FinishedRule, loses_records};
pub(crate) use key_map::{KeyMap, Mapped};
