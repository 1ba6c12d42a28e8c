//! What the producers know of their transactions, and the checks of what consumers see against it.

use super::{Invariant, Violation};
use std::collections::{BTreeMap, BTreeSet};

/// A record, by the index of its transaction and its own index in that.
pub type RecordId = (usize, u32);

/// How far a transaction has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Fate {
    /// It is open or aborted.
    #[default]
    Uncommitted,
    /// Its commit was sent.
    InDoubt,
    /// Its commit was acked, or a consumer has seen a part of it.
    Committed,
}

/// One transaction.
#[derive(Clone, Debug, Default)]
pub struct Transaction {
    /// The index of its transactional id.
    pub writer: usize,
    /// The number of its records.
    pub records: u32,
    /// It commits its own index as the offset of its writer's group.
    pub has_offset: bool,
    /// How far it has come.
    pub fate: Fate,
    /// The partition and offset of each record, as far as its producer has learned them.
    pub stored: BTreeMap<u32, (usize, u64)>,
}

/// All committed data of a cluster or a backup.
#[derive(Clone, Debug, Default)]
pub struct Contents {
    /// The records of each partition, in order.
    pub partitions: Vec<Vec<RecordId>>,
    /// The offset of each writer's group.
    pub offsets: BTreeMap<usize, usize>,
    /// The log start offset of each partition; empty unless retention deletes records.
    pub log_starts: Vec<u64>,
}

/// All transactions, in the order in which they began.
#[derive(Debug, Default)]
pub struct History(pub Vec<Transaction>);

fn violation(invariant: Invariant, detail: String) -> Result<(), Violation> {
    Err(Violation { invariant, detail })
}

impl History {
    /// The transactions that are known to be committed.
    pub fn committed(&self) -> Vec<usize> {
        (0..self.0.len()).filter(|index| self.0[*index].fate == Fate::Committed).collect()
    }

    /// Notes that a consumer has seen a record or the offset of a transaction.
    pub fn observe(&mut self, index: usize) -> Result<(), Violation> {
        match std::mem::replace(&mut self.0[index].fate, Fate::Committed) {
            Fate::Uncommitted => violation(
                Invariant::NoAbortedRead,
                format!("transaction {index} is visible, but not committed"),
            ),
            _ => Ok(()),
        }
    }

    /// Notes that the producer was told of an abort.
    pub fn abort(&mut self, index: usize) -> Result<(), Violation> {
        match std::mem::take(&mut self.0[index].fate) {
            Fate::Committed => violation(
                Invariant::NoAbortedRead,
                format!("transaction {index} was visible, and is aborted"),
            ),
            _ => Ok(()),
        }
    }

    /// Checks that `contents` consists of whole committed transactions, among them the `required` ones.
    pub fn check(&mut self, contents: &Contents, required: &[usize]) -> Result<(), Violation> {
        let present = required.iter().chain(contents.offsets.values());
        let mut present: BTreeMap<usize, BTreeSet<u32>> =
            present.map(|index| (*index, BTreeSet::new())).collect();
        for &(index, record) in contents.partitions.iter().flatten() {
            if !present.entry(index).or_default().insert(record) {
                return violation(
                    Invariant::NoDuplicates,
                    format!("record {record} of transaction {index} is there twice"),
                );
            }
        }
        for (index, found) in present {
            self.observe(index)?;
            let Transaction { writer, records, has_offset, ref stored, .. } = self.0[index];
            let is_whole = match &contents.log_starts[..] {
                [] => found.len() == records as usize,
                starts => stored.iter().all(|(record, &(partition, offset))| {
                    found.contains(record) || offset < starts[partition]
                }),
            };
            let offset = contents.offsets.get(&writer);
            if !is_whole || (has_offset && offset < Some(&index)) {
                let detail = format!(
                    "transaction {index} has the records {found:?} of {records}, and its group the offset \
                     {offset:?}"
                );
                return violation(Invariant::AllOrNothing, detail);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retention_excuses_only_records_below_the_log_start() {
        let stored = [(1, (0, 7)), (2, (0, 8))].into();
        let mut history = History(vec![Transaction {
            records: 2,
            fate: Fate::Committed,
            stored,
            ..Transaction::default()
        }]);
        let from = |start| Contents {
            partitions: vec![vec![(0, 2)]],
            log_starts: vec![start],
            ..Contents::default()
        };
        assert!(history.check(&from(8), &[0]).is_ok());
        assert!(history.check(&from(7), &[0]).is_err());
    }

    #[test]
    fn only_whole_committed_transactions_pass() {
        let check = |fate, records: &[RecordId], has_offset: bool, required: &[usize]| {
            let contents = Contents {
                partitions: vec![records.to_vec()],
                offsets: has_offset.then_some((0, 0)).into_iter().collect(),
                log_starts: Vec::new(),
            };
            let mut history = History(vec![Transaction {
                writer: 0,
                records: 2,
                has_offset: true,
                fate,
                ..Transaction::default()
            }]);
            history.check(&contents, required).err().map(|found| found.invariant)
        };
        let whole = [(0, 0), (0, 1)];
        let torn = Some(Invariant::AllOrNothing);
        assert_eq!(check(Fate::InDoubt, &whole, true, &[]), None);
        assert_eq!(check(Fate::InDoubt, &[], false, &[]), None);
        assert_eq!(check(Fate::InDoubt, &whole[..1], true, &[]), torn);
        assert_eq!(check(Fate::InDoubt, &whole, false, &[]), torn);
        assert_eq!(check(Fate::InDoubt, &[], true, &[]), torn);
        assert_eq!(check(Fate::Committed, &[], false, &[0]), torn);
        assert_eq!(check(Fate::Uncommitted, &whole, true, &[]), Some(Invariant::NoAbortedRead));
    }
}
