//! Leaders bring their groups to the replicas that the metadata want. Metadata say who shall be there, a group's own log who is;
//! each step may be lost, and is then made again by whoever leads.
//!
//! A leader must never go by older metadata than one before it did: it would count on replicas that are being deleted. So in each
//! term it first asks the controller how new they must be.

use super::Shard;
use crate::metadata::{MetadataView, Node, NodeState, Replica};
use crate::raft_replica::{RaftReplica, ResponseFuture, Role};
use flumen_io::IoBackend;
use flumen_io::local::timeout;
use flumen_model::RaftGroupId;
use flumen_replication::{Driver, Index, ReplicaId, Term};
use std::rc::Rc;
use std::time::Duration;

/// How often all groups are looked at.
const SCAN_INTERVAL: Duration = Duration::from_secs(1);
/// Those that are on their way make up to so many steps in that time.
const STEPS: u32 = 10;
/// So many groups are looked at before others have their turn on this core.
const PARTITIONS_PER_YIELD: usize = 128;
/// So many looks go by between two lines in the log.
const WARN_EVERY_SCANS: u32 = 60;
/// So long the controller's answer is waited for.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// What the metadata want of a group.
struct TargetMembership {
    voters: Vec<ReplicaId>,
    learners: Vec<ReplicaId>,
    /// Its name, where the controller waits for it to let somebody go.
    ticket: Option<u64>,
}

impl TargetMembership {
    fn of(view: &MetadataView, raft_group: RaftGroupId) -> Option<TargetMembership> {
        if raft_group.is_state() {
            let nodes = view.nodes().iter();
            let voters = nodes.clone().filter(|node| node.votes).map(Node::state_replica).collect();
            let learners = nodes.clone().filter(|node| !node.votes && node.state != NodeState::Lost);
            let ticket = view.has_leaving_nodes().then(|| view.voters_ticket());
            return view.is_cluster().then(|| TargetMembership {
                voters,
                learners: learners.map(Node::state_replica).collect(),
                ticket,
            });
        }
        let (_, placed) = view.partition(raft_group)?;
        let ids = |replicas: &[Replica]| replicas.iter().map(|replica| replica.id).collect();
        let (voters, learners) = placed.target_replicas().split_at(placed.voters().len());
        Some(TargetMembership {
            voters: ids(voters),
            learners: ids(learners),
            ticket: placed.reassignment.as_ref().map(|moving| moving.ticket),
        })
    }

    fn is_reached(&self, driver: &Driver) -> bool {
        self.ticket.is_none() && driver.conf().is_of(&self.voters, &self.learners)
    }
}

/// How far a leader has come with its group.
#[derive(Clone, Copy)]
pub(super) struct Reconfiguration {
    term: Term,
    /// The oldest metadata that it may go by, once it knows.
    version_min: Option<u64>,
    /// The aim that is reached, and an entry behind that. Once this is committed, those who have left are needed no more.
    fence: Option<(u64, Index)>,
}

impl Reconfiguration {
    /// Its fence, if that is committed.
    pub(super) fn fence(&self, driver: &Driver) -> Option<(u64, Index)> {
        self.fence.filter(|(_, index)| {
            driver.is_leader() && driver.term() == self.term && *index <= driver.commit()
        })
    }
}

impl<B: IoBackend> Shard<B> {
    /// Does what the head of this file says, until the shard ends. For nodes of a cluster. `newest_version` asks the controller for
    /// [`Shard::newest_version`].
    pub async fn run_reconfigurations(self: Rc<Self>, latest_version: impl Fn() -> ResponseFuture<u64>) {
        while !self.closing.get() {
            self.find_reconfigurations().await;
            if self.reconfigurations.borrow().is_empty() {
                self.backend.sleep(SCAN_INTERVAL).await;
                continue;
            }
            if self.reconfigurations.borrow().values().any(|progress| progress.version_min.is_none())
                && let Ok(Ok(version)) = timeout(&self.backend, REQUEST_TIMEOUT, latest_version()).await
            {
                self.reconfigurations
                    .borrow_mut()
                    .values_mut()
                    .for_each(|progress| progress.version_min = progress.version_min.or(Some(version)));
            }
            for _ in 0..STEPS {
                self.reconfigurations.borrow_mut().retain(|raft_group, progress| {
                    self.with_replica(*raft_group, |one| self.step_reconfiguration(one, progress))
                        == Some(true)
                });
                self.flush();
                self.backend.sleep(SCAN_INTERVAL / STEPS).await;
            }
        }
    }

