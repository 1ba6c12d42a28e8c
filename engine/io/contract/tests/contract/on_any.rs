//! The contract tests on the backend that is chosen at run time.

use super::{Fixture, whole_contract};
use flumen_io::any_backend::AnyMachine;
use flumen_io::executor::{CoreConfig, DsyncMethod, cpus_allowed};
use flumen_io::glommio_backend::{GlommioConfig, GlommioMachine};
use flumen_io::ring_backend::RingMachine;
use std::time::Duration;

/// One machine for each variant of `Any`.
fn fixtures() -> impl Iterator<Item = Fixture<AnyMachine>> {
    [false, true].into_iter().map(|is_glommio| {
        let keep = tempfile::tempdir().unwrap();
        let dir = keep.path().to_owned();
        let mut cpus = cpus_allowed().unwrap();
        // On a machine with one CPU, both cores share it.
        cpus.push(cpus[0]);
        let spin = Duration::ZERO;
        let dsync = DsyncMethod::ODsync;
        let machine = if is_glommio {
            AnyMachine::Glommio(GlommioMachine::new(GlommioConfig {
                cpus,
                spin,
                dsync,
                probe_dir: dir.clone(),
            }))
        } else {
            AnyMachine::Ring(RingMachine::new(CoreConfig { cpus, spin, dsync, read_only: false }))
        };
        Fixture { machine, dir, keep: Some(keep) }
    })
}

whole_contract!(super::fixtures);
