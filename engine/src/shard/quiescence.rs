//! The rules by which a Raft group stops ticking, and starts again.
//!
//! With node heartbeats, a leader quiesces as soon as all replicas have its log. Its lease then counts from
//! the last heartbeat that a follower's node has echoed, and a follower's election timeout from no earlier
//! than that one's arrival, until the leader releases it. It leaves out a minority whose nodes are down, and
//! wakes when one of them returns. Without node heartbeats, it waits until it is idle, and relies on a
//! sentinel; see [`PeerLiveness`].

use super::clock::{BATCH_TICKS, RaftTimer};
use super::liveness::{PeerLiveness, ShardAddress};
use crate::raft_replica::RaftReplica;
use flumen_io::IoBackend;
use flumen_replication::{Driver, Liveness, ReplicaId};

/// A Raft group with a leader is idle when its log has not changed for this long.
const IDLE_AFTER_TICKS: u64 = 50;
/// Unless its followers confirm it, a leader announces quiescence until this long after the last change,
/// because a heartbeat may be lost.
const PARK_AFTER_TICKS: u64 = IDLE_AFTER_TICKS + 35;
/// The last heartbeat and its responses wait for other traffic, so the leader repeats it only after this
/// time.
const CONFIRMATION_TICKS: u64 = 15;
/// A partition that has changed this recently fails over after one election timeout. The others add the time
/// for which they were parked, so that a pause of their leader's node starts few elections.
const ACTIVE_TICKS: u64 = 100;
/// After a pause of this process, node heartbeats show within this time whether the others were silent.
pub(super) const SETTLE_TICKS: u64 = 30;

/// What the clock does with a Raft group whose timer is due.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Tick,
    /// The ticks are accounted for, and the timer keeps running.
    Skip,
    Park,
}

/// The rules for one replica at one time.
pub(super) struct QuiescenceRules<'a, B: IoBackend> {
    pub(super) replica: &'a dyn RaftReplica<B>,
    pub(super) liveness: &'a PeerLiveness,
    pub(super) now_ticks: u64,
    /// This process was paused within [`SETTLE_TICKS`].
    pub(super) was_paused: bool,
}

/// The other members that are present.
fn others(driver: &Driver) -> impl Iterator<Item = ReplicaId> {
    driver.conf().members().filter(|id| *id != driver.id() && !driver.members().is_absent(*id))
}

