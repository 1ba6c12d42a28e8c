//! Tests that every baseline runs on the real machine, and yields latencies for requests or bytes for
//! streams.

use super::backend::BackendBaseline;
use super::blocking::Blocking;
use super::disk::Disk;
use super::loopback::Loopback;
use super::replicated::Replicated;
use super::runs::{Runs, WriteStrategy};
use super::*;
use crate::measure::Part;
use flumen_io::glommio_backend::{DsyncMethod, GlommioConfig, GlommioMachine};
use flumen_model::error::Code;
use std::sync::Arc;
use std::time::Duration;

const SHORT: Duration = Duration::from_millis(50);

/// A testbed on the source tree's disk, because a memory filesystem may reject direct I/O.
fn testbed() -> (tempfile::TempDir, Arc<Testbed>) {
    let dir = tempfile::tempdir_in(".").unwrap();
    let testbed = Testbed::build(dir.path(), Pins::choose(&[]).unwrap(), None, FileSizes::TINY).unwrap();
    (dir, Arc::new(testbed))
}

fn glommio() -> BackendEntry {
    BackendEntry::new("glommio", |place| {
        let cpus = place.cpus.clone();
        let probe_dir = place.dir.clone();
        let config = GlommioConfig { cpus, spin: Duration::ZERO, dsync: DsyncMethod::ODsync, probe_dir };
        Ok(GlommioMachine::new(config))
    })
}

fn brings_latencies(mut part: impl Part) {
    // A busy disk may complete nothing in a short run, so retry with longer ones.
    let lengths = [SHORT, 20 * SHORT, 1000 * SHORT];
    let sample = lengths.into_iter().map(|length| part.run(length).unwrap());
    let sample = sample.into_iter().find(|sample| sample.latencies.count() > 0).unwrap();
    let figures = sample.figures();
    assert!(figures.n > 0 && sample.records >= figures.n, "{}: {figures:?}", part.name());
    assert!(figures.p50_us > 0.0 && figures.p50_us <= figures.p99_us && figures.p99_us <= figures.max_us);
    assert!(sample.bytes >= sample.records * REQUEST_BYTES as u64);
}

#[test]
fn blocking_baselines_yield_latencies() {
    let (_dir, testbed) = testbed();
    brings_latencies(Blocking::round_trip(&testbed));
    brings_latencies(Blocking::durable(&testbed));
    brings_latencies(Replicated::new(&testbed).unwrap());
}

#[test]
fn the_disk_baselines_yield_latencies_and_bytes() {
    let (_dir, testbed) = testbed();
    for disk in [Disk::small_writes, Disk::writes, Disk::deep_writes, Disk::reads] {
        brings_latencies(disk(&testbed));
    }
}

#[test]
fn every_write_strategy_yields_bytes_and_leaves_no_file() {
    let (_dir, testbed) = testbed();
    for way in [WriteStrategy::Twice, WriteStrategy::Fresh, WriteStrategy::Reserved, WriteStrategy::Recycled]
    {
        let sample = Runs::new(&testbed, way, 256 << 10, 8).run(SHORT).unwrap();
        assert!(sample.bytes >= FileSizes::TINY.large && sample.elapsed >= SHORT, "{way:?}");
    }
    assert_eq!(std::fs::read_dir(testbed.path()).unwrap().count(), 2);
}

#[test]
fn loopback_yields_bytes_without_latencies() {
    let (_dir, testbed) = testbed();
    let sample = Loopback::bandwidth(&testbed).run(SHORT).unwrap();
    assert!(sample.bytes > 1 << 20 && sample.latencies.count() == 0);
}

#[test]
fn backend_baselines_yield_latencies_repeatedly() {
    let (_dir, testbed) = testbed();
    for shape in [BackendBaseline::round_trip, BackendBaseline::one_in_flight, BackendBaseline::pipelined] {
        for _ in 0..2 {
            brings_latencies(shape(&testbed, &glommio()));
        }
    }
}

#[test]
fn a_backend_that_fails_to_start_reports_the_cause() {
    let (_dir, testbed) = testbed();
    let broken = BackendEntry::new("broken", |_| -> std::io::Result<GlommioMachine> {
        Err(std::io::Error::new(std::io::ErrorKind::Unsupported, "no rings here"))
    });
    let error = BackendBaseline::one_in_flight(&testbed, &broken).run(SHORT).unwrap_err();
    assert_eq!(error.code, Code::Unsupported);
    assert!(error.message.contains("broken") && error.message.contains("no rings here"), "{error}");
}
