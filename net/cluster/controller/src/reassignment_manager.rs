//! The reassignment manager, the controller's reconciliation loop. It plans when nodes join, leave or fail,
//! starts reassignments within the budget, completes those that have caught up, and removes nodes that are
//! empty. All durable state is in the metadata, so a new controller makes its own plan.

mod budget;
mod progress;

use crate::ControllerService;
use crate::balance::{self, Plan, PlanInput, Reassignment, Weight};
use crate::drive_reports::{self, DriveReports};
use crate::reassignment_log::Initiator;
use crate::replica_reports::ReplicaReports;
use budget::Budget;
use flumen_engine::metadata::{
    Assignment, MetadataView, Node, NodeState, Partition, PartitionReassignment, ShardAddress, TopologyChange,
};
use flumen_io::{IoBackend, Mono};
use flumen_model::cluster::{ReassignmentProgress, ReplicaReportScope};
use flumen_model::{NodeId, RaftGroupId, Result, ShardId};
use flumen_rpc::Router;
use progress::{bytes_left, is_complete, obstacles};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::time::Duration;

const RECONCILE_INTERVAL: Duration = Duration::from_millis(250);
/// The maximum number of partitions in one metadata command.
pub(crate) const PARTITIONS_PER_COMMAND: usize = 4096;
/// How long a rebalance waits for leaderless partitions, and how often partitions that must be reassigned are
/// checked for a leader.
const LEADERLESS_TIMEOUT: Duration = Duration::from_secs(3);

/// The inputs of a plan. When they change, the plan is discarded.
#[derive(Clone, Default, PartialEq)]
struct ClusterShape {
    nodes: Vec<Node>,
    dead: BTreeSet<NodeId>,
    dead_shards: BTreeSet<ShardAddress>,
    balance: Option<u64>,
}

impl ClusterShape {
    /// A node that is temporarily offline or still joining. A rebalance without it would have to be repeated.
    fn awaited(&self) -> Option<&Node> {
        self.nodes.iter().find(|node| {
            (node.offline || node.is_joining())
                && node.state == NodeState::Active
                && !self.dead.contains(&node.id)
        })
    }
}

/// The in-memory state, which lasts as long as this node is the controller.
#[derive(Default)]
struct PlanState {
    offline_since: BTreeMap<NodeId, Mono>,
    failed_since: BTreeMap<ShardAddress, Mono>,
    shape: ClusterShape,
    since: Mono,
    steps: VecDeque<Reassignment>,
    /// The metadata version and the time of the plan.
    planned: Option<(u64, Mono)>,
    /// The plan includes the requested rebalance.
    has_balance: bool,
    /// Partitions that must be reassigned but had no leader at planning time.
    leaderless: usize,
    /// Nodes with a full disk, according to the last replica reports.
    full: BTreeSet<NodeId>,
    /// The drives that the last rebalance could not relieve, while they are full.
    unrelieved: DriveReports,
    /// The metadata version at which there was nothing to do.
    idle_at: Option<u64>,
}

/// Plans and drives reassignments while this node is the controller.
pub struct ReassignmentManager<B: IoBackend> {
    router: Rc<Router<B>>,
    service: Rc<ControllerService<B>>,
    state: PlanState,
}

impl<B: IoBackend> ReassignmentManager<B> {
    /// A manager without a plan. The caller spawns [`ReassignmentManager::run`], on shard 0 of a cluster
    /// node.
    pub fn new(router: Rc<Router<B>>, service: Rc<ControllerService<B>>) -> ReassignmentManager<B> {
        ReassignmentManager { router, service, state: PlanState::default() }
    }

    /// Runs until the node stops, and is active whenever this node leads the metadata Raft group.
    pub async fn run(mut self) {
        let shard = self.service.shard.clone();
        let Some(controller) = shard.controller() else { return };
        while !self.router.is_closed() {
            shard.backend().sleep(RECONCILE_INTERVAL).await;
            let view = controller.view();
            self.service.reassignment_log.borrow_mut().tick(&view, shard.backend().now());
            if !controller.metadata.is_serving() || !view.has_reassignments() {
                self.state = PlanState::default();
                self.service.progress.take();
            } else if let Err(error) = self.reconcile(&view).await {
                tracing::info!(%error, "failed to apply the reassignment plan; planning again");
                self.state.shape = ClusterShape::default();
            }
        }
    }

