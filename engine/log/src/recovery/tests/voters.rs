//! Recovery tests with other voters: a durable entry is not necessarily committed, and an entry that a later
//! leader replaced never reappears.

use super::outcome::{BATCH, DIRECTORY, OTHER, corrupt_frames, next_file};
use super::*;

const VOTERS: [ReplicaId; 3] = [REPLICA, ReplicaId(8), ReplicaId(9)];

fn ready(term: u32, offsets: std::ops::Range<u64>, commit: u64) -> Write {
    let entries = offsets.map(|offset| Entry { term: Term(term), ..entry(offset) }).collect();
    let hard_state = HardState { term: Term(term), vote: ReplicaId(8), commit: Index(commit) };
    Write { point: None, hard_state: Some(hard_state), entries, must_sync: true }
}

/// Writes as one of three voters, optionally each `Ready` to its own file, with a checkpoint after the given
/// `Ready`. Then recovers twice and checks the result.
fn comes_back(
    writes: Vec<Write>,
    (over_files, checkpoint): (bool, usize),
    assess_corruption: impl Fn(&RecoveredRaftGroup<MemBackend>) + Copy + Send + 'static,
) {
    let world = MemWorld::new();
    run(&world, 1, move |backend| async move {
        formatted(&backend).await;
        let (recovered, writer) = opened(&backend).await;
        let shard = &recovered.log;
        let start = SnapshotPoint { conf: Conf::of_voters(VOTERS), ..initial_point() };
        let log = shard.create_raft_group(RAFT_GROUP, TOPIC, PartitionNumber(0), REPLICA, start);
        let filler = shard.create_raft_group(OTHER, TOPIC, PartitionNumber(1), REPLICA, initial_point());
        let mut entries: Vec<Entry> = Vec::new();
        for (number, write) in (1..).zip(&writes) {
            shard.write(&log, number as u64, write);
            if let Some(first) = write.entries.first() {
                entries.retain(|entry| entry.index < first.index);
                entries.extend(write.entries.iter().cloned());
            }
            let applied = log.state().start.index;
            let commit = write.hard_state.expect("one").commit;
            let newly = entries.iter().filter(|entry| entry.index > applied && entry.index <= commit);
            newly.for_each(|entry| shard.apply(&log, entry));
            if number == checkpoint {
                if entries.last().is_some_and(|last| last.kind == EntryKind::Conf) {
                    log.set_conf(Conf::of_voters([REPLICA]));
                }
                shard.checkpoint(&log, &NoopEngine).await.expect("space");
            }
            if over_files {
                next_file(&backend, shard, &filler).await;
            }
        }
        shard.close();
        writer.await.expect("the disk is healthy");
    });
    for seed in [2, 3] {
        run(&world, seed, move |backend| async move {
            let (recovered, writer) = opened(&backend).await;
            assess_corruption(&recovered.raft_groups[0]);
            recovered.log.close();
            writer.await.expect("the disk is healthy");
        });
    }
}

fn state(raft_group: &RecoveredRaftGroup<MemBackend>) -> (HardState, Vec<Entry>, Offset) {
    let restored = raft_group.restored.clone().expect("nothing is corrupt");
    assert_eq!(restored.check(), Ok(()));
    (restored.hard_state, restored.entries, raft_group.log.high_watermark())
}

#[test]
fn a_repeatedly_replaced_suffix_never_reappears() {
    let writes = || {
        vec![
            ready(1, 0..20, 4),
            ready(2, 5..12, 6),
            ready(3, 5..7, 6),
            // This write is fully committed, and all remnants of the earlier ones have higher indexes.
            ready(4, 6..8, 9),
        ]
    };
    for over_files in [false, true] {
        for checkpoint in 0..=4 {
            comes_back(writes(), (over_files, checkpoint), |raft_group| {
                assert_eq!(
                    state(raft_group),
                    (ready(4, 0..0, 9).hard_state.expect("one"), vec![], Offset(8))
                );
                let epochs = [(Term(1), Offset(0)), (Term(3), Offset(5)), (Term(4), Offset(6))];
                assert_eq!(raft_group.log.state().epochs, epochs);
            });
        }
    }
}

#[test]
fn truncated_entries_do_not_reappear_after_the_other_voters_leave() {
    let mut leaving = ready(2, 5..8, 9);
    leaving.entries[2] = Entry { kind: EntryKind::Conf, data: Bytes::new(), ..leaving.entries[2].clone() };
    comes_back(vec![ready(1, 0..20, 4), leaving], (false, 2), |raft_group| {
        assert_eq!(state(raft_group), (ready(2, 0..0, 9).hard_state.expect("one"), vec![], Offset(7)));
    });
}

#[test]
fn an_uncommitted_tail_stays_uncommitted_until_a_hard_state_commits_it() {
    comes_back(vec![ready(1, 0..5, 3), ready(2, 5..8, 3)], (false, 1), |raft_group| {
        let open = [ready(1, 2..5, 0).entries, ready(2, 5..8, 0).entries].concat();
        assert_eq!(state(raft_group), (ready(2, 0..0, 3).hard_state.expect("one"), open, Offset(2)));
    });
    comes_back(vec![ready(1, 0..5, 3), ready(2, 5..8, 3), ready(2, 0..0, 8)], (false, 1), |raft_group| {
        assert_eq!(
            state(raft_group),
            (ready(2, 0..0, 8).hard_state.expect("one"), ready(2, 7..8, 0).entries, Offset(7))
        );
    });
}

