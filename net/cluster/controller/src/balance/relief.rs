//! The moves that take replicas off drives that are low on space, the largest first.

use super::for_each_partition;
use super::layout::{Layout, PlannedPartition};
use crate::drive_reports::DriveReports;
use flumen_engine::metadata::{NodeState, ShardAddress};
use std::cmp::Reverse;

impl Layout<'_> {
    pub(super) async fn relieve_drives(&mut self, pause: &impl AsyncFn()) {
        let mut replicas = Vec::new();
        for_each_partition(self.parts.len(), pause, |number| {
            let part = &self.parts[number];
            let is_low =
                |at: &usize| self.drives.of(part.places[*at]).is_some_and(|drive| drive.needs_relief());
            replicas
                .extend((0..part.places.len()).filter(is_low).map(|at| (Reverse(part.bytes()), number, at)));
        })
        .await;
        replicas.sort_unstable();
        for (_, number, at) in replicas {
            if let Some(better) = self.place_with_space(&self.parts[number], at) {
                let mut places = self.parts[number].places.clone();
                places[at] = better;
                self.set(number, places);
            }
            pause().await;
        }
    }

    /// A shard on the emptiest suitable drive. The replica's own node comes first, which keeps nodes and
    /// racks even.
    fn place_with_space(&self, part: &PlannedPartition<'_>, at: usize) -> Option<ShardAddress> {
        let own = self.node(part.places[at].0);
        let bytes = part.weight.map(|_| part.bytes())?;
        // An empty replica frees nothing, but it can accept records elsewhere.
        let source = self
            .drives
            .of(part.places[at])
            .filter(|drive| drive.needs_relief() && (bytes > 0 || drive.stays_full()))?;
        let in_same_rack = |node| self.in_same_rack(&part.places, at, node);
        let mut targets = Vec::from_iter(
            self.drives.all().iter().filter(|target| self.drives.relieves(bytes, source, target)),
        );
        targets.sort_by_key(|target| (target.shard.0 != own.id, Reverse(target.free)));
        targets.into_iter().find_map(|target| {
            let node = self.node(target.shard.0);
            let is_suitable = match node.id == own.id {
                true => own.state == NodeState::Active,
                false => {
                    self.input.is_eligible(node)
                        && !part.is_on(node.id)
                        && in_same_rack(node) <= in_same_rack(own)
                }
            };
            let is_on_target = |shard| self.drives.of(shard).is_some_and(|drive| drive.shard == target.shard);
            is_suitable.then(|| self.emptiest_shard(part, node, is_on_target))?
        })
    }

    /// The full drives on which the plan leaves replicas.
    pub(super) fn full_drives(&self) -> DriveReports {
        let used = self.input.drives.keys().filter(|shard| self.by_core.of(**shard).replicas > 0);
        let full = used.filter_map(|shard| self.drives.of(*shard)).filter(|drive| drive.stays_full());
        full.map(|drive| (drive.shard, drive.report.clone())).collect()
    }
}
