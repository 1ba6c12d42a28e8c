//! The outcomes of the transfers, and the audit of the accounts against them. Does no I/O.

use super::findings::Kind;
use std::collections::BTreeMap;

/// One half of a transfer: the transfer's number and an amount.
pub(super) type Posting = (usize, i64);

/// Whether each transfer is committed; `None` if that is unknown.
#[derive(Debug, Default)]
pub(super) struct Ledger(Vec<Option<bool>>);

impl Ledger {
    pub(super) fn begin(&mut self) -> usize {
        self.0.push(Some(false));
        self.0.len() - 1
    }

    pub(super) fn set_outcome(&mut self, number: usize, is_committed: Option<bool>) {
        self.0[number] = is_committed;
    }

    pub(super) fn committed(&self) -> Vec<usize> {
        (0..self.0.len()).filter(|number| self.0[*number] == Some(true)).collect()
    }

    /// The first anomaly among all postings. The transfers that they contain count as committed from now on.
    pub(super) fn audit(&mut self, postings: &[Posting], required: &[usize]) -> Option<(Kind, String)> {
        let mut transfers: BTreeMap<usize, Vec<i64>> =
            required.iter().map(|number| (*number, Vec::new())).collect();
        postings.iter().for_each(|(number, amount)| transfers.entry(*number).or_default().push(*amount));
        let sum: i64 = postings.iter().map(|(_, amount)| amount).sum();
        transfers.into_iter().find_map(|(number, amounts)| {
            let kind = match (self.0.get_mut(number).map(|outcome| outcome.replace(true)), &amounts[..]) {
                (None | Some(Some(false)), _) => Kind::Phantom,
                (_, [debit, credit]) if debit + credit == 0 => return None,
                (_, [] | [_]) => Kind::Lost,
                _ => Kind::Duplicate,
            };
            Some((
                kind,
                format!("transfer {number} has the postings {amounts:?}, and the accounts add up to {sum}"),
            ))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_audit_finds_torn_lost_repeated_and_aborted_transfers() {
        let audit = |postings: &[Posting]| {
            Ledger(vec![Some(true), Some(false), None]).audit(postings, &[0]).map(|(kind, _)| kind)
        };
        assert_eq!(audit(&[(0, -5), (0, 5), (2, -1), (2, 1)]), None);
        assert_eq!([audit(&[]), audit(&[(0, -5), (0, 5), (2, -1)])], [Some(Kind::Lost); 2]);
        assert_eq!(audit(&[(0, -5), (0, 5), (0, 5)]), Some(Kind::Duplicate));
        assert_eq!(audit(&[(0, -5), (0, 5), (1, -1), (1, 1)]), Some(Kind::Phantom));
    }
}
