//! Tests of the simulated cluster through the I/O traits: the effect of each fault on one machine, what its
//! peers observe, and that the others are unaffected. Copy `example.rs` to start a new test.

mod disks;
mod example;
mod processes;
mod runs;
mod wire;

use super::{ClusterMachine, MemCluster, MemProcess};
use crate::mem::fault_tests::net::{receive, send};
use crate::mem::fault_tests::{open, write};
use crate::mem::{MemBackend, MemStream};
use crate::{IoBackend, Listener, Read, Stream};
use bytes::BytesMut;
use flumen_model::node::limits::BLOCK_BYTES;
use std::future::Future;
use std::time::Duration;

const BLOCK: u64 = BLOCK_BYTES as u64;
const PORT: u16 = 9000;

const fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// Machines a, b and c.
fn three(cluster: &MemCluster) -> [ClusterMachine; 3] {
    [("a", 1), ("b", 2), ("c", 3)].map(|(name, number)| cluster.machine(name, [10, 0, 0, number].into()))
}

/// Runs one main on a machine.
fn start<F: Future<Output = ()> + 'static>(
    machine: &ClusterMachine,
    main: impl FnOnce(MemBackend) -> F + 'static,
) -> MemProcess {
    machine.start(|_| vec![main])
}

/// An echo server.
async fn echo(backend: MemBackend) {
    let listener = backend.listen(([0, 0, 0, 0], PORT).into()).await.unwrap();
    while let Ok(stream) = listener.accept().await {
        drop(backend.spawn(async move {
            while let (Ok(Read::Bytes(_)), back) = stream.read(BytesMut::with_capacity(1024)).await {
                if stream.write(vec![back.freeze()]).await.0.is_err() {
                    break;
                }
            }
        }));
    }
}

/// Whether a stream receives nothing for a minute.
async fn is_silent(backend: &MemBackend, stream: &MemStream) -> bool {
    crate::local::timeout(backend, Duration::from_secs(60), receive(stream, 1)).await.is_err()
}
