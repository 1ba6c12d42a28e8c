//! The generator of a run: it draws actions from one seed, with that seed's mode and fault rates. Each action
//! depends on the Raft group's current state, and is executed and recorded as soon as it is drawn.

use super::act::{Action, MessageRef};
use super::game::Replay;
use super::mode::{FaultRates, Mode};
use crate::common::notes::Kind;
use crate::common::replica::Behavior;
use crate::common::{DrainMode, Rng};
use flumen_replication::{Conf, ConfChange, Index, Leave, ReplicaId, Role};
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of learners, which bounds the Raft group's size.
const LEARNERS_MAX: usize = 3;

#[derive(Clone, Copy)]
struct Isolation {
    until: u64,
    mute: bool,
    deaf: bool,
}

/// The state of the action generator.
pub(crate) struct Generator {
    pub(crate) game: Replay,
    pub(crate) actions: Vec<Action>,
    pub(crate) mode: &'static Mode,
    rng: Rng,
    rates: FaultRates,
    /// Messages from the first to the second are lost.
    cuts: BTreeSet<(ReplicaId, ReplicaId)>,
    /// Isolated replicas, with the duration and direction.
    isolations: BTreeMap<ReplicaId, Isolation>,
    /// Until when a replica does nothing.
    stalled: BTreeMap<ReplicaId, u64>,
    /// Until when a link delivers nothing.
    stalled_links: BTreeMap<(ReplicaId, ReplicaId), u64>,
    voters_wanted: usize,
}

impl Generator {
    pub(crate) fn new(seed: u64, mode: &'static Mode) -> Generator {
        let mut rng = Generator::rng(seed);
        let rates = FaultRates::drawn(&mut rng, mode);
        Generator {
            game: Replay::new(mode.voters_first, rates.behavior()),
            actions: Vec::new(),
            mode,
            rng,
            rates,
            cuts: BTreeSet::new(),
            isolations: BTreeMap::new(),
            stalled: BTreeMap::new(),
            stalled_links: BTreeMap::new(),
            voters_wanted: mode.voters_max,
        }
    }

    /// The RNG of a seed.
    pub(crate) fn rng(seed: u64) -> Rng {
        Rng::new(seed.wrapping_mul(0x1234_5678_9abc_def1))
    }

    /// Runs all steps before the healing phase.
    pub(crate) fn play_all(&mut self) {
        (0..self.mode.steps).for_each(|_| self.step());
    }

    fn action(&mut self, action: Action) {
        self.game.sim.notes.begin();
        // Record it first, so that a failing action is the last of the trace.
        self.actions.push(action);
        let action = self.actions.last().expect("just kept");
        self.game.play(action);
        if let Some(id) = self.game.sim.notes.stands.take()
            && self.rng.one_in(self.rates.candidates_lost)
        {
            self.isolate(id);
        }
        let keen = if self.game.sim.notes.is_keen { 4 } else { 1 };
        if let Some(id) = self.game.sim.notes.deposed.take()
            && self.rng.one_in(3)
        {
            self.action(Action::Campaign(id));
        } else if let Some(id) = self.game.sim.notes.crash_hint.take()
            && self.rng.one_in((self.rates.crash_hint / keen).max(2))
        {
            self.crash_now(id);
        }
    }

    /// Crashes a replica at a bad moment, and usually restarts it at once.
    fn crash_now(&mut self, id: ReplicaId) {
        self.game.sim.notes.count(Kind::CrashedSpark);
        self.crash(id);
        if !self.rng.one_in(3) {
            self.game.sim.notes.count(Kind::BootedAtOnce);
            self.action(Action::Boot(id));
        }
    }

    fn any(&mut self) -> ReplicaId {
        let at = self.rng.below(self.game.sim.replicas.len());
        *self.game.sim.replicas.keys().nth(at).expect("within the count")
    }

    fn step(&mut self) {
        let drain_mode = match self.rng.below(6) {
            0 if self.rates.leisure > 0 => DrainMode::Committed,
            1 if self.rates.leisure > 0 => DrainMode::Nothing,
            2 if self.rates.leisure > 1 => DrainMode::Nothing,
            _ => DrainMode::All,
        };
        self.action(Action::Time(drain_mode));
        for id in self.game.all() {
            if !self.is_stalled(id) {
                self.live(id);
            }
            self.disturb(id);
        }
        self.deliver();
        self.net();
    }

