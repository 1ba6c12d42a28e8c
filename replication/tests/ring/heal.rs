//! The healing phase after the last fault: nothing is lost any more, and all replicas must converge. It uses
//! no randomness.

use super::game::Replay;
use crate::common::notes::Kind;
use crate::common::replica::Behavior;
use crate::common::{DrainMode, Simulator};
use flumen_replication::{Index, ReplicaId};

/// The deadline for convergence, far above the worst observed case.
const TICKS_MAX: usize = 4_000;
/// Only this many ticks are traced; a stuck Raft group would only repeat itself.
const TICKS_TOLD: usize = 25;

impl Replay {
    /// Runs until all members are up, have left any joint configuration, agree, and have applied a new write.
    /// Returns the ticks that it took.
    ///
    /// # Panics
    /// If it takes too long: the Raft group is stuck.
    pub(crate) fn heal(&mut self) -> usize {
        self.begin_healing();
        let mut goal = None;
        for ticks in 0..TICKS_MAX {
            if ticks == TICKS_TOLD {
                self.sim.notes.hush();
            }
            self.quiet_tick();
            let Some(leader) = self.sim.leader() else { continue };
            let driver = self.sim.driver(leader.0);
            if driver.conf().is_joint() && !driver.conf().auto_leave {
                let made_for = driver.conf_index();
                let _ = driver.propose_leave(made_for);
            }
            if ticks % 50 == 0
                && let Ok(index) = self.sim.propose(leader)
            {
                goal = Some((index, self.sim.driver(leader.0).term()));
            }
            let reached = goal.filter(|(index, term)| self.sim.oracle.committed_term(*index) == Some(*term));
            if reached.is_some_and(|(index, _)| self.is_healed(leader, index)) {
                self.sim.notes.count(Kind::Healed);
                return ticks;
            }
        }
        panic!("no agreement after {TICKS_MAX} quiet ticks: {:#?}", self.describe());
    }

    fn begin_healing(&mut self) {
        self.sim.notes.tell(|| String::from("      the faults end"));
        self.sim.drain_mode = DrainMode::All;
        for id in self.all() {
            self.boot(id);
            let replica = self.sim.at(id.0);
            replica.behavior = Behavior::default();
            replica.apply();
            (0..100).for_each(|_| replica.answer(&mut Default::default()));
        }
    }

    fn living(&self) -> Vec<ReplicaId> {
        self.sim.replicas.keys().filter(|id| !self.membership.dead.contains(id)).copied().collect()
    }

    fn quiet_tick(&mut self) {
        self.sim.now += 1;
        let living = self.living();
        living.iter().for_each(|id| self.sim.tick(*id));
        for _ in 0..4 {
            living.iter().for_each(|id| self.sim.sync(*id, usize::MAX));
            for message in std::mem::take(&mut self.sim.wire) {
                self.sim.deliver(message);
            }
        }
        self.note();
    }

    fn is_healed(&mut self, leader: ReplicaId, goal: Index) -> bool {
        let conf = self.sim.driver(leader.0).conf().clone();
        let Simulator { replicas, .. } = &self.sim;
        let agrees = |id: ReplicaId| {
            let driver = replicas.get(&id).and_then(|replica| replica.driver.as_ref());
            driver.is_some_and(|driver| *driver.conf() == conf && driver.applied_index() >= goal)
        };
        !conf.is_joint() && conf.members().filter(|id| !self.membership.dead.contains(id)).all(agrees)
    }
}
