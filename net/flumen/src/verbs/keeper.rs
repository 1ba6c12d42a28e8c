//! Keeping a named subscription's positions at the node: only those that moved, and again when the connection or the
//! node went away meanwhile. It must never keep what its caller has not shown.

use super::ask::Ask;
use super::subscription;
use flumen_client::Servers;
use flumen_model::{GroupId, Kind, Offset, Result};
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
pub(crate) type Positions = BTreeMap<GroupId, Offset>;

/// The positions of one subscription.
pub(crate) struct Keeper {
    servers: Servers,
    name: String,
    epochs: BTreeMap<GroupId, u32>,
    ask: Option<Ask>,
    kept: Positions,
}

impl Keeper {
    /// Asks where the subscription stopped. One that is new has no positions yet.
    pub(crate) fn open(
        mut ask: Ask,
        servers: &Servers,
        name: &str,
        topics: &[TopicMetadata],
    ) -> Result<Keeper> {
        let kept = subscription::positions_or_new(&mut ask, name)?
            .into_values()
            .map(|kept| (kept.group, kept.offset))
            .collect();
        let epochs = topics
            .iter()
            .flat_map(|topic| &topic.partitions)
            .map(|one| (one.group, one.leader_epoch))
            .collect();
        Ok(Keeper { servers: servers.clone(), name: name.to_owned(), epochs, ask: Some(ask), kept })
    }

    /// What the node keeps.
    pub(crate) fn kept(&self) -> &Positions {
        &self.kept
    }

    /// Makes the node keep these.
    pub(crate) fn keep(&mut self, positions: &Positions, stop: &AtomicBool) -> Result<()> {
        let mut moved = positions.clone();
        moved.retain(|group, offset| self.kept.get(group) != Some(offset));
        if moved.is_empty() {
            return Ok(());
        }
        let position = |(&group, &offset)| Position {
            group,
            offset,
            leader_epoch: self.epochs[&group],
            metadata: String::new(),
        };
        let positions = moved.iter().map(position).collect();
        self.commit(&CommitPositionsRequest { subscription: self.name.clone(), positions }, stop)?;
        self.kept.extend(moved);
        Ok(())
    }

    /// Carrying a commit out twice changes nothing.
    fn commit(&mut self, request: &CommitPositionsRequest, stop: &AtomicBool) -> Result<()> {
        let began = Instant::now();
        loop {
            let asked = match &mut self.ask {
                Some(ask) => ask.node(request).map(drop),
                None => {
                    Ask::connect(&self.servers).and_then(|ask| self.ask.insert(ask).node(request).map(drop))
                }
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
