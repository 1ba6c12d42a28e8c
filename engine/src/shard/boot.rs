//! Shard startup: recovers the log and the state machines from the directory, creates what is new, and starts
//! the first elections.

use super::apply_metadata::initial_point;
use super::clock::RaftClock;
use super::disk_health::DiskHealth;
use super::liveness::PeerLiveness;
use super::roles::Roles;
use super::{Shard, ShardHandle, UNFLUSHED_BYTES_MAX};
use crate::compaction::CompactionOrder;
use crate::controller::Controller;
use crate::drive_monitor::DriveMonitor;
use crate::group_coordinator::GroupCoordinator;
use crate::jobs::Jobs;
use crate::leadership::LeadershipUpdates;
use crate::metadata::{DriveState, Metadata, MetadataView, state_replica};
use crate::metrics::ConnectionMetrics;
use crate::offsets::Offsets;
use crate::partition::{
    EarlyAcks, Partition, PartitionCommand, PartitionState, ProducerBudget, WatcherPacer,
};
use crate::state_machine::ReplicatedStateMachine;
use crate::state_machine::StateMachine;
use crate::table::RaftGroupTable;
use bytes::BytesMut;
use flumen_io::IoBackend;
use flumen_io::local::Notify;
use flumen_log::journal::ScanReport;
use flumen_log::recovery::{self, OrphanFrames, RecoveredRaftGroup, Replay};
use flumen_log::segment::SegmentCorruption;
use flumen_log::{RaftGroupLog, RaftGroupState, ShardLogSpec};
use flumen_model::node::topic::TopicSettings;
use flumen_model::{Code, Error, NodeId, Offset, PartitionNumber, RaftGroupId, Result, TopicId};
use flumen_replication::{Entry, ReplicaId, SnapshotPoint};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use std::time::Duration;

/// The configuration of a shard.
#[derive(Clone, Debug)]
pub struct ShardConfig {
    /// The node that it belongs to; [`NodeId::FIRST`] for a standalone node.
    pub node: NodeId,
    /// The initial members of the internal Raft groups; a standalone node lists only itself. Empty if this
    /// node joined later and gets a snapshot from the others.
    pub members: Vec<NodeId>,
    /// The log's location and limits.
    pub log: ShardLogSpec,
    /// The state of its drive, as the node has recorded it.
    pub drive: DriveState,
    /// The default topic settings.
    pub topic_defaults: TopicSettings,
    /// Seeds the election jitter.
    pub seed: u64,
}

/// The largest batch that a journal with files of this size accepts.
pub fn batch_bytes_max(journal_file_bytes: u64) -> usize {
    recovery::append_bytes_max(journal_file_bytes) - UNFLUSHED_BYTES_MAX - 64 * 1024
}

/// The state machines that recovery rebuilds.
pub(crate) struct StateMachines {
    pub(crate) metadata: Metadata,
    pub(crate) offsets: Offsets,
    pub(crate) partitions: BTreeMap<RaftGroupId, PartitionState>,
    producers_max: usize,
}

impl StateMachines {
    /// Empty state machines.
    pub(crate) fn new(limits: &flumen_model::node::limits::Limits) -> StateMachines {
        StateMachines {
            metadata: Metadata::new(),
            offsets: Offsets::new(),
            partitions: BTreeMap::new(),
            producers_max: limits.producers_per_partition_max,
        }
    }
}

impl Replay for StateMachines {
    fn restore(&mut self, raft_group: RaftGroupId, state: &RaftGroupState) -> Result<()> {
        match raft_group {
            RaftGroupId::METADATA if !state.machine.is_empty() => {
                self.metadata = Metadata::restore(&state.machine)?
            }
            RaftGroupId::OFFSETS if !state.machine.is_empty() => {
                self.offsets = Offsets::restore(&state.machine)?
            }
            _ if raft_group.is_state() => {}
            _ => {
                self.partitions
                    .insert(raft_group, PartitionState::restore(&state.machine, self.producers_max)?);
            }
        }
        Ok(())
    }

    fn apply(&mut self, raft_group: RaftGroupId, entry: &Entry) -> Result<Option<Offset>> {
        match (raft_group, entry.is_for_state_machine()) {
            (RaftGroupId::METADATA, true) => {
                drop(StateMachine::apply(&mut self.metadata, entry.index.0, &entry.data)?);
            }
            (RaftGroupId::OFFSETS, true) => {
                drop(StateMachine::apply(&mut self.offsets, entry.index.0, &entry.data)?);
            }
            _ => {
                let command = PartitionCommand::of(raft_group, entry)?;
                if let Some(state) = self.partitions.get_mut(&raft_group) {
                    state.replay(entry, command.as_ref())?;
                }
                return Ok(command.and_then(|command| command.log_start()));
            }
        }
        Ok(None)
    }

