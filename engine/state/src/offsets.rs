//! The state machine of the offsets Raft group: the committed offset of each subscription in each partition.
//! It is pure: the same commands in the same order give the same state, outcomes and bytes. It never reads a
//! clock or does I/O, and leaves it to the proposer to check that a topic exists.
//!
//! A subscription's name is Kafka's group id. A consumer group's generations are stored here too, under the
//! same name and in the same log, so that commits and generations are totally ordered.

mod command;
mod generation;
mod settings;
mod snapshot;
mod staged;
mod standalone;
mod subscription;
#[cfg(test)]
mod tests;

pub use command::{Bounds, Command, Commit, Entry, OFFSET_METADATA_BYTES_MAX, SetGeneration, check_metadata};
pub use generation::{Generation, GroupMember, Protocol};
pub use settings::{AllSettings, UpdateSettings};
pub use subscription::{EARLIEST_EPOCH, OffsetAndMetadata, Subscription, SubscriptionName};

use crate::shared_map::SharedMap;
use crate::transactions::Transactions;
use flumen_model::node::transactions::ProducerEpoch;
use flumen_model::{Code, Error, PartitionNumber, Result, TopicId, UnixMillis};
use staged::StagedOffsets;
use std::collections::BTreeSet;
use subscription::bytes_of_generation;

/// The result of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The offsets or the generation are committed.
    Committed,
    /// The subscription is deleted.
    Deleted,
    /// This many committed offsets are deleted.
    Forgotten(u64),
    /// This many subscriptions have expired.
    Expired(u64),
    /// A transactional id has changed, and has this producer now.
    Producer(ProducerEpoch),
}

/// The state machine of the offsets Raft group. A clone is cheap and unaffected by later changes.
#[derive(Clone, Debug, Default)]
pub struct Offsets {
    /// The index of the last command that was applied.
    applied: u64,
    subscriptions: SharedMap<SubscriptionName, Subscription>,
    settings: AllSettings,
    staged: SharedMap<SubscriptionName, StagedOffsets>,
    /// The size of all subscriptions, settings and staged offsets in a snapshot.
    bytes: u64,
    transactions: Transactions,
}

impl Offsets {
    /// Creates an empty state.
    pub fn new() -> Offsets {
        Offsets::default()
    }

    /// Applies a committed command. A rejected command changes only the applied index.
    ///
    /// # Errors
    /// Those of [`Command::decode`]; [`Code::UnknownGroup`]; [`Code::LimitReached`] with the count and
    /// the limit. [`Code::Unsupported`] means that a newer release wrote the command: this replica must stop,
    /// or it would diverge.
    ///
    /// # Panics
    /// If `index` does not increase: each log entry is applied once, in order.
    pub fn apply(&mut self, index: u64, command: &[u8]) -> Result<Outcome> {
        assert!(index > self.applied, "index {index} is applied after {}", self.applied);
        self.applied = index;
        match Command::decode(command)? {
            Command::Commit(commit) => self.commit(commit),
            Command::DeleteSubscription { subscription } => self.delete(&subscription),
            Command::DeleteTopic { topic } => Ok(self.forget_topic(topic)),
            Command::Reset { subscription, topic, partitions } => {
                self.reset(&subscription, topic, &partitions)
            }
            Command::Expire { now, unused_ms } => Ok(self.expire(now, unused_ms)),
            Command::SetGeneration(set) => self.set_generation(set),
            Command::UpdateSettings(update) => self.update_settings(update),
            Command::Transaction(change) => self
                .with_transactions(|transactions, offsets| transactions.apply(*change, offsets))
                .map(Outcome::Producer),
        }
    }

    /// The state of the transaction coordinator.
    pub fn transactions(&self) -> &Transactions {
        &self.transactions
    }

    fn with_transactions<T>(&mut self, change: impl FnOnce(&mut Transactions, &mut Offsets) -> T) -> T {
        let mut transactions = std::mem::take(&mut self.transactions);
        let result = change(&mut transactions, self);
        self.transactions = transactions;
        result
    }

    /// The index of the last command that was applied; 0 before the first.
    pub fn applied(&self) -> u64 {
        self.applied
    }

    /// All subscriptions in the order of their names.
    pub fn subscriptions(&self) -> impl Iterator<Item = (&SubscriptionName, &Subscription)> {
        self.subscriptions.iter()
    }

    /// Looks up a subscription by name.
    pub fn subscription(&self, name: &str) -> Option<&Subscription> {
        self.subscriptions.get(name)
    }

    /// How many subscriptions there are.
    pub fn len(&self) -> usize {
        self.subscriptions.len()
    }

    /// Whether there is no subscription.
    pub fn is_empty(&self) -> bool {
        self.subscriptions.is_empty()
    }

    /// The size of the subscriptions in a snapshot, in bytes.
    pub fn state_bytes(&self) -> u64 {
        self.bytes
    }

    /// Commits atomically. A commit that does not grow the state always succeeds, so that consumers can
    /// continue at the limit.
    fn commit(&mut self, commit: Commit) -> Result<Outcome> {
        let Commit { subscription: name, time, bounds, entries } = commit;
        let subscription = self.subscriptions.get(&name);
        let growth: u64 = entries.iter().map(|entry| growth_by(subscription, entry)).sum();
        let superseded = self.staged.get(&name).map(|_| {
            (name.clone(), BTreeSet::from_iter(entries.iter().map(|entry| (entry.topic, entry.partition))))
        });
        let subscription = self.reserve(name, growth, bounds)?;
        let (mut new, mut old) = (0, 0);
        for entry in entries {
            let (key, committed) = entry.at(time);
            new += committed.bytes();
            old += subscription.set(key, committed).map_or(0, |old| old.bytes());
        }
        subscription.touch(time);
        self.bytes = self.bytes + new - old;
        if let Some((name, keys)) = superseded {
            self.unstage(&name, |key| keys.contains(key));
        }
        Ok(Outcome::Committed)
    }

