//! Admin operations on the controller. Each is committed to the metadata; the reassignment manager then
//! carries it out.

use crate::reassignment_log::Initiator;
use crate::reassignment_manager::PARTITIONS_PER_COMMAND;
use crate::{ControllerService, drive_reports};
use flumen_engine::metadata::{
    Assignment, Command, LeaderPolicy, Metadata, MetadataView, Node, NodeState, Partition, ReplicationFactor,
    ShardAddress, Topic, TopologyChange,
};
use flumen_engine::{Level, PartitionName};
use flumen_io::IoBackend;
use flumen_model::cluster::{AdminOperation, ReassignmentProgress, Target};
use flumen_model::node::limits::{FAILOVER_REPLICAS, REPLICAS_MAX};
use flumen_model::node::topic::DEAD_LETTER_PREFIX;
use flumen_model::{Code, Error, NodeId, RaftGroupId, Result, ShardId};
use flumen_rpc::Reassign;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

/// How often the handler checks whether the reassignment manager has seen an operation.
const PROGRESS_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The number of such checks before it times out.
const PROGRESS_POLLS_MAX: usize = 500;

impl<B: IoBackend> ControllerService<B> {
    /// Handles [`AdminOperation`].
    pub async fn admin_operation(self: Rc<Self>, operation: AdminOperation) -> Result<ReassignmentProgress> {
        let view = self.latest_metadata()?;
        if !view.is_cluster() {
            let remedy = match operation {
                AdminOperation::Finalize => "stop it, and run `flumen finalize` on its directory",
                _ => "start it with --peer, and the other nodes with --join",
            };
            return Err(invalid(format!("this node is not part of a cluster; {remedy}")));
        }
        log_operation(&view, &operation);
        match operation {
            AdminOperation::Finalize => self.finalize(Level::NEWEST.features()).await?,
            AdminOperation::Move(raft_group, to) => self
                .clone()
                .reassign(Reassign(vec![(raft_group, to)]))
                .await?
                .into_iter()
                .collect::<Result<()>>()?,
            operation => {
                for command in self.commands(&view, operation)? {
                    self.change_topology(&command).await?;
                }
            }
        }
        self.progress().await
    }

    /// Raises the release level to that of `features`.
    pub(crate) async fn finalize(&self, features: u64) -> Result<()> {
        let view = self.latest_metadata()?;
        // A node counts as online for seconds after it has stopped, perhaps to return to its earlier release. Only
        // a response shows that it still runs the release of its last connection.
        let is_raised = Level::of(features) > view.level();
        let nodes = view.nodes().iter().filter(|node| is_raised && !node.offline);
        let reports = drive_reports::collect(&*self.router()?, nodes.map(|node| (node.id, ShardId(0)))).await;
        let running = Vec::from_iter(reports.into_keys().map(|(node, _)| node));
        self.controller()?.finalize(features, &running).await
    }

    /// Commits a command that changes the nodes or the placement.
    pub(crate) async fn change_topology(&self, command: &Command) -> Result<()> {
        let _uncommitted = self.uncommitted_changes.clone();
        self.controller()?.commit(command).await.map(drop)
    }

    fn latest_metadata(&self) -> Result<MetadataView> {
        self.controller()?.metadata.read(Metadata::view)
    }

