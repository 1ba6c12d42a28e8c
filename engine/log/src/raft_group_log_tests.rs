//! What a group notes of itself: which journal files it needs, and what is damaged.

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
fn a_journal_file_is_needed_while_it_has_entries_or_a_checkpoint_that_nothing_covers() {
    let log = log();
    assert!(log.needs(3), "without a checkpoint everything is needed");
    assert!(log.touched(3, 12) && !log.touched(3, 11), "a file is new once");
    log.checkpointed(4, 11);
    assert!(log.needs(3) && log.needs(4), "an entry behind the checkpoint lies in it");
    log.checkpointed(4, 12);
    assert!(!log.needs(3) && log.needs(4), "the checkpoint itself lies in file 4");
    assert!(log.spans.borrow().is_empty(), "what is covered takes no memory");
    assert!(log.touched(4, 20));
    log.checkpointed(4, 20);
    assert!(!log.touched(4, 21), "the newest file stays known");
    log.checkpointed(5, 20);
    assert!(log.needs(4) && !log.needs(3));
    assert!(!log.is_removed());
    log.remove();
    assert!(log.is_removed() && !log.needs(4), "nobody asks for what is removed");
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
fn damage_grows_to_lower_offsets_and_keeps_its_end_where_one_is_known() {
    let log = log();
    assert!(
        log.note_corruption(Offset(20))
            && !log.note_corruption(Offset(20))
            && !log.note_corruption(Offset(21))
    );
    assert_eq!(log.corrupt_range(), corrupt(20, 20));
    assert!(log.note_corruption(Offset(10)));
    assert_eq!(log.corrupt_range(), corrupt(10, 10), "nothing is known behind it");
    log.note_gap(CorruptRange { from: Offset(15), to: Offset(30) });
    assert_eq!(log.corrupt_range(), corrupt(10, 30));
    assert!(log.note_corruption(Offset(5)));
    assert_eq!(log.corrupt_range(), corrupt(5, 30));
}

#[test]
fn an_accepted_loss_lets_the_log_go_on_behind_it_with_nothing_committed_that_is_not_there() {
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