    async fn commit(&self, change: TopologyChange) -> Result<()> {
        self.service.controller()?.commit(&change.into()).await.map(drop)
    }

    /// Collects replica reports from all online nodes. Steps that copy to a disk that has filled up are
    /// replanned.
    async fn collect_reports(&mut self, view: &MetadataView, scope: ReplicaReportScope) -> ReplicaReports {
        let reports =
            ReplicaReports::collect(&self.router, view.nodes().iter().filter(|node| !node.offline), scope)
                .await;
        let state = &mut self.state;
        let full = reports.full(view);
        if state.full != full {
            state
                .steps
                .retain(|step| !budget::receivers(&step.from, &step.to).any(|node| full.contains(&node)));
            state.full = full;
            state.planned = None;
        }
        reports
    }

    async fn reconcile(&mut self, view: &MetadataView) -> Result<()> {
        self.check_nodes(view).await?;
        if self.state.idle_at == Some(view.version()) {
            return Ok(());
        }
        let voters = balance::voters(view, &self.state.shape.dead);
        if view.nodes().iter().any(|node| node.votes != voters.contains(&node.id)) {
            tracing::info!(?voters, "changing the voters of the metadata quorum");
            return self.commit(TopologyChange::SetVoters(voters)).await;
        }
        self.plan(view).await;
        self.refresh_unrelieved().await;
        let reassigning: Vec<&Partition> =
            view.partitions().filter(|one| one.reassignment.is_some()).collect();
        let is_idle = reassigning.is_empty() && !view.has_leaving_nodes();
        let reports = if is_idle {
            ReplicaReports::default()
        } else {
            self.collect_reports(view, ReplicaReportScope::Moving).await
        };
        self.publish_progress(view, &reassigning, &reports);
        let PlanState { steps, shape, has_balance, leaderless, full, unrelieved, .. } = &self.state;
        match shape.balance {
            _ if !steps.is_empty() => {}
            Some(ticket) if *has_balance => self.commit(TopologyChange::EndBalance(ticket)).await?,
            None if is_idle && *leaderless == 0 && full.is_empty() && unrelieved.is_empty() => {
                self.state.idle_at = Some(view.version())
            }
            _ => {}
        }
        let completed =
            reassigning.iter().filter_map(|one| Some((one.raft_group, is_complete(view, one, &reports)?)));
        for chunk in completed.collect::<Vec<_>>().chunks(PARTITIONS_PER_COMMAND) {
            self.commit(TopologyChange::FinishReassignments(chunk.to_vec())).await?;
            let after = self.service.controller()?.view();
            let mut log = self.service.reassignment_log.borrow_mut();
            chunk.iter().for_each(|(raft_group, _)| log.finished((view, &after), *raft_group));
        }
        self.start_reassignments(view, &reassigning, &reports).await?;
        self.remove_nodes(view, &reports).await
    }

