//! Shrinks a failing cluster plan to the smallest one that violates the same invariant. It removes faults,
//! first in halves and then one by one, then partitions and clients. Each attempt is a full run, so their
//! number is bounded.

use super::plan::ClusterPlan;
use super::run::{ClusterVerdict, run};
use crate::oracle::Invariant;
use crate::report::EventLog;

/// The maximum number of attempts.
const TRIES_MAX: usize = 60;

struct Shrinker {
    invariant: Invariant,
    best: ClusterPlan,
    tries: usize,
}

impl Shrinker {
    /// Runs a plan, and keeps it as the best one if it violates the same invariant.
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

/// The plan without some faults. Later faults keep their start times.
fn without(plan: &ClusterPlan, from: usize, count: usize) -> ClusterPlan {
    let mut plan = plan.clone();
    let to = (from + count).min(plan.faults.len());
    let gone = plan.faults.drain(from..to).map(|fault| fault.after).sum::<std::time::Duration>();
    if let Some(next) = plan.faults.get_mut(from) {
        next.after += gone;
    }
    plan
}

/// Shrinks a failing plan and reruns the result with the event log enabled. Also returns the number of runs.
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
