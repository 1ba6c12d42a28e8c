//! Shrinks a failing plan to the smallest one that violates the same invariant: fewer steps, incarnations and
//! clients, then faults disabled one by one. Each attempt is a full run of the same seed, so their number is
//! bounded.

use crate::oracle::Invariant;
use crate::plan::{Client, Plan};
use crate::report::EventLog;
use crate::run::{Verdict, run};

/// The maximum number of attempts; each takes as long as the seed.
const TRIES_MAX: usize = 60;

/// The smallest failing plan that was found.
#[derive(Debug)]
pub struct ShrinkResult {
    /// Its result, with the event log.
    pub verdict: Verdict,
    /// The number of runs.
    pub tries: usize,
}

struct Shrinker {
    invariant: Invariant,
    best: Plan,
    tries: usize,
}

impl Shrinker {
    /// Runs a plan, and keeps it as the best one if it violates the same invariant.
    fn fails(&mut self, plan: Plan) -> bool {
        if self.tries >= TRIES_MAX || plan == self.best {
            return false;
        }
        self.tries += 1;
        let verdict = run(&plan, EventLog::silent());
        let same = verdict.violation.is_some_and(|violation| violation.invariant == self.invariant);
        if same {
            self.best = plan;
        }
        same
    }

    fn fewer_steps(&mut self) {
        while self.best.steps > 1 && self.fails(Plan { steps: self.best.steps / 2, ..self.best.clone() }) {}
        let mut part = self.best.steps / 4;
        while part > 0 {
            if !self.fails(Plan { steps: self.best.steps - part, ..self.best.clone() }) {
                part /= 2;
            }
        }
    }

    fn fewer_incarnations(&mut self) {
        while self.best.incarnations > 1
            && self.fails(Plan { incarnations: self.best.incarnations - 1, ..self.best.clone() })
        {}
    }

    fn fewer_clients(&mut self) {
        for client in self.best.clients.clone() {
            let mut plan = self.best.clone();
            plan.clients.retain(|one| *one != client || *one == Client::Operator);
            self.fails(plan);
        }
    }

    fn fewer_faults(&mut self) {
        for fault in self.best.faults.clone() {
            let mut plan = self.best.clone();
            plan.faults.remove(&fault);
            self.fails(plan);
        }
    }
}

/// Shrinks a failing plan and reruns the result with the event log enabled.
pub fn shrink(plan: &Plan, invariant: Invariant) -> ShrinkResult {
    let mut shrinker = Shrinker { invariant, best: plan.clone(), tries: 0 };
    shrinker.fewer_steps();
    shrinker.fewer_incarnations();
    shrinker.fewer_clients();
    shrinker.fewer_faults();
    shrinker.fewer_steps();
    ShrinkResult { verdict: run(&shrinker.best, EventLog::kept()), tries: shrinker.tries + 1 }
}