    /// Determines which nodes are dead, and discards the plan if the set of nodes has changed.
    async fn check_nodes(&mut self, view: &MetadataView) -> Result<()> {
        let now = self.router.backend().now();
        let limits = &self.service.shard.live().limits;
        let state = &mut self.state;
        let offline = view.nodes().iter().filter(|node| node.offline);
        state.offline_since = offline
            .map(|node| (node.id, state.offline_since.get(&node.id).copied().unwrap_or(now)))
            .collect();
        let is_timed_out =
            |since: Mono| (1..=now.since(since).as_millis() as u64).contains(&limits.replace_after_ms);
        // The node's machine has joined again with an empty disk.
        let is_replaced = |id: NodeId| {
            let address = view.node(id).and_then(Node::peer_address);
            limits.replace_after_ms > 0
                && view
                    .nodes()
                    .iter()
                    .any(|other| !other.offline && other.is_eligible() && other.peer_address() == address)
        };
        let dead =
            state.offline_since.iter().filter(|(node, since)| is_timed_out(**since) || is_replaced(**node));
        let dead: BTreeSet<NodeId> = dead.map(|(node, _)| *node).collect();
        state.failed_since = view
            .failed_shards()
            .map(|shard| (shard, state.failed_since.get(&shard).copied().unwrap_or(now)))
            .collect();
        let dead_shards = state
            .failed_since
            .iter()
            .filter(|(_, since)| is_timed_out(**since))
            .map(|(shard, _)| *shard)
            .collect();
        let old = &state.shape;
        if (&old.nodes[..], &old.dead, old.balance) == (view.nodes(), &dead, view.balance_ticket())
            && old.dead_shards == dead_shards
        {
            return Ok(());
        }
        for node in dead.difference(&old.dead) {
            tracing::warn!(
                node = node.0,
                "node has been offline for too long; re-replicating its partitions to nodes with free space"
            );
        }
        // A previous controller may have emptied the node.
        let was_emptied = |id| old.dead.contains(&id) || view.partitions().all(|one| one.on(id).is_none());
        let is_online = |id| view.node(id).is_some_and(|node| !node.offline);
        let is_back = old
            .nodes
            .iter()
            .any(|was| was.offline && was.is_eligible() && is_online(was.id) && was_emptied(was.id));
        let is_back = is_back || old.dead_shards.iter().any(|shard| !view.is_any_offline(&[*shard]));
        let shape =
            ClusterShape { nodes: view.nodes().to_vec(), dead, dead_shards, balance: view.balance_ticket() };
        *state = PlanState {
            offline_since: std::mem::take(&mut state.offline_since),
            failed_since: std::mem::take(&mut state.failed_since),
            unrelieved: std::mem::take(&mut state.unrelieved),
            shape,
            since: now,
            ..PlanState::default()
        };
        if is_back && limits.auto_balance { self.commit(TopologyChange::Balance).await } else { Ok(()) }
    }

    /// Makes a plan, unless one is in progress or nothing has changed.
    async fn plan(&mut self, view: &MetadataView) {
        let now = self.router.backend().now();
        let limits = self.service.shard.limits();
        let state = &self.state;
        let balances = state.shape.balance.is_some() && !state.has_balance && state.shape.awaited().is_none();
        let is_fresh = |(version, at): (u64, Mono)| {
            version == view.version()
                && ((state.leaderless == 0 && state.full.is_empty()) || now.since(at) < LEADERLESS_TIMEOUT)
        };
        if !balances && (!state.steps.is_empty() || state.planned.is_some_and(is_fresh)) {
            return;
        }
        let mut input = PlanInput {
            led: None,
            dead: state.shape.dead.clone(),
            dead_shards: state.shape.dead_shards.clone(),
            full: state.full.clone(),
            drives: DriveReports::new(),
            grows: limits.default_replicas > 1,
            balances: false,
            per_shard_max: limits.partitions_per_shard_max,
        };
        // Usually there is nothing to do, and no reports are needed.
        let needed = self.compute(view, &input).await.steps;
        self.state.planned = Some((view.version(), now));
        self.state.leaderless = 0;
        if needed.is_empty() && !balances && input.full.is_empty() {
            return;
        }
        let reports = self.collect_reports(view, ReplicaReportScope::Led).await;
        let leaders = view.partitions().filter_map(|partition| reports.leader(partition.raft_group));
        let led: BTreeMap<_, _> = leaders
            .map(|one| (one.group, Weight { bytes: one.bytes, bytes_per_second: one.bytes_per_second }))
            .collect();
        input.full = self.state.full.clone();
        input.balances = balances
            && (led.len() == view.partition_count() || now.since(self.state.since) > LEADERLESS_TIMEOUT);
        self.state.leaderless = needed.iter().filter(|step| !led.contains_key(&step.raft_group)).count();
        self.state.has_balance |= input.balances;
        input.led = Some(led);
        let nodes =
            view.nodes().iter().filter(|node| !node.offline && !reports.unresponsive.contains(&node.id));
        let shards = nodes.flat_map(|node| (0..node.shards).map(|shard| (node.id, ShardId(shard))));
        input.drives = drive_reports::collect(&self.router, shards).await;
        let plan = self.compute(view, &input).await;
        self.state.steps = plan.steps.into();
        if input.balances {
            self.state.unrelieved = plan.full_drives;
        }
    }

    async fn refresh_unrelieved(&mut self) {
        self.state.unrelieved =
            drive_reports::collect(&self.router, self.state.unrelieved.keys().copied()).await;
        self.state.unrelieved.retain(|_, drive| drive.free_bytes < drive.full_bytes);
    }

