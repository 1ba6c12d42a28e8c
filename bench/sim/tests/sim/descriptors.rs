//! Seeds in which the node intermittently runs out of file descriptors: all invariants must hold, and the
//! node must not exit.

use flumen_sim::plan::Plan;
use flumen_sim::report::EventLog;
use flumen_sim::run::run;

const STEPS: u64 = 900;
const SEEDS: u64 = 8;
/// The node's log message at the first failed open.
const FAILED_OPEN_LOG: &str =
    "log: failed to open a file for lack of resources; closing cached segment files and retrying";

#[test]
#[ignore = "slow"]
fn invariants_hold_when_files_cannot_be_opened_for_a_while() {
    let scenario = "slow-disk".parse().expect("the scenario exists");
    let mut refusals = 0;
    for seed in 100..100 + SEEDS {
        let verdict = run(&Plan::of(seed, scenario, STEPS), EventLog::silent());
        let found = verdict.violation.map(|violation| violation.to_string());
        assert_eq!(found, None, "{}", verdict.plan);
        refusals += verdict.stats.of(FAILED_OPEN_LOG);
    }
    assert!(refusals > SEEDS, "opens failed {refusals} times");
}
