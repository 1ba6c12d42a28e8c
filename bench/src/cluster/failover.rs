//! The failover benchmark: kills the leader of several partitions under load, and measures how long each
//! takes to accept writes again. Every round starts its own cluster, so that no nodes run while other parts
//! are measured.

use super::context::{Phase, RunContext, Workload};
use super::faults::FaultInjector;
use super::{Members, Origin, begin_load, set_up, wait_for};
use crate::baseline::Testbed;
use crate::measure::{Part, Sample};
use flumen_io::rng::Rng;
use flumen_model::error::{Code, Error, Result};
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

const PARTITIONS: i32 = 12;
/// A few hundred batches per second, so that the machine is not saturated. The interval is the resolution of
/// the result.
const WORKLOAD: Workload = Workload {
    topics: &[("failover", PARTITIONS)],
    writers: 1,
    native_writers: 0,
    burst_every: Duration::from_millis(25),
};

/// The part that measures failover time.
pub(crate) struct Failover {
    testbed: Arc<Testbed>,
    members: Arc<dyn Members>,
    about: String,
    rng: Rng,
}

impl Failover {
    pub(crate) fn new(testbed: &Arc<Testbed>, members: &Arc<dyn Members>) -> Failover {
        let about = format!(
            "kill -9 of a node that leads a third of {PARTITIONS} partitions under load; time until \
             each of them acks again"
        );
        Failover { testbed: testbed.clone(), members: members.clone(), about, rng: Rng::new(1) }
    }

    fn fail_over(&mut self, dir: &Path, quiet_period: Duration) -> Result<Sample> {
        let (context, mut injector) =
            set_up(dir, (&self.members, Origin::Formed), WORKLOAD, Default::default(), &mut self.rng)?;
        let load = begin_load(&context, self.rng.fork())?;
        let partition = self.rng.index(context.partitions.len());
        let killed = kill_leader(&mut injector, &context, partition, quiet_period);
        context.phase.send_replace(Phase::Over);
        wait_for(load, &mut injector)?;
        let anomaly = context.checker().findings().kept().first().cloned();
        match anomaly {
            Some(found) => Err(Error::new(Code::LogFailed, format!("{}: {}", found.place, found.what))),
            None => killed,
        }
    }
}

impl Part for Failover {
    fn name(&self) -> &str {
        "leader_killed"
    }

    fn about(&self) -> &str {
        &self.about
    }

    fn run(&mut self, length: Duration) -> Result<Sample> {
        let dir = self.testbed.path().join("failover");
        let ran = self.fail_over(&dir, length);
        // The next round needs an empty directory, and fails if this removal did.
        let _ = fs::remove_dir_all(&dir);
        ran
    }
}

/// Runs the load for `quiet_period`, then kills the partition's leader.
fn kill_leader(
    injector: &mut FaultInjector,
    context: &RunContext,
    partition: usize,
    quiet_period: Duration,
) -> Result<Sample> {
    injector.wait_until_healthy()?;
    injector.wait(quiet_period)?;
    let node = context.leader(partition).unwrap_or(0);
    let led: Vec<usize> =
        (0..context.partitions.len()).filter(|one| context.leader(*one) == Some(node)).collect();
    let began = Instant::now();
    context.pauses().count_from(context.now());
    context.pauses().take_each();
    injector.fleet.kill(node)?;
    injector.wait_for_new_leaders(node)?;
    injector.wait_for_acks()?;
    let pauses = context.pauses().take_each();
    let mut sample = Sample { records: led.len() as u64, elapsed: began.elapsed(), ..Sample::default() };
    let resumed = led.iter().map(|partition| Duration::from_millis(pauses[*partition].into()));
    resumed.for_each(|pause| sample.latencies.record(pause));
    Ok(sample)
}
