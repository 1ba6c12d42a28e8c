//! Replica placement for new partitions: replicas go to different nodes, preferred leaders are spread over
//! all nodes, and a partition uses the same shard number on each where the load allows. Placement depends
//! only on the metadata, so it is the same on every replica of the metadata. Any change to it needs a new
//! version of the commands that place replicas, or different builds would diverge.

use super::node::{Node, NodeState};
use super::topic::{Partition, Places, Replica};
use flumen_model::node::limits::FAILOVER_REPLICAS;
use flumen_model::{Code, Error, NodeId, Result, ShardId};
use std::collections::{BTreeMap, BTreeSet};

/// A request to place new partitions of one topic.
pub(super) struct PlacementRequest<'a> {
    /// The number of new partitions.
    pub(super) partitions: u32,
    /// Replicas per partition; at most the number of nodes.
    pub(super) replicas: usize,
    /// The Raft group id of the first new partition.
    pub(super) first_raft_group: u64,
    /// The topic's existing partitions.
    pub(super) old: &'a [Partition],
    /// The maximum number of replicas per shard.
    pub(super) per_shard_max: u32,
    /// Whether to consider racks. Releases without reassignments ignore them.
    pub(super) is_rack_aware: bool,
    /// Whether followers get their leader's shard number, so that few pairs of shards exchange messages.
    pub(super) aligns_shards: bool,
    /// The nodes that get a replica only if no other online node can take it.
    pub(super) avoided: &'a [NodeId],
    /// The shards that get no replicas.
    pub(super) failed: &'a BTreeSet<(NodeId, ShardId)>,
    /// The shards that a node uses last.
    pub(super) low_on_space: &'a BTreeSet<(NodeId, ShardId)>,
}

/// The replica count of each shard, including deleted replicas that are not purged yet, and the preferred
/// leader count of each.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Loads {
    held: BTreeMap<(NodeId, ShardId), u32>,
    leads: BTreeMap<(NodeId, ShardId), u32>,
}

impl Loads {
    /// How many partitions a shard holds.
    pub(super) fn of(&self, node: NodeId, shard: ShardId) -> u32 {
        self.held.get(&(node, shard)).copied().unwrap_or(0)
    }

    /// Counts one more replica on a shard.
    pub(super) fn hold(&mut self, node: NodeId, shard: ShardId) {
        *self.held.entry((node, shard)).or_default() += 1;
    }

    /// Counts one replica less on a shard.
    pub(super) fn release(&mut self, node: NodeId, shard: ShardId) {
        decrement(&mut self.held, (node, shard));
    }

    /// Counts a live partition.
    pub(super) fn add(&mut self, partition: &Partition) {
        partition.stored().for_each(|replica| self.hold(replica.node, replica.shard));
        *self.leads.entry(partition.replicas[0].place()).or_default() += 1;
    }

    /// Replaces a partition's old counts with its new ones.
    pub(super) fn exchange(&mut self, old: &Partition, new: &Partition) {
        old.stored().for_each(|replica| self.release(replica.node, replica.shard));
        self.delete(old);
        self.add(new);
    }

    /// Stops counting a deleted partition's leader. Its replicas count until they are purged.
    pub(super) fn delete(&mut self, partition: &Partition) {
        decrement(&mut self.leads, partition.replicas[0].place());
    }

    /// Places all new partitions, in order, or none.
    ///
    /// # Errors
    /// [`Code::LimitReached`] if they exceed the per-shard limit.
    pub(super) fn place(&self, nodes: &[Node], request: &PlacementRequest<'_>) -> Result<Vec<Places>> {
        let mut candidates: Vec<_> = nodes
            .iter()
            .filter(|node| node.is_eligible())
            .map(|node| Candidate::new(self, node, request))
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
        let full = candidates.iter().filter(|candidate| !candidate.has_capacity());
        let full = full.map(|Candidate { node, .. }| {
            let of = (0..node.shards).map(|shard| u64::from(self.of(node.id, ShardId(shard))));
            let id = node.id;
            let held = of.sum::<u64>();
            let shards = node.shards;
            format!("node {id} holds {held} and allows {per_shard_max} on each of {shards} shards")
        });
        // A few nodes are enough: deleting topics there also frees capacity on the others.
        let full = full.take(FAILOVER_REPLICAS).collect::<Vec<_>>().join(", ");
        let message = format!(
            "no capacity for {partitions} more partitions: {full}, including deleted ones that are not \
             purged yet; delete topics or raise the limit"
        );
        Error::new(Code::LimitReached, message)
    }
}

/// Decrements a count. Zero counts are removed, so that equal loads compare equal.
fn decrement<K: Ord>(counts: &mut BTreeMap<K, u32>, key: K) {
    let count = counts.get_mut(&key).expect("it was counted");
    *count -= 1;
    if *count == 0 {
        counts.remove(&key);
    }
}

