//! Fixed seeds of the scenarios with a compacted topic. Each must also show that it reached what it tests.

use flumen_sim::cluster::plan::{ClusterPlan, OUTAGE_MAX};
use flumen_sim::cluster::run::{ClusterVerdict, run};
use flumen_sim::report::EventLog;

fn plan(seed: u64, scenario: &str) -> ClusterPlan {
    ClusterPlan::of(seed, scenario.parse().expect("the scenario exists"), OUTAGE_MAX)
}

fn holds(plan: &ClusterPlan, reached: &[&str]) -> ClusterVerdict {
    let verdict = run(plan, EventLog::kept());
    assert_eq!(verdict.violation, None, "{plan}\n{}", verdict.event_log.join("\n"));
    for counter in reached.iter().chain(&["replicas that match the model", "superseded records removed"]) {
        let times = verdict.stats.of(&format!("compaction: {counter}"));
        assert!(times > 0, "{plan}: no {counter}\n{}", verdict.stats);
    }
    verdict
}

#[test]
fn the_cleaner_leaves_what_the_naive_model_leaves() {
    holds(&plan(1, "compaction-calm"), &["tombstones removed", "offsets that consumers skipped"]);
}
