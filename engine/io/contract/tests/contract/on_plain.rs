//! The contract tests on the plain backend.

use super::{Fixture, whole_contract};
use flumen_io::executor::{CoreConfig, DsyncMethod, SPIN_DEDICATED, cpus_allowed};
use flumen_io::plain_backend::PlainMachine;
use std::time::Duration;

/// Cores that spin and write with `RWF_DSYNC`, then cores that park and use fdatasync.
fn fixtures() -> impl Iterator<Item = Fixture<PlainMachine>> {
    let kinds = [(SPIN_DEDICATED, DsyncMethod::ODsync), (Duration::ZERO, DsyncMethod::WriteFlush)];
    kinds.into_iter().map(|(spin, dsync)| {
        let keep = tempfile::tempdir().unwrap();
        let dir = keep.path().to_owned();
        let mut cpus = cpus_allowed().unwrap();
        // With a single CPU, both cores share it.
        cpus.push(cpus[0]);
        let config = CoreConfig { cpus, spin, dsync, read_only: false };
        Fixture { machine: PlainMachine::new(config), dir, keep: Some(keep) }
    })
}

whole_contract!(super::fixtures);
