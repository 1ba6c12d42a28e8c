//! The contract tests on the glommio backend.

use super::{Fixture, whole_contract};
use flumen_io::glommio_backend::{DsyncMethod, GlommioConfig, GlommioMachine, SPIN_DEDICATED, cpus_allowed};
use std::time::Duration;

/// Cores that spin and use `O_DSYNC`, then cores that park and use fdatasync.
fn fixtures() -> impl Iterator<Item = Fixture<GlommioMachine>> {
    let kinds = [(SPIN_DEDICATED, DsyncMethod::ODsync), (Duration::ZERO, DsyncMethod::WriteFlush)];
    kinds.into_iter().map(|(spin, dsync)| {
        let keep = tempfile::tempdir().unwrap();
        let dir = keep.path().to_owned();
        let mut cpus = cpus_allowed().unwrap();
        // With a single CPU, both cores share it.
        cpus.push(cpus[0]);
        let machine = GlommioMachine::new(GlommioConfig { cpus, spin, dsync, probe_dir: dir.clone() });
        Fixture { machine, dir, keep: Some(keep) }
    })
}

whole_contract!(super::fixtures);