impl<B: IoBackend> QuiescenceRules<'_, B> {
    /// Decides what becomes of the ticks since the last call.
    pub(super) fn apply(&self, driver: &mut Driver, timer: &mut RaftTimer, ticks: u64) -> Action {
        let unchanged_for = self.now_ticks - timer.ends_since;
        let was_parked = timer.parked_on.take().is_some();
        self.note_down(driver);
        let action = match (driver.is_leader(), driver.quiescence()) {
            (false, _) => self.follow(driver, timer, ticks),
            (true, None) if (was_parked || unchanged_for > 0) && self.quiesce_now(driver) => {
                driver.skip_ticks(ticks, |_| u64::MAX);
                Action::Skip
            }
            (true, None) => {
                if self.is_monitored(driver) && unchanged_for >= IDLE_AFTER_TICKS {
                    driver.quiesce(Liveness::Sentinel);
                }
                Action::Tick
            }
            (true, Some(basis)) => {
                // A follower of an earlier release never confirms, and an absent member's campaigns would wake
                // it.
                let is_confirmed = driver.have_all_quiesced()
                    || (unchanged_for >= PARK_AFTER_TICKS && driver.members().all_have_log());
                let is_announced = is_confirmed && driver.members().are_followers_bound();
                let action = match basis {
                    Liveness::NodeHeartbeats if !is_announced && unchanged_for < CONFIRMATION_TICKS => {
                        driver.skip_ticks(ticks, |_| u64::MAX);
                        Some(Action::Skip)
                    }
                    Liveness::NodeHeartbeats => self.lead_on_heartbeats(driver, is_announced, ticks),
                    Liveness::Sentinel => self.lead_on_sentinel(driver, is_announced, ticks),
                };
                action.unwrap_or_else(|| {
                    timer.ends_since = self.now_ticks;
                    driver.wake();
                    Action::Tick
                })
            }
        };
        timer.parked_on = driver.quiescence().filter(|_| action == Action::Park);
        action
    }

    fn note_down(&self, driver: &mut Driver) {
        let is_down = |id: &ReplicaId| {
            self.replica.location_of(*id).is_some_and(|(node, _)| self.liveness.is_down(node))
        };
        let down = match driver.is_leader() && self.liveness.is_any_down() {
            true => driver.conf().members().filter(is_down).collect(),
            false => Vec::new(),
        };
        driver.hints_mut().set_down(down);
    }

    /// Quiesces a leader, if all present members have its log and node heartbeats cover them.
    pub(super) fn quiesce_now(&self, driver: &mut Driver) -> bool {
        others(driver).all(|id| self.has_heartbeats(id)) && driver.quiesce(Liveness::NodeHeartbeats)
    }

    /// Lets node heartbeats or sentinels stand in for the responses that a leader has not requested during
    /// some ticks.
    pub(super) fn renew_lease(&self, driver: &mut Driver, basis: Liveness, ticks: u64) {
        driver.skip_ticks(ticks, |id| {
            let Some(place) = self.replica.location_of(id) else { return u64::MAX };
            let by_node = self.liveness.unconfirmed_for(place.0, self.now_ticks);
            match basis {
                Liveness::NodeHeartbeats => by_node,
                Liveness::Sentinel => by_node.min(self.liveness.unanswered_for(place, self.now_ticks)),
            }
        });
    }

    /// A quiesced follower stays parked while its leader's shard is alive. Any follower whose leader may be
    /// quiesced keeps its promise.
    fn follow(&self, driver: &mut Driver, timer: &RaftTimer, ticks: u64) -> Action {
        let Some(place) = driver.leader().and_then(|id| self.replica.location_of(id)) else {
            return Action::Tick;
        };
        if driver.is_quiesced() {
            if self.liveness.is_alive(place, self.now_ticks) {
                driver.reset_election_timer();
                return if driver.report_changed_state() { Action::Skip } else { Action::Park };
            }
            let heard_at = self.liveness.heard_at(place);
            if heard_at < timer.ends_since + ACTIVE_TICKS && !self.was_paused {
                driver.note_leader_silence(self.now_ticks - heard_at);
            }
        }
        if driver.is_bound() && driver.keep_promise(ticks, self.liveness.renewals(place, self.now_ticks)) {
            self.liveness.request_revocation(place.0);
        }
        Action::Tick
    }

    /// Updates what a replica's role change or restart means for the other members.
    pub(super) fn review_promises(&self, driver: &mut Driver, has_just_started: bool) {
        let nodes = |driver: &Driver| {
            Vec::from_iter(others(driver).filter_map(|id| Some(self.replica.location_of(id)?.0)))
        };
        if driver.take_abandoned_followers() {
            nodes(driver).into_iter().for_each(|node| self.liveness.request_revocation(node));
        }
        if driver.is_promise_unknown() {
            // A node that reaches this process has lost its connection to the previous one, and its leaders
            // have then forgotten that one's promises.
            let nodes = nodes(driver);
            let have_all_noticed = nodes.len() == others(driver).count()
                && nodes.iter().all(|node| self.liveness.has_heartbeats(*node, self.now_ticks));
            driver.set_promise_unknown(has_just_started && !have_all_noticed);
        }
    }

    /// `None` if the leader must wake. It waits for a silent minority until that could campaign, so that a
    /// short pause causes no message.
    fn lead_on_heartbeats(&self, driver: &mut Driver, is_announced: bool, ticks: u64) -> Option<Action> {
        let silent = others(driver).filter(|id| !self.has_heartbeats(*id)).count();
        let absent = driver.conf().members().filter(|id| driver.members().is_absent(*id)).count();
        let may_wait =
            is_announced && (2 * (silent + absent) < driver.conf().voters.len() || self.was_paused);
        if (silent > 0 && !may_wait)
            || !driver.is_quiet()
            || !driver.members().will_followers_wait(ticks + BATCH_TICKS)
        {
            return None;
        } else if !is_announced {
            return Some(Action::Tick);
        }
        self.renew_lease(driver, Liveness::NodeHeartbeats, ticks);
        Some(if silent == 0 { Action::Park } else { Action::Skip })
    }

    /// `None` if the leader must wake.
    fn lead_on_sentinel(&self, driver: &mut Driver, is_announced: bool, ticks: u64) -> Option<Action> {
        if driver.is_quiet() && self.is_monitored(driver) {
            if !is_announced {
                return Some(Action::Tick);
            }
            self.renew_lease(driver, Liveness::Sentinel, ticks);
            return Some(Action::Park);
        }
        let is_silent = |id: &ReplicaId| {
            !self.replica.location_of(*id).is_some_and(|place| self.liveness.is_alive(place, self.now_ticks))
        };
        // Responses from before the quiescence no longer prove that they are alive.
        Vec::from_iter(others(driver).filter(is_silent))
            .into_iter()
            .for_each(|id| driver.report_disconnected(id));
        None
    }

    /// The controller detects offline nodes by their responses, so node heartbeats cover no internal Raft
    /// group.
    fn has_heartbeats(&self, id: ReplicaId) -> bool {
        !self.replica.log().raft_group().is_state()
            && self
                .replica
                .location_of(id)
                .is_some_and(|(node, _)| self.liveness.has_heartbeats(node, self.now_ticks))
    }

    /// Whether all other members are alive, and covered by node heartbeats or another sentinel.
    fn is_monitored(&self, driver: &Driver) -> bool {
        let QuiescenceRules { replica, liveness, now_ticks, .. } = *self;
        let has_sentinel = |id: ReplicaId, place: ShardAddress| {
            let raft_group = replica.log().raft_group();
            // Only a leader that requests responses has evidence of its own.
            if let Some(ticks) = driver.members().unconfirmed_for(id).filter(|_| !driver.is_quiesced()) {
                // The driver has not got the ticks of the current batch yet.
                let heard_at = now_ticks.saturating_sub(ticks + BATCH_TICKS);
                liveness.claim_sentinel(place, raft_group, heard_at, now_ticks);
            }
            liveness.is_alive(place, now_ticks) && liveness.has_other_sentinel(place, raft_group, now_ticks)
        };
        let is_covered = |id| {
            self.has_heartbeats(id) || replica.location_of(id).is_some_and(|place| has_sentinel(id, place))
        };
        // Visit every member without short-circuiting, because the check also claims sentinels.
        driver.conf().members().filter(|id| *id != driver.id() && !is_covered(*id)).count() == 0
    }
}
