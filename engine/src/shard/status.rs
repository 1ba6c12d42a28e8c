//! The replication status of a shard: leader counts, leaderless partitions and lagging replicas. It scans all
//! Raft groups, so it is for status commands and metrics only.

use super::Shard;
use super::disk_health::DiskState;
use crate::Partition;
use crate::catch_up::blocks_partition;
use crate::metadata::node_of_state_replica;
use crate::offset_gaps::OffsetGaps;
use crate::raft_replica::{RaftReplica, Role};
use crate::retention::Mismatch;
use flumen_io::IoBackend;
use flumen_io::local::ScanPacer;
use flumen_model::{NodeId, RaftGroupId, UnixMillis};
use flumen_replication::{Driver, ReplicaId};
use std::collections::BTreeMap;

/// Partitions that a scan visits before it yields the core.
pub(super) const SCAN_PARTITIONS: usize = 128;

/// The replication status of one shard.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShardStatus {
    /// Partitions that are led here.
    pub leads: usize,
    /// The partitions led here that are available: the leader has all records and a majority responds.
    pub available: usize,
    /// Partitions with a replica here that have no leader, or are led here by a replica that cannot serve
    /// before its backfill ends.
    pub leaderless: usize,
    /// Replicas here that are still copying records from other nodes.
    pub catching_up: usize,
    /// The committed offsets that they are missing.
    pub records_missing: u64,
    /// Replicas here with committed entries that their leaders lack.
    pub diverged: usize,
    /// By node: its replicas of the Raft groups led here that are missing committed entries or are out of
    /// sync.
    pub behind: BTreeMap<NodeId, ReplicaLag>,
    /// Whether leaders avoid the shard's drive because of its latency.
    pub is_drive_slow: bool,
    /// Heartbeats and heartbeat responses sent since the start.
    pub heartbeats: u64,
    /// The version of the security tables that this shard has applied.
    pub security_version: u64,
    /// On shard 0, whether this node is the active controller.
    pub controls: Option<bool>,
    /// On shard 0, whether this node knows of no controller.
    pub lacks_controller: bool,
    /// On shard 0, the settings whose defaults differ between nodes.
    pub mismatches: Vec<Mismatch>,
    /// On shard 0, the milliseconds by which this node's clock is ahead of the cluster's median.
    pub clock_skew_ms: Option<i64>,
}

/// The lagging replicas of one node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplicaLag {
    /// The number of lagging replicas.
    pub replicas: usize,
    /// The lagging replicas that are out of sync: unresponsive, lagging by over an election timeout, copying
    /// records, or on a full or slow disk.
    pub out_of_sync: usize,
    /// The largest lag, in entries.
    pub entries_max: u64,
}

impl<B: IoBackend> Shard<B> {
    /// The current replication status.
    pub fn status(&self) -> ShardStatus {
        let mut status = self.status_without_partitions();
        self.partitions.borrow().values().for_each(|partition| status.add(&**partition));
        status
    }

    /// Like [`Shard::status`], without holding up the core. It also shows each partition to `visit`.
    pub async fn scan_status(&self, mut visit: impl FnMut(&Partition<B>)) -> ShardStatus {
        let mut status = self.status_without_partitions();
        let all = Vec::from_iter(self.partitions.borrow().keys().copied());
        let mut pacer = ScanPacer::new(&self.backend);
        for some in all.chunks(SCAN_PARTITIONS) {
            for partition in some.iter().filter_map(|raft_group| self.partition(*raft_group).ok()) {
                status.add(&*partition);
                visit(&partition);
            }
            pacer.pause().await;
        }
        status
    }

    fn status_without_partitions(&self) -> ShardStatus {
        let security_version = self.with_view(|view| view.security().version());
        let mut status =
            ShardStatus { heartbeats: self.heartbeats.get(), security_version, ..ShardStatus::default() };
        status.is_drive_slow = self.drive.is_slow() || self.disk() != DiskState::Healthy;
        self.internal_replicas().for_each(|replica| status.add_replication(replica));
        if let Some(controller) = self.controller() {
            let active = self.leader_of(RaftGroupId::METADATA);
            status.controls = Some(active == Some(self.node));
            status.lacks_controller = active.is_none();
            controller.with_retention_coordinator(|retention| {
                let skews = retention.clock_skews(self.backend.now(), UnixMillis(self.backend.wall_ms()));
                // Without another node's clock there is nothing to compare with.
                status.clock_skew_ms = skews.get(&self.node).copied().filter(|_| skews.len() > 1);
                status.mismatches = retention.mismatches();
            });
        }
        status
    }

