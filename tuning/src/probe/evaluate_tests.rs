//! Tests of the evaluation rules, with synthetic results.

use super::*;
use crate::probe::stats::{Bandwidth, Percentiles, Series};
use crate::profile::{DiskFingerprint, DurableWrite, Fingerprint, Loopback};

fn series(p50s: &[f64]) -> Series {
    let one = |&p50: &f64| Percentiles {
        samples: 1000,
        per_second: 1e6 / p50,
        p50,
        p90: p50,
        p99: p50,
        p99_9: p50,
        max: p50,
    };
    Series::of(p50s.iter().map(one).collect())
}

fn write(bytes: usize, method: DurableWrite, depth: usize, p50s: &[f64]) -> WriteResult {
    WriteResult { bytes, method, depth, latency: series(p50s) }
}

fn disk() -> DiskFingerprint {
    DiskFingerprint {
        name: "nvme0n1".to_owned(),
        model: "M".to_owned(),
        serial: "1".to_owned(),
        sectors: 1,
        write_cache: "write back".to_owned(),
        fua: false,
        scheduler: "[none]".to_owned(),
    }
}

fn profile(write: Vec<WriteResult>) -> Profile {
    let fingerprint = Fingerprint {
        kernel: "6.1".to_owned(),
        filesystem: "ext4".to_owned(),
        mount_options: vec!["rw".to_owned()],
        disks: vec![disk()],
    };
    let bandwidth = Bandwidth::of(&[1e9]);
    let loopback = Loopback { round_trip: series(&[50.0]), bandwidth: bandwidth.clone() };
    Profile::from_results(fingerprint, write, (bandwidth.clone(), bandwidth), loopback)
}

fn compared(dsync: f64, flush: f64) -> Vec<WriteResult> {
    vec![
        write(4096, DurableWrite::Dsync, 1, &[dsync, dsync, dsync]),
        write(4096, DurableWrite::Flush, 1, &[flush, flush, flush]),
        write(4096, DurableWrite::Dsync, 16, &[9000.0, 9000.0, 9000.0]),
        write(4096, DurableWrite::Flush, 16, &[1.0, 1.0, 1.0]),
    ]
}

fn concluded(write: Vec<WriteResult>, pressure: Pressure) -> Profile {
    let mut profile = profile(write);
    conclude(&mut profile, pressure);
    profile
}

#[test]
fn repeats_that_disagree_are_unstable() {
    let mut write = compared(150.0, 100.0);
    write[1] = self::write(4096, DurableWrite::Flush, 1, &[50.0, 100.0, 400.0]);
    let profile = concluded(write, Pressure::default());
    assert_eq!(profile.quality, Quality::Unstable);
}

#[test]
fn a_busy_machine_makes_even_agreeing_repeats_unstable() {
    let busy = Pressure { cpu: Some(40.0), io: None };
    let profile = concluded(compared(100.0, 100.0), busy);
    assert_eq!(profile.quality, Quality::Unstable);
    assert!(profile.quality_reason.contains("processor"), "{}", profile.quality_reason);
    let quiet = Pressure { cpu: Some(0.5), io: Some(0.0) };
    let profile = concluded(compared(100.0, 100.0), quiet);
    assert_eq!(profile.quality, Quality::Stable);
}

#[test]
fn empty_results_are_unstable() {
    let profile = concluded(Vec::new(), Pressure::default());
    assert_eq!(profile.quality, Quality::Unstable);
}