    fn log_start(&self, raft_group: RaftGroupId, entry: &Entry) -> Option<Offset> {
        // An error surfaces when the entry is applied.
        PartitionCommand::of(raft_group, entry).ok()??.log_start()
    }
}

/// The contents of a shard's directory, read without writing, for `flumen check`.
pub struct Inspected<B: IoBackend> {
    /// The metadata, if this is shard 0.
    pub view: MetadataView,
    /// Every Raft group, with its segments.
    pub raft_groups: Vec<Rc<RaftGroupLog<B>>>,
    /// Per Raft group, the first batch that the journal refers to but that is missing.
    pub unread: BTreeMap<RaftGroupId, SegmentCorruption>,
    /// The newest compaction order of each partition that has one.
    pub orders: BTreeMap<RaftGroupId, CompactionOrder>,
    /// The result of the journal scan.
    pub report: ScanReport,
    /// What the journal shows of Raft groups that could not be restored.
    pub traces: OrphanFrames,
}

/// Reads a shard's directory without changing it.
///
/// # Errors
/// The shard as a whole is unreadable.
pub async fn inspect<B: IoBackend>(backend: &B, spec: ShardLogSpec) -> Result<Inspected<B>> {
    let mut machines = StateMachines::new(&spec.limits);
    let found = recovery::inspect(backend, spec, &mut machines).await?;
    let recovery::Inspected { raft_groups, unread, orphans: traces, report } = found;
    let orders = machines.partitions.iter();
    let orders = orders.filter_map(|(id, state)| Some((*id, state.orders.as_ref()?.latest()))).collect();
    Ok(Inspected { view: machines.metadata.view(), raft_groups, unread, orders, report, traces })
}

impl<B: IoBackend> Shard<B> {
    /// Recovers the shard from its directory. Its Raft groups are campaigning when this returns; the caller
    /// then starts the shard's tasks and feeds it the metadata.
    ///
    /// # Errors
    /// The shard as a whole is unreadable. Corrupt partitions are not an error: they open read-only.
    pub async fn open(backend: B, config: ShardConfig) -> Result<(Rc<Shard<B>>, ScanReport)> {
        let limits = config.log.limits.clone();
        let batch_bytes_max = batch_bytes_max(config.log.journal_file_bytes);
        let id = config.log.shard;
        let joined_later = config.members.is_empty();
        let own = state_replica(config.node, joined_later.then_some(config.log.directory_id));
        let mut machines = StateMachines::new(&limits);
        let recovered = match config.drive.has_failed {
            true => recovery::offline(&backend, config.log),
            false => recovery::recover(&backend, config.log, &mut machines).await?,
        };
        if config.members != [config.node] || recovered.log.is_member() {
            // A follower must accept whatever its leader accepted.
            recovered.log.journal().allow_large_appends();
        }
        let handle =
            ShardHandle::new(&backend, (config.node, id), &limits, &config.topic_defaults, &recovered.log);
        let shard = Shard {
            clock: RaftClock::new(backend.now()),
            producer_budget: Rc::new(ProducerBudget::new(&limits)),
            settings: super::settings::LiveSettings::new(&limits),
            drive: DriveMonitor::new(Duration::from_millis(limits.slow_drive_ms_min)),
            activity: super::activity::ActivityState::new(backend.now(), backend.wall_ms()),
            stalls: super::stalls::recorder(backend.clone(), &recovered.log, &limits),
            backend,
            node: config.node,
            id,
            limits,
            topic_defaults: config.topic_defaults,
            log: recovered.log,
            orphan_frames: recovered.orphans,
            missing_batches: RefCell::new(recovered.unread),
            has_view: Cell::new(false),
            unknown_partitions: RefCell::default(),
            drive_state: config.drive,
            seed: config.seed,
            partitions: RefCell::new(RaftGroupTable::default()),
            roles: None,
            view: RefCell::new(MetadataView::default()),
            metadata_inbox: RefCell::default(),
            led_elsewhere: RefCell::default(),
            peers: RefCell::default(),
            leadership_updates: LeadershipUpdates::default(),
            reconfigurations: RefCell::default(),
            copy_checks: Default::default(),
            warnings: Default::default(),
            heartbeats: Cell::new(0),
            liveness: PeerLiveness::default(),
            dirty: RefCell::default(),
            committed: RefCell::default(),
            early_acks: EarlyAcks::new(),
            watcher_pacer: WatcherPacer::new(),
            slab: RefCell::new(BytesMut::new()),
            unflushed_bytes: Cell::new(0),
            retiring: RefCell::default(),
            discarded: RefCell::default(),
            purging: RefCell::default(),
            progress: Notify::new(),
            closing: Cell::new(false),
            ended: Cell::new(false),
            metrics: ConnectionMetrics::default(),
            events: handle.events.clone(),
            time: handle.time.clone(),
            jobs: Jobs::new(&handle),
            disk_health: DiskHealth::default(),
            batch_bytes_max,
        };
        let shard = shard.adopt_all(recovered.raft_groups, machines, own, &config.members)?;
        handle.owner.get_or_init(|| Rc::downgrade(&shard));
        shard.resume();
        Ok((shard, recovered.report))
    }

