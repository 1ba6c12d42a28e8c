//! The cluster layout that results from the plan so far, with the counts that placement decisions use.

use super::drives::Drives;
use super::{PlanInput, Reassignment, Weight, for_each_partition};
use flumen_engine::metadata::{
    LeaderPolicy, MetadataView, Node, Partition, Places, ReplicationFactor, ShardAddress,
};
use flumen_model::{NodeId, ShardId};
use std::collections::BTreeMap;

/// A partition in a plan.
pub(super) struct PlannedPartition<'a> {
    pub(super) partition: &'a Partition,
    /// An index that identifies the topic.
    pub(super) topic: usize,
    pub(super) factor: ReplicationFactor,
    /// `None` if the partition cannot move.
    pub(super) weight: Option<Weight>,
    pub(super) places: Places,
}

impl PlannedPartition<'_> {
    /// The size of each replica.
    pub(super) fn bytes(&self) -> i128 {
        self.weight.unwrap_or_default().bytes.into()
    }

    pub(super) fn is_on(&self, node: NodeId) -> bool {
        self.places.iter().any(|(other, _)| *other == node)
    }

    /// The number of new replicas that this placement needs.
    pub(super) fn copies(&self, places: &[ShardAddress]) -> usize {
        places.iter().filter(|place| self.partition.at(**place).is_none()).count()
    }
}

/// The number of replicas on other nodes that have another shard number. Each such pair of shards needs
/// connections.
pub(super) fn misaligned(places: &[ShardAddress], (node, shard): ShardAddress) -> i64 {
    places.iter().filter(|other| other.0 != node && other.1 != shard).count() as i64
}

/// The number of replicas, and of leaders among them.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Count {
    pub(super) replicas: i64,
    pub(super) leaders: i64,
}

/// Replica counts by key.
#[derive(Default)]
pub(super) struct Counts<K>(BTreeMap<K, Count>);

impl<K: Ord> Counts<K> {
    pub(super) fn of(&self, key: K) -> Count {
        self.0.get(&key).copied().unwrap_or_default()
    }

    fn add(&mut self, key: K, leads: bool, more: i64) {
        let count = self.0.entry(key).or_default();
        count.replicas += more;
        count.leaders += more * i64::from(leads);
    }
}

/// The planned placement of all partitions.
pub(super) struct Layout<'a> {
    pub(super) view: &'a MetadataView,
    pub(super) input: &'a PlanInput,
    pub(super) policy: LeaderPolicy<'a>,
    pub(super) parts: Vec<PlannedPartition<'a>>,
    pub(super) by_node: Counts<NodeId>,
    pub(super) by_core: Counts<ShardAddress>,
    pub(super) by_topic: Counts<(usize, NodeId)>,
    pub(super) drives: Drives<'a>,
}

impl<'a> Layout<'a> {
    /// A reassignment in progress counts at its destination.
    pub(super) async fn new(
        view: &'a MetadataView,
        input: &'a PlanInput,
        pause: &impl AsyncFn(),
    ) -> Layout<'a> {
        let mut parts = view.topics().enumerate().flat_map(|(number, topic)| {
            topic.partitions.iter().map(move |partition| PlannedPartition {
                partition,
                topic: number,
                factor: topic.replication,
                weight: input
                    .led
                    .as_ref()
                    .map_or(Some(Weight::default()), |led| led.get(&partition.raft_group).copied()),
                places: partition.places(),
            })
        });
        let (by_node, by_core, by_topic) = Default::default();
        let mut layout = Layout {
            view,
            input,
            policy: LeaderPolicy::of(view),
            parts: Vec::new(),
            by_node,
            by_core,
            by_topic,
            drives: Drives::new(&input.drives),
        };
        for_each_partition(view.partition_count(), pause, |part| {
            layout.parts.extend(parts.next());
            layout.count(part, 1);
        })
        .await;
        layout
    }

    fn count(&mut self, part: usize, more: i64) {
        self.drives.count(&self.parts[part], more);
        let PlannedPartition { topic, places, .. } = &self.parts[part];
        for (at, place) in places.iter().enumerate() {
            self.by_node.add(place.0, at == 0, more);
            self.by_core.add(*place, at == 0, more);
            self.by_topic.add((*topic, place.0), at == 0, more);
        }
    }

    pub(super) fn set(&mut self, part: usize, places: Places) {
        if self.parts[part].places != places {
            self.count(part, -1);
            self.parts[part].places = places;
            self.count(part, 1);
        }
    }

    pub(super) fn node(&self, id: NodeId) -> &'a Node {
        self.view.node(id).expect("a node is removed only when it has no replicas")
    }

    /// The partition's shard on a node: the shard of its existing replica, or else the emptiest one.
    pub(super) fn place_on(
        &self,
        part: &PlannedPartition<'_>,
        node: &Node,
        has_space: impl Fn(ShardAddress) -> bool,
    ) -> Option<ShardAddress> {
        match part.partition.on(node.id) {
            Some(replica) => Some(replica.place()).filter(|place| has_space(*place)),
            None => self.emptiest_shard(part, node, has_space),
        }
    }

    /// The shard with the fewest replicas among those with space, preferably with the number that the
    /// partition has on other nodes. `None` if it has the maximum.
    pub(super) fn emptiest_shard(
        &self,
        part: &PlannedPartition<'_>,
        node: &Node,
        has_space: impl Fn(ShardAddress) -> bool,
    ) -> Option<ShardAddress> {
        let (held, _, place) = (0..node.shards)
            .map(|shard| (node.id, ShardId(shard)))
            .filter(|place| !self.view.is_low_on_space(*place) && has_space(*place))
            .map(|place| (self.by_core.of(place).replicas, misaligned(&part.places, place), place))
            .min()?;
        ((held as usize) < self.input.per_shard_max).then_some(place)
    }

    /// The position of a node's rack among the partition's preferred racks.
    pub(super) fn rack_rank(&self, part: &PlannedPartition<'_>, node: NodeId) -> usize {
        self.policy.rack_rank(self.policy.racks(part.partition.raft_group), node)
    }

    /// The number of `places`, other than the one at `except`, that are in the node's rack.
    pub(super) fn in_same_rack(&self, places: &[ShardAddress], except: usize, node: &Node) -> usize {
        let others = places.iter().enumerate().filter(|(at, _)| *at != except && !node.rack.is_empty());
        others.filter(|(_, (other, _))| node.shares_rack(self.node(*other))).count()
    }

    pub(super) async fn steps(&self, pause: &impl AsyncFn()) -> Vec<Reassignment> {
        let step = |part: &PlannedPartition<'_>| Reassignment {
            raft_group: part.partition.raft_group,
            from: part.partition.places(),
            to: part.places.clone(),
            bytes: part.copies(&part.places) as u64 * part.weight.unwrap_or_default().bytes,
        };
        let mut steps = Vec::new();
        for_each_partition(self.parts.len(), pause, |part| {
            steps.extend(Some(step(&self.parts[part])).filter(|step| step.from != step.to))
        })
        .await;
        steps
    }
}
