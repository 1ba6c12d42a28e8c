//! From a directory to a shard that leads its groups: format what is new, recover what is there, campaign.

use super::apply_metadata::initial_point;
use super::disk_health::DiskHealth;
use super::liveness::PeerLiveness;
use super::retention::RetentionState;
use super::share_maintenance::ShareMaintenance;
use super::snapshot::CatchUpState;
use super::{Shard, UNFLUSHED_BYTES_MAX};
use crate::controller::Controller;
use crate::leadership::LeadershipUpdates;
use crate::metadata::{Metadata, MetadataView, state_replica};
use crate::metrics::ConnectionMetrics;
use crate::offsets::Offsets;
use crate::partition::{Partition, PartitionState, log_start_of, sequence_of};
use crate::state_machine::ReplicatedStateMachine;
use crate::table::RaftGroupTable;
use bytes::BytesMut;
use flumen_io::IoBackend;
use flumen_io::local::Notify;
use flumen_log::journal::ScanReport;
use flumen_log::recovery::{self, OrphanFrames, RecoveredRaftGroup, Replay};
use flumen_log::segment::SegmentCorruption;
use flumen_log::{RaftGroupLog, RaftGroupState, ShardLogSpec};
use flumen_model::batch::BatchView;
use flumen_model::node::topic::TopicSettings;
use flumen_model::{Code, Error, NodeId, Offset, PartitionNumber, RaftGroupId, Result, TopicId};
use flumen_replication::{Entry, EntryKind, ReplicaId, SnapshotPoint};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

/// What a shard is opened with.
#[derive(Clone, Debug)]
pub struct ShardConfig {
    /// The node that it belongs to; [`NodeId::FIRST`] of one that is alone.
    pub node: NodeId,
    /// The nodes that began the state groups; one that is alone has them for itself. None when this one came later, and takes
    /// them over from others.
    pub members: Vec<NodeId>,
    /// Where it lies and how large it may grow.
    pub log: ShardLogSpec,
    /// What holds for topics that do not say otherwise.
    pub topic_defaults: TopicSettings,
    /// Seeds the election jitter.
    pub seed: u64,
}

/// The largest batch that a journal with files of this size takes.
pub fn batch_bytes_max(journal_file_bytes: u64) -> usize {
    recovery::append_bytes_max(journal_file_bytes) - UNFLUSHED_BYTES_MAX - 64 * 1024
}

/// The state machines as they are rebuilt.
pub(crate) struct StateMachines {
    pub(crate) metadata: Metadata,
    pub(crate) offsets: Offsets,
    pub(crate) partitions: BTreeMap<RaftGroupId, PartitionState>,
    producers_max: usize,
}

impl StateMachines {
    /// Empty machines.
    pub(crate) fn new(limits: &flumen_model::node::limits::Limits) -> StateMachines {
        StateMachines {
            metadata: Metadata::new(),
            offsets: Offsets::new(),
            partitions: BTreeMap::new(),
            producers_max: limits.producers_per_partition_max,
        }
    }
}

/// An ordinary refusal was its proposer's; a command that this build does not know would make this replica differ
/// from the others, so it must not go on.
fn reject_unsupported<T>(applied: Result<T>) -> Result<()> {
    match applied {
        Err(error) if error.code == Code::Unsupported => Err(error),
        _ => Ok(()),
    }
}

