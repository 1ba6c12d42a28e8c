//! The smallest case that still breaks the same promise: troubles are left out, half of them at once and then one by one, then
//! producers and partitions. Each try is a whole run; there is a bound on tries.

use super::plan::ClusterPlan;
use super::run::{ClusterVerdict, run};
use crate::oracle::Invariant;
use crate::report::EventLog;

/// Tries at most.
const TRIES_MAX: usize = 60;

struct Shrinker {
    invariant: Invariant,
    best: ClusterPlan,
    tries: usize,
}

impl Shrinker {
    /// Whether a plan breaks the same promise; then it is the best one.
    fn fails(&mut self, plan: ClusterPlan) -> bool {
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

    fn fewer_faults(&mut self) {
        let mut part = self.best.faults.len().div_ceil(2);
        while part > 0 {
            let mut from = 0;
            while from < self.best.faults.len() {
                if !self.fails(without(&self.best, from, part)) {
                    from += part;
                }
            }
            part /= 2;
        }
    }
}

/// A plan without some troubles; what comes behind them comes when it did.
fn without(plan: &ClusterPlan, from: usize, count: usize) -> ClusterPlan {
    let mut plan = plan.clone();
    let to = (from + count).min(plan.faults.len());
    let gone = plan.faults.drain(from..to).map(|fault| fault.after).sum::<std::time::Duration>();
    if let Some(next) = plan.faults.get_mut(from) {
        next.after += gone;
    }
    plan
}

/// Shrinks a plan that broke a promise, and runs the result once more with its story. Says in how many runs.
pub fn shrink(plan: &ClusterPlan, invariant: Invariant) -> (ClusterVerdict, usize) {
    let mut shrinker = Shrinker { invariant, best: plan.clone(), tries: 0 };
    shrinker.fewer_faults();
    let best = shrinker.best.clone();
    shrinker.fails(ClusterPlan { partitions: 1, ..best });
    let best = shrinker.best.clone();
    shrinker.fails(ClusterPlan { producers: 1, ..best });
    let best = shrinker.best.clone();
    shrinker.fails(ClusterPlan { cores: 1, ..best });
    let best = shrinker.best.clone();
    shrinker.fails(ClusterPlan { members: 0, ..best });
    let best = shrinker.best.clone();
    shrinker.fails(ClusterPlan { has_operator: false, ..best });
    shrinker.fewer_faults();
    (run(&shrinker.best, EventLog::kept()), shrinker.tries + 1)
}
