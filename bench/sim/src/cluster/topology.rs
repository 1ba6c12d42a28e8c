//! Topology changes that run concurrently with the workload and the faults: nodes join, drain, leave and fail
//! permanently, and partitions are reassigned or reassignments cancelled. It sends the same admin operations
//! as `flumen cluster`, often before the previous one has finished.

use super::context::ClusterContext;
use super::fault::{ClusterFault, FaultKind, Target};
use super::plan::{ClusterPlan, ClusterScenario, OUTAGE_MAX, draw_fault};
use super::targeted::targeted;
use super::{REPLICAS, TOPIC, compaction, sequenced, sim_node, transactions};
use crate::oracle::Invariant;
use crate::rng::{self, Rng};
use crate::transport::{NativeClient, Response};
use flumen_io::IoBackend;
use flumen_model::cluster::{AdminOperation, ReassignmentProgress};
use flumen_model::{NodeId, ShardId};
use flumen_wire::{AdminOperationRequest, MetadataRequest, ReplicasRequest, Request};
use std::rc::Rc;
use std::time::Duration;

/// The time allowed for an admin operation, including the duration of faults.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(100);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The faults that may occur meanwhile.
pub(super) const KINDS: [FaultKind; 17] = [
    FaultKind::Kill,
    FaultKind::KillAtChange,
    FaultKind::Stop,
    FaultKind::Pause,
    FaultKind::Power,
    FaultKind::PowerAtChange,
    FaultKind::Blackout,
    FaultKind::CutFromPeers,
    FaultKind::DropInbound,
    FaultKind::DropOutbound,
    FaultKind::Cut,
    FaultKind::SlowLink,
    FaultKind::SlowDisk,
    FaultKind::Isolate,
    FaultKind::Reset,
    FaultKind::HangingDisk,
    FaultKind::FullDisk,
];

/// A topology change. Its target is drawn when it starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// One more machine joins.
    Join,
    /// A node is removed, even if fewer than three remain.
    Remove,
    /// A node loses power and stays down until its replicas are replaced and it is removed.
    Die,
    /// A node is drained, and undrained at a random moment.
    Drain,
    /// A partition is reassigned to other nodes and cores, then possibly reassigned again or moved back.
    Move,
    /// The topic is reduced to one replica, which is then reassigned.
    Single,
}

/// The scenarios with topology changes.
pub(super) const TOPOLOGY_SCENARIOS: [ClusterScenario; 4] = [
    targeted("growing", "One node becomes three, four or five.", &KINDS, |rng, plan| {
        let joins = vec![Change::Join; rng.between(2, 4) as usize];
        plan_changes(rng, plan, 1, joins);
    }),
    targeted(
        "moving",
        "Partitions are reassigned, redirected, moved back, and have one replica for a while.",
        &KINDS,
        |rng, plan| {
            let drawn = (0..3)
                .map(|_| [Change::Move, Change::Move, Change::Single, Change::Drain][rng.below(4) as usize]);
            let changes = [Change::Join, Change::Join].into_iter().chain(drawn).collect();
            plan_changes(rng, plan, REPLICAS, changes);
        },
    ),
    targeted("replacing", "Machine after machine leaves or dies, and new ones join.", &KINDS, |rng, plan| {
        let changes = (0..rng.between(1, 3))
            .flat_map(|_| [Change::Join, if rng.one_in(2) { Change::Die } else { Change::Remove }])
            .collect();
        plan_changes(rng, plan, REPLICAS, changes);
    }),
    targeted("shrinking", "Three nodes become two or one, and three again.", &KINDS, |rng, plan| {
        let fewer = rng.between(1, 2) as usize;
        plan_changes(rng, plan, REPLICAS, [vec![Change::Remove; fewer], vec![Change::Join; fewer]].concat());
    }),
];