    async fn find_reconfigurations(&self) {
        for some in self.partitions().chunks(PARTITIONS_PER_YIELD) {
            let now = self.backend.now();
            for partition in some.iter().filter(|partition| !partition.closed.get()) {
                partition.load.sample(now);
                if partition.log.has_holes() {
                    // It may be alone by now, and is filled only when it is given time.
                    self.start_timer(partition.raft_group(), false);
                }
                self.find_reconfiguration(&**partition);
            }
            self.backend.yield_now().await;
        }
        if let Some(controller) = self.controller() {
            self.find_reconfiguration(&controller.metadata);
            self.find_reconfiguration(&controller.offsets);
        }
    }

    fn find_reconfiguration(&self, replica: &dyn RaftReplica<B>) {
        let (driver, raft_group) = (replica.driver().borrow(), replica.log().raft_group());
        if let Some(driver) = driver.as_ref().filter(|driver| driver.is_leader())
            && TargetMembership::of(&self.view.borrow(), raft_group)
                .is_some_and(|target| !target.is_reached(driver))
        {
            self.reconfigurations.borrow_mut().entry(raft_group).or_insert(Reconfiguration {
                term: driver.term(),
                version_min: None,
                fence: None,
            });
        }
    }

    /// Makes the next step, if there is one now. Says whether there may be more.
    fn step_reconfiguration(&self, replica: &dyn RaftReplica<B>, progress: &mut Reconfiguration) -> bool {
        let (mut driver, view) = (replica.driver().borrow_mut(), self.view.borrow());
        let leading = driver.as_mut().filter(|driver| driver.is_leader() && driver.term() == progress.term);
        let Some((driver, target)) = leading.zip(TargetMembership::of(&view, replica.log().raft_group()))
        else {
            return false;
        };
        let is_informed = progress.version_min.is_some_and(|version| view.version() >= version);
        // One that lacks records sends nobody away who has them.
        let may_act =
            target.ticket.is_none() || matches!(Role::of(Some(driver), replica.log()), Role::Leader(_));
        let is_fenced = progress.fence.is_some_and(|(ticket, _)| Some(ticket) == target.ticket)
            && driver.conf().is_of(&target.voters, &target.learners);
        if is_informed && may_act && !is_fenced {
            let reached = driver
                .reconfigure_toward(&target.voters, &target.learners)
                .then_some(target.ticket)
                .flatten();
            progress.fence =
                reached.and_then(|ticket| Some((ticket, driver.propose_fence(ReplicaId::NONE).ok()?.0)));
            self.mark_dirty(replica);
        }
        !target.is_reached(driver)
    }

    /// Tells again and again that this shard has everything that its node lost with its disk, from when that is so until the
    /// cluster knows.
    pub(crate) async fn report_when_rebuilt(self: Rc<Self>, report: impl Fn()) {
        let lacks = || self.view().node(self.node).is_some_and(|node| node.is_rebuilding);
        for scan in 1u32.. {
            if self.closing.get() || !lacks() {
                return;
            }
            match self.first_incomplete_replica() {
                None => report(),
                Some(raft_group) if scan.is_multiple_of(WARN_EVERY_SCANS) => {
                    tracing::warn!(
                        group = raft_group.0,
                        "the new disk still lacks a part: no other disk can be replaced before"
                    );
                }
                Some(_) => {}
            }
            self.backend.sleep(SCAN_INTERVAL).await;
        }
    }

    /// A group whose replica here does not count yet in place of the lost one.
    fn first_incomplete_replica(&self) -> Option<RaftGroupId> {
        let view = self.view();
        let counts = |replica: &dyn RaftReplica<B>| {
            // Whoever is damaged again is another story.
            let (driver, target) =
                (replica.driver().borrow(), TargetMembership::of(&view, replica.log().raft_group()));
            let Some((driver, target)) = driver.as_ref().zip(target) else { return true };
            let votes = driver.conf().voters.contains(&driver.id()) && !driver.conf().is_joint();
            !target.voters.contains(&driver.id()) || (votes && replica.log().is_complete())
        };
        let here = view.partitions_of(self.node, self.id).map(|(_, placed, _)| placed.raft_group);
        here.chain(self.internal_raft_groups())
            .find(|raft_group| self.with_replica(*raft_group, counts) != Some(true))
    }

    /// Those that this shard has.
    pub(super) fn internal_raft_groups(&self) -> impl Iterator<Item = RaftGroupId> {
        self.controller.iter().flat_map(|_| [RaftGroupId::METADATA, RaftGroupId::POSITIONS])
    }
}
