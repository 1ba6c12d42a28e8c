//! Raft membership changes. The metadata holds each Raft group's target replicas, and its own log holds the
//! current ones. The leader moves toward the target step by step; any step may be lost, and the next leader
//! repeats it.
//!
//! A leader must never act on older metadata than a previous leader did, or it would rely on replicas that
//! are being deleted. In each term it therefore first gets the latest metadata version from the controller.

use super::Shard;
use crate::metadata::{MetadataView, Node, NodeState, Replica};
use crate::partition_name::log_partition;
use crate::raft_replica::{RaftReplica, ResponseFuture, Role};
use flumen_io::IoBackend;
use flumen_io::local::timeout;
use flumen_model::RaftGroupId;
use flumen_replication::{Driver, Index, ReplicaId, Term};
use std::rc::Rc;
use std::time::Duration;

/// The interval between scans of all Raft groups.
const SCAN_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum number of steps per reconfiguration in that interval.
const STEPS: u32 = 10;
/// The scan yields the core after this many partitions.
const PARTITIONS_PER_YIELD: usize = 128;
/// The number of scans between two warnings.
const WARN_EVERY_SCANS: u32 = 60;
/// The timeout of the request to the controller.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// A Raft group's target membership, according to the metadata.
struct TargetMembership {
    voters: Vec<ReplicaId>,
    learners: Vec<ReplicaId>,
    /// The id of the reassignment, if the controller waits for it before removing a replica.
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
            ticket: placed.reassignment.as_ref().map(|reassignment| reassignment.ticket),
        })
    }

    fn is_reached(&self, driver: &Driver) -> bool {
        self.ticket.is_none() && driver.conf().is_of(&self.voters, &self.learners)
    }
}

/// The progress of a leader's reconfiguration.
#[derive(Clone, Copy)]
pub(super) struct Reconfiguration {
    term: Term,
    /// The oldest metadata version that the leader may act on, once known.
    version_min: Option<u64>,
    /// The ticket of the reached target, and the index of an entry after that change. Once the entry is
    /// committed, the removed replicas are no longer needed.
    fence: Option<(u64, Index)>,
}

impl Reconfiguration {
    /// The fence, if it is committed.
    pub(super) fn fence(&self, driver: &Driver) -> Option<(u64, Index)> {
        self.fence.filter(|(_, index)| {
            driver.is_leader() && driver.term() == self.term && *index <= driver.commit()
        })
    }
}

impl<B: IoBackend> Shard<B> {
    /// Reconfigures the Raft groups led here until the shard shuts down. For cluster members only.
    /// `latest_version` calls [`crate::Controller::latest_metadata_version`] on the active controller.
    pub async fn run_reconfigurations(self: Rc<Self>, latest_version: impl Fn() -> ResponseFuture<u64>) {
        while !self.closing.get() {
            self.forget_verifications();
            self.find_reconfigurations().await;
            if self.reconfigurations.borrow().is_empty() {
                self.backend.sleep(SCAN_INTERVAL).await;
                continue;
            }

            // One request serves all Raft groups. After a failure, those without a version take no step until
            // the next scan.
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
                    // It may be a sole replica by now, and only Raft groups with a timer are backfilled.
                    self.start_timer(partition.raft_group(), false);
                }
                self.find_reconfiguration(&**partition);
            }
            self.backend.yield_now().await;
        }
        self.internal_replicas().for_each(|replica| self.find_reconfiguration(replica));
    }

    fn find_reconfiguration(&self, replica: &dyn RaftReplica<B>) {
        let driver = replica.driver().borrow();
        let raft_group = replica.log().raft_group();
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

    /// Takes the next step if one is possible now. Returns whether more may follow.
    fn step_reconfiguration(
        self: &Rc<Self>,
        replica: &dyn RaftReplica<B>,
        progress: &mut Reconfiguration,
    ) -> bool {
        let mut driver = replica.driver().borrow_mut();
        let view = self.view.borrow();
        let leading = driver.as_mut().filter(|driver| driver.is_leader() && driver.term() == progress.term);
        let Some((driver, target)) = leading.zip(TargetMembership::of(&view, replica.log().raft_group()))
        else {
            return false;
        };
        let is_informed = progress.version_min.is_some_and(|version| view.version() >= version);
        // A leader that is missing records must not remove a replica that has them.
        let may_act =
            target.ticket.is_none() || matches!(Role::of(Some(driver), replica.log()), Role::Leader(_));
        let is_fenced = progress.fence.is_some_and(|(ticket, _)| Some(ticket) == target.ticket)
            && driver.conf().is_of(&target.voters, &target.learners);
        // A leader that leaves transfers its leadership first, and its successor verifies.
        let is_verified =
            || !target.voters.contains(&driver.id()) || self.may_give_up_copies(replica.log().raft_group());
        if is_informed && may_act && !is_fenced && is_verified() {
            let here =
                view.partition(replica.log().raft_group()).and_then(|(_, placed)| placed.on(self.node));
            let colocated = here.map(|replica| replica.id).filter(|id| *id != driver.id());
            let reached = driver
                .reconfigure_toward(&target.voters, &target.learners, colocated)
                .then_some(target.ticket)
                .flatten();
            progress.fence =
                reached.and_then(|ticket| Some((ticket, driver.propose_fence(ReplicaId::NONE).ok()?.0)));
            self.mark_dirty(replica);
        }
        !target.is_reached(driver)
    }

    /// Once this shard has re-replicated everything that the node lost with its disk, reports that repeatedly
    /// until the metadata reflects it.
    pub(crate) async fn report_when_rebuilt(self: Rc<Self>, report: impl Fn()) {
        let is_rebuilding = || self.view().node(self.node).is_some_and(|node| node.is_rebuilding);
        for scan in 1u32.. {
            if self.closing.get() || !is_rebuilding() {
                return;
            }

            match self.first_incomplete_replica() {
                None => report(),
                Some(raft_group) if scan.is_multiple_of(WARN_EVERY_SCANS) => {
                    log_partition!(
                        warn,
                        self.partition_name(raft_group),
                        "the replaced disk is still missing a replica; no other disk can be replaced \
                         until it is rebuilt"
                    );
                }
                Some(_) => {}
            }
            self.backend.sleep(SCAN_INTERVAL).await;
        }
    }

    /// A Raft group whose replica here does not replace the lost one yet.
    fn first_incomplete_replica(&self) -> Option<RaftGroupId> {
        let view = self.view();
        let counts = |replica: &dyn RaftReplica<B>| {
            // A replica that has become corrupt since is repaired separately.
            let driver = replica.driver().borrow();
            let target = TargetMembership::of(&view, replica.log().raft_group());
            let Some((driver, target)) = driver.as_ref().zip(target) else { return true };
            let votes = driver.conf().voters.contains(&driver.id()) && !driver.conf().is_joint();
            !target.voters.contains(&driver.id()) || (votes && replica.log().is_complete())
        };
        let here = view.partitions_of(self.node, self.id).map(|(_, placed, _)| placed.raft_group);
        here.chain(self.internal_raft_groups())
            .find(|raft_group| self.with_replica(*raft_group, counts) != Some(true))
    }
}
