//! Tests of the scan plan: which files are live, lost or free, according to their headers.

use super::*;
use crate::journal::file::{DATA_START, FileHeader};
use crate::journal::plan::{Plan, PlannedFile, missing_newest};
use flumen_model::node::limits::BLOCK_BYTES;

/// Unused bytes at the end of each file.
const LEFT: u64 = BLOCK_BYTES as u64;

fn first(seq: u64) -> Lsn {
    Lsn((seq - 1) * small().file_bytes)
}

/// A file whose header links to the preceding sequence number.
fn file(slot: usize, seq: u64, oldest_live_seq: u64) -> FileFront {
    let header = FileHeader {
        shard: small().shard,
        directory_id: small().directory_id,
        seq,
        nonce: [seq as u8; 16],
        first: first(seq),
        oldest_live_seq,
        previous_nonce: [seq as u8 - 1; 16],
        previous_end: Lsn(first(seq).0.saturating_sub(LEFT)),
        created_ms: 0,
        file_bytes: small().file_bytes,
    };
    FileFront { slot, header: Some(header), claimed_start: None, is_truncated: false }
}

/// A file whose header is lost, with the LSN that its first write claims.
fn headerless(slot: usize, claim: Option<u64>) -> FileFront {
    FileFront { slot, header: None, claimed_start: claim.map(Lsn), is_truncated: false }
}

fn planned(heads: impl IntoIterator<Item = FileFront>) -> Plan {
    plan::plan(heads.into_iter().collect(), &small()).expect("the headers are consistent")
}

/// For each file: its sequence number, its slot, whether it has a header, and whether its end is known.
fn summary(planned_files: &[PlannedFile]) -> Vec<(u64, Option<usize>, bool, bool)> {
    let summary = |of: &PlannedFile| (of.span.seq, of.slot, of.header.is_some(), of.sealed);
    planned_files.iter().map(summary).collect()
}

#[test]
fn live_files_start_at_the_oldest_live_one_and_end_where_the_next_header_says() {
    let plan = planned([file(0, 6, 4), file(1, 3, 1), file(2, 2, 1), file(3, 4, 2), file(4, 5, 3)]);
    let expected = [(4, Some(3), true, true), (5, Some(4), true, true), (6, Some(0), true, false)];
    assert_eq!(summary(&plan.planned_files), expected);
    assert_eq!((plan.free, plan.missing), (vec![1, 2], vec![]));
    let ends: Vec<_> = plan.planned_files.iter().map(|of| of.span.end).collect();
    assert_eq!(ends, [Lsn(first(5).0 - LEFT), Lsn(first(6).0 - LEFT), first(7)]);
}

#[test]
fn a_missing_sequence_number_is_a_lost_file_in_an_unclaimed_slot() {
    // One file is missing and one has no header. They cannot be summary apart, and neither slot may be
    // overwritten.
    let plan = planned([file(0, 6, 3), file(1, 2, 1), file(2, 3, 1), headerless(4, None)]);
    let expected = [
        (3, Some(2), true, false),
        (4, None, false, false),
        (5, Some(4), false, true),
        (6, Some(0), true, false),
    ];
    assert_eq!(summary(&plan.planned_files), expected);
    assert_eq!((plan.free, plan.missing), (vec![1], vec![]));
    let lost: Vec<_> =
        plan.planned_files[1..3].iter().map(|of| (of.name, of.span.first, of.span.end)).collect();
    assert_eq!(lost, [(3, first(4), first(5)), (4, first(5), Lsn(first(6).0 - LEFT))]);
}

#[test]
fn lost_oldest_files_get_the_lsns_before_the_first_surviving_one() {
    let plan = planned([file(2, 5, 3), file(0, 1, 1), file(1, 2, 1)]);
    let expected = [(3, None, false, false), (4, None, false, true), (5, Some(2), true, false)];
    assert_eq!(summary(&plan.planned_files), expected);
    assert_eq!((plan.planned_files[0].span.first, plan.planned_files[1].span.first), (first(3), first(4)));
}

#[test]
fn too_many_missing_sequence_numbers_are_rejected() {
    let most = 2 * small().files as u64;
    assert_eq!(planned([file(0, 1 + most, 1)]).planned_files.len() as u64, 1 + most);
    let refused =
        plan::plan(vec![file(0, 2 + most, 1)], &small()).err().expect("the extent of the loss is unknown");
    assert!(refused.message.contains("number 1 to 11 are missing"), "{refused}");
}

#[test]
fn a_stale_copy_and_a_file_of_another_size_are_detected() {
    let mut old = file(1, 2, 1);
    old.header.as_mut().expect("it has one").nonce = [99; 16];
    let plan = planned([file(0, 1, 1), old, file(2, 3, 1)]);
    let expected = [(1, Some(0), true, true), (2, Some(1), false, true), (3, Some(2), true, false)];
    assert_eq!(summary(&plan.planned_files), expected);
    let mut other = file(1, 2, 1);
    other.header.as_mut().expect("it has one").file_bytes += BLOCK_BYTES as u64;
    let refused = plan::plan(vec![other], &small()).err().expect("its LSNs are incompatible");
    assert!(refused.message.contains("files of 28672 bytes"), "{refused}");
}

#[test]
fn a_headerless_file_is_the_newest_if_its_first_write_claims_the_next_lsn() {
    let claims = |claim: u64| planned([file(0, 1, 1), file(1, 2, 1), headerless(2, Some(claim))]);
    let follows = first(3).0 + DATA_START;
    let plan = claims(follows);
    assert_eq!(summary(&plan.planned_files)[2..], [(3, Some(2), false, true)]);
    assert_eq!((plan.planned_files[2].span.first, plan.free), (first(3), vec![]));
    for noise in [follows + BLOCK_BYTES as u64, first(2).0 + DATA_START] {
        let plan = claims(noise);
        assert_eq!(
            (plan.planned_files.len(), plan.free),
            (2, vec![2]),
            "{noise} is not the next file's first LSN"
        );
    }
}

#[test]
fn a_missing_file_may_have_been_the_newest_if_the_newest_remaining_one_is_full() {
    let spec = small();
    let newest =
        |free_bytes: u64| Some(FileSpan { seq: 2, first: first(2), end: Lsn(first(3).0 - free_bytes) });
    let full = spec.append_cost_max() - BLOCK_BYTES as u64;
    let gone = missing_newest(&[3, 4], newest(full), &spec).expect("the next append did not fit");
    assert_eq!((gone.name, gone.slot, gone.sealed), (3, None, true));
    assert_eq!(gone.span, FileSpan { seq: 3, first: first(3), end: first(4) });
    assert_eq!(
        missing_newest(&[3, 4], newest(spec.append_cost_max()), &spec),
        None,
        "one more would have fitted"
    );
    assert_eq!(missing_newest(&[], newest(full), &spec), None, "no file is missing");
    assert_eq!(missing_newest(&[0], None, &spec).map(|gone| gone.span.seq), Some(1));
}
