//! From a directory to a shard that leads its groups: format what is new, recover what is there, campaign.

use super::follow::birth_point;
use super::install::Copies;
use super::retention::RetentionState;
use super::room::Room;
use super::sharing::Tended;
use super::watch::Watch;
use super::{Shard, UNFLUSHED_BYTES_MAX};
use crate::control::Control;
use crate::figures::Figures;
use crate::leadership::News;
use crate::metadata::{Metadata, MetadataView, state_replica};
use crate::partition::{Machine, Partition, log_start_of, sequence_of};
use crate::positions::Positions;
use crate::state_group::StateGroup;
use crate::table::GroupTable;
use bytes::BytesMut;
use flumen_io::IoBackend;
use flumen_io::local::Notify;
use flumen_log::journal::ScanReport;
use flumen_log::recovery::{self, RecoveredGroup, Replay, Traces};
use flumen_log::segment::SegmentDamage;
use flumen_log::{GroupLog, GroupState, ShardLogSpec};
use flumen_model::batch::BatchView;
use flumen_model::node::topic::TopicSettings;
use flumen_model::{Code, Error, GroupId, NodeId, Offset, PartitionNumber, Result, TopicId};
use flumen_replication::{Entry, EntryKind, Point, ReplicaId};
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
pub(crate) struct Machines {
    pub(crate) metadata: Metadata,
    pub(crate) positions: Positions,
    pub(crate) partitions: BTreeMap<GroupId, Machine>,
    producers_max: usize,
}

impl Machines {
    /// Empty machines.
    pub(crate) fn new(limits: &flumen_model::node::limits::Limits) -> Machines {
        Machines {
            metadata: Metadata::new(),
            positions: Positions::new(),
            partitions: BTreeMap::new(),
            producers_max: limits.producers_per_partition_max,
        }
    }
}

/// An ordinary refusal was its proposer's; a command that this build does not know would make this replica differ
/// from the others, so it must not go on.
fn refuse_unknown<T>(applied: Result<T>) -> Result<()> {
    match applied {
        Err(error) if error.code == Code::Unsupported => Err(error),
        _ => Ok(()),
    }
}

impl Replay for Machines {
    fn restore(&mut self, group: GroupId, state: &GroupState) -> Result<()> {
        match group {
            GroupId::METADATA if !state.machine.is_empty() => {
                self.metadata = Metadata::restore(&state.machine)?
            }
            GroupId::POSITIONS if !state.machine.is_empty() => {
                self.positions = Positions::restore(&state.machine)?
            }
            _ if group.is_state() => {}
            _ => {
                self.partitions.insert(group, Machine::restore(&state.machine, self.producers_max)?);
            }
        }
        Ok(())
    }

    fn apply(&mut self, group: GroupId, entry: &Entry) -> Result<Option<Offset>> {
        match (group, entry.kind) {
            (GroupId::METADATA, EntryKind::Command) => {
                refuse_unknown(self.metadata.apply(entry.index.0, &entry.data))?;
            }
            (GroupId::POSITIONS, EntryKind::Command) => {
                refuse_unknown(self.positions.apply(entry.index.0, &entry.data))?;
            }
            (_, EntryKind::Batch) => {
                let view = BatchView::parse(&entry.data)?;
                if let (Some(sequence), Some(machine)) = (sequence_of(&view), self.partitions.get_mut(&group))
                {
                    machine.producers.replay(&sequence, view.base_offset(), view.max_timestamp());
                }
            }
            _ => {
                self.partitions.get_mut(&group).map_or(Ok(()), |machine| machine.apply(entry))?;
                return Ok(self.log_start(group, entry));
            }
        }
        Ok(None)
    }

    fn log_start(&self, group: GroupId, entry: &Entry) -> Option<Offset> {
        log_start_of(group, entry)
    }
}

/// What a shard's directory holds, found without writing: for `check`.
pub struct Inspected<B: IoBackend> {
    /// The metadata, when it was shard 0.
    pub view: MetadataView,
    /// Every group, with its segments.
    pub groups: Vec<Rc<GroupLog<B>>>,
    /// The first batch of a group that the journal refers to, and that is not there.
    pub unread: BTreeMap<GroupId, SegmentDamage>,
    /// What the journal's scan said.
    pub report: ScanReport,
    /// What the journal shows of groups that are not among them.
    pub traces: Traces,
}

