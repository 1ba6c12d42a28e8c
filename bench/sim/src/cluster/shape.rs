//! A cluster that changes its shape while everything else goes on, troubles included: nodes join, are emptied, leave and die for
//! good, partitions move and turn back. Somebody gives the orders that `flumen cluster` gives, often before the last one is done.

use super::plan::{ClusterPlan, ClusterScenario, OUTAGE_MAX, trouble};
use super::scene::Scene;
use super::stories::story;
use super::trouble::{Kind, Trouble, Whom};
use super::{REPLICAS, TOPIC, site};
use crate::chance::Chance;
use crate::oracle::Invariant;
use crate::transport::{NativeClient, Response};
use flumen_io::IoBackend;
use flumen_model::cluster::{Order, Progress};
use flumen_model::{NodeId, ShardId};
use flumen_wire::{MetadataRequest, OrderRequest, ReplicasRequest, Request};
use std::rc::Rc;
use std::time::Duration;

/// Whatever is ordered is done after so long, the troubles' time included.
const DONE_WITHIN: Duration = Duration::from_secs(100);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// What may happen meanwhile.
const KINDS: [Kind; 17] = [
    Kind::Kill,
    Kind::KillAtChange,
    Kind::Stop,
    Kind::Pause,
    Kind::Power,
    Kind::PowerAtChange,
    Kind::Blackout,
    Kind::Alone,
    Kind::Deaf,
    Kind::Mute,
    Kind::Cut,
    Kind::SlowLink,
    Kind::SlowDisk,
    Kind::Isolate,
    Kind::Reset,
    Kind::HangingDisk,
    Kind::FullDisk,
];

/// Something that is done to a cluster. Whom it meets is drawn then.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// One more machine joins.
    Join,
    /// A node is removed, even if fewer than three are left.
    Remove,
    /// A node loses its power until it has been replaced and removed.
    Die,
    /// A node is drained, and that is taken back at any moment.
    Drain,
    /// A partition goes to other nodes and cores; then perhaps elsewhere, or back.
    Move,
    /// The topic gets one replica, which moves.
    Single,
}

/// The scenarios.
pub(super) const SHAPES: [ClusterScenario; 4] = [
    story("growing", "One node becomes three, four or five.", &KINDS, |rng, plan| {
        let joins = vec![Change::Join; rng.between(2, 4) as usize];
        reshape(rng, plan, 1, joins);
    }),
    story(
        "moving",
        "Partitions move, change their aim, turn back, and have one replica for a while.",
        &KINDS,
        |rng, plan| {
            let drawn = (0..3)
                .map(|_| [Change::Move, Change::Move, Change::Single, Change::Drain][rng.below(4) as usize]);
            let changes = [Change::Join, Change::Join].into_iter().chain(drawn).collect();
            reshape(rng, plan, REPLICAS, changes);
        },
    ),
    story("replacing", "Machine after machine leaves or dies, and new ones join.", &KINDS, |rng, plan| {
        let changes = (0..rng.between(1, 3))
            .flat_map(|_| [Change::Join, if rng.one_in(1, 2) { Change::Die } else { Change::Remove }])
            .collect();
        reshape(rng, plan, REPLICAS, changes);
    }),
    story("shrinking", "Three nodes become two or one, and three again.", &KINDS, |rng, plan| {
        let fewer = rng.between(1, 2) as usize;
        reshape(rng, plan, REPLICAS, [vec![Change::Remove; fewer], vec![Change::Join; fewer]].concat());
    }),
];

fn reshape(rng: &mut Chance, plan: &mut ClusterPlan, founders: usize, changes: Vec<Change>) {
    plan.nodes = founders + changes.iter().filter(|change| **change == Change::Join).count();
    (plan.cores, plan.producers, plan.replicas_min, plan.large) =
        (plan.cores.min(2), 1, 1, plan.large.min(5));
    plan.workers = if rng.one_in(1, 6) { 2 } else { 0 };
    let spread = |_| {
        let drawn = trouble(rng, &KINDS, OUTAGE_MAX);
        let whom = if matches!(drawn.whom, Whom::Node(_)) {
            Whom::Node(rng.below(plan.nodes as u64) as usize)
        } else {
            drawn.whom
        };
        Trouble { after: Duration::from_millis(rng.between(100, 3_000)), whom, ..drawn }
    };
    plan.troubles = (0..3 * changes.len()).map(spread).collect();
    (plan.founders, plan.changes) = (Some(founders), changes);
}

/// Who gives the orders.
pub(super) struct Architect {
    scene: Rc<Scene>,
    rng: Chance,
    /// The machine that joins next.
    next: usize,
}

fn node(site: usize) -> NodeId {
    NodeId(site as u32 + 1)
}

fn is_still(progress: &Progress) -> bool {
    progress.moving.is_empty()
        && progress.waiting == 0
        && !progress.is_balancing
        && progress.leaving.is_empty()
}

impl Architect {
    pub(super) fn new(scene: &Rc<Scene>) -> Architect {
        Architect {
            scene: scene.clone(),
            rng: Chance::of(scene.plan.seed, 0xa5c1),
            next: scene.plan.first_nodes(),
        }
    }

    /// Makes all changes of the plan, and leaves a cluster that is balanced.
    pub(super) async fn run(mut self) {
        if !self.scene.plan.changes.is_empty() {
            self.reshape().await;
            let unused = self.scene.sites.iter().filter(|site| !site.is_used());
            self.scene.book.unused.replace(unused.map(|site| site.number).collect());
        }
    }