    /// Adds the recovered partitions and, on shard 0, the roles with their internal Raft groups.
    fn adopt_all(
        mut self,
        recovered: Vec<RecoveredRaftGroup<B>>,
        mut machines: StateMachines,
        own: ReplicaId,
        members: &[NodeId],
    ) -> Result<Rc<Shard<B>>> {
        let is_shard_zero = self.id.0 == 0;
        let mut internal_raft_groups = BTreeMap::new();
        for raft_group in recovered {
            if raft_group.log.raft_group().is_state() {
                internal_raft_groups.insert(raft_group.log.raft_group(), raft_group);
            } else {
                self.adopt(raft_group, &mut machines);
            }
        }

        // Without this check, the node would create empty metadata as if its directory were new.
        if is_shard_zero
            && !internal_raft_groups.contains_key(&RaftGroupId::METADATA)
            && self.orphan_frames.lost(RaftGroupId::METADATA, own, true).is_some()
        {
            return Err(Error::new(
                Code::Corrupt,
                "the node's metadata is lost, and nothing else lists its topics; restore the \
                 directory from a backup (docs/recovery.md)",
            ));
        }

        Ok(Rc::new_cyclic(|weak| {
            if is_shard_zero {
                self.roles =
                    Some(Box::new(self.create_roles(weak, internal_raft_groups, machines, own, members)));
            }
            self
        }))
    }

    /// Adds a recovered partition. Its settings arrive with the first view.
    fn adopt(&self, raft_group: RecoveredRaftGroup<B>, machines: &mut StateMachines) {
        let id = raft_group.log.raft_group();
        let machine = machines.partitions.remove(&id);
        let machine = machine.unwrap_or_else(|| PartitionState::new(self.limits.producers_per_partition_max));
        let replica = raft_group.log.state().replica;
        let entries =
            raft_group.restored.as_ref().map(|restored| restored.entries.clone()).unwrap_or_default();
        let driver = raft_group.restored.map(|restored| self.new_driver(id, replica, restored));
        let partition =
            Partition::new(self, raft_group.log, driver, machine, Rc::new(TopicSettings::default()));
        partition.track_producers(&entries);
        self.partitions.borrow_mut().insert(id, Rc::new(partition));
    }

    /// Creates the roles of shard 0, from their recovered Raft groups or with new ones.
    fn create_roles(
        &self,
        shard: &Weak<Shard<B>>,
        mut found: BTreeMap<RaftGroupId, RecoveredRaftGroup<B>>,
        machines: StateMachines,
        own: ReplicaId,
        members: &[NodeId],
    ) -> Roles<B> {
        // A node that joined later starts without a configuration, and gets it with the leader's snapshot.
        let point = match members {
            [] => SnapshotPoint::default(),
            _ => initial_point(members.iter().map(|node| state_replica(*node, None)), 0),
        };

        let mut parts = |id: RaftGroupId| match found.remove(&id) {
            Some(raft_group) => {
                let replica = raft_group.log.state().replica;
                let driver = raft_group.restored.map(|restored| self.new_driver(id, replica, restored));
                (raft_group.log, driver)
            }
            // A replica whose state is lost may have voted. It gets no driver, so that it never votes again.
            None if let Some(lost) = self.orphan_frames.lost(id, own, true) => {
                let topic = TopicId::INTERNAL;
                let number = PartitionNumber(id.0 as u32);
                (self.log.create_lost_raft_group(id, topic, number, own, point.clone(), lost), None)
            }
            None => {
                let number = PartitionNumber(id.0 as u32);
                let (log, driver) =
                    self.create_raft_replica(id, TopicId::INTERNAL, number, own, point.clone());
                (log, Some(driver))
            }
        };

        let (log, driver) = parts(RaftGroupId::METADATA);
        let metadata = ReplicatedStateMachine::new(log, driver, machines.metadata);
        let (log, driver) = parts(RaftGroupId::OFFSETS);
        let offsets = ReplicatedStateMachine::new(log, driver, machines.offsets);
        Roles {
            controller: Controller::new(shard.clone(), metadata, self.node),
            group_coordinator: GroupCoordinator::new(shard.clone(), offsets, &self.limits),
        }
    }

    /// Applies the entries that are already known to be committed, and passes the first Readys to the
    /// journal.
    fn resume(&self) {
        self.partitions().iter().for_each(|partition| self.advance(&**partition, None));
        self.internal_replicas().for_each(|replica| self.advance(replica, None));
        self.flush();
    }
}
