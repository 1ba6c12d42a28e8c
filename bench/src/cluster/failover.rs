//! A leader of many partitions dies under load: how long until each of those takes records again. Every round has a cluster of
//! its own, so that none works beside what else is measured.

use super::chance::Chance;
use super::context::{Phase, RunContext, Workload};
use super::faults::FaultInjector;
use super::{Members, Origin, begin_load, set_up, wait_for};
use crate::baseline::Testbed;
use crate::measure::{Part, Sample};
use flumen_model::error::{Code, Error, Result};
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

const PARTITIONS: i32 = 100;
/// Some hundred batches a second: what is measured is no full machine.
const WORKLOAD: Workload = Workload {
    topics: &[("failover", PARTITIONS)],
    writers: 1,
    native_writers: 0,
    burst_every: Duration::from_millis(500),
};

/// See the head of this file.
pub(crate) struct Failover {
    testbed: Arc<Testbed>,
    members: Arc<dyn Members>,
    about: String,
    rng: Chance,
}

impl Failover {
    pub(crate) fn new(testbed: &Arc<Testbed>, members: &Arc<dyn Members>) -> Failover {
        let about = format!(
            "kill -9 of a node that leads a third of {PARTITIONS} partitions under load, until each of those acks again"
        );
        Failover { testbed: testbed.clone(), members: members.clone(), about, rng: Chance::new(1) }
    }

    fn fail_over(&mut self, dir: &Path, calm: Duration) -> Result<Sample> {
        let (context, mut injector) = set_up(dir, (&self.members, Origin::Formed), WORKLOAD, &mut self.rng)?;
        let load = begin_load(&context, self.rng.fork())?;
        let partition = self.rng.below(context.partitions.len());
        let killed = kill_leader(&mut injector, &context, partition, calm);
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
        // A later round begins anew; what cannot be removed fails there.
        let _ = fs::remove_dir_all(&dir);
        ran
    }
}

/// Lets the load go on for a while, then kills whoever leads a partition.
fn kill_leader(
    injector: &mut FaultInjector,
    context: &RunContext,
    partition: usize,
    calm: Duration,
) -> Result<Sample> {
    injector.wait_until_healthy()?;
    injector.wait(calm)?;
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
