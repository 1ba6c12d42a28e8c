//! The moves that are required even without a rebalance: each partition gets its replication factor, on nodes
//! that stay in the cluster. A replica is not moved until a better place exists.

use super::layout::{Layout, PlannedPartition};
use super::{Objection, for_each_partition, objection};
use flumen_engine::metadata::{Node, PartitionReassignment, Places, ReplicationFactor, ShardAddress};

impl Layout<'_> {
    pub(super) async fn repair(&mut self, pause: &impl AsyncFn()) {
        let size = self.view.size();
        for_each_partition(self.parts.len(), pause, |at| {
            if self.parts[at].weight.is_some() {
                self.set(at, self.repaired(&self.parts[at], size));
            }
        })
        .await;
    }

    fn objection(&self, place: ShardAddress) -> Objection {
        match self.input.dead_shards.contains(&place) {
            true => Objection::Dead,
            false => objection(self.node(place.0), &self.input.dead),
        }
    }

    /// A required new replica on a full node counts as dead. One that an operator or a rebalance placed there
    /// waits for free space.
    fn objection_in(&self, part: &PlannedPartition<'_>, place: ShardAddress) -> Objection {
        let Some(PartitionReassignment { original: before, .. }) = part.partition.reassignment.as_deref()
        else {
            return self.objection(place);
        };
        let is_needed = before.len() < part.places.len()
            || before
                .iter()
                .any(|old| self.view.node(old.0).is_some() && self.objection(*old) > Objection::None);
        match is_needed && !before.contains(&place) && self.input.full.contains(&place.0) {
            true => Objection::Dead,
            false => self.objection(place),
        }
    }

    fn repaired(&self, part: &PlannedPartition<'_>, size: usize) -> Places {
        let mut places = part.places.clone();
        let stays_alone = part.factor == ReplicationFactor::Cluster && !self.input.grows && places.len() == 1;
        let wanted = if part.partition.is_single || stays_alone {
            1
        } else {
            part.factor.replicas_unless_single(size)
        };
        if places.len() > wanted {
            // The remaining replicas stay in as many racks as possible.
            let mut others = std::mem::take(&mut places);
            while places.len() < wanted {
                let rank = |place: ShardAddress| {
                    let node = self.node(place.0);
                    (
                        self.objection(place),
                        self.view.is_any_offline(&[place]),
                        wanted == 1 && self.policy.is_in_maintenance(node.id),
                        self.in_same_rack(&places, wanted, node),
                    )
                };
                let best =
                    (0..others.len()).min_by_key(|at| rank(others[*at])).expect("there are more than wanted");
                places.push(others.remove(best));
            }
        }
        for at in 0..places.len() {
            let objection_level = self.objection_in(part, places[at]);
            if objection_level > Objection::None
                && let Some(better) = self
                    .other_drive(part, places[at])
                    .or_else(|| self.best_place(part, &places, at))
                    .filter(|new| self.objection(*new) < objection_level)
            {
                places[at] = better;
            }
        }
        while places.len() < wanted
            && let Some(more) = self.best_place(part, &places, places.len())
        {
            places.push(more);
        }
        self.favor_leader_racks(part, &mut places);
        if places.len() == 2 {
            // Keep all voters on one node, or the loss of either node would make some partitions unavailable.
            places.sort_by_key(|(node, _)| !self.node(*node).votes);
        } else if self.objection(places[0]) > Objection::None {
            let open = (0..places.len()).filter(|at| self.input.is_eligible(self.node(places[*at].0)));
            let next = open.min_by_key(|at| self.by_node.of(places[*at].0).leaders);
            // A dead node leads nothing anyway, and regains its leaderships when it returns.
            if let Some(next) = next.filter(|_| self.objection(places[0]) != Objection::Dead) {
                places.swap(0, next);
            }
        }
        places
    }

    /// A working drive of the same node for a replica on a dead one, if it has ample space. The racks stay as
    /// they are.
    fn other_drive(&self, part: &PlannedPartition<'_>, place: ShardAddress) -> Option<ShardAddress> {
        let node = Some(self.node(place.0))
            .filter(|node| self.input.is_eligible(node) && self.input.dead_shards.contains(&place))?;
        self.emptiest_shard(part, node, |to| self.drives.has_spare(part.bytes(), to))
    }

    /// Moves replicas into the preferred racks, as far as they stay spread as widely. An ack needs a
    /// majority, so a leader alone in its rack would still wait for another one.
    fn favor_leader_racks(&self, part: &PlannedPartition<'_>, places: &mut Places) {
        for at in 0..places.len() {
            let crowd = |node| self.in_same_rack(places, at, self.node(node));
            let old = places[at];
            let rank = self.rack_rank(part, places[at].0);
            if rank > 0
                && let Some(new) = self.best_place(part, places, at)
                && self.input.is_eligible(self.node(new.0))
                && self.rack_rank(part, new.0) < rank
                && crowd(new.0) <= crowd(old.0)
                && self.drives.allows(part.bytes(), old, new)
            {
                places[at] = new;
            }
        }
    }

    /// The best alternative node for the replica at an index.
    fn best_place(
        &self,
        part: &PlannedPartition<'_>,
        places: &[ShardAddress],
        at: usize,
    ) -> Option<ShardAddress> {
        let is_free = |node: &&Node| {
            self.input.accepts_replicas(node) && places.iter().all(|(taken, _)| *taken != node.id)
        };
        let mut free: Vec<&Node> = self.view.nodes().iter().filter(is_free).collect();
        free.sort_by_cached_key(|node| {
            let all = self.by_node.of(node.id);
            let own = self.by_topic.of((part.topic, node.id));
            (
                !self.input.is_eligible(node),
                part.partition.is_single && self.policy.is_in_maintenance(node.id),
                self.in_same_rack(places, at, node),
                self.rack_rank(part, node.id),
                part.partition.on(node.id).is_none(),
                all.replicas,
                own.replicas,
            )
        });
        let fits = |shard| part.partition.at(shard).is_some() || self.drives.fits(part.bytes(), shard);
        let is_preferred = |node: &&&Node| self.input.is_eligible(node);
        // Without a drive that is large enough, the reassignment waits for free space and says so.
        let fitting = free.iter().filter(is_preferred).find_map(|node| self.place_on(part, node, fits));
        fitting.or_else(|| free.iter().find_map(|node| self.place_on(part, node, |_| true)))
    }

    /// Moves replicas out of racks that hold several replicas of a partition, if another rack holds fewer.
    pub(super) async fn spread_over_racks(&mut self, pause: &impl AsyncFn()) {
        for_each_partition(self.parts.len(), pause, |number| {
            while let Some(places) = self.more_racks(&self.parts[number]) {
                self.set(number, places);
            }
        })
        .await;
    }

    fn more_racks(&self, part: &PlannedPartition<'_>) -> Option<Places> {
        let mut places = part.weight.map(|_| part.places.clone())?;
        let crowd = |at: usize| {
            (
                self.in_same_rack(&places, at, self.node(places[at].0)),
                self.by_node.of(places[at].0).replicas,
                at,
            )
        };
        let (in_same_rack, _, at) =
            (0..places.len()).map(crowd).max().filter(|(in_same_rack, ..)| *in_same_rack > 0)?;
        places[at] = self.best_place(part, &places, at).filter(|new| self.drives.fits(part.bytes(), *new))?;
        let node = self.node(places[at].0);
        (self.input.is_eligible(node) && self.in_same_rack(&places, at, node) < in_same_rack)
            .then_some(places)
    }
}