    fn is_stalled(&self, id: ReplicaId) -> bool {
        self.stalled.get(&id).is_some_and(|until| *until > self.game.sim.now)
    }

    /// What a replica does by itself in a step.
    fn live(&mut self, id: ReplicaId) {
        if self.game.driver(id).is_none() {
            return;
        }
        if !self.rng.one_in(self.rates.tick_lost) {
            self.action(Action::Tick(id));
        }
        let slow = self.rates.slow_disk.is_some_and(|rest| id.0 % 3 == rest);
        if self.rng.one_in(self.rates.sync * if slow { 8 } else { 1 }) {
            let groups = 1 + self.rng.below(self.rates.sync_groups);
            self.action(Action::Sync(id, groups, self.rates.syncs_together));
        }
        if self.rates.applies_late && self.rng.one_in(6) {
            self.action(Action::Apply(id));
        }
        if self.rates.reads_late && self.rng.one_in(5) {
            self.action(Action::Answer(id));
        }
        if self.game.driver(id).is_some_and(|driver| driver.is_leader()) {
            self.lead(id);
        } else if self.rng.one_in(200) {
            self.action(Action::Propose(id));
        } else if self.rng.one_in(self.rates.campaign) {
            self.action(Action::Campaign(id));
        }
    }

    fn lead(&mut self, id: ReplicaId) {
        for _ in 0..self.rng.below(self.rates.writes) {
            self.action(Action::Propose(id));
        }
        if self.rng.one_in(4) {
            self.action(Action::Drain(id));
        }
        if self.rng.one_in(self.rates.reconfigure) {
            self.reconfigure(id);
        }
        if self.rng.one_in(self.rates.transfer) {
            let to = self.any();
            self.action(Action::Transfer(id, to));
        }
    }

    fn deliver(&mut self) {
        let mut left = self.game.sim.wire.len().min(self.rates.deliveries);
        while left > 0 && !self.game.sim.wire.is_empty() {
            left -= 1;
            let message_ref = self.message_ref();
            let cut = self.is_cut(message_ref.from, message_ref.to);
            let link = self.stalled_links.get(&(message_ref.from, message_ref.to));
            let late = link.is_some_and(|until| *until > self.game.sim.now);
            if (late || self.is_stalled(message_ref.to)) && !cut {
                continue;
            }
            let told = self.rng.one_in(3);
            let action = if cut || self.rng.one_in(self.rates.lose) {
                Action::Lose(message_ref, told)
            } else if self.rng.one_in(self.rates.stray) {
                Action::Stray(message_ref, self.any())
            } else if self.rng.one_in(self.rates.repeat) {
                Action::Repeat(message_ref)
            } else {
                Action::Deliver(message_ref)
            };
            self.action(action);
        }
    }

    /// Picks a random message in flight.
    fn message_ref(&mut self) -> MessageRef {
        let wire = &self.game.sim.wire;
        let at = self.rng.below(wire.len());
        let (from, to) = (wire[at].from(), wire[at].to());
        let before = wire[..at].iter().filter(|message| message.from() == from && message.to() == to);
        MessageRef { from, to, nth: before.count() }
    }

    fn net(&mut self) {
        if self.rng.one_in(self.rates.cut) {
            let (from, to) = (self.any(), self.any());
            self.cuts.insert((from, to));
            self.game.sim.notes.count(Kind::LinkCut);
        }
        if self.rng.one_in(self.rates.island) {
            // Prefer a leader, because others will replace what it appends meanwhile.
            let leader = self.game.sim.leader().filter(|_| !self.rng.one_in(4));
            let lonely = leader.unwrap_or_else(|| self.any());
            self.isolate(lonely);
        }
        if self.rng.one_in(self.rates.mend) {
            self.cuts.clear();
        }
        if self.rng.one_in(self.rates.link_stall) {
            let until = self.game.sim.now + self.rng.below(self.rates.link_stall * 10) as u64;
            let link = (self.any(), self.any());
            self.stalled_links.insert(link, until);
            self.game.sim.notes.count(Kind::LinkStalled);
        }
        if self.rng.one_in(self.rates.stall) {
            let id = self.any();
            let until = self.game.sim.now + self.rng.below(60) as u64;
            self.stalled.insert(id, until);
            self.game.sim.notes.count(Kind::Stalled);
        }
    }

