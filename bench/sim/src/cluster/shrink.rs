//! The changes that make a cluster plan smaller.

use super::plan::ClusterPlan;
use super::run::{ClusterVerdict, run};
use crate::oracle::Invariant;
use crate::report::{EventLog, Shrinker};

/// Shrinks a failing plan and reruns the result with the event log enabled. Also returns the number of runs.
pub fn shrink(plan: &ClusterPlan, invariant: Invariant) -> (ClusterVerdict, usize) {
    let mut shrinker = Shrinker::new(plan, invariant, |plan| run(plan, EventLog::silent()).violation);
    fewer_faults(&mut shrinker);
    for command in plan.commands.iter().rev() {
        shrinker.try_change(|plan| plan.commands.retain(|other| other != command));
    }
    shrinker.try_change(|plan| plan.partitions = 1);
    shrinker.try_change(|plan| plan.producers = 1);
    shrinker.try_change(|plan| plan.cores = 1);
    shrinker.try_change(|plan| plan.members = 0);
    shrinker.try_change(|plan| plan.has_operator = false);
    fewer_faults(&mut shrinker);
    (run(&shrinker.best, EventLog::kept()), shrinker.tries + 1)
}

/// Removes faults in halves, and at last one by one.
fn fewer_faults(shrinker: &mut Shrinker<ClusterPlan>) {
    let mut part = shrinker.best.faults.len().div_ceil(2);
    while part > 0 {
        let mut from = 0;
        while from < shrinker.best.faults.len() {
            if !shrinker.try_change(|plan| remove_faults(plan, from, part)) {
                from += part;
            }
        }
        part /= 2;
    }
}

/// Later faults keep their start times.
fn remove_faults(plan: &mut ClusterPlan, from: usize, count: usize) {
    let to = (from + count).min(plan.faults.len());
    let gone = plan.faults.drain(from..to).map(|fault| fault.after).sum::<std::time::Duration>();
    if let Some(next) = plan.faults.get_mut(from) {
        next.after += gone;
    }
}
