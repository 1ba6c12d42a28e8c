//! Runs the single-node simulator and the Raft simulator on mutants that survive the tests. Like the tests,
//! both are built once with all mutants.

use super::build::Site;
use super::evaluate::{MEMORY_KIB, Verdict};
use super::switch;
use crate::injected_bugs::detector::{arguments, watch};
use crate::injected_bugs::patch::Simulator;
use crate::injected_bugs::scratch::Scratch;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

/// Raft simulator seeds per single-node seed: they are that much shorter.
const RAFT_SEEDS: u64 = 50;
/// A seed that takes longer counts as a hang.
const SEED_TIMEOUT: Duration = Duration::from_secs(60);

/// The simulator binaries with all mutants compiled in.
#[derive(Debug)]
pub struct Simulators {
    nodes: PathBuf,
    raft: PathBuf,
    seeds: u64,
    steps: u64,
}

impl Simulators {
    /// Builds the simulators from the mutated copy. Each mutant gets `seeds` single-node seeds.
    ///
    /// # Errors
    /// The build fails.
    pub fn build(scratch: &Scratch, seeds: u64, steps: u64) -> Result<Simulators, String> {
        let nodes = scratch.build(Simulator::Sim, "mutants")?;
        Ok(Simulators { nodes, raft: scratch.build(Simulator::Raft, "mutants")?, seeds, steps })
    }

    /// Runs the simulators on a mutant, unless the tests have already killed it.
    ///
    /// # Errors
    /// A simulator cannot be started.
    pub fn evaluate(&self, site: &Site, number: u32, verdict: Verdict) -> Result<Verdict, String> {
        if !matches!(verdict, Verdict::NotReached | Verdict::Survived(_)) {
            return Ok(verdict);
        }
        let is_raft = site.file.starts_with("replication");
        let raft = is_raft.then_some((Simulator::Raft, &self.raft, self.seeds * RAFT_SEEDS));
        for (run, simulator, last) in raft.into_iter().chain([(Simulator::Sim, &self.nodes, self.seeds)]) {
            let mut command = Command::new("sh");
            command.args([
                "-c",
                &format!("ulimit -c 0 && ulimit -v {MEMORY_KIB} && exec \"$@\""),
                "simulator",
            ]);
            command.arg(simulator).args(arguments(run, (1, last), self.steps));
            command.env(switch::ON, number.to_string());
            if let Some((seed, found)) = watch(command, run, (1, last), SEED_TIMEOUT, &|_| {})? {
                let (run, scenario, invariant) = (run.name(), found.scenario, found.invariant);
                return Ok(Verdict::Killed(format!("{run} seed {seed}, {scenario}: {invariant}")));
            }
        }
        Ok(verdict)
    }
}
