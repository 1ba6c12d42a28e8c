//! `bench baseline`: the raw disk and loopback, the blocking baseline, and the backend baseline with one and
//! with many requests in flight. Baselines are references for other results. Their only target is whether
//! journal bypass pays off on this disk.

use crate::baseline::backend::BackendBaseline;
use crate::baseline::blocking::Blocking;
use crate::baseline::disk::Disk;
use crate::baseline::loopback::Loopback;
use crate::baseline::runs::{Runs, WriteStrategy};
use crate::limit::{Base, Limit};
use crate::measure::Part;
use crate::measure::figures::Figure;
use crate::plan::{Environment, Plan};

/// The blocking and backend baselines, which the other subcommands measure along with their own parts.
pub fn baselines(environment: &Environment) -> Vec<Box<dyn Part>> {
    let Environment { testbed, backend, other_backends: beside, .. } = environment;
    let mut parts: Vec<Box<dyn Part>> = vec![
        Box::new(Blocking::durable(testbed)),
        Box::new(BackendBaseline::one_in_flight(testbed, backend)),
    ];
    for backend in beside {
        parts.push(Box::new(
            BackendBaseline::one_in_flight(testbed, backend).ending_in(&environment.suffix(backend)),
        ));
    }
    parts
}

/// The plan of `bench baseline`.
pub fn plan(environment: &Environment) -> Plan {
    let Environment { testbed, backend, .. } = environment;
    let mut parts: Vec<Box<dyn Part>> = vec![
        Box::new(Disk::small_writes(testbed)),
        Box::new(Blocking::round_trip(testbed)),
        Box::new(BackendBaseline::round_trip(testbed, backend)),
    ];
    parts.extend(baselines(environment));
    parts.push(Box::new(BackendBaseline::pipelined(testbed, backend)));
    parts.push(Box::new(Disk::writes(testbed)));
    parts.push(Box::new(Disk::deep_writes(testbed)));
    parts.push(Box::new(Disk::reads(testbed)));
    parts.push(Box::new(Loopback::bandwidth(testbed)));
    Plan {
        bench: "baseline",
        durability: "every answer after O_DIRECT + O_DSYNC".to_owned(),
        parts,
        result: "backend_baseline".to_owned(),
        baseline: "baseline".to_owned(),
        backend_baseline: "backend_baseline".to_owned(),
        limits: Vec::new(),
    }
}

/// The plan of `bench baseline --runs`.
pub fn runs(environment: &Environment) -> Plan {
    const WORTH_IT: f64 = 1.5;
    let mut parts = baselines(environment);
    for (bytes, partitions) in [(256 << 10, 1), (256 << 10, 8), (1 << 20, 1), (1 << 20, 8)] {
        for way in
            [WriteStrategy::Twice, WriteStrategy::Fresh, WriteStrategy::Reserved, WriteStrategy::Recycled]
        {
            parts.push(Box::new(Runs::new(&environment.testbed, way, bytes, partitions)));
        }
    }
    let gains = |(once, twice)| Limit::at_least(once, Figure::Bytes, WORTH_IT, vec![Base::Part(twice)]);
    let pairs = [
        ("reserved_256k_x1", "twice_256k_x1"),
        ("recycled_256k_x1", "twice_256k_x1"),
        ("reserved_256k_x8", "twice_256k_x8"),
        ("recycled_256k_x8", "twice_256k_x8"),
        ("reserved_1024k_x1", "twice_1024k_x1"),
        ("recycled_1024k_x1", "twice_1024k_x1"),
        ("reserved_1024k_x8", "twice_1024k_x8"),
        ("recycled_1024k_x8", "twice_1024k_x8"),
    ];
    Plan { parts, limits: pairs.map(gains).into(), ..plan(environment) }
}