pub(super) fn plan_changes(
    rng: &mut Rng,
    plan: &mut ClusterPlan,
    initial_nodes: usize,
    changes: Vec<Change>,
) {
    plan.nodes = initial_nodes + changes.iter().filter(|change| **change == Change::Join).count();
    (plan.cores, plan.producers, plan.replicas_min, plan.large) =
        (plan.cores.min(2), 1, 1, plan.large.min(5));
    plan.workers = if rng.one_in(6) { 2 } else { 0 };
    let spread = |_| {
        let drawn = draw_fault(rng, &KINDS, OUTAGE_MAX);
        let target = if matches!(drawn.target, Target::Node(_)) {
            Target::Node(rng.below(plan.nodes as u64) as usize)
        } else {
            drawn.target
        };
        ClusterFault { after: Duration::from_millis(rng.between(100, 3_000)), target, ..drawn }
    };
    plan.faults = (0..3 * changes.len()).map(spread).collect();
    plan.initial_nodes = Some(initial_nodes);
    plan.changes = changes;
}

/// The administrator that applies the topology changes.
pub(super) struct TopologyChanger {
    context: Rc<ClusterContext>,
    rng: Rng,
    /// The machine that joins next.
    next: usize,
}

fn node(sim_node: usize) -> NodeId {
    NodeId(sim_node as u32 + 1)
}

fn is_idle(progress: &ReassignmentProgress) -> bool {
    progress.moving.is_empty()
        && progress.waiting == 0
        && !progress.is_balancing
        && progress.leaving.is_empty()
}

impl TopologyChanger {
    pub(super) fn new(context: &Rc<ClusterContext>) -> TopologyChanger {
        TopologyChanger {
            context: context.clone(),
            rng: rng::stream(context.plan.seed, 0xa5c1),
            next: context.plan.first_nodes(),
        }
    }

    /// Applies all changes of the plan and leaves the cluster balanced.
    pub(super) async fn run(mut self) {
        if !self.context.plan.changes.is_empty() {
            self.apply_changes().await;
            let unused = self.context.sim_nodes.iter().filter(|sim_node| !sim_node.is_used());
            self.context.observed.unused.replace(unused.map(|sim_node| sim_node.number).collect());
        }
    }

    /// Returns `None` if an invariant is violated.
    async fn apply_changes(&mut self) -> Option<()> {
        for change in self.context.plan.changes.clone() {
            self.context.log(|| format!("CHANGE: {change:?}"));
            self.context.count(&format!("change: {change:?}"), 1);
            self.make(change).await?;
            self.linger().await;
        }
        self.order(AdminOperation::Finalize).await?;
        self.order(AdminOperation::Balance).await?;
        self.settle().await
    }

    async fn linger(&mut self) {
        self.context.wait(Duration::from_millis(self.rng.between(0, 2_500))).await;
    }

    fn random_node(&mut self) -> usize {
        let used: Vec<usize> = self.context.used().map(|sim_node| sim_node.number).collect();
        used[self.rng.below(used.len() as u64) as usize]
    }

    async fn make(&mut self, change: Change) -> Option<()> {
        let context = self.context.clone();
        let at = self.random_node();
        match change {
            Change::Join => {
                let sim_node = &context.sim_nodes[self.next];
                self.next += 1;
                sim_node.set_used(true);
                self.expect("a node does not join", || sim_node.is_ready()).await
            }
            Change::Remove => self.remove(at).await,
            Change::Die => {
                context.log(|| format!("node {} dies", at + 1));
                context.sim_nodes[at].set_used(false);
                context.sim_nodes[at].cut_power(Duration::ZERO);
                self.until_replicated(Some(node(at))).await?;
                self.remove(at).await
            }
            Change::Drain => {
                self.order(AdminOperation::Drain(node(at))).await?;
                self.linger().await;
                self.order(AdminOperation::Undrain(node(at))).await
            }
            Change::Move => self.reassign_randomly(context.plan.replicas).await,
            Change::Single => {
                context.replicated_since.set(None);
                self.order(AdminOperation::Replicate(TOPIC.to_owned(), 1)).await?;
                self.linger().await;
                self.reassign_randomly(1).await?;
                self.order(AdminOperation::Replicate(TOPIC.to_owned(), -1)).await
            }
        }
    }

    async fn remove(&mut self, at: usize) -> Option<()> {
        let sim_node = self.context.sim_nodes[at].clone();
        if self.context.used().filter(|other| other.number != at).count() < REPLICAS {
            self.context.replicated_since.set(None);
        }
        self.order(AdminOperation::Remove(node(at), true)).await?;
        self.until(&AdminOperationRequest { order: AdminOperation::Look }, |reply| {
            reply.progress.leaving.is_empty()
        })
        .await?;
        // A node that was down returns with all its old data.
        sim_node.set_used(true);
        self.expect("a node does not learn that it was removed", || sim_node.is_removed()).await?;
        sim_node.set_used(false);
        sim_node.kill(Duration::ZERO);
        Some(())
    }

