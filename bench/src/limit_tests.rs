//! Tests of targets and their verdicts.

use super::*;
use crate::measure::{JournalWraps, Sample, Verdict};
use std::time::Duration;

/// A series with the given bytes per second in each round.
fn series(name: &str, bytes: &[u64]) -> Series {
    let sample = |bytes: &u64| Sample { bytes: *bytes, elapsed: Duration::from_secs(1), ..Sample::default() };
    Series { name: name.into(), about: String::new(), samples: bytes.iter().map(sample).collect() }
}

#[test]
fn a_limit_against_several_bases_takes_the_least_of_each_round() {
    let all = [
        series("part", &[50, 50, 50]),
        series("loopback", &[100, 50, 200]),
        series("disk", &[200, 100, 100]),
    ];
    let limit = Limit::at_least("part", Figure::Bytes, 0.7, vec![Base::Part("loopback"), Base::Part("disk")]);
    let claim = limit.judge(&all).unwrap();
    assert_eq!(claim.measured, RoundStats { min: 0.5, median: 0.5, max: 1.0 });
    assert!(!claim.within());
    assert_eq!(claim.name, "part bytes/s ÷ min(loopback, disk)");
}

#[test]
fn amplification_lowers_the_base_by_what_the_disk_really_wrote() {
    let mut all = [series("part", &[5_000]), series("disk", &[20_000])];
    let account = &mut all[0].samples[0].account;
    account.wall_us = 2_000_000;
    account.disk_write_bytes = 20_000;
    let limit = Limit::at_least("part", Figure::Bytes, 0.5, vec![Base::PartByAmplification("disk")]);
    assert_eq!(limit.judge(&all).unwrap().measured.median, 0.5, "twice its payload in twice its time");
}

#[test]
fn a_limit_without_a_base_is_absolute() {
    let all = [series("part", &[50; 9])];
    let limit = Limit::at_least("part", Figure::Bytes, 50.0, vec![Base::One]);
    let claim = limit.judge(&all).unwrap();
    assert_eq!((claim.verdict, claim.name.as_str()), (Verdict::Holds, "part bytes/s"));
}

#[test]
fn a_limit_kept_over_too_few_journal_turns_does_not_hold() {
    let mut all = [series("part", &[50; 9])];
    all[0]
        .samples
        .iter_mut()
        .for_each(|s| s.journal = Some(JournalWraps { wraps: 0.2, ..JournalWraps::default() }));
    let limit = Limit::at_least("part", Figure::Bytes, 50.0, vec![Base::One]);
    assert_eq!(limit.judge(&all).unwrap().verdict, Verdict::EmptyJournal, "1.8 wraps in all");
}

#[test]
fn a_limit_on_a_part_that_did_not_run_claims_nothing() {
    let all = [series("part", &[50])];
    assert!(Limit::at_most("part", Figure::Bytes, 1.0, "baseline").judge(&all).is_none());
    assert!(Limit::at_most("ack", Figure::Bytes, 1.0, "part").judge(&all).is_none());
}

#[test]
fn another_backend_is_compared_with_its_own_baseline() {
    let all = [
        series("part", &[50; 9]),
        series("part.other", &[80; 9]),
        series("echo", &[100; 9]),
        series("echo.other", &[40; 9]),
    ];
    let claim = Limit::at_least("part", Figure::Bytes, 0.4, vec![Base::Part("echo")]).judge(&all).unwrap();
    assert_eq!((claim.measured.median, claim.beside["other"]), (0.5, 2.0));
    let claim = Limit::at_least("part", Figure::Bytes, 1.0, vec![Base::OtherBackend]).judge(&all).unwrap();
    assert_eq!((claim.measured.median, claim.verdict), (0.625, Verdict::Missed));
    assert!(claim.beside.is_empty(), "it is what the other is held against");
}
