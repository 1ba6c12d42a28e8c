//! Runs seeds one after the other until a promise is broken, and says so line by line. This is what runs inside of a
//! build with a planted fault; it knows nothing of the fault.

use crate::cluster;
use crate::cluster::plan::{ClusterPlan, ClusterScenario, OUTAGE_MAX};
use crate::oracle::Violation;
use crate::plan::Plan;
use crate::report::EventLog;
use crate::run::run;
use crate::scenario::Scenario;

/// Which seeds to run, and how.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Search {
    /// Scenarios in turn; none lets each seed draw its own.
    pub scenarios: Vec<String>,
    /// The first seed and the last.
    pub seeds: (u64, u64),
    /// Steps of a seed.
    pub steps: u64,
    /// With three nodes.
    pub cluster: bool,
}

/// A broken promise.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Detection {
    /// In which scenario.
    pub scenario: String,
    /// The promise's name.
    pub invariant: String,
    /// What was seen.
    pub detail: String,
}

impl Search {
    /// Runs the seeds and calls `tell` with each and what it found, until it says that this is enough.
    ///
    /// # Errors
    /// A scenario that there is none of.
    pub fn go(&self, mut report: impl FnMut(u64, Option<Detection>) -> bool) -> Result<(), String> {
        for seed in self.seeds.0..=self.seeds.1 {
            let found = self.one(seed)?;
            if !report(seed, found) {
                break;
            }
        }
        Ok(())
    }

    /// The scenario of a seed, when the fault names some.
    fn scenario(&self, seed: u64) -> Option<&str> {
        let count = self.scenarios.len() as u64;
        (count > 0).then(|| self.scenarios[(seed.saturating_sub(1) % count) as usize].as_str())
    }

    fn one(&self, seed: u64) -> Result<Option<Detection>, String> {
        if self.cluster {
            return self.one_cluster(seed);
        }
        let scenario: &'static Scenario = match self.scenario(seed) {
            Some(name) => name.parse()?,
            None => Scenario::drawn(seed),
        };
        let verdict = run(&Plan::of(seed, scenario, self.steps), EventLog::silent());
        Ok(verdict.violation.map(|violation| Detection::new(scenario.name, violation)))
    }

    fn one_cluster(&self, seed: u64) -> Result<Option<Detection>, String> {
        let scenario: &'static ClusterScenario = match self.scenario(seed) {
            Some(name) => name.parse()?,
            None => ClusterScenario::drawn(seed),
        };
        let verdict = cluster::run::run(&ClusterPlan::of(seed, scenario, OUTAGE_MAX), EventLog::silent());
        Ok(verdict.violation.map(|violation| Detection::new(scenario.name, violation)))
    }
}

impl Detection {
    fn new(scenario: &str, Violation { invariant, detail: what }: Violation) -> Detection {
        Detection { scenario: scenario.to_string(), invariant: invariant.to_string(), detail: what }
    }
}