    /// Cuts a replica's outbound or inbound messages for a while.
    fn isolate(&mut self, lonely: ReplicaId) {
        let until = self.game.sim.now + 10 + self.rng.below(self.rates.island_span) as u64;
        let mute = !self.rng.one_in(4);
        let deaf = self.rng.one_in(2);
        self.isolations.insert(lonely, Isolation { until, mute, deaf });
        self.game.sim.notes.count(Kind::Isolated);
    }

    fn is_cut(&self, from: ReplicaId, to: ReplicaId) -> bool {
        let now = self.game.sim.now;
        let at = |id: ReplicaId| self.isolations.get(&id).filter(|island| island.until > now);
        let lonely = at(from).is_some_and(|island| island.mute) || at(to).is_some_and(|island| island.deaf);
        lonely || self.cuts.contains(&(from, to))
    }

    /// Injects crashes, restarts, checkpoints, compactions and lost disks.
    fn disturb(&mut self, id: ReplicaId) {
        let Some(replica) = self.game.sim.replicas.get(&id) else { return };
        if replica.driver.is_none() {
            if !self.game.membership.dead.contains(&id) && self.rng.one_in(self.rates.boot) {
                self.action(Action::Boot(id));
            }
            return;
        }
        if self.rng.one_in(self.rates.checkpoint) {
            let behind = (!self.rng.one_in(3))
                .then(|| (self.rates.behind / 2 + self.rng.below(self.rates.behind)) as u64);
            self.action(Action::Checkpoint(id, behind));
        }
        if self.rng.one_in(self.mode.crash_one_in) {
            let everybody = self.rng.one_in(self.rates.everybody);
            self.game.sim.notes.count_times(Kind::CrashedAll, everybody.into());
            let victims = if everybody { self.game.all() } else { vec![id] };
            victims.into_iter().for_each(|id| self.crash(id));
        } else if self.rng.one_in(self.rates.wipe) {
            self.action(Action::Wipe(id));
            if self.game.membership.dead.contains(&id) && self.rng.one_in(2) {
                // Crash all replicas, so that they forget the non-durable knowledge that made this disk
                // dispensable.
                self.game.sim.notes.count(Kind::CrashedAll);
                self.game.all().into_iter().for_each(|id| self.action(Action::Crash(id, 0)));
            }
        }
    }

    fn crash(&mut self, id: ReplicaId) {
        let Some(replica) = self.game.sim.replicas.get(&id).filter(|replica| replica.driver.is_some()) else {
            return;
        };
        let queued = replica.disk.queue.len();
        let kept = match self.rng.below(5) {
            0 => 0,
            1 => queued,
            2 => queued.saturating_sub(1),
            _ => self.rng.below(queued + 1),
        };
        self.action(Action::Crash(id, kept));
    }

    /// Makes the requests that the controller would make of a replica that claims to lead.
    fn reconfigure(&mut self, leader: ReplicaId) {
        self.dismiss(leader);
        let Some(driver) = self.game.driver(leader) else { return };
        let conf = driver.conf().clone();
        let mut made_for = driver.conf_index();
        if conf.is_joint() && !conf.auto_leave && self.rng.one_in(self.rates.leave) {
            return self.action(Action::Leave(leader));
        }
        if self.rng.one_in(10) {
            let span = self.mode.voters_max - self.mode.voters_min + 1;
            self.voters_wanted = self.mode.voters_min + self.rng.below(span);
        }
        if self.rng.one_in(40) {
            made_for = Index(made_for.0 - 1);
        }
        let roles = self.next_change(leader, &conf);
        if !roles.is_empty() {
            let leave = if self.rng.one_in(3) { Leave::Explicit } else { Leave::Auto };
            self.action(Action::Change(leader, made_for, ConfChange { roles, leave }));
        }
    }

    /// Destroys removed replicas, once a fence after their removal is committed in its term.
    fn dismiss(&mut self, leader: ReplicaId) {
        for id in self.game.all() {
            let fenced = self
                .game
                .membership
                .fences
                .get(&id)
                .is_some_and(|(index, term)| self.game.sim.oracle.committed_term(*index) == Some(*term));
            let Some(driver) = self.game.driver(leader) else { return };
            if fenced {
                self.action(Action::Destroy(id));
            } else if id != leader
                && !driver.conf().is_member(id)
                && self.game.membership.joined.contains(&id)
                && self.rng.one_in(2)
            {
                self.action(Action::Fence(leader, id));
            }
        }
    }