    async fn reassign_randomly(&mut self, replicas: usize) -> Option<()> {
        let topic = match (&self.context.plan.compaction, &self.context.plan.transactions) {
            (Some(_), Some(_)) if self.rng.ratio(2, 3) => transactions::TOPIC,
            (Some(_), _) => compaction::TOPIC,
            (_, Some(_)) => transactions::TOPIC,
            _ if self.context.plan.sequenced.is_some() => sequenced::TOPIC,
            _ => TOPIC,
        };
        let metadata = self
            .until(&MetadataRequest { topics: vec![topic.to_owned()] }, |metadata| {
                !metadata.topics.is_empty()
            })
            .await?;
        let raft_group = self.rng.pick(&metadata.topics[0].partitions)?.group;
        for turn in 0..self.rng.between(1, 3) {
            let mut to = Vec::new();
            let turns_back = turn > 0 && self.rng.one_in(2);
            while to.len() < replicas && !turns_back {
                let id = node(self.random_node());
                let shard = ShardId(self.rng.below(self.context.plan.cores as u64) as u16);
                to.retain(|(other, _)| *other != id);
                to.push((id, Some(shard)));
            }
            self.order(AdminOperation::Move(raft_group, to)).await?;
            self.linger().await;
        }
        Some(())
    }

    /// Waits until no reassignment is running and the topic has all its voters.
    async fn settle(&mut self) -> Option<()> {
        if self.context.plan.replicas == REPLICAS {
            self.order(AdminOperation::Replicate(TOPIC.to_owned(), -1)).await?;
        }
        self.until_replicated(None).await?;
        self.until(&AdminOperationRequest { order: AdminOperation::Look }, |reply| is_idle(&reply.progress))
            .await
            .map(drop)
    }

    async fn until_replicated(&mut self, without: Option<NodeId>) -> Option<()> {
        let replicas = self.context.plan.replicas;
        let is_whole = |places: &[(NodeId, ShardId)]| {
            places.len() == replicas && places.iter().all(|(node, _)| Some(*node) != without)
        };
        let requested = ReplicasRequest { topic: TOPIC.to_owned() };
        self.until(&requested, |reply| {
            reply.partitions.iter().all(|one| one.before.is_empty() && is_whole(&one.wanted))
        })
        .await
        .map(drop)
    }

    async fn order(&mut self, order: AdminOperation) -> Option<()> {
        self.context.log(|| format!("ADMIN: {order:?}"));
        self.until(&AdminOperationRequest { order }, |_| true).await.map(drop)
    }

    /// Retries the request on random nodes until the response satisfies `is_good`.
    async fn until<R: Request<Reply: std::fmt::Debug>>(
        &mut self,
        request: &R,
        is_good: impl Fn(&R::Reply) -> bool,
    ) -> Option<R::Reply> {
        let context = self.context.clone();
        let mut last = String::new();
        let until = context.backend.now().plus(CHANGE_TIMEOUT);
        while context.backend.now() < until {
            match NativeClient::at(&context.backend, "architect", sim_node::native(self.random_node()))
                .request(ShardId(0), request)
                .await
            {
                Response::Ok(reply) if is_good(&reply) => return Some(reply),
                Response::Lost => {}
                other => last = format!("{other:?}"),
            }
            context.wait(POLL_INTERVAL).await.then_some(())?;
        }
        context.report(
            Invariant::RecoversAfterFaults,
            format!("the topology change does not complete within {CHANGE_TIMEOUT:?}: {last}"),
        );
        None
    }

    async fn expect(&self, wrong: &str, is_so: impl Fn() -> bool) -> Option<()> {
        let holds = self.context.until(CHANGE_TIMEOUT, is_so).await;
        if !holds {
            self.context.report(Invariant::RecoversAfterFaults, format!("{wrong} within {CHANGE_TIMEOUT:?}"));
        }
        holds.then_some(())
    }
}
