//! Fixed seeds of every single-node scenario, regression seeds, and a determinism check.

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

/// A seed that once found a bug. Each bug also has its own test in the crate that had it.
struct Regression {
    seed: u64,
    scenario: &'static str,
    bug: &'static str,
    /// The beginnings of the names of the counters that show the bug's situation.
    situation: &'static [&'static str],
}

/// A seed's run changes whenever the simulator's draws change. If it no longer reaches its situation, up to
/// this many following seeds stand in for it.
const SUBSTITUTES_MAX: u64 = 40;

const fn interrupted_first_start(seed: u64) -> Regression {
    Regression {
        seed,
        scenario: "everything",
        bug: "an existing data directory was taken for a new one",
        situation: &["fault: kill before the node was ready", "fault: crash_lost_name"],
    }
}

const REGRESSIONS: [Regression; 7] = [
    Regression {
        seed: 210,
        scenario: "rot",
        bug: "corrupt committed offsets kept the node from starting",
        situation: &["log: committed offsets are corrupt"],
    },
    Regression {
        seed: 1243,
        scenario: "slow-disk",
        bug: "a directory shared by two partitions was durable for only one",
        situation: &["fault: slow", "fault: crash_lost_name"],
    },
    Regression {
        seed: 2040,
        scenario: "disk-errors",
        bug: "transient read errors marked a partition as corrupt",
        situation: &["fault: read_error"],
    },
    Regression {
        seed: 114,
        scenario: "everything",
        bug: "a refused batch was overtaken by the next",
        situation: &["batches refused through Kafka: 56"],
    },
    interrupted_first_start(479_376_404_712),
    interrupted_first_start(479_376_406_220),
    interrupted_first_start(479_376_412_668),
];

impl Regression {
    /// Runs a seed that must pass, and returns whether it has reached the situation.
    fn is_reached_by(&self, seed: u64) -> bool {
        let verdict = verdict(seed, self.scenario.parse().expect("the scenario exists"), STEPS);
        let found = verdict.violation.map(|violation| violation.to_string());
        assert_eq!(found, None, "{} ({})", verdict.plan, self.bug);
        self.situation.iter().all(|counter| verdict.stats.with_prefix(counter).next().is_some())
    }
}

#[test]
#[ignore = "slow"]
fn regression_seeds_pass() {
    for regression in &REGRESSIONS {
        let Regression { seed, scenario, situation, .. } = regression;
        let reached = (*seed..=seed + SUBSTITUTES_MAX).find(|seed| regression.is_reached_by(*seed));
        println!("seed {seed} of {scenario}: {reached:?} reaches {situation:?}");
        assert!(
            reached.is_some(),
            "neither seed {seed} of {scenario} nor the next ones reach {situation:?}; pin another"
        );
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
