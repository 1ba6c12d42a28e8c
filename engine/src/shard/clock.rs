//! Time for groups with replicas elsewhere: elections, heartbeats, and who had better lead. Groups in which nothing happens rest,
//! and cost nothing but a look now and then; [`Watch`] says how it is noticed all the same that a node has gone.

use super::Shard;
use super::disk_health::DiskState;
use super::liveness::{PeerLiveness, Place};
use crate::raft_replica::RaftReplica;
use flumen_io::IoBackend;
use flumen_io::local::timeout;
use flumen_log::RaftGroupLog;
use flumen_model::{NodeId, RaftGroupId};
use flumen_replication::{Candidacy, Driver, Index, ReplicaId};
use std::rc::Rc;
use std::time::Duration;

/// A driver's tick.
const TICK: Duration = Duration::from_millis(10);
/// A group with a leader is calm when its log has not changed for so long. Then it is given several ticks at a time, and may rest.
const IDLE_AFTER_TICKS: u64 = 50;
/// How many at a time.
const IDLE_TICKS: u64 = 5;
/// So long it says that it rests before it is put aside: a heartbeat may be lost.
const PARK_AFTER_TICKS: u64 = IDLE_AFTER_TICKS + 35;

/// So long without a tick, the process has stood still.
const PAUSE_TICKS: u64 = 30;
/// A new group's first replica asks for votes again after so many ticks: the others may still be making theirs. Then after
/// twice as many, and so on: votes that are under way when it asks anew are void.
const CAMPAIGN_RETRY_TICKS: u64 = 5;
/// When a leader's process has ended, the others ask for votes one after the other, so many ticks apart.
const CAMPAIGN_STAGGER_TICKS: u64 = 10;
/// A replica that lacks records stands for election only when nobody else could for so long.
const INCOMPLETE_CAMPAIGN_DELAY_TICKS: u64 = 400;
/// One that had better not lead and does looks so often whether another one can take over.
const TRANSFER_INTERVAL_TICKS: u64 = 100;

/// A group that needs time.
#[derive(Clone, Copy)]
pub(super) struct RaftTimer {
    pub(super) raft_group: RaftGroupId,
    /// When it is looked at next, and was last.
    next_at: u64,
    ticked_at: u64,
    /// The end of its log and of what is committed, and since when they are so.
    ends: (Index, Index),
    ends_since: u64,
    /// When it last had a leader, or began.
    led_at: u64,
    /// When a leadership that it had better not have is offered next.
    transfer_at: u64,
    /// Nobody leads, and this replica need not wait until it has heard of no leader for long.
    campaign: Option<CampaignSchedule>,
}

/// When a replica asks for votes, and after how many ticks again.
#[derive(Clone, Copy)]
struct CampaignSchedule {
    at: u64,
    backoff: u64,
}

impl<B: IoBackend> Shard<B> {
    /// Gives a group the time that it needs. `asks`: it shall lead first.
    pub(super) fn start_timer(&self, raft_group: RaftGroupId, campaign: bool) {
        if !self.ticking.borrow_mut().insert(raft_group) {
            return;
        }
        let now = self.now_ticks();
        let campaign = campaign
            .then_some(CampaignSchedule { at: now + CAMPAIGN_RETRY_TICKS, backoff: CAMPAIGN_RETRY_TICKS });
        self.timers.borrow_mut().push(RaftTimer {
            raft_group,
            next_at: now,
            ticked_at: now,
            ends: (Index(0), Index(0)),
            ends_since: now,
            led_at: now,
            transfer_at: 0,
            campaign,
        });
        self.timers_changed.notify_one();
    }

    /// The process of a node has ended. What it led gets another leader now, and not when its silence has lasted long enough.
    pub fn on_node_down(&self, node: NodeId) {
        self.wake_all();
        let now = self.now_ticks();
        let mut timer = self.timers.take();
        for one in &mut timer {
            if let Some(turn) =
                self.with_replica(one.raft_group, |replica| forget_leader_on(replica, node)).flatten()
            {
                one.campaign = Some(CampaignSchedule {
                    at: now + turn * CAMPAIGN_STAGGER_TICKS,
                    backoff: CAMPAIGN_STAGGER_TICKS,
                });
                one.next_at = now;
            }
        }
        self.timers.borrow_mut().append(&mut timer);
        self.timers_changed.notify_one();
    }

    /// A group is gone, and may come back as another replica.
    pub(super) fn stop_timer(&self, raft_group: RaftGroupId) {
        self.ticking.borrow_mut().remove(&raft_group);
        self.quiesced.borrow_mut().remove(&raft_group);
        self.timers.borrow_mut().retain(|timer| timer.raft_group != raft_group);
    }

    /// Something has happened in a group that rests.
    pub(super) fn wake(&self, replica: &dyn RaftReplica<B>) {
        replica.quiesced().set(false);
        let timer = self.quiesced.borrow_mut().remove(&replica.log().raft_group());
        let now = self.now_ticks();
        self.timers.borrow_mut().extend(timer.map(|timer| RaftTimer {
            led_at: now,
            ticked_at: now,
            ..timer
        }));
    }

