//! The disk baselines: single durable 4 KiB writes, and sequential durable writes and direct reads at a queue
//! depth that saturates the device. They use blocking calls, and bypass the page cache.

use super::aligned::Aligned;
use super::scratch::{Ring, create_direct, open_durable, open_read};
use super::testbed::{Testbed, on_cpu, warm_up};
use crate::error::failed;
use crate::measure::{Part, Sample};
use flumen_model::error::Result;
use flumen_model::node::limits::{BLOCK_BYTES, WRITE_GROUP_BYTES_MAX};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The size of a sequential read, the same as a node's catch-up reads.
const READ_BYTES: usize = 128 * 1024;

#[derive(Clone, Copy, PartialEq)]
enum Access {
    Read,
    Overwrite,
    /// Writes to blocks that are allocated, but were never written.
    Append,
}

/// One disk access pattern.
pub struct Disk {
    testbed: Arc<Testbed>,
    name: &'static str,
    about: &'static str,
    access: Access,
    bytes: usize,
    depth: usize,
}

impl Disk {
    /// Durable writes of one block, one at a time.
    pub fn small_writes(testbed: &Arc<Testbed>) -> Disk {
        let about = "pwrite of 4 KiB, O_DIRECT and O_DSYNC, written blocks; one at a time";
        Disk {
            testbed: testbed.clone(),
            name: "write_4k",
            about,
            access: Access::Overwrite,
            bytes: BLOCK_BYTES,
            depth: 1,
        }
    }

    /// Durable writes of the largest journal write, one at a time: the upper bound for one journal.
    pub fn writes(testbed: &Arc<Testbed>) -> Disk {
        let about = "pwrite of 1 MiB, O_DIRECT and O_DSYNC, written blocks; one at a time";
        Disk {
            testbed: testbed.clone(),
            name: "write_1m",
            about,
            access: Access::Overwrite,
            bytes: WRITE_GROUP_BYTES_MAX,
            depth: 1,
        }
    }

    /// Durable writes of the largest journal write, four in flight: the upper bound for the device.
    pub fn deep_writes(testbed: &Arc<Testbed>) -> Disk {
        let about = "pwrite of 1 MiB, O_DIRECT and O_DSYNC, written blocks; four at a time";
        Disk {
            testbed: testbed.clone(),
            name: "write_1m_x4",
            about,
            access: Access::Overwrite,
            bytes: WRITE_GROUP_BYTES_MAX,
            depth: 4,
        }
    }

    /// Durable writes to new blocks, one at a time: the upper bound for the journal bypass, until segments
    /// are recycled.
    pub fn appends(testbed: &Arc<Testbed>) -> Disk {
        let about = "pwrite of 1 MiB, O_DIRECT and O_DSYNC, preallocated blocks; one at a time";
        Disk { name: "append_1m", about, access: Access::Append, ..Disk::writes(testbed) }
    }

    /// Direct reads, four in flight.
    pub fn reads(testbed: &Arc<Testbed>) -> Disk {
        let about = "pread of 128 KiB, O_DIRECT; four at a time";
        Disk {
            testbed: testbed.clone(),
            name: "read_128k_x4",
            about,
            access: Access::Read,
            bytes: READ_BYTES,
            depth: 4,
        }
    }

    /// Runs one thread, which cycles through its own share of the file until the time is up.
    fn one(&self, lane: usize, start: Instant, length: Duration) -> Result<Sample> {
        let small = self.bytes == BLOCK_BYTES;
        let (path, size) = match small {
            true => (self.testbed.small(), self.testbed.sizes.small),
            false => (self.testbed.large(), self.testbed.sizes.large),
        };
        if self.access == Access::Append {
            let path = path.with_extension("new");
            return self
                .append(&path, start, length)
                .map_err(|e| failed(format!("disk I/O failed on {}", path.display()), e));
        }
        let writes = self.access == Access::Overwrite;
        let file = if writes { open_durable(path)? } else { open_read(path)? };
        let share = size / self.depth as u64;
        let base = share * lane as u64;
        let mut ring = Ring::new(share);
        let mut buffer = Aligned::noise(self.bytes);
        let operation = || -> io::Result<()> {
            let position = base + ring.take(self.bytes as u64);
            match writes {
                true => file.write_all_at(buffer.bytes(), position),
                false => file.read_exact_at(buffer.bytes_mut(), position),
            }
        };
        let sample = repeat(start, length, operation);
        sample.map_err(|e| failed(format!("disk I/O failed on {}", path.display()), e))
    }

    fn append(&self, path: &Path, start: Instant, length: Duration) -> io::Result<Sample> {
        const EXTENT_BYTES: u64 = 64 << 20;
        let file = create_direct(path, true)?;
        let buffer = Aligned::noise(self.bytes);
        let mut position = 0_u64;
        std::fs::remove_file(path)?;
        repeat(start, length, || {
            if position.is_multiple_of(EXTENT_BYTES) {
                crate::sys::allocate(&file, position, EXTENT_BYTES)?;
            }
            file.write_all_at(buffer.bytes(), position).map(|()| position += self.bytes as u64)
        })
    }
}

impl Part for Disk {
    fn name(&self) -> &str {
        self.name
    }

    fn about(&self) -> &str {
        self.about
    }

    fn run(&mut self, length: Duration) -> Result<Sample> {
        let this = &*self;
        this.testbed.counted(&[], || {
            let start = Instant::now() + warm_up(length);
            std::thread::scope(|scope| {
                let lane =
                    |lane| on_cpu(scope, this.testbed.pins.server, move || this.one(lane, start, length));
                let lanes: Vec<_> = (0..this.depth).map(lane).collect();
                let mut all = Sample::default();
                for lane in lanes {
                    let sample = lane.join().expect("a panic of a lane ends the run")?;
                    all.latencies.merge(&sample.latencies);
                    all.elapsed = all.elapsed.max(sample.elapsed);
                }
                all.records = all.latencies.count();
                all.bytes = all.records * this.bytes as u64;
                Ok(all)
            })
        })
    }
}

/// Repeats `operation`, and measures the calls that begin within `length` after `start`.
fn repeat(
    start: Instant,
    length: Duration,
    mut operation: impl FnMut() -> io::Result<()>,
) -> io::Result<Sample> {
    let mut sample = Sample::default();
    let end = start + length;
    let mut began = Instant::now();
    while began < end {
        operation()?;
        let now = Instant::now();
        if began >= start {
            sample.latencies.record(now - began);
            sample.elapsed = now - start;
        }
        began = now;
    }
    Ok(sample)
}