impl Replay for StateMachines {
    fn restore(&mut self, raft_group: RaftGroupId, state: &RaftGroupState) -> Result<()> {
        match raft_group {
            RaftGroupId::METADATA if !state.machine.is_empty() => {
                self.metadata = Metadata::restore(&state.machine)?
            }
            RaftGroupId::POSITIONS if !state.machine.is_empty() => {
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
        match (raft_group, entry.kind) {
            (RaftGroupId::METADATA, EntryKind::Command) => {
                reject_unsupported(self.metadata.apply(entry.index.0, &entry.data))?;
            }
            (RaftGroupId::POSITIONS, EntryKind::Command) => {
                reject_unsupported(self.offsets.apply(entry.index.0, &entry.data))?;
            }
            (_, EntryKind::Batch) => {
                let view = BatchView::parse(&entry.data)?;
                if let (Some(sequence), Some(machine)) =
                    (sequence_of(&view), self.partitions.get_mut(&raft_group))
                {
                    machine.producers.replay(&sequence, view.base_offset(), view.max_timestamp());
                }
            }
            _ => {
                self.partitions.get_mut(&raft_group).map_or(Ok(()), |machine| machine.apply(entry))?;
                return Ok(self.log_start(raft_group, entry));
            }
        }
        Ok(None)
    }

    fn log_start(&self, raft_group: RaftGroupId, entry: &Entry) -> Option<Offset> {
        log_start_of(raft_group, entry)
    }
}

/// What a shard's directory holds, found without writing: for `check`.
pub struct Inspected<B: IoBackend> {
    /// The metadata, when it was shard 0.
    pub view: MetadataView,
    /// Every group, with its segments.
    pub raft_groups: Vec<Rc<RaftGroupLog<B>>>,
    /// The first batch of a group that the journal refers to, and that is not there.
    pub unread: BTreeMap<RaftGroupId, SegmentCorruption>,
    /// What the journal's scan said.
    pub report: ScanReport,
    /// What the journal shows of groups that are not among them.
    pub traces: OrphanFrames,
}

/// Looks at a shard's directory without changing it.
///
/// # Errors
/// What makes the whole shard unreadable.
pub async fn inspect<B: IoBackend>(backend: &B, spec: ShardLogSpec) -> Result<Inspected<B>> {
    let mut machines = StateMachines::new(&spec.limits);
    let found = recovery::inspect(backend, spec, &mut machines).await?;
    let recovery::Inspected { raft_groups, unread, orphans: traces, report } = found;
    Ok(Inspected { view: machines.metadata.view(), raft_groups, unread, report, traces })
}

impl<B: IoBackend> Shard<B> {
    /// Recovers the shard in its directory. Its groups are campaigning when this returns; the caller then runs
    /// the shard's tasks and lets it follow the metadata.
    ///
    /// # Errors
    /// What makes the whole shard unreadable. Damage in groups is none: they come back read-only.
    pub async fn open(backend: B, config: ShardConfig) -> Result<(Rc<Shard<B>>, ScanReport)> {
        let limits = config.log.limits.clone();
        let batch_bytes_max = batch_bytes_max(config.log.journal_file_bytes);
        let id = config.log.shard;
        let joined_later = config.members.is_empty();
        let own = state_replica(config.node, joined_later.then_some(config.log.directory_id));
        let mut machines = StateMachines::new(&limits);
        let recovered = recovery::recover(&backend, config.log, &mut machines).await?;
        let is_shard_zero = id.0 == 0;
        if config.members != [config.node] || recovered.log.is_member() {
            // A follower takes what its leader has taken. Versions that know no such batches refuse the directory anyway.
            recovered.log.journal().allow_large_appends();
        }
        let mut shard = Shard {
            backend,
            node: config.node,
            id,
            limits,
            topic_defaults: config.topic_defaults,
            log: recovered.log,
            traces: recovered.orphans,
            missing_batches: RefCell::new(recovered.unread),
            has_view: Cell::new(false),
            unknown_partitions: RefCell::default(),
            seed: config.seed,
            partitions: RefCell::new(RaftGroupTable::default()),
            controller: None,
            view: RefCell::new(MetadataView::default()),
            metadata_inbox: RefCell::default(),
            peers: RefCell::default(),
            catch_up: CatchUpState::default(),
            leadership_updates: LeadershipUpdates::default(),
            timers: RefCell::default(),
            ticking: RefCell::default(),
            reconfigurations: RefCell::default(),
            awake_at: Cell::new(None),
            timers_changed: Notify::new(),
            quiesced: RefCell::default(),
            heartbeats: Cell::new(0),
            liveness: PeerLiveness::default(),
            dirty: RefCell::default(),
            committed: RefCell::default(),
            slab: RefCell::new(BytesMut::new()),
            unflushed_bytes: Cell::new(0),
            retiring: RefCell::default(),
            discarded: RefCell::default(),
            purging: RefCell::default(),
            progress: Notify::new(),
            closing: Cell::new(false),
            ended: Cell::new(false),
            metrics: ConnectionMetrics::default(),
            share_maintenance: ShareMaintenance::default(),
            retention: RetentionState::default(),
            disk_health: DiskHealth::default(),
            batch_bytes_max,
        };
        let mut internal_raft_groups = BTreeMap::new();
        for raft_group in recovered.raft_groups {
            if raft_group.log.raft_group().is_state() {
                internal_raft_groups.insert(raft_group.log.raft_group(), raft_group);
            } else {
                shard.adopt(raft_group, &mut machines);
            }
        }
        if is_shard_zero {
            if !internal_raft_groups.contains_key(&RaftGroupId::METADATA)
                && shard.traces.lost(RaftGroupId::METADATA, own, true).is_some()
            {
                return Err(Error::new(
                    Code::Corrupt,
                    "the state of the node's own metadata is lost, and nothing else says which topics there are: \
                     restore the directory from a copy (docs/operate.md)",
                ));
            }
            shard.controller = Some(shard.control_of(internal_raft_groups, machines, own, &config.members));
        }
        let shard = Rc::new(shard);
        shard.resume();
        Ok((shard, recovered.report))
    }

    /// A recovered partition. Its settings come with the first view.
    fn adopt(&self, raft_group: RecoveredRaftGroup<B>, machines: &mut StateMachines) {
        let id = raft_group.log.raft_group();
        let machine = machines.partitions.remove(&id);
        let machine = machine.unwrap_or_else(|| PartitionState::new(self.limits.producers_per_partition_max));
        let replica = raft_group.log.state().replica;
        let entries =
            raft_group.restored.as_ref().map(|restored| restored.entries.clone()).unwrap_or_default();
        let driver = raft_group.restored.map(|restored| self.new_driver(id, replica, restored));
        let partition = Partition::new(raft_group.log, driver, machine, Rc::new(TopicSettings::default()));
        partition.track_producers(&entries);
        self.partitions.borrow_mut().insert(id, Rc::new(partition));
    }

    fn control_of(
        &self,
        mut found: BTreeMap<RaftGroupId, RecoveredRaftGroup<B>>,
        machines: StateMachines,
        own: ReplicaId,
        members: &[NodeId],
    ) -> Controller<B> {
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
            None if let Some(lost) = self.traces.lost(id, own, true) => {
                let (topic, number) = (TopicId::INTERNAL, PartitionNumber(id.0 as u32));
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
        let (log, driver) = parts(RaftGroupId::POSITIONS);
        Controller::new(
            metadata,
            ReplicatedStateMachine::new(log, driver, machines.offsets),
            self.node,
            &self.limits,
        )
    }

    /// Applies what the drivers know to be committed already, and hands their first Readys to the journal.
    fn resume(&self) {
        self.partitions().iter().for_each(|partition| self.advance(&**partition, None));
        if let Some(controller) = &self.controller {
            self.advance(&controller.metadata, None);
            self.advance(&controller.offsets, None);
        }
        self.flush();
    }
}
