//! The offsets of ongoing transactions. They count towards the size limit from the start, because a commit of
//! the transaction cannot be rejected. As in Kafka, of two commits to a partition the later one in the log
//! wins, whenever their transactions end.

use super::snapshot::{put_offset, read_offset};
use super::subscription::Key;
use super::{Commit, OffsetAndMetadata, Offsets, SubscriptionName};
use crate::metadata::flat::{Reader, put_count, put_string};
use crate::transactions::OffsetStore;
use bytes::{BufMut, BytesMut};
use flumen_model::node::transactions::{Decision, TransactionNumber};
use flumen_model::{PartitionNumber, Result, TopicId};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// One group's staged offsets, in log order.
pub(super) type StagedOffsets = Rc<Vec<StagedOffset>>;

#[derive(Clone, Debug)]
pub(super) struct StagedOffset {
    number: TransactionNumber,
    key: Key,
    offset: OffsetAndMetadata,
}

impl Offsets {
    /// The partitions in which an ongoing transaction may still change a group's committed offset.
    pub fn unstable(&self, group: &str) -> BTreeSet<(TopicId, PartitionNumber)> {
        self.staged.get(group).into_iter().flat_map(|staged| staged.iter().map(|one| one.key)).collect()
    }

    /// Discards a group's staged offsets in some partitions.
    pub(super) fn unstage(&mut self, group: &SubscriptionName, is_discarded: impl Fn(&Key) -> bool) {
        let mut staged = self.take_staged(group);
        staged.retain(|one| !is_discarded(&one.key));
        self.set_staged(group, staged);
    }

    fn take_staged(&mut self, group: &SubscriptionName) -> Vec<StagedOffset> {
        let staged = self.staged.remove(group).map(Rc::unwrap_or_clone).unwrap_or_default();
        self.bytes -= bytes_of(group, &staged);
        staged
    }

    fn set_staged(&mut self, group: &SubscriptionName, staged: Vec<StagedOffset>) {
        if !staged.is_empty() {
            self.bytes += bytes_of(group, &staged);
            self.staged.insert(group.clone(), Rc::new(staged));
        }
    }

    pub(super) fn read_staged(&mut self, reader: &mut Reader<'_>) -> Result<()> {
        let one = |reader: &mut Reader<'_>| {
            let number = TransactionNumber(reader.u64()?);
            read_offset(reader).map(|(key, offset)| StagedOffset { number, key, offset })
        };
        let groups: Vec<(_, Vec<_>)> = reader
            .sorted(|reader| Ok((SubscriptionName::read(reader)?, reader.list(one)?)), |(group, _)| group)?;
        for (group, staged) in groups {
            if staged.is_empty() || self.subscriptions.get(&group).is_none() {
                return Err(reader.malformed("staged offsets are empty, or belong to no subscription"));
            }
            self.set_staged(&group, staged);
        }
        Ok(())
    }
}

impl OffsetStore for Offsets {
    fn stage(&mut self, number: TransactionNumber, commit: Commit) -> Result<()> {
        let Commit { subscription: group, time, bounds, entries } = commit;
        let latest: BTreeMap<_, _> = entries.into_iter().map(|entry| entry.at(time)).collect();
        let new: Vec<_> =
            latest.into_iter().map(|(key, offset)| StagedOffset { number, key, offset }).collect();
        self.reserve(group.clone(), bytes_of(&group, &new), bounds)?.touch(time);
        let mut staged = self.take_staged(&group);
        staged
            .retain(|old| old.number != number || new.binary_search_by_key(&old.key, |one| one.key).is_err());
        staged.extend(new);
        self.set_staged(&group, staged);
        Ok(())
    }

    fn resolve(&mut self, number: TransactionNumber, group: &SubscriptionName, decision: Decision) {
        let mut committed = BTreeMap::new();
        let mut remaining = Vec::new();
        for one in self.take_staged(group).into_iter().rev() {
            if one.number != number && !committed.contains_key(&one.key) {
                remaining.push(one);
            } else if one.number == number && decision == Decision::Commit {
                committed.insert(one.key, one.offset);
            }
        }
        remaining.reverse();
        self.set_staged(group, remaining);
        let Some(subscription) = self.subscriptions.get_mut(group) else { return };
        for (key, offset) in committed {
            self.bytes += offset.bytes();
            self.bytes -= subscription.set(key, offset).map_or(0, |old| old.bytes());
        }
    }
}

/// The size of a group's staged offsets in a snapshot.
fn bytes_of(group: &SubscriptionName, staged: &[StagedOffset]) -> u64 {
    let rows: u64 = staged.iter().map(|one| size_of::<TransactionNumber>() as u64 + one.offset.bytes()).sum();
    if rows == 0 { 0 } else { rows + (2 * size_of::<u32>() + group.as_str().len()) as u64 }
}

pub(super) fn put_staged(out: &mut BytesMut, group: &SubscriptionName, staged: &[StagedOffset]) {
    put_string(out, group.as_str());
    put_count(out, staged.len());
    for StagedOffset { number, key, offset } in staged {
        out.put_u64_le(number.0);
        put_offset(out, (key.0, key.1, offset));
    }
}
