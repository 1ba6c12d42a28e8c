//! Fixed seeds of every single-node scenario, regression seeds, and a determinism check. Debug builds take
//! fewer steps, to stay fast.

use flumen_sim::plan::Plan;
use flumen_sim::report::EventLog;
use flumen_sim::run::{Verdict, run};
use flumen_sim::scenario::{SCENARIOS, Scenario};

const STEPS: u64 = 900;
const SEEDS_EACH: u64 = 4;

fn verdict(seed: u64, scenario: &'static Scenario, steps: u64) -> Verdict {
    run(&Plan::of(seed, scenario, steps), EventLog::silent())
}

fn holds(name: &str) {
    let scenario = name.parse().expect("the scenario exists");
    for seed in 1..=SEEDS_EACH {
        let verdict = verdict(seed, scenario, STEPS);
        let found = verdict.violation.map(|violation| violation.to_string());
        assert_eq!(found, None, "{}", verdict.plan);
        assert!(verdict.stats.of("records acked") > 0, "{}: nothing was acked", verdict.plan);
    }
}

macro_rules! scenarios {
    ($($test:ident $name:literal;)*) => {
        $(#[test] fn $test() { holds($name); })*

        #[test]
        fn every_scenario_has_its_seeds() {
            let all: Vec<_> = SCENARIOS.iter().map(|scenario| scenario.name).collect();
            assert_eq!(all, [$($name),*]);
        }
    };
}

scenarios! {
    invariants_hold_when_nothing_breaks "calm";
    invariants_hold_when_the_process_is_killed "crashes";
    invariants_hold_when_the_power_fails "power";
    invariants_hold_when_crashes_follow_each_other "torn";
    invariants_hold_on_a_slow_disk "slow-disk";
    invariants_hold_when_the_disk_fails "disk-errors";
    invariants_hold_when_the_disk_is_full "full-disk";
    invariants_hold_on_a_bad_network "network";
    invariants_hold_when_clocks_are_wrong "clock";
    invariants_hold_under_bit_rot "rot";
    the_weaker_invariants_hold_when_the_disk_lies "lies";
    invariants_hold_when_everything_breaks "everything";
}

/// Seeds that once found a bug, with that bug. A seed's run changes whenever the simulator's draws change, so
/// each bug also has its own test in the crate that had it.
const FOUND: &[(u64, &str, &str)] = &[
    (209, "rot", "corrupt committed offsets kept the node from starting"),
    (1243, "slow-disk", "a directory shared by two partitions was durable for only one"),
    (2040, "disk-errors", "transient read errors marked a partition as corrupt"),
    (108, "everything", "a refused batch was overtaken by the next"),
    (479_376_404_710, "everything", "an existing data directory was taken for a new one"),
    (479_376_406_220, "everything", "an existing data directory was taken for a new one"),
    (479_376_412_668, "everything", "an existing data directory was taken for a new one"),
];

#[test]
fn regression_seeds_pass() {
    for (seed, scenario, what) in FOUND {
        let scenario = scenario.parse().expect("the scenario exists");
        let verdict = verdict(*seed, scenario, STEPS);
        let found = verdict.violation.map(|violation| violation.to_string());
        assert_eq!(found, None, "{} ({what})", verdict.plan);
    }
}

#[test]
fn the_same_seed_leaves_the_same_trace() {
    for scenario in SCENARIOS {
        let steps = STEPS / 3;
        let (one, two) = (verdict(5, scenario, steps), verdict(5, scenario, steps));
        println!("seed 5 scenario {:<12} steps {steps} trace {:016x}", scenario.name, one.trace);
        assert_eq!((one.trace, one.events, one.stats), (two.trace, two.events, two.stats), "{}", one.plan);
    }
}

#[test]
fn another_seed_leaves_another_trace() {
    let calm = "calm".parse().expect("the scenario exists");
    assert_ne!(verdict(1, calm, 60).trace, verdict(2, calm, 60).trace);
}