#[test]
fn entries_committed_after_a_configuration_change_are_recovered_without_raft() {
    let world = MemWorld::new();
    run(&world, 1, move |backend| async move {
        formatted(&backend).await;
        let (recovered, writer) = opened(&backend).await;
        let checkpointer = backend.spawn(recovered.log.clone().run_checkpointer(Rc::new(NoopEngine)));
        let start = SnapshotPoint { conf: Conf::of_voters(VOTERS), ..initial_point() };
        let log = recovered.log.create_raft_group(RAFT_GROUP, TOPIC, PartitionNumber(0), REPLICA, start);
        let change = Entry { kind: EntryKind::Conf, data: Bytes::new(), ..entry(3) };
        let behind = Entry { index: Index(6), ..entry(3) };
        for (number, entries) in (1..).zip([write(0..3, 4).entries, vec![change], vec![behind]]) {
            let commit = entries.last().expect("one").index.0;
            recovered.log.write(&log, number, &Write { entries: entries.clone(), ..write(0..0, commit) });
            entries.iter().for_each(|entry| recovered.log.apply(&log, entry));
            log.set_conf(Conf::of_voters([REPLICA, ReplicaId(8), ReplicaId(10)]));
            backend.sleep(Duration::from_millis(5)).await;
        }
        recovered.log.close();
        writer.await.expect("the disk is healthy");
        checkpointer.await.expect("space");
    });
    run(&world, 2, move |backend| async move {
        let (recovered, writer) = opened(&backend).await;
        assert_eq!(recovered.raft_groups[0].log.high_watermark(), Offset(4));
        recovered.log.close();
        writer.await.expect("the disk is healthy");
    });
}

#[test]
fn a_corrupt_replica_with_peers_discards_uncommitted_entries_and_pins_no_file() {
    let world = MemWorld::new();
    run(&world, 1, move |backend| async move {
        formatted(&backend).await;
        let (recovered, writer) = opened(&backend).await;
        let start = SnapshotPoint { conf: Conf::of_voters(VOTERS), ..initial_point() };
        let log = recovered.log.create_raft_group(RAFT_GROUP, TOPIC, PartitionNumber(0), REPLICA, start);
        recovered.log.write(&log, 1, &ready(1, 0..10, 6));
        (0..5).for_each(|offset| recovered.log.apply(&log, &entry(offset)));
        log.note_corruption(Offset(2));
        recovered.log.checkpoint(&log, &NoopEngine).await.expect("space");
        recovered.log.close();
        writer.await.expect("the disk is healthy");
    });
    run(&world, 2, move |backend| async move {
        let (recovered, writer) = opened(&backend).await;
        let raft_group = &recovered.raft_groups[0];
        assert!(raft_group.restored.is_none(), "it neither leads nor votes");
        assert_eq!(
            (raft_group.log.high_watermark(), raft_group.log.state().start.index),
            (Offset(5), Index(6))
        );
        let events: Rc<dyn LogEvents> = Rc::new(NoopEngine);
        let log = recovered.log.clone();
        let ended = Rc::new(std::cell::Cell::new(false));
        let received = ended.clone();
        drop(backend.spawn(async move { received.set(log.free_oldest(&events).await.expect("space")) }));
        backend.sleep(Duration::from_millis(50)).await;
        assert!(ended.get(), "the oldest file is free");
        recovered.log.close();
        writer.await.expect("the disk is healthy");
    });
}

#[test]
fn a_gap_in_the_log_is_corruption_and_later_entries_are_not_applied() {
    // Simulate that the disk lost a write.
    comes_back(vec![ready(1, 0..3, 4), ready(1, 5..9, 4)], (false, 0), |raft_group| {
        assert!(raft_group.restored.is_none());
        assert_eq!(raft_group.log.corrupt_range(), Some(CorruptRange { from: Offset(3), to: Offset(3) }));
        assert_eq!(
            raft_group.log.high_watermark(),
            Offset(3),
            "the later entries are not known to be committed"
        );
    });
}

#[test]
fn later_entries_do_not_supersede_corruption_of_a_new_leaders_entries() {
    for hit in [vec![(BATCH, RAFT_GROUP, 2)], vec![(BATCH, RAFT_GROUP, 2), (DIRECTORY, RaftGroupId(0), 0)]] {
        for then_checkpoint in [false, true] {
            let world = MemWorld::new();
            run(&world, 1, move |backend| async move {
                formatted(&backend).await;
                let (recovered, writer) = opened(&backend).await;
                let start = SnapshotPoint { conf: Conf::of_voters(VOTERS), ..initial_point() };
                let log =
                    recovered.log.create_raft_group(RAFT_GROUP, TOPIC, PartitionNumber(0), REPLICA, start);
                // Without the second write the first and the third look like one log.
                for (number, write) in (1..).zip([ready(1, 0..6, 2), ready(2, 3..5, 2), ready(2, 5..6, 2)]) {
                    recovered.log.write(&log, number, &write);
                    backend.sleep(Duration::from_millis(5)).await;
                }
                if then_checkpoint {
                    let entries = [ready(1, 0..3, 0), ready(2, 3..6, 0)].map(|write| write.entries).concat();
                    entries.iter().for_each(|entry| recovered.log.apply(&log, entry));
                    recovered.log.checkpoint(&log, &NoopEngine).await.expect("space");
                }
                recovered.log.close();
                writer.await.expect("the disk is healthy");
            });
            corrupt_frames(&world, &hit);
            run(&world, 2, move |backend| async move {
                let (recovered, writer) = opened(&backend).await;
                assert_eq!(recovered.raft_groups[0].restored.is_some(), then_checkpoint);
                recovered.log.close();
                writer.await.expect("the disk is healthy");
            });
        }
    }
}
