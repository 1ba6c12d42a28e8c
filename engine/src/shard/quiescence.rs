//! The rules by which a Raft group stops ticking, and starts again.
//!
//! With node heartbeats, a leader quiesces as soon as all replicas have its log. Its lease then counts from
//! the last heartbeat that a follower's node has echoed, and a follower's election timeout from no earlier
//! than that one's arrival, until the leader releases it. It leaves out a minority whose nodes are down, and
//! wakes when one of them returns. Without node heartbeats, it waits until it is idle, and relies on a
//! sentinel; see [`PeerLiveness`].

use super::clock::{BATCH_TICKS, RaftTimer};
use super::liveness::PeerLiveness;
use crate::raft_replica::RaftReplica;
use flumen_io::IoBackend;
use flumen_model::NodeId;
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
    /// The driver gets the ticks.
    Tick,
    /// The ticks are accounted for, and the timer keeps running.
    Skip,
    /// The timer stops until the Raft group is woken.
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

/// Accounts for ticks without any news of the members, so the leader's lease ages by them.
fn skip_without_renewal(driver: &mut Driver, ticks: u64) {
    driver.skip_ticks(ticks, |_| u64::MAX);
}

impl<B: IoBackend> QuiescenceRules<'_, B> {
    /// Decides what becomes of the ticks since the last call.
    pub(super) fn apply(&self, driver: &mut Driver, timer: &mut RaftTimer, ticks: u64) -> Action {
        let unchanged_for = self.now_ticks - timer.ends_since;
        let was_parked = timer.parked_on.take().is_some();
        self.note_down(driver);

        let action = if !driver.is_leader() {
            self.follow(driver, timer, ticks)
        } else if let Some(basis) = driver.quiescence() {
            self.lead_quiesced(driver, timer, basis, unchanged_for, ticks)
        } else {
            self.lead_awake(driver, was_parked, unchanged_for, ticks)
        };

        if action == Action::Park {
            debug_assert!(driver.is_quiesced(), "only a quiesced Raft group stops ticking");
            timer.parked_on = driver.quiescence();
        }
        action
    }

    /// Quiesces an awake leader if it can.
    fn lead_awake(&self, driver: &mut Driver, was_parked: bool, unchanged_for: u64, ticks: u64) -> Action {
        // Node heartbeats need no idle period. Only a Raft group that was ticking, and has just changed,
        // waits for the next call.
        if (was_parked || unchanged_for > 0) && self.quiesce_now(driver) {
            skip_without_renewal(driver, ticks);
            return Action::Skip;
        }

        // `is_monitored` comes first, because it also claims sentinels while the Raft group is not idle.
        if self.is_monitored(driver) && unchanged_for >= IDLE_AFTER_TICKS {
            driver.quiesce(Liveness::Sentinel);
        }
        Action::Tick
    }

    /// Parks a quiesced leader once its followers know of the quiescence, or wakes it.
    fn lead_quiesced(
        &self,
        driver: &mut Driver,
        timer: &mut RaftTimer,
        basis: Liveness,
        unchanged_for: u64,
        ticks: u64,
    ) -> Action {
        // A confirmation may be lost, so a long enough announcement counts too. That
        // does not apply with an absent member, whose campaigns would wake such a follower.
        let is_confirmed = driver.have_all_quiesced()
            || (unchanged_for >= PARK_AFTER_TICKS && driver.members().all_have_log());

        // Only a bound follower's promise can be renewed without a Raft message.
        let is_announced = is_confirmed && driver.members().are_followers_bound();

        let action = match basis {
            // The confirmations may still be on their way, and a tick would repeat the heartbeat.
            Liveness::NodeHeartbeats if !is_announced && unchanged_for < CONFIRMATION_TICKS => {
                skip_without_renewal(driver, ticks);
                Some(Action::Skip)
            }
            Liveness::NodeHeartbeats => self.lead_on_heartbeats(driver, is_announced, ticks),
            Liveness::Sentinel => self.lead_on_sentinel(driver, is_announced, ticks),
        };
        if let Some(action) = action {
            return action;
        }

        // The leader must wake, and its idle time starts again.
        timer.ends_since = self.now_ticks;
        driver.wake();
        Action::Tick
    }

    /// Tells a leader which members are on nodes that are down, so that it can quiesce without them.
    fn note_down(&self, driver: &mut Driver) {
        let mut down = Vec::new();
        if driver.is_leader() && self.liveness.is_any_down() {
            for id in driver.conf().members() {
                if self.replica.location_of(id).is_some_and(|(node, _)| self.liveness.is_down(node)) {
                    down.push(id);
                }
            }
        }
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
                // No heartbeat asks a quiesced follower for its state, so it reports a change before it
                // parks.
                return if driver.report_changed_state() { Action::Skip } else { Action::Park };
            }

            // The leader's shard is silent. A recently active partition counts that silence toward its
            // election timeout, unless this process was paused and may have caused it.
            let heard_at = self.liveness.heard_at(place);
            if heard_at < timer.ends_since + ACTIVE_TICKS && !self.was_paused {
                driver.note_leader_silence(self.now_ticks - heard_at);
            }
        }

        // If the leader ignores the requests to wake, this node stops renewing its lease. The follower may
        // campaign only after that.
        if driver.is_bound() && driver.keep_promise(ticks, self.liveness.renewals(place, self.now_ticks)) {
            self.liveness.request_revocation(place.0);
        }
        Action::Tick
    }

    /// Updates what a replica's role change or restart means for the other members.
    pub(super) fn review_promises(&self, driver: &mut Driver, has_just_started: bool) {
        // The followers of a former leader would stay parked for as long as its node's heartbeats vouch for
        // it.
        if driver.take_abandoned_followers() {
            for node in self.nodes_of_others(driver) {
                self.liveness.request_revocation(node);
            }
        }

        if driver.is_promise_unknown() {
            // A node that reaches this process has lost its connection to the previous one, and its leaders
            // have then forgotten that one's promises.
            let nodes = self.nodes_of_others(driver);
            let have_all_noticed = nodes.len() == others(driver).count()
                && nodes.iter().all(|node| self.liveness.has_heartbeats(*node, self.now_ticks));
            driver.set_promise_unknown(has_just_started && !have_all_noticed);
        }
    }

    /// The nodes of the other present members, as far as they are known.
    fn nodes_of_others(&self, driver: &Driver) -> Vec<NodeId> {
        others(driver).filter_map(|id| self.replica.location_of(id)).map(|(node, _)| node).collect()
    }

    /// The action of a leader whose quiescence rests on node heartbeats; `None` if it must wake.
    fn lead_on_heartbeats(&self, driver: &mut Driver, is_announced: bool, ticks: u64) -> Option<Action> {
        let silent = others(driver).filter(|id| !self.has_heartbeats(*id)).count();
        let absent = driver.conf().members().filter(|id| driver.members().is_absent(*id)).count();

        // The leader waits for a silent minority, so that a short pause causes no message. After a pause of
        // its own, it cannot tell yet which nodes are silent.
        let is_minority = 2 * (silent + absent) < driver.conf().voters.len();
        let may_wait = is_announced && (is_minority || self.was_paused);
        if silent > 0 && !may_wait {
            return None;
        }

        // The leader has work again, or a follower could campaign before the next call.
        if !driver.is_quiet() || !driver.members().will_followers_wait(ticks + BATCH_TICKS) {
            return None;
        }

        // Ticks repeat the heartbeat that announces the quiescence.
        if !is_announced {
            return Some(Action::Tick);
        }

        // With a silent member the timer keeps running, so that the leader wakes before that one campaigns.
        self.renew_lease(driver, Liveness::NodeHeartbeats, ticks);
        Some(if silent == 0 { Action::Park } else { Action::Skip })
    }

    /// The action of a leader whose quiescence rests on sentinels; `None` if it must wake.
    fn lead_on_sentinel(&self, driver: &mut Driver, is_announced: bool, ticks: u64) -> Option<Action> {
        if driver.is_quiet() && self.is_monitored(driver) {
            // Ticks repeat the heartbeat that announces the quiescence.
            if !is_announced {
                return Some(Action::Tick);
            }
            self.renew_lease(driver, Liveness::Sentinel, ticks);
            return Some(Action::Park);
        }

        // Responses from before the quiescence no longer prove that the silent members are alive.
        let silent = Vec::from_iter(others(driver).filter(|id| !self.is_alive(*id)));
        for id in silent {
            driver.report_disconnected(id);
        }
        None
    }

    /// Whether a member's shard is known to be alive.
    fn is_alive(&self, id: ReplicaId) -> bool {
        self.replica.location_of(id).is_some_and(|place| self.liveness.is_alive(place, self.now_ticks))
    }

    /// Whether node heartbeats cover a member. They cover no internal Raft group, because the controller
    /// detects offline nodes by their responses.
    fn has_heartbeats(&self, id: ReplicaId) -> bool {
        !self.replica.log().raft_group().is_state()
            && self
                .replica
                .location_of(id)
                .is_some_and(|(node, _)| self.liveness.has_heartbeats(node, self.now_ticks))
    }

    /// Whether all other members are alive, and covered by node heartbeats or another sentinel.
    fn is_monitored(&self, driver: &Driver) -> bool {
        // Visit every member without short-circuiting, because the check also claims sentinels.
        let mut are_all_covered = true;
        for id in driver.conf().members() {
            if id != driver.id() && !self.has_heartbeats(id) && !self.check_sentinel(driver, id) {
                are_all_covered = false;
            }
        }
        are_all_covered
    }

    /// Offers this Raft group as the sentinel for a member's shard. Returns whether that shard is alive, and
    /// has another Raft group as its sentinel.
    fn check_sentinel(&self, driver: &Driver, id: ReplicaId) -> bool {
        let QuiescenceRules { replica, liveness, now_ticks, .. } = *self;
        let Some(place) = replica.location_of(id) else { return false };
        let raft_group = replica.log().raft_group();

        // Only a leader that requests responses has evidence of its own.
        if let Some(ticks) = driver.members().unconfirmed_for(id)
            && !driver.is_quiesced()
        {
            // The driver has not got the ticks of the current batch yet.
            let heard_at = now_ticks.saturating_sub(ticks + BATCH_TICKS);
            liveness.claim_sentinel(place, raft_group, heard_at, now_ticks);
        }

        liveness.is_alive(place, now_ticks) && liveness.has_other_sentinel(place, raft_group, now_ticks)
    }
}
