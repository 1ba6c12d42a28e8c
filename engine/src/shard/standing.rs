//! How a shard's groups stand in the cluster: what it leads, what nobody leads, and who lags behind. Looks at all groups: for
//! people and metrics.

use super::Shard;
use crate::metadata::node_of_state_replica;
use crate::replicated::Replicated;
use flumen_io::Host;
use flumen_model::{GroupId, NodeId};
use std::collections::BTreeMap;

/// See the head of this file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShardStanding {
    /// Partitions that are led here.
    pub leads: usize,
    /// Partitions with a replica here that have no leader.
    pub leaderless: usize,
    /// By node: the replicas there of groups that are led here and that lack what is committed.
    pub behind: BTreeMap<NodeId, Behind>,
    /// Heartbeats and their answers that have left since the start.
    pub heartbeats: u64,
    /// On shard 0, whether it leads the metadata.
    pub controls: Option<bool>,
}

/// Replicas that lack something.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Behind {
    /// How many.
    pub replicas: usize,
    /// The most entries that one of them lacks.
    pub entries_max: u64,
}

impl<H: Host> Shard<H> {
    /// How its groups stand now.
    pub fn standing(&self) -> ShardStanding {
        let mut standing = ShardStanding { heartbeats: self.heartbeats.get(), ..ShardStanding::default() };
        self.partitions().iter().for_each(|partition| standing.add(&**partition));
        if let Some(control) = &self.control {
            standing.add_followers(&control.metadata);
            standing.add_followers(&control.positions);
            standing.controls = Some(self.leader_of(GroupId::METADATA) == Some(self.node));
        }
        standing
    }

    /// The nodes that vote on the metadata now, as far as this shard has them.
    pub fn voters(&self) -> Vec<NodeId> {
        let voters =
            self.control.iter().flat_map(|control| control.metadata.log.state().start.conf.voters.clone());
        let mut nodes: Vec<_> = voters.map(node_of_state_replica).collect();
        nodes.sort_unstable();
        nodes
    }

    /// The node that leads a group, as its replica here knows.
    pub fn leader_of(&self, group: GroupId) -> Option<NodeId> {
        self.with_group(group, |replica| {
            let driver = replica.driver().borrow();
            let (driver, leader) = driver.as_ref().and_then(|driver| Some((driver, driver.leader()?)))?;
            match leader == driver.id() {
                true => Some(self.node),
                false => replica.place_of(leader).map(|(node, _)| node),
            }
        })?
    }
}

impl ShardStanding {
    fn add<H: Host>(&mut self, replica: &dyn Replicated<H>) {
        if let Some(driver) = replica.driver().borrow().as_ref() {
            self.leaderless += usize::from(driver.leader().is_none());
            self.leads += usize::from(driver.is_leader());
        }
        self.add_followers(replica);
    }

    fn add_followers<H: Host>(&mut self, replica: &dyn Replicated<H>) {
        let driver = replica.driver().borrow();
        let Some(driver) = driver.as_ref().filter(|driver| driver.is_leader()) else { return };
        for id in driver.conf().members().filter(|id| *id != driver.id()) {
            let matched = driver.matched(id).map_or(0, |matched| matched.0);
            let lacks = driver.commit().0.saturating_sub(matched);
            if let (1.., Some((node, _))) = (lacks, replica.place_of(id)) {
                let behind = self.behind.entry(node).or_default();
                behind.replicas += 1;
                behind.entries_max = behind.entries_max.max(lacks);
            }
        }
    }
}
