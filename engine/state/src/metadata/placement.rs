//! Where new partitions go: their replicas on different nodes, the first ones spread over all, on each node to the shard
//! that holds the fewest. Only counts; the same counts give the same places on every replica. So this never changes
//! without a new version of the commands that place: builds that place differently would diverge.

use super::node::{Node, NodeState};
use super::topic::{Partition, Places, Replica};
use flumen_model::node::limits::REPLICAS_MAX;
use flumen_model::{Code, Error, NodeId, Result, ShardId};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

/// New partitions of one topic.
pub(super) struct PlacementRequest<'a> {
    /// How many.
    pub(super) partitions: u32,
    /// Replicas of each; never more than there are nodes.
    pub(super) replicas: usize,
    /// The group of the first one.
    pub(super) first_raft_group: u64,
    /// The partitions that the topic has already.
    pub(super) old: &'a [Partition],
    /// The most that a shard may hold.
    pub(super) per_shard_max: u32,
    /// Whether racks count: releases without moves do not look at them.
    pub(super) is_rack_aware: bool,
}

/// What each shard holds, the deleted ones included that still take room, and how many partitions each node leads first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Loads {
    held: BTreeMap<(NodeId, ShardId), u32>,
    leads: BTreeMap<NodeId, u32>,
}

impl Loads {
    /// How many partitions a shard holds.
    pub(super) fn of(&self, node: NodeId, shard: ShardId) -> u32 {
        self.held.get(&(node, shard)).copied().unwrap_or(0)
    }

    /// A shard holds one partition more.
    pub(super) fn hold(&mut self, node: NodeId, shard: ShardId) {
        *self.held.entry((node, shard)).or_default() += 1;
    }

    /// A shard holds one partition less.
    pub(super) fn release(&mut self, node: NodeId, shard: ShardId) {
        decrement(&mut self.held, (node, shard));
    }

    /// Counts a partition that lives.
    pub(super) fn add(&mut self, partition: &Partition) {
        partition.stored().for_each(|replica| self.hold(replica.node, replica.shard));
        *self.leads.entry(partition.replicas[0].node).or_default() += 1;
    }

    /// Counts a partition as it is now, in place of what it was.
    pub(super) fn exchange(&mut self, old: &Partition, new: &Partition) {
        old.stored().for_each(|replica| self.release(replica.node, replica.shard));
        self.delete(old);
        self.add(new);
    }

    /// A partition is deleted: it takes room until it is purged, and nobody leads it.
    pub(super) fn delete(&mut self, partition: &Partition) {
        decrement(&mut self.leads, partition.replicas[0].node);
    }

    /// Places for new partitions, in their order, all or none.
    ///
    /// # Errors
    /// [`Code::LimitReached`] when they do not fit under the limit.
    pub(super) fn place(&self, nodes: &[Node], request: &PlacementRequest<'_>) -> Result<Vec<Places>> {
        let mut candidates: Vec<_> = nodes
            .iter()
            .filter(|node| node.is_eligible())
            .map(|node| Candidate::new(self, node, request.old))
            .collect();
        candidates.sort_by_key(|candidate| !candidate.node.votes);
        let raft_groups = (request.first_raft_group..).take(request.partitions as usize);
        raft_groups
            .map(|raft_group| {
                place_one(&mut candidates, raft_group, request).ok_or_else(|| self.full(&candidates, request))
            })
            .collect()
    }

