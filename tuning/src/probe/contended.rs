//! Durable writes through io_uring while other threads use every CPU. Without FUA, a kernel worker completes
//! an `RWF_DSYNC` write, and it has to wait for a CPU. Blocking calls do not show that.

use super::stats::Samples;
use super::target::Target;
use flumen_io::executor::{CoreConfig, DsyncMethod, cpus_allowed};
use flumen_io::ring_backend::{RingMachine, preflight};
use flumen_io::{Access, Buf, Durability, File, IoBackend, Machine};
use flumen_model::node::limits::BLOCK_BYTES;
use std::os::fd::AsRawFd;
use std::sync::mpsc;
use std::time::{Duration, Instant};
use std::{io, thread};

/// The p50 of a 4 KiB write in µs, with `dsync` and with `flush`. `None` without io_uring.
pub(super) fn durable_writes(target: &Target, time: Duration) -> io::Result<Option<[f64; 2]>> {
    if preflight().is_err() {
        return Ok(None);
    }
    Ok(Some([p50(target, DsyncMethod::ODsync, time)?, p50(target, DsyncMethod::WriteFlush, time)?]))
}

fn p50(target: &Target, dsync: DsyncMethod, time: Duration) -> io::Result<f64> {
    let cpus = cpus_allowed()?;
    let deadline = Instant::now() + time;
    let (done, result) = mpsc::channel();
    let path = format!("/proc/self/fd/{}", target.plain.as_raw_fd());
    thread::scope(|scope| {
        for _ in &cpus {
            scope.spawn(|| while Instant::now() < deadline {});
        }
        let main = move |backend| async move { drop(done.send(write_until(backend, path, deadline).await)) };
        RingMachine::new(CoreConfig { cpus, spin: Duration::ZERO, dsync, read_only: false }).run(vec![main])
    })?;
    Ok(result.recv().map_err(io::Error::other)??.percentiles(time).p50)
}

async fn write_until(backend: impl IoBackend, path: String, deadline: Instant) -> io::Result<Samples> {
    let file = backend.open(path.as_ref(), Access::DURABLE).await?;
    let mut samples = Samples::new();
    while samples.count() == 0 || Instant::now() < deadline {
        let mut buf = backend.buf(BLOCK_BYTES);
        // Some disks skip blocks of zeros.
        buf.bytes_mut().fill(1);
        let start = Instant::now();
        file.write_at(buf, samples.count() % 256 * BLOCK_BYTES as u64, Durability::Durable).await.0?;
        samples.record(start.elapsed());
    }
    Ok(samples)
}
