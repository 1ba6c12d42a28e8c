//! Keeping a named subscription's positions at the node: only those that moved, and again when the connection or the
//! node went away meanwhile. It must never keep what its caller has not shown.

use super::ask::Ask;
use flumen_client::Servers;
use flumen_model::{Code, Error, Kind, Offset, PartitionNumber, RaftGroupId, Result};
use flumen_wire::{CommitPositionsRequest, Position, TopicMetadata};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

const AGAIN_AFTER: Duration = Duration::from_millis(100);

/// How long a node that restarts is waited for: hardly, once a signal has asked for the end.
pub(crate) fn patience(stop: &AtomicBool) -> Duration {
    Duration::from_secs(if stop.load(Ordering::Relaxed) { 1 } else { 30 })
}

/// How far a reader is, by partition: the next offset to read.
pub(crate) type Offsets = BTreeMap<RaftGroupId, Offset>;

/// The positions of one subscription.
pub(crate) struct OffsetCommitter {
    servers: Servers,
    name: String,
    epochs: BTreeMap<RaftGroupId, u32>,
    ask: Option<Ask>,
    committed: Offsets,
}

impl OffsetCommitter {
    /// A keeper for a subscription with these committed offsets.
    pub(crate) fn new(
        ask: Ask,
        servers: &Servers,
        name: &str,
        topics: &[TopicMetadata],
        committed: Offsets,
    ) -> OffsetCommitter {
        let epochs = topics.iter().flat_map(leader_epochs).collect();
        OffsetCommitter { servers: servers.clone(), name: name.to_owned(), epochs, ask: Some(ask), committed }
    }

    /// A topic's metadata, once it includes an added partition. Offsets can be committed for all of its partitions afterwards.
    pub(crate) fn topic_with(
        &mut self,
        name: &str,
        added: PartitionNumber,
        stop: &AtomicBool,
    ) -> Result<TopicMetadata> {
        let topic = self.with_retries(stop, |ask| {
            let topic = ask.topic(name)?;
            // This node may lag behind the one that the subscriber asks.
            Ask::partition(&topic, added).map_err(|error| Error::new(Code::NotReady, error.message))?;
            Ok(topic)
        })?;
        self.epochs.extend(leader_epochs(&topic));
        Ok(topic)
    }

    /// What the node keeps.
    pub(crate) fn committed(&self) -> &Offsets {
        &self.committed
    }

    /// Makes the node keep these.
    pub(crate) fn commit(&mut self, positions: &Offsets, stop: &AtomicBool) -> Result<()> {
        let mut changed = positions.clone();
        changed.retain(|raft_group, offset| self.committed.get(raft_group) != Some(offset));
        if changed.is_empty() {
            return Ok(());
        }
        let position = |(&raft_group, &offset)| Position {
            group: raft_group,
            offset,
            leader_epoch: self.epochs[&raft_group],
            metadata: String::new(),
        };
        let positions = changed.iter().map(position).collect();
        let request = CommitPositionsRequest { subscription: self.name.clone(), positions };
        // Committing twice changes nothing.
        self.with_retries(stop, |ask| ask.node(&request))?;
        self.committed.extend(changed);
        Ok(())
    }

    fn with_retries<T>(&mut self, stop: &AtomicBool, call: impl Fn(&mut Ask) -> Result<T>) -> Result<T> {
        let began = Instant::now();
        loop {
            let asked = match &mut self.ask {
                Some(ask) => call(ask),
                None => Ask::connect(&self.servers).and_then(|ask| call(self.ask.insert(ask))),
            };
            match asked {
                Err(error)
                    if matches!(error.kind(), Kind::Closed | Kind::Retry)
                        && began.elapsed() < patience(stop) =>
                {
                    self.ask = None;
                    std::thread::sleep(AGAIN_AFTER);
                }
                answer => return answer,
            }
        }
    }
}

fn leader_epochs(topic: &TopicMetadata) -> impl Iterator<Item = (RaftGroupId, u32)> {
    topic.partitions.iter().map(|partition| (partition.group, partition.leader_epoch))
}
