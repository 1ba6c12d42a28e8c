//! The contract tests on the simulated backend, with several seeds each.

use super::{Fixture, whole_contract};
use flumen_io::mem::{MemMachine, MemWorld};
use std::path::PathBuf;

const SEEDS: u64 = 8;

fn fixtures() -> impl Iterator<Item = Fixture<MemMachine>> {
    (0..SEEDS).map(|seed| {
        let machine = MemMachine::new(MemWorld::new(), seed).poll_budget(20_000_000);
        Fixture { machine, dir: PathBuf::from("/"), keep: None }
    })
}

whole_contract!(super::fixtures);