    fn commands(&self, view: &MetadataView, operation: AdminOperation) -> Result<Vec<Command>> {
        let set = |node, state| Command::SetNodeState { node, state };
        let state = |node| view.node(node).map(|node| node.state);
        Ok(match operation {
            AdminOperation::Look | AdminOperation::Finalize | AdminOperation::Move(..) => Vec::new(),
            AdminOperation::Balance if view.balance_ticket().is_some() => Vec::new(),
            AdminOperation::Balance => vec![TopologyChange::Balance.into()],
            AdminOperation::StopBalance => view
                .balance_ticket()
                .map(|ticket| TopologyChange::EndBalance(ticket).into())
                .into_iter()
                .collect(),
            AdminOperation::Drain(node) => vec![set(node, NodeState::Draining)],
            AdminOperation::Undrain(node) if self.shard.live().limits.auto_balance => {
                vec![set(node, NodeState::Active), TopologyChange::Balance.into()]
            }
            AdminOperation::Undrain(node) => vec![set(node, NodeState::Active)],
            AdminOperation::Remove(node, _)
                if view.is_removed(node)
                    || matches!(state(node), Some(NodeState::Leaving | NodeState::Lost)) =>
            {
                Vec::new()
            }
            AdminOperation::Remove(node, false)
                if view.node(node).is_some_and(Node::is_eligible)
                    && (2..=FAILOVER_REPLICAS).contains(&view.size()) =>
            {
                return Err(invalid(format!(
                    "removing node {node} would leave acks on a single disk, whose loss would stop the \
                     cluster; add another node first, or pass --shrink"
                )));
            }
            AdminOperation::Remove(node, false)
                if view.node(node).is_some_and(Node::is_eligible)
                    && view.size() == REPLICAS_MAX
                    && (view.voters_wanted() == REPLICAS_MAX
                        || view.topics().any(|one| one.replication.is_above_three())) =>
            {
                return Err(invalid(format!(
                    "removing node {node} would leave too few nodes for five replicas; add another node \
                     first, or pass --shrink"
                )));
            }
            AdminOperation::Remove(node, _) => vec![set(node, NodeState::Leaving)],
            AdminOperation::Replicate(name, replicas) => {
                let topic = self.controller()?.topic(&name)?;
                let factor = ReplicationFactor::new(replicas, view.size())?;
                let own = TopologyChange::SetReplication(topic.id, factor).into();
                [own].into_iter().chain(grow_dead_letters(view, &topic, factor)).collect()
            }
        })
    }

    /// The progress of reassignments, once the reassignment manager has seen everything that is committed
    /// now.
    async fn progress(&self) -> Result<ReassignmentProgress> {
        let view = self.latest_metadata()?;
        let router = self.router()?;
        for _ in 0..PROGRESS_POLLS_MAX {
            let view_now = self.latest_metadata()?;
            if let Some((_, progress)) =
                self.progress.borrow().as_ref().filter(|(seen, _)| *seen >= view.version())
            {
                let policy = LeaderPolicy::of(&view_now);
                let is_not_preferred = |partition: &&Partition| {
                    let first = policy.preferred(partition);
                    let leader = router.leaders().of(partition.raft_group).and_then(|known| known.leader);
                    leader.is_some_and(|leader| leader != first.place())
                        && view_now.node(first.node).is_some_and(|node| !node.offline)
                };
                return Ok(ReassignmentProgress {
                    leaders_astray: view_now.partitions().filter(is_not_preferred).count() as u32,
                    ..progress.clone()
                });
            }
            self.shard.backend().sleep(PROGRESS_POLL_INTERVAL).await;
        }
        Err(Error::new(Code::Timeout, "the controller is still planning the reassignments; retry"))
    }

    /// Handles [`Reassign`].
    pub async fn reassign(self: Rc<Self>, Reassign(request): Reassign) -> Result<Vec<Result<()>>> {
        let mut results = Vec::with_capacity(request.len());
        for chunk in request.chunks(PARTITIONS_PER_COMMAND) {
            let mut assignments = Vec::new();
            self.controller()?.metadata.read(|metadata| {
                let mut placer = ReplicaPlacer {
                    metadata,
                    assigned: BTreeMap::new(),
                    per_shard_max: self.shard.limits().partitions_per_shard_max,
                };
                for (raft_group, to) in chunk {
                    results.push(
                        placer
                            .assign(*raft_group, to)
                            .map(|new| assignments.extend(new.map(|new| (*raft_group, new)))),
                    );
                }
            })?;
            if !assignments.is_empty() {
                let before = self.controller()?.view();
                let raft_groups: Vec<_> = assignments.iter().map(|(raft_group, _)| *raft_group).collect();
                self.change_topology(&TopologyChange::Assign(assignments).into()).await?;
                let after = self.controller()?.view();
                let mut grown = BTreeMap::new();
                for id in raft_groups {
                    self.reassignment_log.borrow_mut().assigned((&before, &after), id, Initiator::Operator);
                    if let Some(((old, _), (new, _))) = before.partition(id).zip(after.partition(id))
                        && old.replication != new.replication
                    {
                        grown.insert(new.id, grow_dead_letters(&after, new, new.replication));
                    }
                }
                for command in grown.into_values().flatten() {
                    self.change_topology(&command).await?;
                }
            }
        }
        Ok(results)
    }
}