    /// Has all groups that rest be looked at: what they rely on may have changed.
    pub(super) fn wake_all(&self) {
        self.wake_all_as_of(self.now_ticks());
    }

    fn wake_all_as_of(&self, ticked_at: u64) {
        let led_at = self.now_ticks();
        for (raft_group, timer) in self.quiesced.take() {
            self.with_replica(raft_group, |replica| replica.quiesced().set(false));
            self.timers.borrow_mut().push(RaftTimer { led_at, ticked_at, ..timer });
        }
    }

    pub(super) fn now_ticks(&self) -> u64 {
        self.backend.now().0 / TICK.as_nanos() as u64
    }

    /// Ticks for groups with replicas elsewhere. A shard without such sleeps.
    pub(super) async fn run_clock(self: &Rc<Self>) {
        while !self.closing.get() {
            if self.timers.borrow().is_empty() && self.quiesced.borrow().is_empty() {
                self.awake_at.set(None);
                self.timers_changed.notified().await;
                continue;
            }
            let (now, next_at) =
                (self.now_ticks(), self.timers.borrow().iter().map(|timer| timer.next_at).min());
            let pause =
                TICK * next_at.map_or(IDLE_TICKS, |at| at.saturating_sub(now).clamp(1, IDLE_TICKS)) as u32;
            let _ = timeout(&self.backend, pause, self.timers_changed.notified()).await;
            self.tick();
            self.start_backfills();
        }
    }

    /// Looks whether the process has stood still. For whoever has just got a client's request, which may come before the next tick:
    /// a leader must not answer it on the strength of what its followers said long ago.
    pub fn detect_pause(&self) {
        let now_ticks = self.now_ticks();
        let missed = self.awake_at.get().map_or(0, |at| now_ticks - at);
        if missed <= IDLE_TICKS + 1 {
            return;
        }
        self.awake_at.set(Some(now_ticks));
        if missed >= PAUSE_TICKS {
            // The pause counts for quiesced Raft groups too.
            self.wake_all_as_of(now_ticks - missed);
        }
        for timer in self.timers.borrow_mut().iter_mut() {
            self.with_replica(timer.raft_group, |replica| timer.count_missed_ticks(replica, now_ticks));
        }
    }

    fn tick(&self) {
        self.detect_pause();
        self.check_disk();
        let now_ticks = self.now_ticks();
        self.awake_at.set(Some(now_ticks));
        if self.has_disk_changed() | self.liveness.expire(now_ticks) {
            self.wake_all();
        }
        let mut timer = self.timers.take();
        timer.retain_mut(|timer| {
            timer.next_at > now_ticks
                || self.with_replica(timer.raft_group, |one| self.tick_one(one, timer, now_ticks))
                    == Some(true)
        });
        let mut more = self.timers.borrow_mut();
        timer.append(&mut more);
        *more = timer;
        drop(more);
        self.progress.notify_all();
    }

    /// A replica that lacks records cannot serve, but may be the only one with the newest: then it brings them to the others, and
    /// one of these takes over. Without room it can serve what there is, and another one had better lead. With a disk that does
    /// nothing its vote never counts.
    fn candidacy(&self, log: &RaftGroupLog<B>, leaderless_ticks: u64) -> Candidacy {
        let has_free_space = self.has_free_space() || log.raft_group().is_state();
        // A newcomer has nothing, and does not know yet what it lacks.
        let has_begun = log.state().start.index > Index(0);
        match (self.disk(), log.is_complete() && has_begun) {
            (DiskState::Hung, _) => Candidacy::Never,
            (_, false) if leaderless_ticks < INCOMPLETE_CAMPAIGN_DELAY_TICKS => Candidacy::Never,
            (DiskState::Healthy, true) if has_free_space => Candidacy::Willing,
            _ => Candidacy::IfNeeded,
        }
    }

    /// Gives a group its ticks. Says whether it needs more, and else has put it aside.
    fn tick_one(&self, replica: &dyn RaftReplica<B>, timer: &mut RaftTimer, now_ticks: u64) -> bool {
        let is_whole = replica.log().is_complete();
        if !is_whole {
            self.catch_up.mark_incomplete(replica.log().raft_group());
        }
        let candidacy = self.candidacy(replica.log(), now_ticks - timer.led_at);
        let may_quiesce = is_whole && candidacy == Candidacy::Willing;
        timer.count_missed_ticks(replica, now_ticks);
        let ticks = (now_ticks - timer.ticked_at).clamp(1, IDLE_TICKS);
        (timer.next_at, timer.ticked_at) = (now_ticks + IDLE_TICKS, now_ticks);
        let mut leads = false;
        if let Some(driver) = replica.driver().borrow_mut().as_mut() {
            driver.set_candidacy(candidacy);
            if driver.is_quiesced() && self.stays_quiesced(replica, driver, may_quiesce, timer, now_ticks) {
                replica.quiesced().set(true);
                self.quiesced.borrow_mut().insert(timer.raft_group, *timer);
                return false;
            }
            (0..ticks).for_each(|_| driver.tick(now_ticks));
            leads = driver.is_leader();
            if driver.leader().is_some() {
                timer.led_at = now_ticks;
            }
            timer.campaign_if_due(driver, now_ticks);
            let is_monitored = leads && self.is_monitored(replica, driver, now_ticks);
            if !timer.is_idle(driver, now_ticks) || !is_whole {
                timer.next_at = now_ticks + 1;
            } else if is_monitored && may_quiesce {
                driver.quiesce();
            }
            self.take_readys(replica, driver);
        }
        if leads && candidacy != Candidacy::Willing && timer.transfer_at <= now_ticks {
            timer.transfer_at = now_ticks + TRANSFER_INTERVAL_TICKS;
            self.transfer_leadership(replica, false);
        }
        self.refresh_role(replica, false);
        true
    }

