//! The smallest case that still breaks the same promise: fewer steps, then fewer clients, then faults switched off one
//! by one. Each try is a whole run of the same seed; there is a bound on tries.

use crate::oracle::Invariant;
use crate::plan::{Client, Plan};
use crate::report::EventLog;
use crate::run::{Verdict, run};

/// Tries at most; each takes as long as the seed.
const TRIES_MAX: usize = 60;

/// The smallest case that was found.
#[derive(Debug)]
pub struct ShrinkResult {
    /// Its verdict, with the story.
    pub verdict: Verdict,
    /// How many runs that took.
    pub tries: usize,
}

struct Shrinker {
    invariant: Invariant,
    best: Plan,
    tries: usize,
}

impl Shrinker {
    /// Whether a plan breaks the same promise; then it is the best one.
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

/// Shrinks a plan that broke a promise, and runs the result once more with its story.
pub fn shrink(plan: &Plan, invariant: Invariant) -> ShrinkResult {
    let mut shrinker = Shrinker { invariant, best: plan.clone(), tries: 0 };
    shrinker.fewer_steps();
    shrinker.fewer_incarnations();
    shrinker.fewer_clients();
    shrinker.fewer_faults();
    shrinker.fewer_steps();
    ShrinkResult { verdict: run(&shrinker.best, EventLog::kept()), tries: shrinker.tries + 1 }
}
