//! Tests of a Raft group's bookkeeping: the journal files that it needs, and its corrupt range.

use super::*;
use flumen_io::mem::MemBackend;
use flumen_model::{PartitionNumber, TopicId};
use flumen_replication::{Index, ReplicaId, Term};

fn log() -> RaftGroupLog<MemBackend> {
    let start = SnapshotPoint { index: Index(1), term: Term(1), conf: Conf::of_voters([ReplicaId(7)]) };
    let state = RaftGroupState::initial(TopicId::INTERNAL, PartitionNumber(0), ReplicaId(7), start);
    RaftGroupLog::new(RaftGroupId::FIRST_DATA, state, None)
}

fn corrupt(from: u64, to: u64) -> Option<CorruptRange> {
    Some(CorruptRange { from: Offset(from), to: Offset(to) })
}

#[test]
fn a_journal_file_is_needed_until_a_later_checkpoint_covers_its_entries() {
    let log = log();
    assert!(log.needs(3), "without a checkpoint everything is needed");
    assert!(log.touched(3, 12) && !log.touched(3, 11), "only the first call for a file returns true");
    log.checkpointed(4, 11);
    assert!(log.needs(3) && log.needs(4), "the file has an entry after the checkpoint");
    log.checkpointed(4, 12);
    assert!(!log.needs(3) && log.needs(4), "the checkpoint itself is in file 4");
    assert!(log.spans.borrow().is_empty(), "covered spans are dropped");
    assert!(log.touched(4, 20));
    log.checkpointed(4, 20);
    assert!(!log.touched(4, 21), "the newest file stays known");
    log.checkpointed(5, 20);
    assert!(log.needs(4) && !log.needs(3));
    assert!(!log.is_removed());
    log.remove();
    assert!(log.is_removed() && !log.needs(4), "a removed Raft group needs no file");
}

#[test]
fn a_checkpoint_in_parts_needs_the_file_of_its_first_part_until_the_next_one() {
    let log = log();
    log.part_durable(2);
    log.part_durable(3);
    log.checkpointed(4, 5);
    assert!(log.needs(2) && !log.needs(1));
    log.checkpointed(5, 5);
    assert!(!log.needs(4));
}

#[test]
fn a_corrupt_range_extends_downward_and_keeps_a_known_end() {
    let log = log();
    assert!(
        log.note_corruption(Offset(20))
            && !log.note_corruption(Offset(20))
            && !log.note_corruption(Offset(21))
    );
    assert_eq!(log.corrupt_range(), corrupt(20, 20));
    assert!(log.note_corruption(Offset(10)));
    assert_eq!(log.corrupt_range(), corrupt(10, 10), "no intact records are known after it");
    log.note_gap(CorruptRange { from: Offset(15), to: Offset(30) });
    assert_eq!(log.corrupt_range(), corrupt(10, 30));
    assert!(log.note_corruption(Offset(5)));
    assert_eq!(log.corrupt_range(), corrupt(5, 30));
}

#[test]
fn accepting_a_loss_resumes_after_it_and_resets_the_commit_index() {
    let log = log();
    let start = log.state().start.clone();
    log.set_point(&SnapshotPoint { index: Index(8), term: Term(3), ..start });
    log.set_hard_state(HardState { term: Term(2), vote: ReplicaId(7), commit: Index(40) });
    log.set_corrupt_range(corrupt(10, 30));
    log.accept_loss();
    let state = log.state();
    assert_eq!((state.corrupt_range, state.next_offset), (None, Offset(30)));
    assert_eq!(state.hard_state, HardState { term: Term(3), vote: ReplicaId(7), commit: Index(8) });
}