/// Looks at a shard's directory without changing it.
///
/// # Errors
/// What makes the whole shard unreadable.
pub async fn inspect<B: IoBackend>(backend: &B, spec: ShardLogSpec) -> Result<Inspected<B>> {
    let mut machines = Machines::new(&spec.limits);
    let found = recovery::inspect(backend, spec, &mut machines).await?;
    let recovery::Inspected { groups, unread, traces, report } = found;
    Ok(Inspected { view: machines.metadata.view(), groups, unread, report, traces })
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
        let is_later = config.members.is_empty();
        let own = state_replica(config.node, is_later.then_some(config.log.directory_id));
        let mut machines = Machines::new(&limits);
        let recovered = recovery::recover(&backend, config.log, &mut machines).await?;
        let is_control = id.0 == 0;
        if config.members != [config.node] || recovered.log.is_member() {
            // A follower takes what its leader has taken. Versions that know no such batches refuse the directory anyway.
            recovered.log.journal().take_large();
        }
        let mut shard = Shard {
            backend,
            node: config.node,
            id,
            limits,
            topic_defaults: config.topic_defaults,
            log: recovered.log,
            traces: recovered.traces,
            unread: RefCell::new(recovered.unread),
            has_view: Cell::new(false),
            strangers: RefCell::default(),
            seed: config.seed,
            partitions: RefCell::new(GroupTable::default()),
            control: None,
            view: RefCell::new(MetadataView::default()),
            inbox: RefCell::default(),
            peers: RefCell::default(),
            copies: Copies::default(),
            news: News::default(),
            timed: RefCell::default(),
            clocked: RefCell::default(),
            ways: RefCell::default(),
            awake_at: Cell::new(None),
            timed_more: Notify::new(),
            resting: RefCell::default(),
            heartbeats: Cell::new(0),
            watch: Watch::default(),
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
            figures: Figures::default(),
            tended: Tended::default(),
            retention: RetentionState::default(),
            room: Room::default(),
            batch_bytes_max,
        };
        let mut state_groups = BTreeMap::new();
        for group in recovered.groups {
            if group.log.group().is_state() {
                state_groups.insert(group.log.group(), group);
            } else {
                shard.adopt(group, &mut machines);
            }
        }
        if is_control {
            if !state_groups.contains_key(&GroupId::METADATA)
                && shard.traces.lost(GroupId::METADATA, own, true).is_some()
            {
                return Err(Error::new(
                    Code::Corrupt,
                    "the state of the node's own metadata is lost, and nothing else says which topics there are: \
                     restore the directory from a copy (docs/operate.md)",
                ));
            }
            shard.control = Some(shard.control_of(state_groups, machines, own, &config.members));
        }
        let shard = Rc::new(shard);
        shard.resume();
        Ok((shard, recovered.report))
    }

    /// A recovered partition. Its settings come with the first view.
    fn adopt(&self, group: RecoveredGroup<B>, machines: &mut Machines) {
        let id = group.log.group();
        let machine = machines.partitions.remove(&id);
        let machine = machine.unwrap_or_else(|| Machine::new(self.limits.producers_per_partition_max));
        let replica = group.log.state().replica;
        let entries = group.restored.as_ref().map(|restored| restored.entries.clone()).unwrap_or_default();
        let driver = group.restored.map(|restored| self.drive(id, replica, restored));
        let partition = Partition::new(group.log, driver, machine, Rc::new(TopicSettings::default()));
        partition.note_entries(&entries);
        self.partitions.borrow_mut().insert(id, Rc::new(partition));
    }

    fn control_of(
        &self,
        mut found: BTreeMap<GroupId, RecoveredGroup<B>>,
        machines: Machines,
        own: ReplicaId,
        members: &[NodeId],
    ) -> Control<B> {
        let point = match members {
            [] => Point::default(),
            _ => birth_point(members.iter().map(|node| state_replica(*node, None)), 0),
        };
        let mut parts = |id: GroupId| match found.remove(&id) {
            Some(group) => {
                let replica = group.log.state().replica;
                let driver = group.restored.map(|restored| self.drive(id, replica, restored));
                (group.log, driver)
            }
            None if let Some(lost) = self.traces.lost(id, own, true) => {
                let (topic, number) = (TopicId::INTERNAL, PartitionNumber(id.0 as u32));
                (self.log.create_lost_group(id, topic, number, own, point.clone(), lost), None)
            }
            None => {
                let number = PartitionNumber(id.0 as u32);
                let (log, driver) = self.birth(id, TopicId::INTERNAL, number, own, point.clone());
                (log, Some(driver))
            }
        };
        let (log, driver) = parts(GroupId::METADATA);
        let metadata = StateGroup::new(log, driver, machines.metadata);
        let (log, driver) = parts(GroupId::POSITIONS);
        Control::new(metadata, StateGroup::new(log, driver, machines.positions), self.node, &self.limits)
    }

    /// Applies what the drivers know to be committed already, and hands their first Readys to the journal.
    fn resume(&self) {
        self.partitions().iter().for_each(|partition| self.advance(&**partition, None));
        if let Some(control) = &self.control {
            self.advance(&control.metadata, None);
            self.advance(&control.positions, None);
        }
        self.flush();
    }
}