    /// None when a promise is broken.
    async fn reshape(&mut self) -> Option<()> {
        for change in self.scene.plan.changes.clone() {
            self.scene.log(|| format!("CHANGE: {change:?}"));
            self.scene.count(&format!("change: {change:?}"), 1);
            self.make(change).await?;
            self.linger().await;
        }
        self.order(Order::Finalize).await?;
        self.order(Order::Balance).await?;
        self.settle().await
    }

    async fn linger(&mut self) {
        self.scene.wait(Duration::from_millis(self.rng.between(0, 2_500))).await;
    }

    fn any_site(&mut self) -> usize {
        let used: Vec<usize> = self.scene.used().map(|site| site.number).collect();
        used[self.rng.below(used.len() as u64) as usize]
    }

    async fn make(&mut self, change: Change) -> Option<()> {
        let (scene, at) = (self.scene.clone(), self.any_site());
        match change {
            Change::Join => {
                let site = &scene.sites[self.next];
                self.next += 1;
                site.set_used(true);
                self.expect("a node does not join", || site.is_ready()).await
            }
            Change::Remove => self.remove(at).await,
            Change::Die => {
                scene.log(|| format!("node {} dies", at + 1));
                scene.sites[at].set_used(false);
                scene.sites[at].cut_power(Duration::ZERO);
                self.until_replicated(Some(node(at))).await?;
                self.remove(at).await
            }
            Change::Drain => {
                self.order(Order::Drain(node(at))).await?;
                self.linger().await;
                self.order(Order::Undrain(node(at))).await
            }
            Change::Move => self.move_about(REPLICAS).await,
            Change::Single => {
                scene.replicated_since.set(None);
                self.order(Order::Replicate(TOPIC.to_owned(), 1)).await?;
                self.linger().await;
                self.move_about(1).await?;
                self.order(Order::Replicate(TOPIC.to_owned(), -1)).await
            }
        }
    }

    async fn remove(&mut self, at: usize) -> Option<()> {
        let site = self.scene.sites[at].clone();
        if self.scene.used().filter(|other| other.number != at).count() < REPLICAS {
            self.scene.replicated_since.set(None);
        }
        self.order(Order::Remove(node(at), true)).await?;
        self.until(&OrderRequest { order: Order::Look }, |reply| reply.progress.leaving.is_empty()).await?;
        // One that was dead comes back with all that it had.
        site.set_used(true);
        self.expect("a node does not hear that it was removed", || site.is_dismissed()).await?;
        site.set_used(false);
        site.kill(Duration::ZERO);
        Some(())
    }

    async fn move_about(&mut self, replicas: usize) -> Option<()> {
        let metadata = self
            .until(&MetadataRequest { topics: vec![TOPIC.to_owned()] }, |metadata| {
                !metadata.topics.is_empty()
            })
            .await?;
        let raft_group = self.rng.pick(&metadata.topics[0].partitions)?.group;
        for turn in 0..self.rng.between(1, 3) {
            let (mut to, turns_back) = (Vec::new(), turn > 0 && self.rng.one_in(1, 2));
            while to.len() < replicas && !turns_back {
                let (id, shard) =
                    (node(self.any_site()), ShardId(self.rng.below(self.scene.plan.cores as u64) as u16));
                to.retain(|(other, _)| *other != id);
                to.push((id, Some(shard)));
            }
            self.order(Order::Move(raft_group, to)).await?;
            self.linger().await;
        }
        Some(())
    }

    /// Waits until nothing moves, and the topic has three voters.
    async fn settle(&mut self) -> Option<()> {
        self.order(Order::Replicate(TOPIC.to_owned(), -1)).await?;
        self.until_replicated(None).await?;
        self.until(&OrderRequest { order: Order::Look }, |reply| is_still(&reply.progress)).await.map(drop)
    }

    async fn until_replicated(&mut self, without: Option<NodeId>) -> Option<()> {
        let is_whole = |places: &[(NodeId, ShardId)]| {
            places.len() == REPLICAS && places.iter().all(|(node, _)| Some(*node) != without)
        };
        let requested = ReplicasRequest { topic: TOPIC.to_owned() };
        self.until(&requested, |reply| {
            reply.partitions.iter().all(|one| one.before.is_empty() && is_whole(&one.wanted))
        })
        .await
        .map(drop)
    }

    async fn order(&mut self, order: Order) -> Option<()> {
        self.scene.log(|| format!("ORDER: {order:?}"));
        self.until(&OrderRequest { order }, |_| true).await.map(drop)
    }

    /// Asks any node, until the answer is good.
    async fn until<R: Request<Reply: std::fmt::Debug>>(
        &mut self,
        request: &R,
        is_good: impl Fn(&R::Reply) -> bool,
    ) -> Option<R::Reply> {
        let (scene, mut last) = (self.scene.clone(), String::new());
        let until = scene.backend.now().plus(DONE_WITHIN);
        while scene.backend.now() < until {
            match NativeClient::at(&scene.backend, "architect", site::native(self.any_site()))
                .request(ShardId(0), request)
                .await
            {
                Response::Ok(reply) if is_good(&reply) => return Some(reply),
                Response::Lost => {}
                other => last = format!("{other:?}"),
            }
            scene.wait(POLL_INTERVAL).await.then_some(())?;
        }
        scene.report(
            Invariant::RecoversAfterFaults,
            format!("the cluster does not come to its new shape within {DONE_WITHIN:?}: {last}"),
        );
        None
    }

    async fn expect(&self, wrong: &str, is_so: impl Fn() -> bool) -> Option<()> {
        let holds = self.scene.until(DONE_WITHIN, is_so).await;
        if !holds {
            self.scene.report(Invariant::RecoversAfterFaults, format!("{wrong} within {DONE_WITHIN:?}"));
        }
        holds.then_some(())
    }
}
