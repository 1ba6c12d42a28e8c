//! The changes that make a single-node plan smaller.

use crate::oracle::Invariant;
use crate::plan::{Client, Plan};
use crate::report::{EventLog, Shrinker};
use crate::run::{Verdict, run};

/// Shrinks a failing plan and reruns the result with the event log enabled. Also returns the number of runs.
pub fn shrink(plan: &Plan, invariant: Invariant) -> (Verdict, usize) {
    let mut shrinker = Shrinker::new(plan, invariant, |plan| run(plan, EventLog::silent()).violation);
    fewer_steps(&mut shrinker);
    while shrinker.best.incarnations > 1 && shrinker.try_change(|plan| plan.incarnations -= 1) {}
    for client in plan.clients.iter().filter(|client| **client != Client::Operator) {
        shrinker.try_change(|plan| plan.clients.retain(|one| one != client));
    }
    for fault in &plan.faults {
        shrinker.try_change(|plan| plan.faults.retain(|one| one != fault));
    }
    fewer_steps(&mut shrinker);
    (run(&shrinker.best, EventLog::kept()), shrinker.tries + 1)
}

fn fewer_steps(shrinker: &mut Shrinker<Plan>) {
    while shrinker.best.steps > 1 && shrinker.try_change(|plan| plan.steps /= 2) {}
    let mut part = shrinker.best.steps / 4;
    while part > 0 {
        if !shrinker.try_change(|plan| plan.steps = plan.steps.saturating_sub(part)) {
            part /= 2;
        }
    }
}
