//! Seeds in which files cannot be opened for want of a descriptor, now and then: all promises hold, and no node ends.
#![forbid(unsafe_code)]

use flumen_sim::plan::Plan;
use flumen_sim::report::EventLog;
use flumen_sim::run::run;

const STEPS: u64 = if cfg!(debug_assertions) { 250 } else { 900 };
const SEEDS: u64 = if cfg!(debug_assertions) { 2 } else { 8 };
/// What a node says when it meets the first refusal.
const SAID: &str = "log: an open was refused: segments are closed to make room, and what needs a file waits";

#[test]
fn every_promise_holds_when_files_cannot_be_opened_for_a_while() {
    let scenario = "slow-disk".parse().expect("a scenario of that name");
    let mut refusals = 0;
    for seed in 100..100 + SEEDS {
        let verdict = run(&Plan::of(seed, scenario, STEPS), EventLog::silent());
        let found = verdict.violation.map(|violation| violation.to_string());
        assert_eq!(found, None, "{}", verdict.plan);
        refusals += verdict.stats.of(SAID);
    }
    assert!(refusals > SEEDS, "files were refused {refusals} times");
}
