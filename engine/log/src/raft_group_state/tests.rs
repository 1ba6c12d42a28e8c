//! Tests of the checkpoint encoding, with golden bytes and malformed input.

use super::*;
use proptest::prelude::*;

fn state() -> RaftGroupState {
    let start = SnapshotPoint { index: Index(7), term: Term(3), conf: Conf::of_voters([ReplicaId(17)]) };
    let mut state = RaftGroupState::initial(
        TopicId(uuid::Uuid::from_u128(0x0102)),
        PartitionNumber(5),
        ReplicaId(17),
        start,
    );
    state.hard_state = HardState { term: Term(3), vote: ReplicaId(17), commit: Index(9) };
    state.log_start = Offset(100);
    state.next_offset = Offset(200);
    state.epochs = vec![(Term(2), Offset(50)), (Term(3), Offset(150))];
    state.corrupt_range = Some(CorruptRange { from: Offset(160), to: Offset(170) });
    state.segments = Bytes::from_static(b"seg");
    state.machine = Bytes::from_static(b"machine");
    state
}

#[test]
fn the_layout_of_version_1_is_stable() {
    let hex: String = state().encode().iter().map(|byte| format!("{byte:02x}")).collect();
    let expected = concat!(
        "01",
        "01",
        "02010000000000000000000000000000",
        "05000000",
        "1100000000000000", // version, flag, topic, partition, replica
        "0700000000000000",
        "03000000", // start
        "12000000",
        "010001000000000000001100000000000000", // configuration
        "03000000",
        "1100000000000000",
        "0900000000000000", // hard state
        "6400000000000000",
        "c800000000000000", // offsets
        "02000000",
        "02000000",
        "3200000000000000",
        "03000000",
        "9600000000000000", // epochs
        "a000000000000000",
        "aa00000000000000", // corrupt range
        "03000000",
        "736567",
        "07000000",
        "6d616368696e65",
    );
    assert_eq!(hex, expected);
    assert_eq!(RaftGroupState::decode(state().encode(), RaftGroupId(20)), Ok(state()));
}

#[test]
fn only_a_state_with_holes_uses_version_2() {
    let mut holed = state();
    holed.note_hole(Offset(120), Offset(130));
    let (one, two) = (state().encode().to_vec(), holed.encode());
    let at = one.len() - (4 + 3) - (4 + 7);
    let mut expected = one.clone();
    expected[0] = 2;
    let hole = [&[1, 0, 0, 0][..], &120_u64.to_le_bytes(), &130_u64.to_le_bytes()].concat();
    expected.splice(at..at, hole);
    assert_eq!(two, expected);
    assert_eq!(RaftGroupState::decode(two, RaftGroupId(20)), Ok(holed));
}

#[test]
fn only_a_state_with_term_ids_uses_version_3() {
    let mut state = state();
    state.term_ids.push(Index(4), TermId::new(0x0a0b).unwrap());
    let bytes = state.encode();
    let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    // No holes, one id, and the segments.
    assert!(
        hex.starts_with("03") && hex.contains("000000000100000004000000000000000b0a00000000000003000000")
    );
    assert_eq!(RaftGroupState::decode(bytes, RaftGroupId(20)), Ok(state));
}

#[test]
fn holes_are_trimmed_to_the_log_start_offset() {
    let mut state = state();
    state.note_hole(Offset(90), Offset(110));
    state.note_hole(Offset(120), Offset(120));
    state.note_hole(Offset(130), Offset(150));
    assert_eq!(state.holes, [(Offset(100), Offset(110)), (Offset(130), Offset(150))]);
    state.move_log_start(Offset(140));
    assert_eq!(state.holes, [(Offset(140), Offset(150))]);
    state.move_log_start(Offset(150));
    assert_eq!(state.holes, []);
}

#[test]
fn a_newer_version_is_rejected_with_both_version_numbers() {
    let mut bytes = state().encode().to_vec();
    bytes[0] = 4;
    let error = RaftGroupState::decode(bytes.into(), RaftGroupId(20)).unwrap_err();
    assert_eq!(error.code, Code::Unsupported);
    assert!(error.message.contains('4') && error.message.contains('3'), "{error}");
}

#[test]
fn trailing_bytes_are_rejected() {
    let bytes = [&state().encode()[..], &[0]].concat();
    assert_eq!(
        RaftGroupState::decode(bytes.into(), RaftGroupId(20)).map_err(|error| error.code),
        Err(Code::Corrupt)
    );
}

#[test]
fn epochs_are_recorded_once_and_dropped_below_the_log_start_offset() {
    let mut state = state();
    state.note_epoch(Term(3), Offset(180));
    state.note_epoch(Term(4), Offset(200));
    assert_eq!(state.epochs, [(Term(2), Offset(50)), (Term(3), Offset(150)), (Term(4), Offset(200))]);
    state.move_log_start(Offset(150));
    assert_eq!(state.epochs, [(Term(3), Offset(150)), (Term(4), Offset(200))]);
}

#[test]
fn a_log_start_never_moves_back() {
    let mut state = state();
    state.move_log_start(Offset(150));
    let moved = state.clone();
    assert_eq!(moved.log_start, Offset(150));
    state.move_log_start(Offset(120));
    assert_eq!(state, moved);
}

proptest! {
    #[test]
    fn truncated_or_corrupt_bytes_never_panic(cut in 0_usize..200, at in 0_usize..200, mask: u8) {
        let mut bytes = state().encode().to_vec();
        let at = at % bytes.len();
        bytes[at] ^= mask;
        bytes.truncate(cut.max(1));
        let _ = RaftGroupState::decode(bytes.into(), RaftGroupId(20));
    }
}