    async fn compute(&self, view: &MetadataView, input: &PlanInput) -> Plan {
        balance::plan(view, input, &async || self.router.backend().yield_now().await).await
    }

    /// Starts as many steps as the budget admits. Stalled reassignments use no budget.
    async fn start_reassignments(
        &mut self,
        view: &MetadataView,
        reassigning: &[&Partition],
        reports: &ReplicaReports,
    ) -> Result<()> {
        // Steps are checked against committed metadata, so they could overwrite an operator's change that is
        // in flight.
        if Rc::strong_count(&self.service.uncommitted_changes) > 1 {
            return Ok(());
        }
        let shard = &self.service.shard;
        let PlanState { steps, full, shape, .. } = &mut self.state;
        let mut budget = Budget::new(view, shard.live().limits.reassignment_bytes_max);
        for one in reassigning.iter().filter(|one| reports.leader(one.raft_group).is_some()) {
            let Some(PartitionReassignment { original, .. }) = one.reassignment.as_deref() else { continue };
            let to = one.places();
            if !budget::receivers(original, &to)
                .any(|node| full.contains(&node) || view.node(node).is_some_and(|node| node.offline))
            {
                budget.reserve(original, &to, bytes_left(one, reports));
            }
        }
        let latest = shard.require_controller()?.view();
        let mut started = Vec::new();
        let mut waiting = Vec::new();
        let mut initiators = Vec::new();
        for step in steps.drain(..steps.len().min(PARTITIONS_PER_COMMAND)) {
            // An operator may have reassigned the partition since, or a drive may have filled up.
            let is_still_valid = |one: &Partition| {
                one.places() == step.from
                    && latest.check_places(one, &step.to).is_ok()
                    && step.to.iter().all(|shard| one.at(*shard).is_some() || !latest.is_low_on_space(*shard))
            };
            if !budget.admits(&step.from, &step.to, step.bytes) {
                waiting.push(step);
            } else if latest.partition(step.raft_group).is_some_and(|(_, one)| is_still_valid(one)) {
                budget.reserve(&step.from, &step.to, step.bytes);
                initiators
                    .push((step.raft_group, Initiator::of_plan(view, &shape.dead, &step.from, &step.to)));
                started.push((step.raft_group, Assignment { places: step.to, is_single: None }));
            }
        }
        waiting.into_iter().rev().for_each(|step| steps.push_front(step));
        if started.is_empty() {
            return Ok(());
        }
        self.commit(TopologyChange::Assign(started)).await?;
        let after = self.service.controller()?.view();
        let mut log = self.service.reassignment_log.borrow_mut();
        initiators.into_iter().for_each(|(id, initiator)| log.assigned((&latest, &after), id, initiator));
        Ok(())
    }

    async fn remove_nodes(&self, view: &MetadataView, reports: &ReplicaReports) -> Result<()> {
        let are_voters_settled = [RaftGroupId::METADATA, RaftGroupId::OFFSETS]
            .iter()
            .all(|raft_group| reports.fence(*raft_group, view.voters_ticket()).is_some());
        for node in view.nodes().iter().filter(|node| are_voters_settled && !node.stays() && !node.votes) {
            if view.partitions().all(|partition| partition.on(node.id).is_none()) {
                self.commit(TopologyChange::RemoveNode(node.id)).await?;
                tracing::warn!(node = node.id.0, "node removed from the cluster");
            }
        }
        Ok(())
    }

    fn publish_progress(&self, view: &MetadataView, reassigning: &[&Partition], reports: &ReplicaReports) {
        let steps = &self.state.steps;
        let progress = ReassignmentProgress {
            moving: reassigning.iter().map(|partition| partition.raft_group).collect(),
            waiting: steps
                .iter()
                .filter(|step| {
                    view.partition(step.raft_group).is_none_or(|(_, one)| one.reassignment.is_none())
                })
                .count() as u32,
            bytes_left: reassigning
                .iter()
                .map(|one| bytes_left(one, reports))
                .chain(steps.iter().map(|step| step.bytes))
                .sum(),
            leaders_astray: 0,
            is_balancing: view.balance_ticket().is_some(),
            leaving: view.nodes().iter().filter(|node| !node.stays()).map(|node| node.id).collect(),
            obstacles: obstacles(view, &self.state, reassigning, reports),
        };
        self.service.progress.replace(Some((view.version(), progress)));
    }
}
