//! The log events for reassignments that start, complete or are cancelled.
//!
//! Each event names its partition. In a large reassignment only the first events are logged at `info`; the
//! rest go to `debug`, and a periodic summary counts them.

#[cfg(test)]
mod tests;

use flumen_engine::metadata::{MetadataView, NodeState, Partition, ShardAddress};
use flumen_io::Mono;
use flumen_model::{NodeId, RaftGroupId};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The interval of summaries.
const WINDOW: Duration = Duration::from_secs(30);
/// The maximum number of events at `info` per window.
const INFO_EVENTS_MAX: u32 = 20;

/// The cause of a reassignment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Initiator {
    /// `flumen cluster reassign`, or Kafka's AlterPartitionReassignments.
    Operator,
    /// A rebalance of the cluster.
    Balancer,
    /// A node is being drained or removed.
    Drain,
    /// A node is lost, or has been offline for too long.
    Repair,
    /// The partition's number of replicas changes.
    Replication,
    /// An earlier controller started the reassignment.
    Unknown,
}

impl Initiator {
    /// Why the reassignment manager's plan moves a partition. `dead` are the nodes that it replaces.
    pub(crate) fn of_plan(
        view: &MetadataView,
        dead: &BTreeSet<NodeId>,
        from: &[ShardAddress],
        to: &[ShardAddress],
    ) -> Self {
        let vacated = from.iter().filter(|place| !to.contains(place)).filter_map(|(id, _)| view.node(*id));
        let mut causes = vacated.filter_map(|node| match node.state {
            NodeState::Draining | NodeState::Leaving => Some(Initiator::Drain),
            NodeState::Lost => Some(Initiator::Repair),
            NodeState::Active => dead.contains(&node.id).then_some(Initiator::Repair),
        });
        causes.next().unwrap_or(if from.len() == to.len() {
            Initiator::Balancer
        } else {
            Initiator::Replication
        })
    }

    fn as_str(self) -> &'static str {
        match self {
            Initiator::Operator => "operator",
            Initiator::Balancer => "balancer",
            Initiator::Drain => "drain",
            Initiator::Repair => "repair",
            Initiator::Replication => "replication",
            Initiator::Unknown => "unknown",
        }
    }
}

#[derive(Clone, Copy)]
enum Event {
    Started,
    Completed,
    Cancelled,
}

/// Logs the reassignments that this node commits as the controller.
#[derive(Default)]
pub(crate) struct ReassignmentLog {
    /// The initiators of the reassignments in progress. They are not in the metadata.
    initiators: BTreeMap<RaftGroupId, Initiator>,
    /// The start of the current window; `None` while there are no events.
    window_start: Option<Mono>,
    /// The number of events in the current window.
    events: u32,
    /// The previous window exceeded the limit, so this one gets only a summary.
    is_bulk: bool,
    /// The events of this window that were logged at `debug`, by [`Event`].
    summarized: [u32; 3],
}

impl ReassignmentLog {
    /// Logs a new assignment of a partition, given the metadata before and after its commit.
    pub(crate) fn assigned(
        &mut self,
        (before, after): (&MetadataView, &MetadataView),
        raft_group: RaftGroupId,
        initiator: Initiator,
    ) {
        let (Some((topic, old)), Some((_, new))) =
            (before.partition(raft_group), after.partition(raft_group))
        else {
            return;
        };
        // A new order of the same replicas only changes the preferred leader.
        let Some(reassignment) = new.reassignment.as_ref().filter(|_| new.reassignment != old.reassignment)
        else {
            return;
        };
        let topic = topic.name.as_str();
        let original = &reassignment.original;
        if new.places() == *original {
            self.log(Event::Cancelled, (topic, old), original, initiator);
        } else {
            self.initiators.insert(raft_group, initiator);
            self.log(Event::Started, (topic, new), original, initiator);
        }
    }

    /// Logs the completion of a reassignment, given the metadata before and after its commit.
    pub(crate) fn finished(
        &mut self,
        (before, after): (&MetadataView, &MetadataView),
        raft_group: RaftGroupId,
    ) {
        let (Some((topic, old)), Some((_, new))) =
            (before.partition(raft_group), after.partition(raft_group))
        else {
            return;
        };
        let (Some(reassignment), None) = (&old.reassignment, &new.reassignment) else { return };
        let initiator = self.initiators.remove(&raft_group).unwrap_or(Initiator::Unknown);
        // A cancelled reassignment also finishes, once its new replicas are removed again.
        if new.places() != reassignment.original {
            self.log(Event::Completed, (topic.name.as_str(), new), &reassignment.original, initiator);
        }
    }

    /// Logs the summary when a window ends. Called periodically, with the current metadata.
    pub(crate) fn tick(&mut self, view: &MetadataView, now: Mono) {
        if self.events == 0 && !self.is_bulk {
            return;
        }
        if now.since(*self.window_start.get_or_insert(now)) < WINDOW {
            return;
        }
        if let [started, completed, cancelled] = std::mem::take(&mut self.summarized)
            && started + completed + cancelled > 0
        {
            let in_progress = view.partitions().filter(|partition| partition.reassignment.is_some()).count();
            tracing::info!(
                started,
                completed,
                cancelled,
                in_progress,
                "more reassignments; the log level debug names their partitions"
            );
        }
        // The topic may have been deleted, or another controller may have finished the reassignment.
        self.initiators
            .retain(|id, _| view.partition(*id).is_some_and(|(_, one)| one.reassignment.is_some()));
        self.is_bulk = self.events > INFO_EVENTS_MAX;
        self.events = 0;
        self.window_start = None;
    }

    /// Logs an event for the reassignment of a partition from `original` to its target replicas.
    fn log(
        &mut self,
        event: Event,
        (topic, target): (&str, &Partition),
        original: &[ShardAddress],
        by: Initiator,
    ) {
        let message = match event {
            Event::Started => "reassignment started",
            Event::Completed => "reassignment completed",
            Event::Cancelled => "reassignment cancelled",
        };
        macro_rules! emit {
            ($level:ident) => {
                tracing::$level!(
                    topic = %topic,
                    partition = target.number.0,
                    group = target.raft_group.0,
                    from = %replicas(original),
                    to = %replicas(&target.places()),
                    initiator = %by.as_str(),
                    "{message}"
                )
            };
        }
        self.events = self.events.saturating_add(1);
        if self.is_bulk || self.events > INFO_EVENTS_MAX {
            self.summarized[event as usize] += 1;
            emit!(debug);
        } else {
            emit!(info);
        }
    }
}

/// Replicas as `node:shard`, the preferred leader first.
fn replicas(places: &[ShardAddress]) -> String {
    places.iter().map(|(node, shard)| format!("{node}:{shard}")).collect::<Vec<_>>().join(",")
}
