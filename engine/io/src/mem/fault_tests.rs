//! Tests of every fault of the simulated machine, through the I/O traits as a node would see it: its effect,
//! what it leaves unchanged, and that it is counted.

mod clock;
mod cores;
mod disk;
mod mix;
pub(super) mod net;
mod space;

use super::{Faults, FileRate, MemBackend, MemFile, MemMachine, MemWorld, Rate};
use crate::{Access, Buf, Durability, File, IoBackend, Machine};
use flumen_model::node::limits::BLOCK_BYTES;
use std::future::Future;
use std::io;
use std::path::Path;

const BLOCK: u64 = BLOCK_BYTES as u64;
/// A rate that hits every operation.
const ALWAYS: Rate = Rate { per_million: 1_000_000, max: None };

fn always() -> FileRate {
    ALWAYS.into()
}

/// A rate that hits half of the operations.
fn half() -> FileRate {
    Rate::per_million(500_000).into()
}

/// A world with these faults.
fn world(set: impl FnOnce(&mut Faults)) -> MemWorld {
    let world = MemWorld::new();
    let mut faults = Faults::default();
    set(&mut faults);
    world.set_faults(faults);
    world
}

fn run<F: Future<Output = ()> + 'static>(
    world: &MemWorld,
    seed: u64,
    main: impl FnOnce(MemBackend) -> F + Send + 'static,
) {
    MemMachine::new(world.clone(), seed).run(vec![main]).unwrap();
}

pub(in crate::mem) async fn open(backend: &MemBackend, path: &str) -> MemFile {
    let file = backend.open(Path::new(path), Access::DURABLE).await.unwrap();
    backend.sync_dir(Path::new("/")).await.unwrap();
    file
}

pub(in crate::mem) async fn write(
    backend: &MemBackend,
    file: &MemFile,
    block: u64,
    byte: u8,
    how: Durability,
) -> io::Result<()> {
    let mut buf = backend.buf(BLOCK_BYTES);
    buf.bytes_mut().fill(byte);
    file.write_at(buf, block * BLOCK, how).await.0
}

/// Creates a file without faults, in which block `n` is filled with `n + 1`.
fn filled(world: &MemWorld, path: &'static str, blocks: u64) {
    let before = world.0.injector.faults().clone();
    world.set_faults(Faults::default());
    run(world, 1, move |backend| async move {
        let file = open(&backend, path).await;
        for n in 0..blocks {
            write(&backend, &file, n, n as u8 + 1, Durability::Durable).await.unwrap();
        }
    });
    world.set_faults(before);
}

fn errno<T>(result: io::Result<T>) -> Option<i32> {
    result.err().and_then(|e| e.raw_os_error())
}
