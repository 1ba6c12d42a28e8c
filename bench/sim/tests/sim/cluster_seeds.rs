//! The ways in which tests run seeds of a cluster scenario.
//!
//! A seed's run changes whenever the simulator's draws or the node's timing change. So a test never relies on a
//! seed alone: it names the counters that show its situation, by the beginnings of their names.

use flumen_sim::cluster::plan::{ClusterPlan, OUTAGE_MAX};
use flumen_sim::cluster::run::{ClusterVerdict, run};
use flumen_sim::report::{EventLog, Stats};

const SEEDS_MAX: u64 = 10;

pub(super) fn verdict(seed: u64, scenario: &str) -> ClusterVerdict {
    run(&ClusterPlan::of(seed, scenario.parse().expect("the scenario exists"), OUTAGE_MAX), EventLog::kept())
}

/// Runs a seed that must violate no invariant, and returns its counters.
pub(super) fn passes(seed: u64, scenario: &str) -> Stats {
    let verdict = verdict(seed, scenario);
    let found = verdict.violation.map(|violation| violation.to_string());
    assert_eq!(found, None, "{}\n{}", verdict.plan, verdict.event_log.join("\n"));
    verdict.stats
}

/// Runs seeds until each of these counters has risen in one of them.
pub(super) fn holds_until(scenario: &str, mut missing: Vec<&str>) {
    let mut stats = Stats::default();
    for seed in 1..=SEEDS_MAX {
        stats.add(&passes(seed, scenario));
        missing.retain(|counter| stats.with_prefix(counter).next().is_none());
        if missing.is_empty() {
            return;
        }
    }
    panic!("{SEEDS_MAX} seeds of {scenario} did not reach {missing:?}\n{stats}");
}

/// Runs a pinned seed, in which all counters of `situation` must rise. If they no longer do, the next seeds
/// stand in for it.
pub(super) fn holds_in(pinned: u64, scenario: &str, situation: &[&str]) {
    for seed in pinned..pinned + SEEDS_MAX {
        let stats = passes(seed, scenario);
        if situation.iter().all(|counter| stats.with_prefix(counter).next().is_some()) {
            return;
        }
    }
    panic!(
        "neither seed {pinned} of {scenario} nor the next ones reach {situation:?}; pin a seed for which \
         `flumen-sim --cluster --scenario {scenario} --seed N` prints those counters"
    );
}