    fn full(&self, candidates: &[Candidate<'_>], request: &PlacementRequest<'_>) -> Error {
        let PlacementRequest { partitions, per_shard_max, .. } = request;
        let full = candidates.iter().filter(|candidate| !candidate.has_capacity(*per_shard_max));
        let full = full.map(|Candidate { node, .. }| {
            let of = (0..node.shards).map(|shard| u64::from(self.of(node.id, ShardId(shard))));
            let (id, held, shards) = (node.id, of.sum::<u64>(), node.shards);
            format!("node {id} holds {held} and may hold {per_shard_max} on each of {shards} shards")
        });
        // The first ones do: what a person frees there is free on the others too.
        let full = full.take(REPLICAS_MAX).collect::<Vec<_>>().join(", ");
        let message = format!(
            "{partitions} more partitions do not fit: {full}, deleted ones included that are not purged yet; delete \
             topics or raise the limit"
        );
        Error::new(Code::LimitReached, message)
    }
}

/// Counts one less; what is not there counts as none, so that equal loads are equal values.
fn decrement<K: Ord>(counts: &mut BTreeMap<K, u32>, key: K) {
    let count = counts.get_mut(&key).expect("it was counted");
    *count -= 1;
    if *count == 0 {
        counts.remove(&key);
    }
}

/// Chooses the nodes of one partition and a shard on each; `None` when too few have room.
fn place_one(
    candidates: &mut [Candidate<'_>],
    raft_group: u64,
    request: &PlacementRequest<'_>,
) -> Option<Places> {
    let (mut places, mut taken) = (Places::new(), Vec::new());
    while places.len() < request.replicas {
        let is_first = places.is_empty();
        // Two nodes are one voter and its copies: all voters on one node, or the loss of either would stop something.
        let choice = if is_first && candidates.len() < REPLICAS_MAX { 1 } else { candidates.len() };
        let free = candidates[..choice].iter_mut().filter(|candidate| {
            candidate.has_capacity(request.per_shard_max)
                && places.iter().all(|(node, _)| *node != candidate.node.id)
        });
        let best = free.min_by_key(|candidate| {
            let beside = taken
                .iter()
                .filter(|other: &&&Node| request.is_rack_aware && candidate.node.shares_rack(other));
            let rank = if is_first {
                candidate.rank_to_lead(raft_group)
            } else {
                candidate.rank_to_follow(raft_group)
            };
            (candidate.unwanted, beside.count(), rank)
        })?;
        taken.push(best.node);
        places.push(best.add_replica(is_first));
    }
    Some(places)
}

/// A node that may get replicas, with what it would have by then.
struct Candidate<'a> {
    node: &'a Node,
    /// Whether it is away, and whether it shall be emptied: then the others come first.
    unwanted: (bool, bool),
    /// Partitions that it leads first and holds, of this topic and of all.
    topic_leads: u32,
    leads: u32,
    topic_held: u32,
    held: u32,
    by_load: BinaryHeap<Reverse<(u32, u16)>>,
}

/// The lowest is the best.
type Rank = (u32, u32, u32, u32, u64);

impl<'a> Candidate<'a> {
    fn new(loads: &Loads, node: &'a Node, topic: &[Partition]) -> Candidate<'a> {
        let id = node.id;
        let by_load: BinaryHeap<_> =
            (0..node.shards).map(|shard| Reverse((loads.of(id, ShardId(shard)), shard))).collect();
        let is_here = |replica: &Replica| replica.node == id;
        Candidate {
            node,
            unwanted: (node.offline, node.state == NodeState::Draining),
            topic_leads: topic.iter().filter(|partition| is_here(&partition.replicas[0])).count() as u32,
            leads: loads.leads.get(&id).copied().unwrap_or(0),
            topic_held: topic.iter().filter(|partition| partition.on(id).is_some()).count() as u32,
            held: by_load.iter().fold(0, |sum: u32, Reverse((held, _))| sum.saturating_add(*held)),
            by_load,
        }
    }

    fn has_capacity(&self, per_shard_max: u32) -> bool {
        self.by_load.peek().is_some_and(|Reverse((held, _))| *held < per_shard_max)
    }

    /// A topic's load is spread first, then that of all: one busy topic must not meet one node.
    fn rank_to_lead(&self, raft_group: u64) -> Rank {
        let Candidate { topic_leads, leads, topic_held, held, .. } = *self;
        (topic_leads, leads, topic_held, held, self.tie_breaker(raft_group))
    }

    /// Among equals whoever leads more already: the others keep their room for when it is their turn.
    fn rank_to_follow(&self, raft_group: u64) -> Rank {
        let Candidate { topic_leads, leads, topic_held, held, .. } = *self;
        (topic_held, held, u32::MAX - topic_leads, u32::MAX - leads, self.tie_breaker(raft_group))
    }

    /// Decides between equals, another way for each group: by number the same few nodes would always share their
    /// partitions, and the load of a dead one would fall on two others.
    fn tie_breaker(&self, raft_group: u64) -> u64 {
        let mixed = (raft_group ^ (u64::from(self.node.id.0) << 40)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        (mixed ^ (mixed >> 32)).wrapping_mul(0xd6e8_feb8_6659_fd93) >> 16
    }

    /// Takes a partition in, on the shard that holds the fewest, ties to the lowest.
    fn add_replica(&mut self, leads: bool) -> (NodeId, ShardId) {
        self.topic_leads += u32::from(leads);
        self.leads += u32::from(leads);
        self.topic_held += 1;
        self.held += 1;
        let mut least = self.by_load.peek_mut().expect("it has room");
        let Reverse((held, shard)) = *least;
        *least = Reverse((held + 1, shard));
        (self.node.id, ShardId(shard))
    }
}