    /// A follower rests as long as its leader's shard is heard, and a leader as long as all others' are, and another group
    /// keeps the watch. Else it counts time.
    fn stays_quiesced(
        &self,
        replica: &dyn RaftReplica<B>,
        driver: &mut Driver,
        may_quiesce: bool,
        timer: &mut RaftTimer,
        now_ticks: u64,
    ) -> bool {
        if driver.is_leader() {
            if may_quiesce && self.is_monitored(replica, driver, now_ticks) {
                return now_ticks - timer.ends_since >= PARK_AFTER_TICKS;
            }
            timer.ends_since = now_ticks;
            let others: Vec<_> = driver.conf().members().filter(|id| *id != driver.id()).collect();
            let is_silent = |id: &ReplicaId| {
                !replica.location_of(*id).is_some_and(|place| self.liveness.is_alive(place, now_ticks))
            };
            // What they have said before the rest proves nothing any more.
            others.into_iter().filter(is_silent).for_each(|id| driver.report_disconnected(id));
            driver.wake();
            return false;
        }
        let place = driver.leader().and_then(|leader| replica.location_of(leader));
        let is_alive = place.is_some_and(|place| self.liveness.is_alive(place, now_ticks));
        if is_alive {
            driver.reset_election_timer();
        }
        is_alive
    }

    /// Whether all other members of a group that is led here are there, and this group need not be the one that looks.
    fn is_monitored(&self, replica: &dyn RaftReplica<B>, driver: &Driver, now_ticks: u64) -> bool {
        let (raft_group, watch): (_, &PeerLiveness) = (replica.log().raft_group(), &self.liveness);
        let look = |id: ReplicaId, place: Place| {
            if driver.responsive().any(|answering| answering == id) {
                watch.claim_sentinel(place, raft_group, now_ticks);
            }
            watch.is_alive(place, now_ticks) && watch.has_other_sentinel(place, raft_group, now_ticks)
        };
        let others = driver.conf().members().filter(|id| *id != driver.id());
        // Each is looked at, whatever is found at the first.
        others.filter(|id| !replica.location_of(*id).is_some_and(|place| look(*id, place))).count() == 0
    }
}

impl RaftTimer {
    /// A late timer gives the driver at most [`CALM_TICKS`], so that a slow node starts no election. The rest of the elapsed time
    /// still counts against a leader's lease.
    fn count_missed_ticks<B: IoBackend>(&mut self, replica: &dyn RaftReplica<B>, now_ticks: u64) {
        let missed = (now_ticks - self.ticked_at).saturating_sub(IDLE_TICKS);
        self.ticked_at += missed;
        if let Some(driver) = replica.driver().borrow_mut().as_mut().filter(|_| missed > 0) {
            driver.miss_ticks(missed);
        }
    }

    /// Stands for election when it is its turn.
    fn campaign_if_due(&mut self, driver: &mut Driver, now_ticks: u64) {
        self.campaign = self.campaign.filter(|_| driver.leader().is_none());
        if let Some(campaign) = self.campaign.as_mut().filter(|campaign| campaign.at <= now_ticks) {
            driver.campaign(now_ticks);
            campaign.backoff *= 2;
            campaign.at = now_ticks + campaign.backoff;
        }
    }

    fn is_idle(&mut self, driver: &Driver, now_ticks: u64) -> bool {
        let ends = (driver.last_index(), driver.commit());
        if std::mem::replace(&mut self.ends, ends) != ends || driver.leader().is_none() {
            self.ends_since = now_ticks;
        }
        now_ticks - self.ends_since >= IDLE_AFTER_TICKS
    }
}

/// Forgets the leader of a group if it is on that node, and says whose turn it is to stand for election: the first one's is 0.
fn forget_leader_on<B: IoBackend>(replica: &dyn RaftReplica<B>, node: NodeId) -> Option<u64> {
    let mut driver = replica.driver().borrow_mut();
    let driver = driver.as_mut().filter(|driver| !driver.is_leader())?;
    let leader: ReplicaId = driver.leader()?;
    replica.location_of(leader).filter(|(at, _)| *at == node)?;
    let others = driver.conf().voters.iter().filter(|voter| **voter != leader);
    let turn = others.take_while(|voter| **voter != driver.id()).count();
    driver.forget_leader();
    Some(turn as u64)
}
