//! The seed loop that runs inside a build with an injected bug. It reports each seed's result, and knows
//! nothing about the bug.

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
    /// The scenarios to cycle through; if empty, each seed draws its own.
    pub scenarios: Vec<String>,
    /// The first and last seed.
    pub seeds: (u64, u64),
    /// Steps per seed.
    pub steps: u64,
    /// Simulate a cluster.
    pub cluster: bool,
}

/// A detected violation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Detection {
    /// The scenario.
    pub scenario: String,
    /// The invariant's name.
    pub invariant: String,
    /// A description of the observation.
    pub detail: String,
}

impl Search {
    /// Runs the seeds and passes each result to `report`, until that returns false.
    ///
    /// # Errors
    /// A scenario is unknown.
    pub fn go(&self, mut report: impl FnMut(u64, Option<Detection>) -> bool) -> Result<(), String> {
        for seed in self.seeds.0..=self.seeds.1 {
            let found = self.one(seed)?;
            if !report(seed, found) {
                break;
            }
        }
        Ok(())
    }

    /// The scenario of a seed, if the bug names any.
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