/// Chooses the nodes of one partition and a shard on each; `None` if too few have capacity.
fn place_one(
    candidates: &mut [Candidate<'_>],
    raft_group: u64,
    request: &PlacementRequest<'_>,
) -> Option<Places> {
    let mut places = Places::new();
    let mut taken = Vec::new();
    while places.len() < request.replicas {
        let is_first = places.is_empty();
        let leader = places.first().map(|(_, shard)| *shard);
        // In a two-node cluster each partition has one voter and a non-voting copy. All voters go to the same
        // node; otherwise the failure of either node would make some partitions unavailable.
        let is_fixed = is_first && candidates.len() < FAILOVER_REPLICAS && request.avoided.is_empty();
        let choice = if is_fixed { 1 } else { candidates.len() };
        let free = candidates[..choice].iter_mut().filter(|candidate| {
            candidate.has_capacity() && places.iter().all(|(node, _)| *node != candidate.node.id)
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
            // Among equally loaded nodes, the one with the most room on the leader's shard.
            let excess = leader.filter(|_| request.aligns_shards).map(|shard| candidate.excess_on(shard));
            (candidate.unwanted, beside.count(), (rank.0, rank.1, rank.2, rank.3), excess, rank)
        })?;
        taken.push(best.node);
        places.push(best.add_replica(leader, request));
    }
    Some(places)
}

/// A node that may receive replicas, with its load including the placements so far.
struct Candidate<'a> {
    node: &'a Node,
    /// Whether it is offline, avoided or draining. Other nodes are preferred in each case.
    unwanted: (bool, bool, bool),
    /// Its preferred leader and replica counts, for this topic and in total.
    topic_leads: u32,
    leads: u32,
    topic_held: u32,
    held: u32,
    /// The shards with capacity.
    shards: Vec<ShardLoad>,
}

/// A shard's load including the placements so far. The least is the emptiest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct ShardLoad {
    is_low: bool,
    held: u32,
    id: ShardId,
    leads: u32,
}

/// Whether a shard with so many replicas may get another, although the emptiest one of its node has fewer.
fn is_about_as_empty(held: u32, least: u32) -> bool {
    held <= least + 2 + least / 8
}

/// Lower is better.
type Rank = (u32, u32, u32, u32, u64);

impl<'a> Candidate<'a> {
    fn new(loads: &Loads, node: &'a Node, request: &PlacementRequest<'_>) -> Candidate<'a> {
        let id = node.id;
        let topic = request.old;
        let leads_of = |shard| loads.leads.get(&(id, shard)).copied().unwrap_or(0);
        let shards = (0..node.shards)
            .map(ShardId)
            .filter(|shard| !request.failed.contains(&(id, *shard)))
            .map(|shard| ShardLoad {
                is_low: request.low_on_space.contains(&(id, shard)),
                held: loads.of(id, shard),
                id: shard,
                leads: leads_of(shard),
            });
        let is_here = |replica: &Replica| replica.node == id;
        Candidate {
            node,
            unwanted: (node.offline, request.avoided.contains(&id), node.state == NodeState::Draining),
            topic_leads: topic.iter().filter(|partition| is_here(&partition.replicas[0])).count() as u32,
            leads: loads
                .leads
                .range((id, ShardId(0))..=(id, ShardId(u16::MAX)))
                .map(|(_, leads)| leads)
                .sum(),
            topic_held: topic.iter().filter(|partition| partition.on(id).is_some()).count() as u32,
            held: shards.clone().fold(0, |sum: u32, shard| sum.saturating_add(shard.held)),
            shards: shards.filter(|shard| shard.held < request.per_shard_max).collect(),
        }
    }

    fn has_capacity(&self) -> bool {
        !self.shards.is_empty()
    }

    /// Balances the topic first and the total second, so that a busy topic is not concentrated on one node.
    fn rank_to_lead(&self, raft_group: u64) -> Rank {
        let Candidate { topic_leads, leads, topic_held, held, .. } = *self;
        (topic_leads, leads, topic_held, held, self.tie_breaker(raft_group))
    }

    /// Breaks ties in favour of the node that leads more partitions, so that the others keep capacity for
    /// their turn as leader.
    fn rank_to_follow(&self, raft_group: u64) -> Rank {
        let Candidate { topic_leads, leads, topic_held, held, .. } = *self;
        (topic_held, held, u32::MAX - topic_leads, u32::MAX - leads, self.tie_breaker(raft_group))
    }

    /// Breaks ties differently for each Raft group. With ties broken by node number, the same few nodes would
    /// always share partitions, and a failed node's load would fall on just two others.
    fn tie_breaker(&self, raft_group: u64) -> u64 {
        let mixed = (raft_group ^ (u64::from(self.node.id.0) << 40)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        (mixed ^ (mixed >> 32)).wrapping_mul(0xd6e8_feb8_6659_fd93) >> 16
    }

    /// How many more replicas a shard has than the emptiest one.
    fn excess_on(&self, id: ShardId) -> u32 {
        let both = self.shards.iter().find(|shard| shard.id == id).zip(self.shards.iter().min());
        both.map_or(u32::MAX, |(shard, least)| shard.held.saturating_sub(least.held))
    }

    /// Places a follower of the leader on a shard, or else a leader.
    fn add_replica(&mut self, leader: Option<ShardId>, request: &PlacementRequest<'_>) -> (NodeId, ShardId) {
        let leads = u32::from(leader.is_none());
        self.topic_leads += leads;
        self.leads += leads;
        self.topic_held += 1;
        self.held += 1;
        let least = *self.shards.iter().min().expect("the node has capacity");
        let fitting = self
            .shards
            .iter_mut()
            .filter(|one| one.is_low == least.is_low && is_about_as_empty(one.held, least.held));
        let misfit = |one: &ShardLoad| leader.map_or(one.leads, |leader| (one.id != leader).into());
        let best = fitting
            .min_by_key(|one| (request.aligns_shards.then(|| misfit(one)), **one))
            .expect("the emptiest fits");
        (best.held, best.leads) = (best.held + 1, best.leads + leads);
        let place = (self.node.id, best.id);
        self.shards.retain(|shard| shard.held < request.per_shard_max);
        place
    }
}
