//! The positions group's state machine: how far each named subscription has come in each partition. It is pure: the
//! same commands in the same order give the same state, outcomes and bytes. It never reads a clock or does I/O, and
//! never asks whether a topic exists: the proposer does.
//!
//! A subscription's name is Kafka's group id, and what a group's members share is kept here too, under the same name
//! and in the same order as the positions: a commit stands before or behind a generation, never beside it.

mod command;
mod generation;
mod settings;
mod shared_map;
mod snapshot;
mod standalone;
mod subscription;
#[cfg(test)]
mod tests;

pub use command::{Bounds, Command, Commit, Entry, OFFSET_METADATA_BYTES_MAX, SetGeneration, check_metadata};
pub use generation::{Generation, GroupMember, Protocol};
pub use settings::{AllSettings, UpdateSettings};
pub use subscription::{OffsetAndMetadata, Subscription, SubscriptionName};

use flumen_model::{Code, Error, PartitionNumber, Result, TopicId, UnixMillis};
use shared_map::SharedMap;
use subscription::bytes_of_generation;

/// What a command did.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The positions, or the generation, are committed.
    Committed,
    /// The subscription is deleted.
    Deleted,
    /// So many positions are forgotten.
    Forgotten(u64),
    /// So many subscriptions are expired.
    Expired(u64),
}

/// The state machine of the positions group. A clone is cheap, and stays as it is.
#[derive(Clone, Debug, Default)]
pub struct Offsets {
    /// The index of the last command that was applied.
    applied: u64,
    subscriptions: SharedMap<SubscriptionName, Subscription>,
    settings: AllSettings,
    /// What all subscriptions and settings take in a snapshot.
    bytes: u64,
}

impl Offsets {
    /// No subscriptions.
    pub fn new() -> Offsets {
        Offsets::default()
    }

    /// Applies a committed command. A refused command changes nothing but the applied index.
    ///
    /// # Errors
    /// What [`Command::decode`] refuses with; [`Code::UnknownSubscription`]; [`Code::LimitReached`] with the number
    /// and the limit. [`Code::Unsupported`] of a committed command means that a newer release wrote it: this replica
    /// must stop, or it diverges.
    ///
    /// # Panics
    /// When `index` does not grow: the log is applied in order and once.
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
        }
    }

    /// The index of the last command that was applied; 0 before the first.
    pub fn applied(&self) -> u64 {
        self.applied
    }

    /// All subscriptions in the order of their names.
    pub fn subscriptions(&self) -> impl Iterator<Item = (&SubscriptionName, &Subscription)> {
        self.subscriptions.iter()
    }

    /// The subscription of a name.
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

    /// What the subscriptions take in a snapshot, in bytes.
    pub fn state_bytes(&self) -> u64 {
        self.bytes
    }

    /// All or nothing. A commit that does not grow the state always passes, so that consumers go on at the limit.
    fn commit(&mut self, commit: Commit) -> Result<Outcome> {
        let Commit { subscription: name, time, bounds, entries } = commit;
        let subscription = self.subscriptions.get(&name);
        let growth: u64 = entries.iter().map(|entry| growth_by(subscription, entry)).sum();
        let subscription = self.reserve(name, growth, bounds)?;
        let (mut new, mut old) = (0, 0);
        for entry in entries {
            let (key, committed) = entry.at(time);
            new += committed.bytes();
            old += subscription.set(key, committed).map_or(0, |old| old.bytes());
        }
        subscription.touch(time);
        self.bytes = self.bytes + new - old;
        Ok(Outcome::Committed)
    }

    /// Like a commit: a generation that is no larger than the one before it always passes.
    fn set_generation(&mut self, set: SetGeneration) -> Result<Outcome> {
        let SetGeneration { group, bounds, generation } = set;
        let bytes = bytes_of_generation(&group, &generation);
        let old = self.subscriptions.get(&group).and_then(Subscription::generation);
        let old = old.map_or(0, |old| bytes_of_generation(&group, old));
        self.reserve(group, bytes.saturating_sub(old), bounds)?.set_generation(generation);
        self.bytes = self.bytes + bytes - old;
        Ok(Outcome::Committed)
    }

    /// The subscription of a name, made when there is none, if the limits let it grow by so many bytes.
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
        Ok(self.subscriptions.get_mut(&name).expect("it is there by now"))
    }

    fn delete(&mut self, name: &SubscriptionName) -> Result<Outcome> {
        let subscription = self.subscriptions.remove(name).ok_or_else(|| unknown(name))?;
        self.bytes -= subscription.bytes(name);
        Ok(Outcome::Deleted)
    }

    fn forget_topic(&mut self, topic: TopicId) -> Outcome {
        let (mut count, mut bytes) = (0, 0);
        let reading = self.subscriptions.iter().filter(|(_, subscription)| subscription.has_topic(topic));
        let reading: Vec<SubscriptionName> = reading.map(|(name, _)| name.clone()).collect();
        for subscription in reading {
            let subscription = self.subscriptions.get_mut(&subscription).expect("it was just seen");
            for committed in subscription.take_topic(topic) {
                (count, bytes) = (count + 1, bytes + committed.bytes());
            }
        }
        self.bytes -= bytes;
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
        Ok(Outcome::Forgotten(forgotten.len() as u64))
    }

    fn expire(&mut self, now: UnixMillis, unused_ms: u64) -> Outcome {
        let since = now.0.saturating_sub_unsigned(unused_ms);
        let is_old = |of: &Subscription| of.last_commit_time().0 < since && !of.has_members();
        let old = self.subscriptions.iter().filter(|(_, subscription)| is_old(subscription));
        let old: Vec<SubscriptionName> = old.map(|(name, _)| name.clone()).collect();
        for name in &old {
            self.delete(name).expect("it was just seen");
        }
        Outcome::Expired(old.len() as u64)
    }
}

/// What an entry adds to the state; 0 when it takes the place of one that is as large.
fn growth_by(subscription: Option<&Subscription>, entry: &Entry) -> u64 {
    let old =
        subscription.and_then(|subscription| subscription.committed_offset(entry.topic, entry.partition));
    entry.bytes().saturating_sub(old.map_or(0, OffsetAndMetadata::bytes))
}

fn unknown(name: &SubscriptionName) -> Error {
    let message =
        format!("there is no subscription {name}: it was deleted, or nothing was ever committed for it");
    Error::new(Code::UnknownSubscription, message)
}

fn too_many(name: &SubscriptionName, max: u32) -> Error {
    let message =
        format!("subscription {name} would be one more than the limit of {max}: delete unused ones");
    Error::new(Code::LimitReached, message)
}

fn too_large(name: &SubscriptionName, bytes: u64, max: u64) -> Error {
    let message = format!(
        "with this commit of {name} all positions would take {bytes} bytes, the limit is {max}: delete unused \
         subscriptions, or commit shorter metadata"
    );
    Error::new(Code::LimitReached, message)
}