    /// The nodes that are outside the ISR of each partition led here.
    pub async fn out_of_sync(&self) -> Vec<(RaftGroupId, NodeId)> {
        let mut found = Vec::new();
        for some in self.partitions().chunks(SCAN_PARTITIONS) {
            for partition in some {
                let driver = partition.driver().borrow();
                let Some(driver) = driver.as_ref().filter(|driver| driver.is_leader()) else { continue };
                let node_of = |id| partition.location_of(id).map(|(node, _)| node);
                // A replica that moves between two shards of one node appears twice.
                let is_out =
                    |node: &NodeId| !driver.members().caught_up().any(|id| node_of(id) == Some(*node));
                let nodes = followers(driver).filter_map(node_of).filter(is_out);
                found.extend(nodes.map(|node| (partition.raft_group(), node)));
            }
            self.backend.yield_now().await;
        }
        found
    }

    /// The current voters of the metadata Raft group; empty except on shard 0.
    pub fn voters(&self) -> Vec<NodeId> {
        let voters = self
            .controller()
            .into_iter()
            .flat_map(|controller| controller.metadata.log.state().start.conf.voters.clone());
        let mut nodes: Vec<_> = voters.map(node_of_state_replica).collect();
        nodes.sort_unstable();
        nodes
    }

    /// The node that leads a Raft group, according to its replica here.
    pub fn leader_of(&self, raft_group: RaftGroupId) -> Option<NodeId> {
        self.with_replica(raft_group, |replica| {
            let driver = replica.driver().borrow();
            let (driver, leader) = driver.as_ref().and_then(|driver| Some((driver, driver.leader()?)))?;
            match leader == driver.id() {
                true => Some(self.node),
                false => replica.location_of(leader).map(|(node, _)| node),
            }
        })?
    }
}

impl ShardStatus {
    fn add<B: IoBackend>(&mut self, replica: &dyn RaftReplica<B>) {
        self.catching_up += usize::from(!replica.log().is_complete());
        self.records_missing += replica
            .log()
            .missing()
            .iter()
            .map(|(from, to)| OffsetGaps::default().count(*from..*to))
            .sum::<u64>();
        if let Some(driver) = replica.driver().borrow().as_ref() {
            let serves = matches!(Role::of(Some(driver), replica.log()), Role::Leader(_));
            self.leaderless += usize::from(driver.leader().is_none() || blocks_partition(replica));
            self.leads += usize::from(driver.is_leader());
            self.available += usize::from(serves && driver.members().has_lease());
        }
        self.add_replication(replica);
    }

    fn add_replication<B: IoBackend>(&mut self, replica: &dyn RaftReplica<B>) {
        self.diverged += usize::from(replica.log().has_diverged.get());
        let driver = replica.driver().borrow();
        let Some(driver) = driver.as_ref().filter(|driver| driver.is_leader()) else { return };
        for id in followers(driver) {
            let matched = driver.matched(id).map_or(0, |matched| matched.0);
            let lag_entries = driver.commit().0.saturating_sub(matched);
            // A replica that installed a snapshot has every entry, but is still missing the older records.
            let is_out = !driver.members().caught_up().any(|member| member == id);
            if let Some((node, _)) = replica.location_of(id).filter(|_| lag_entries > 0 || is_out) {
                let behind = self.behind.entry(node).or_default();
                behind.replicas += 1;
                behind.out_of_sync += usize::from(is_out);
                behind.entries_max = behind.entries_max.max(lag_entries);
            }
        }
    }
}

fn followers(leader: &Driver) -> impl Iterator<Item = ReplicaId> {
    leader.conf().members().filter(|id| *id != leader.id())
}