    /// As with commits, a generation that is no larger than the previous one always succeeds.
    fn set_generation(&mut self, set: SetGeneration) -> Result<Outcome> {
        let SetGeneration { group, bounds, generation } = set;
        let bytes = bytes_of_generation(&group, &generation);
        let old = self.subscriptions.get(&group).and_then(Subscription::generation);
        let old = old.map_or(0, |old| bytes_of_generation(&group, old));
        self.reserve(group, bytes.saturating_sub(old), bounds)?.set_generation(generation);
        self.bytes = self.bytes + bytes - old;
        Ok(Outcome::Committed)
    }

    /// Returns a subscription, creating it if needed, provided that the limits allow it to grow by `growth`
    /// bytes.
    fn reserve(&mut self, name: SubscriptionName, growth: u64, bounds: Bounds) -> Result<&mut Subscription> {
        let is_new = self.subscriptions.get(&name).is_none();
        if is_new && self.subscriptions.len() >= bounds.subscriptions_max as usize {
            return Err(too_many(&name, bounds.subscriptions_max));
        }
        let new = if is_new { Subscription::bytes_of_name(&name) } else { 0 };
        let bytes = self.bytes + new + growth;
        if new + growth > 0 && bytes > bounds.state_bytes_max {
            return Err(too_large(&name, bytes, bounds.state_bytes_max));
        }
        self.bytes += new;
        if is_new {
            self.subscriptions.insert(name.clone(), Subscription::default());
        }
        Ok(self.subscriptions.get_mut(&name).expect("the subscription exists or was just created"))
    }

    fn delete(&mut self, name: &SubscriptionName) -> Result<Outcome> {
        let subscription = self.subscriptions.remove(name).ok_or_else(|| unknown(name))?;
        self.bytes -= subscription.bytes(name);
        self.unstage(name, |_| true);
        Ok(Outcome::Deleted)
    }

    fn forget_topic(&mut self, topic: TopicId) -> Outcome {
        let (mut count, mut bytes) = (0, 0);
        let reading = self.subscriptions.iter().filter(|(_, subscription)| subscription.has_topic(topic));
        let reading: Vec<SubscriptionName> = reading.map(|(name, _)| name.clone()).collect();
        for subscription in reading {
            let subscription =
                self.subscriptions.get_mut(&subscription).expect("the subscription was just listed");
            for committed in subscription.take_topic(topic) {
                count += 1;
                bytes += committed.bytes();
            }
        }
        self.bytes -= bytes;
        self.staged.clone().iter().for_each(|(group, _)| self.unstage(group, |key| key.0 == topic));
        Outcome::Forgotten(count)
    }

    fn reset(
        &mut self,
        name: &SubscriptionName,
        topic: TopicId,
        partitions: &[PartitionNumber],
    ) -> Result<Outcome> {
        let subscription = self.subscriptions.get_mut(name).ok_or_else(|| unknown(name))?;
        let forgotten = match partitions {
            [] => subscription.take_topic(topic),
            _ => partitions.iter().filter_map(|&number| subscription.take(topic, number)).collect(),
        };
        self.bytes -= forgotten.iter().map(OffsetAndMetadata::bytes).sum::<u64>();
        let numbers = BTreeSet::from_iter(partitions);
        self.unstage(name, |key| key.0 == topic && (numbers.is_empty() || numbers.contains(&key.1)));
        Ok(Outcome::Forgotten(forgotten.len() as u64))
    }

    fn expire(&mut self, now: UnixMillis, unused_ms: u64) -> Outcome {
        let since = now.0.saturating_sub_unsigned(unused_ms);
        let is_old = |of: &Subscription| of.last_commit_time().0 < since && !of.has_members();
        let old = self.subscriptions.iter().filter(|(_, subscription)| is_old(subscription));
        let old: Vec<SubscriptionName> = old.map(|(name, _)| name.clone()).collect();
        for name in &old {
            self.delete(name).expect("the subscription was just listed");
        }
        Outcome::Expired(old.len() as u64)
    }
}

/// How many bytes an entry adds to the state; 0 if it replaces one that is at least as large.
fn growth_by(subscription: Option<&Subscription>, entry: &Entry) -> u64 {
    let old =
        subscription.and_then(|subscription| subscription.committed_offset(entry.topic, entry.partition));
    entry.bytes().saturating_sub(old.map_or(0, OffsetAndMetadata::bytes))
}

fn unknown(name: &SubscriptionName) -> Error {
    let message = format!(
        "consumer group or subscription {name} does not exist; it was deleted, or never committed an offset"
    );
    Error::new(Code::UnknownGroup, message)
}

fn too_many(name: &SubscriptionName, max: u32) -> Error {
    let message = format!(
        "failed to create consumer group or subscription {name}: the limit of {max} is reached; \
             delete unused ones"
    );
    Error::new(Code::LimitReached, message)
}

fn too_large(name: &SubscriptionName, bytes: u64, max: u64) -> Error {
    let message = format!(
        "failed to commit for {name}: all committed offsets would take {bytes} bytes, and the limit is \
         {max}; delete unused consumer groups or subscriptions, or commit shorter metadata"
    );
    Error::new(Code::LimitReached, message)
}