/// The command that gives a queue's dead-letter topic as many replicas. A rejected job blocks its key until
/// its dead letter is written.
fn grow_dead_letters(view: &MetadataView, queue: &Topic, factor: ReplicationFactor) -> Option<Command> {
    let letters =
        view.topic(&format!("{DEAD_LETTER_PREFIX}{}", queue.name)).filter(|_| queue.settings.is_queue())?;
    let has_fewer = letters.replication.replicas(view.size()) < factor.replicas(view.size());
    has_fewer.then(|| TopologyChange::SetReplication(letters.id, factor).into())
}

/// Chooses shards for replicas of which the request names only the node.
struct ReplicaPlacer<'a> {
    metadata: &'a Metadata,
    assigned: BTreeMap<ShardAddress, u32>,
    per_shard_max: usize,
}

impl ReplicaPlacer<'_> {
    /// Returns `None` if the partition already has the requested assignment.
    fn assign(&mut self, raft_group: RaftGroupId, to: &[Target]) -> Result<Option<Assignment>> {
        let view = self.metadata.view();
        let (_, partition) = view
            .partition(raft_group)
            .ok_or_else(|| Error::new(Code::UnknownTopic, "the topic was deleted"))?;
        let assignment = match (to, &partition.reassignment) {
            ([], None) => return Ok(None),
            ([], Some(current)) => {
                Assignment { places: current.original.clone(), is_single: Some(current.was_single) }
            }
            ([_, _], _) if view.size() >= FAILOVER_REPLICAS => {
                return Err(Error::new(
                    Code::InvalidReplication,
                    "a partition with two voters becomes unavailable when either fails; name one node, \
                     or three",
                ));
            }
            ([_, _, _, _], _) if view.size() >= REPLICAS_MAX => {
                return Err(Error::new(
                    Code::InvalidReplication,
                    "four replicas survive no more failures than three; name three nodes, or five",
                ));
            }
            ([(first, _), (second, _)], _)
                if view.node(*second).is_some_and(|node| node.votes) && first != second =>
            {
                return Err(Error::new(
                    Code::InvalidReplication,
                    format!("with two nodes the voter must be the leader; name node {second} first"),
                ));
            }
            _ => {
                let places =
                    to.iter().map(|target| self.place(&view, partition, *target)).collect::<Result<_>>()?;
                Assignment { places, is_single: (view.size() > 1).then_some(to.len() == 1) }
            }
        };
        view.check_places(partition, &assignment.places)?;
        Ok(Some(assignment)
            .filter(|new| new.places != partition.places() || new.is_single == Some(!partition.is_single)))
    }

    fn place(
        &mut self,
        view: &MetadataView,
        partition: &Partition,
        (node, shard): Target,
    ) -> Result<ShardAddress> {
        let held = |shard: &ShardId| {
            self.metadata.held_by(node, *shard) + self.assigned.get(&(node, *shard)).copied().unwrap_or(0)
        };
        let emptiest = || {
            (0..view.node(node)?.shards)
                .map(ShardId)
                .min_by_key(|shard| (view.is_low_on_space((node, *shard)), held(shard)))
        };
        let shard =
            shard.or(partition.on(node).map(|replica| replica.shard)).or_else(emptiest).unwrap_or_default();
        if partition.at((node, shard)).is_none() {
            if held(&shard) as usize >= self.per_shard_max {
                return Err(full(node, self.per_shard_max));
            }
            *self.assigned.entry((node, shard)).or_default() += 1;
        }
        Ok((node, shard))
    }
}

fn log_operation(view: &MetadataView, operation: &AdminOperation) {
    let name = match operation {
        AdminOperation::Look => return,
        AdminOperation::Move(raft_group, _) => PartitionName::find(view, *raft_group),
        _ => None,
    };
    let (topic, partition) = name.as_ref().map(|name| (name.topic(), name.partition())).unzip();
    tracing::info!(?operation, topic, partition, "admin operation requested");
}

fn full(node: NodeId, limit: usize) -> Error {
    Error::new(
        Code::LimitReached,
        format!(
            "node {node} has reached the limit of {limit} partitions on that shard; choose another \
             node or shard"
        ),
    )
}

fn invalid(message: String) -> Error {
    Error::new(Code::InvalidRequest, message)
}
