//! The journal bypass baseline: writes large batches to the raw disk either twice (journal, then segment) or
//! once (segment, plus a reference block in the journal). It shows what bypassing the journal gains on a
//! disk.

use super::aligned::Aligned;
use super::scratch::{Ring, create_direct, open_durable};
use super::testbed::{Testbed, on_cpu};
use crate::error::failed;
use crate::measure::{Part, Sample};
use crate::sys;
use flumen_model::error::Result;
use flumen_model::node::limits::{BLOCK_BYTES, WRITE_GROUP_BYTES_MAX};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How a batch becomes durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteStrategy {
    /// In the journal, and again in preallocated segments that are fsynced at the end.
    Twice,
    /// Once, in a file that grows.
    Fresh,
    /// Once, in preallocated space.
    Reserved,
    /// Once, in blocks that were written before.
    Recycled,
}

/// The part that measures one write strategy.
pub struct Runs {
    testbed: Arc<Testbed>,
    name: String,
    about: String,
    strategy: WriteStrategy,
    run_bytes: usize,
    partitions: usize,
}

impl Runs {
    /// Writes runs of `run_bytes` to `partitions` partitions concurrently. The part's name is like
    /// `recycled_1024k_x8`.
    pub fn new(testbed: &Arc<Testbed>, strategy: WriteStrategy, run_bytes: usize, partitions: usize) -> Runs {
        let kib = run_bytes >> 10;
        let how = format!("{strategy:?}").to_lowercase();
        let goes = match strategy {
            WriteStrategy::Twice => "durable in a journal, and again into reserved segments".to_owned(),
            _ => format!("durable in {how} segments, and 4 KiB for each in a journal"),
        };
        let name = format!("{how}_{kib}k_x{partitions}");
        let about = format!("runs of {kib} KiB, {partitions} at a time: {goes}");
        Runs { testbed: testbed.clone(), name, about, strategy, run_bytes, partitions }
    }

    /// Bytes of each partition in one pass.
    fn share(&self) -> u64 {
        self.testbed.sizes.large / self.partitions as u64
    }

    /// Opens a partition's segment and returns it with its start position. A new file is unlinked, so it
    /// disappears when closed.
    fn segment(&self, partition: usize) -> Result<(File, u64)> {
        if self.strategy == WriteStrategy::Recycled {
            return Ok((open_durable(self.testbed.large())?, self.share() * partition as u64));
        }
        let path = self.testbed.path().join("segment");
        let at = |error| failed(format!("failed to create {}", path.display()), error);
        let file = create_direct(&path, self.strategy != WriteStrategy::Twice).map_err(at)?;
        std::fs::remove_file(&path).map_err(at)?;
        if self.strategy != WriteStrategy::Fresh {
            sys::allocate(&file, 0, self.share()).map_err(at)?;
        }
        file.sync_all().map_err(at)?;
        Ok((file, 0))
    }

    /// Writes one partition's share. With journal bypass, each run also writes one block to the journal.
    fn write_segment(&self, (file, start): &(File, u64), journal: &File, run: &Aligned) -> io::Result<()> {
        let mut ring = Ring::new(self.testbed.sizes.small);
        for at in (0..self.share()).step_by(self.run_bytes) {
            file.write_all_at(&run.bytes()[..self.run_bytes], start + at)?;
            if self.strategy != WriteStrategy::Twice {
                journal.write_all_at(&run.bytes()[..BLOCK_BYTES], ring.take(BLOCK_BYTES as u64))?;
            }
        }
        file.sync_data()
    }

    /// Writes all shares to the journal with group commit.
    fn write_journal(&self, journal: &File, run: &Aligned) -> io::Result<()> {
        let group = (self.run_bytes * self.partitions).min(WRITE_GROUP_BYTES_MAX);
        (0..self.testbed.sizes.large)
            .step_by(group)
            .try_for_each(|at| journal.write_all_at(&run.bytes()[..group], at))
    }

    /// Measures the time to write as many bytes as the testbed's large file has.
    fn pass(&self, run: &Aligned) -> Result<Duration> {
        let testbed = &self.testbed;
        let is_twice = self.strategy == WriteStrategy::Twice;
        let journal = &open_durable(if is_twice { testbed.large() } else { testbed.small() })?;
        let segments =
            (0..self.partitions).map(|partition| self.segment(partition)).collect::<Result<Vec<_>>>()?;
        let began = Instant::now();
        let at = |error| failed("disk I/O failed", error);
        std::thread::scope(|scope| {
            let write = |segment| {
                on_cpu(scope, testbed.pins.server, move || {
                    self.write_segment(segment, journal, run).map_err(at)
                })
            };
            let mut writers: Vec<_> = segments.iter().map(write).collect();
            writers.extend(is_twice.then(|| {
                on_cpu(scope, testbed.pins.server, move || self.write_journal(journal, run).map_err(at))
            }));
            writers
                .into_iter()
                .try_for_each(|writer| writer.join().expect("a panic of a writer ends the run"))
        })?;
        Ok(began.elapsed())
    }
}

impl Part for Runs {
    fn name(&self) -> &str {
        &self.name
    }

    fn about(&self) -> &str {
        &self.about
    }

    fn run(&mut self, length: Duration) -> Result<Sample> {
        self.testbed.counted(&[], || {
            let run = Aligned::noise(WRITE_GROUP_BYTES_MAX);
            let mut sample = Sample::default();
            while sample.elapsed < length {
                sample.elapsed += self.pass(&run)?;
                sample.bytes += self.testbed.sizes.large;
            }
            Ok(Sample { records: sample.bytes / self.run_bytes as u64, ..sample })
        })
    }
}