    /// The next step from a configuration to the wanted one, or to another of the same size.
    fn next_change(&mut self, leader: ReplicaId, conf: &Conf) -> Vec<(ReplicaId, Role)> {
        let dead = &self.game.membership.dead;
        let is_dead = |id: &&ReplicaId| dead.contains(id);
        let dead_voter = conf.voters.iter().find(is_dead).copied();
        let dead_learner = conf.learners.iter().find(is_dead).copied();
        let learners: Vec<ReplicaId> = conf.learners.iter().filter(|id| !is_dead(id)).copied().collect();
        if let Some(id) = dead_learner {
            return vec![(id, Role::Removed)];
        }
        if conf.voters.len() > self.voters_wanted {
            return self.shrink(conf, dead_voter);
        }
        if let Some(dead) = dead_voter {
            return match learners.first() {
                Some(learner) => vec![(*learner, Role::Voter), (dead, Role::Removed)],
                None => self.recruit(),
            };
        }
        if let Some(id) = self.condemned(leader, conf).filter(|_| self.rng.one_in(12)) {
            return vec![(id, Role::Learner)];
        }
        if learners.is_empty() || (learners.len() < LEARNERS_MAX && self.rng.one_in(4)) {
            return self.recruit();
        }
        let missing = self.voters_wanted - conf.voters.len();
        if missing > 0 {
            let count = 1 + self.rng.below(missing.min(learners.len()));
            return learners.into_iter().take(count).map(|id| (id, Role::Voter)).collect();
        }
        self.swap(conf, &learners)
    }

    fn shrink(&mut self, conf: &Conf, dead_voter: Option<ReplicaId>) -> Vec<(ReplicaId, Role)> {
        let victim = dead_voter.unwrap_or_else(|| conf.voters[self.rng.below(conf.voters.len())]);
        let mut roles = vec![(victim, self.fate(dead_voter.is_some()))];
        let excess = conf.voters.len() - self.voters_wanted;
        if excess > 1 && self.game.membership.dead.is_empty() && self.rng.one_in(2) {
            let more = conf.voters.iter().filter(|id| **id != victim).take(excess - 1);
            roles.extend(more.map(|id| (*id, Role::Removed)));
        }
        roles
    }

    fn fate(&mut self, dead: bool) -> Role {
        if dead || self.rng.one_in(2) { Role::Removed } else { Role::Learner }
    }

    /// Replaces voters without changing their number, or removes a learner.
    fn swap(&mut self, conf: &Conf, learners: &[ReplicaId]) -> Vec<(ReplicaId, Role)> {
        let count = match self.rng.below(4) {
            0 => learners.len().min(conf.voters.len()),
            1 => return vec![(learners[self.rng.below(learners.len())], Role::Removed)],
            2 => return Vec::new(),
            _ => 1,
        };
        let first = self.rng.below(conf.voters.len());
        let victims = conf.voters.iter().cycle().skip(first).take(count);
        let mut roles: Vec<_> = learners.iter().take(count).map(|id| (*id, Role::Voter)).collect();
        for victim in victims {
            roles.push((*victim, self.fate(false)));
        }
        roles
    }

    /// Adds one or two new replicas, with unused ids.
    fn recruit(&mut self) -> Vec<(ReplicaId, Role)> {
        let mut fresh = self.game.membership.fresh(&self.game.sim);
        let wanted = 1 + usize::from(self.rng.one_in(3));
        while fresh.len() < wanted {
            let id = ReplicaId(self.game.membership.newest + 1);
            self.action(Action::Create(id));
            fresh.push(id);
        }
        fresh.into_iter().take(wanted).map(|id| (id, Role::Learner)).collect()
    }

    /// A replica that this leader knows to be removed.
    fn condemned(&self, leader: ReplicaId, conf: &Conf) -> Option<ReplicaId> {
        let driver = self.game.driver(leader)?;
        let confs = driver.confs().iter().map(|(_, conf)| conf).chain([&driver.start().conf]);
        let mut members = confs.flat_map(Conf::members);
        members.find(|id| !conf.is_member(*id))
    }
}

impl FaultRates {
    pub(crate) fn behavior(&self) -> Behavior {
        Behavior {
            applies_late: self.applies_late,
            reads_late: self.reads_late,
            rivals: self.rivals,
            offers_newest: true,
        }
    }
}
