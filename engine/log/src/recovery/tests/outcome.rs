//! Tests of recovery's results: intact Raft groups come back as they were written, and corruption stops only
//! those that it affects.

use super::*;

fn vote(term: u32, vote: u64, commit: u64) -> Option<HardState> {
    Some(HardState { term: Term(term), vote: ReplicaId(vote), commit: Index(commit) })
}

fn entries(term: u32, offsets: std::ops::Range<u64>) -> Vec<Entry> {
    offsets.map(|offset| Entry { term: Term(term), ..entry(offset) }).collect()
}

/// Writes to a Raft group, restarts, and checks the recovered Raft group.
fn comes_back(
    writes: Vec<Write>,
    assess_corruption: impl FnOnce(&RecoveredRaftGroup<MemBackend>) + Send + 'static,
) {
    let world = MemWorld::new();
    run(&world, 1, move |backend| async move {
        formatted(&backend).await;
        let (recovered, writer) = opened(&backend).await;
        let log =
            recovered.log.create_raft_group(RAFT_GROUP, TOPIC, PartitionNumber(0), REPLICA, initial_point());
        (1..).zip(&writes).for_each(|(number, write)| recovered.log.write(&log, number, write));
        recovered.log.close();
        writer.await.expect("the disk is healthy");
    });
    run(&world, 2, move |backend| async move {
        let (recovered, writer) = opened(&backend).await;
        assess_corruption(&recovered.raft_groups[0]);
        recovered.log.close();
        writer.await.expect("the disk is healthy");
    });
}

#[test]
fn an_intact_raft_group_recovers_its_vote_terms_and_uncommitted_tail() {
    let written = |hard_state, entries| Write { point: None, hard_state, entries, must_sync: true };
    let writes = vec![
        written(vote(1, 7, 4), entries(1, 0..5)),
        // A new leader replaces the uncommitted entries.
        written(vote(2, 7, 4), entries(2, 3..6)),
        written(vote(3, 9, 6), entries(3, 6..8)),
    ];
    comes_back(writes, |raft_group| {
        let restored = raft_group.restored.clone().expect("nothing is corrupt");
        assert_eq!(restored.hard_state, vote(3, 9, 6).expect("one"));
        assert_eq!((restored.start.index, restored.start.term), (Index(6), Term(2)));
        assert_eq!(restored.entries, [entries(2, 5..6), entries(3, 6..8)].concat());
        assert_eq!(restored.terms, [(Index(6), Term(2)), (Index(8), Term(3))]);
        assert_eq!(restored.check(), Ok(()));
        let state = raft_group.log.state();
        assert_eq!(state.epochs, [(Term(1), Offset(0)), (Term(2), Offset(3))]);
        assert_eq!((state.next_offset, state.corrupt_range), (Offset(5), None));
    });
}

#[test]
fn a_checkpoint_and_later_entries_recover_as_one_log() {
    let world = MemWorld::new();
    run(&world, 1, |backend| async move {
        formatted(&backend).await;
        let (recovered, writer) = opened(&backend).await;
        let log =
            recovered.log.create_raft_group(RAFT_GROUP, TOPIC, PartitionNumber(0), REPLICA, initial_point());
        recovered.log.write(&log, 1, &write(0..5, 6));
        (0..5).for_each(|offset| recovered.log.apply(&log, &entry(offset)));
        recovered.log.checkpoint(&log, &NoopEngine).await.expect("space");
        recovered.log.write(&log, 2, &write(5..7, 8));
        let data = Bytes::copy_from_slice(&3_u64.to_le_bytes());
        let trim = Entry { index: Index(9), term: Term(1), kind: EntryKind::Command, data };
        let tail = Entry { index: Index(10), ..entry(7) };
        recovered.log.write(&log, 3, &Write { entries: vec![trim, tail], ..write(0..0, 9) });
        recovered.log.close();
        writer.await.expect("the disk is healthy");
    });
    run(&world, 2, |backend| async move {
        let (recovered, writer) = opened(&backend).await;
        let raft_group = &recovered.raft_groups[0];
        let restored = raft_group.restored.clone().expect("nothing is corrupt");
        assert_eq!((restored.start.index, restored.last), (Index(9), (Index(10), Term(1))));
        assert_eq!((raft_group.log.log_start(), raft_group.log.high_watermark()), (Offset(3), Offset(7)));
        let segments = raft_group.log.segments().expect("a partition");
        let budget = ReadBudget::new(1 << 20, 1 << 17);
        let read =
            segments.reader().read(&backend, &budget, Offset(3), Offset(7), 1 << 20).await.expect("intact");
        let expected: Vec<u8> = (3..7).flat_map(|offset| entry(offset).data.to_vec()).collect();
        assert!(read.concat() == expected, "each once, in order");
        recovered.log.close();
        writer.await.expect("the disk is healthy");
    });
}

pub(super) const OTHER: RaftGroupId = RaftGroupId(RAFT_GROUP.0 + 1);
/// The on-disk frame kinds of a hard state, a batch and a write directory.
const VOTE: u8 = 5;
pub(super) const BATCH: u8 = 1;
pub(super) const DIRECTORY: u8 = 9;

/// What the first Raft group writes last.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Then {
    Nothing,
    Vote,
    Entries,
    Checkpoint,
}

/// Corrupts the frames with these kinds, Raft groups and terms in the first journal file. Each is searched
/// for after the previous one.
pub(super) fn corrupt_frames(world: &MemWorld, hit: &[(u8, RaftGroupId, u32)]) {
    let path = spec().journal_spec().dir.join("J0000");
    let file = world.read_file(&path).expect("there");
    let mut at = 0;
    for (kind, raft_group, term) in hit {
        let is_it = |at: &usize| {
            let kind = [b'L', b'F', 1, *kind];
            let raft_group = raft_group.0.to_le_bytes();
            let term = term.to_le_bytes();
            let frame = &file[*at..];
            frame[4..].starts_with(&kind)
                && frame[32..].starts_with(&raft_group)
                && frame[48..].starts_with(&term)
        };
        at = (at..file.len() - 64).step_by(8).find(is_it).expect("it was written");
        world.corrupt(&path, at as u64 + 40, 1).expect("there");
    }
}

/// Two Raft groups write alternately, and then some frames are corrupted. Returns where each is corrupt, and
/// whether an unknown Raft group may have been lost.
fn after_corruption(then: Then, hit: &[(u8, RaftGroupId, u32)]) -> ([Option<u64>; 2], bool) {
    let world = MemWorld::new();
    run(&world, 1, move |backend| async move {
        formatted(&backend).await;
        let (recovered, writer) = opened(&backend).await;
        let one =
            recovered.log.create_raft_group(RAFT_GROUP, TOPIC, PartitionNumber(0), REPLICA, initial_point());
        let other =
            recovered.log.create_raft_group(OTHER, TOPIC, PartitionNumber(1), REPLICA, initial_point());
        let written = |hard_state, entries| Write { point: None, hard_state, entries, must_sync: true };
        let mut writes = vec![
            (&one, written(vote(1, 7, 4), entries(1, 0..3))),
            (&other, written(vote(1, 7, 4), entries(1, 0..3))),
            (&one, written(vote(2, 7, 4), vec![])),
            (&other, written(vote(2, 7, 4), entries(2, 3..5))),
        ];
        match then {
            Then::Vote => writes.push((&one, written(vote(3, 7, 4), vec![]))),
            Then::Entries => writes.push((&one, written(None, entries(2, 3..5)))),
            Then::Nothing | Then::Checkpoint => {}
        }
        for ((log, write), number) in writes.iter().zip(1..) {
            recovered.log.write(log, number, write);
            backend.sleep(Duration::from_millis(5)).await;
        }
        if then == Then::Checkpoint {
            recovered.log.checkpoint(&one, &NoopEngine).await.expect("space");
        }
        recovered.log.close();
        writer.await.expect("the disk is healthy");
    });
    corrupt_frames(&world, hit);
    let (received, said) = mpsc::channel();
    run(&world, 2, move |backend| async move {
        let (recovered, writer) = opened(&backend).await;
        let corrupt = [0, 1]
            .map(|at: usize| recovered.raft_groups[at].log.corrupt_range().map(|corrupt| corrupt.from.0));
        let unknown =
            recovered.orphans.lost(RaftGroupId(OTHER.0 + 1), ReplicaId(REPLICA.0 + 1), true).is_some();
        received.send((corrupt, unknown)).expect("the test waits");
        recovered.log.close();
        writer.await.expect("the disk is healthy");
    });
    said.recv().expect("the run sent a result")
}

#[test]
fn journal_corruption_stops_exactly_the_raft_groups_that_it_may_affect() {
    let vote = [(VOTE, RAFT_GROUP, 2)];
    assert_eq!(after_corruption(Then::Nothing, &[]), ([None, None], false));
    assert_eq!(after_corruption(Then::Nothing, &vote), ([Some(3), None], false), "a vote is lost");
    assert_eq!(after_corruption(Then::Vote, &vote), ([None, None], false), "a newer vote supersedes it");
    assert_eq!(
        after_corruption(Then::Nothing, &[(BATCH, OTHER, 2)]),
        ([None, Some(3)], false),
        "entries are lost"
    );
    let nameless = [(BATCH, OTHER, 2), (DIRECTORY, RaftGroupId(0), 0)];
    for then in [Then::Nothing, Then::Vote] {
        assert_eq!(
            after_corruption(then, &nameless),
            ([Some(3), Some(3)], true),
            "the affected Raft groups are unknown"
        );
    }
    for then in [Then::Entries, Then::Checkpoint] {
        assert_eq!(
            after_corruption(then, &nameless),
            ([None, Some(3)], true),
            "later frames prove the earlier ones complete"
        );
    }
}

#[test]
fn recovery_stays_within_the_cache_size_and_recovers_every_record_once() {
    const RECORDS: u64 = 110;
    const AT_ONCE: u64 = 10;
    let large = |offset: u64| entry_of(offset, &[offset as u8; 7_000]);
    let world = MemWorld::new();
    run(&world, 1, move |backend| async move {
        formatted(&backend).await;
        let (recovered, writer) = opened(&backend).await;
        let one =
            recovered.log.create_raft_group(RAFT_GROUP, TOPIC, PartitionNumber(0), REPLICA, initial_point());
        let other =
            recovered.log.create_raft_group(OTHER, TOPIC, PartitionNumber(1), REPLICA, initial_point());
        for (number, from) in (1..).zip((0..RECORDS).step_by(AT_ONCE as usize)) {
            let entries: Vec<Entry> = (from..from + AT_ONCE).map(large).collect();
            for log in [&one, &other] {
                let entries = entries.clone();
                recovered.log.write(log, number, &Write { entries, ..write(0..0, from + AT_ONCE + 1) });
                backend.sleep(Duration::from_millis(5)).await;
            }
        }
        recovered.log.close();
        writer.await.expect("the disk is healthy");
    });
    run(&world, 2, move |backend| async move {
        let (recovered, writer) = opened(&backend).await;
        let held = recovered.log.stats().cached_bytes;
        let write_bytes = AT_ONCE as usize * large(0).data.len();
        assert!(held <= spec().limits.cache_bytes + write_bytes, "{held} bytes are in memory");
        let cached = |raft_group: &RecoveredRaftGroup<MemBackend>| {
            raft_group.log.segments().expect("a partition").cached_bytes()
        };
        assert_eq!(
            held,
            recovered.raft_groups.iter().map(cached).sum::<usize>(),
            "all cached bytes are accounted for"
        );
        assert!(held > 0, "the newest batches are cached");
        let expected: Vec<u8> = (0..RECORDS).flat_map(|offset| large(offset).data.to_vec()).collect();
        for raft_group in &recovered.raft_groups {
            let segments = raft_group.log.segments().expect("a partition");
            let budget = ReadBudget::new(1 << 20, 1 << 17);
            let mut read: Vec<u8> = Vec::new();
            while read.len() < expected.len() {
                let next = Offset((read.len() / large(0).data.len()) as u64);
                let more = segments
                    .reader()
                    .read(&backend, &budget, next, Offset(RECORDS), 1 << 20)
                    .await
                    .expect("intact");
                read.extend(more.concat());
            }
            assert!(read == expected);
        }
        recovered.log.close();
        writer.await.expect("the disk is healthy");
    });
}

#[test]
fn a_file_with_recovered_records_is_freed_only_after_a_new_checkpoint() {
    let world = MemWorld::new();
    run(&world, 1, |backend| async move {
        formatted(&backend).await;
        let (recovered, writer) = opened(&backend).await;
        let log =
            recovered.log.create_raft_group(RAFT_GROUP, TOPIC, PartitionNumber(0), REPLICA, initial_point());
        recovered.log.write(&log, 1, &write(0..5, 6));
        recovered.log.close();
        writer.await.expect("the disk is healthy");
    });
    run(&world, 2, |backend| async move {
        let (recovered, writer) = opened(&backend).await;
        let events: Rc<dyn LogEvents> = Rc::new(NoopEngine);
        assert!(recovered.log.free_oldest(&events).await.expect("space"));
        // The next file's header records that the first is free.
        let other =
            recovered.log.create_raft_group(OTHER, TOPIC, PartitionNumber(1), REPLICA, initial_point());
        recovered.log.checkpoint(&other, &LargeMachine(10 << 20)).await.expect("space");
        recovered.log.close();
        writer.await.expect("the disk is healthy");
    });
    run(&world, 3, |backend| async move {
        let (recovered, writer) = opened(&backend).await;
        assert_eq!(recovered.raft_groups.len(), 2);
        assert_eq!(recovered.raft_groups[0].log.high_watermark(), Offset(5));
        recovered.log.close();
        writer.await.expect("the disk is healthy");
    });
}

#[test]
fn only_the_gap_of_a_log_with_missing_entries_is_lost() {
    let world = MemWorld::new();
    run(&world, 1, |backend| async move {
        formatted(&backend).await;
        let (recovered, writer) = opened(&backend).await;
        let log =
            recovered.log.create_raft_group(RAFT_GROUP, TOPIC, PartitionNumber(0), REPLICA, initial_point());
        recovered.log.write(&log, 1, &write(0..3, 4));
        // Simulate that the disk lost a write.
        recovered.log.write(&log, 2, &write(5..7, 8));
        recovered.log.close();
        writer.await.expect("the disk is healthy");
    });
    run(&world, 2, |backend| async move {
        let (recovered, writer) = opened(&backend).await;
        let raft_group = &recovered.raft_groups[0];
        assert!(raft_group.restored.is_none(), "it neither leads nor votes");
        assert_eq!(raft_group.log.corrupt_range(), Some(CorruptRange { from: Offset(3), to: Offset(5) }));
        raft_group.log.accept_loss();
        recovered.log.checkpoint(&raft_group.log, &NoopEngine).await.expect("space");
        recovered.log.close();
        writer.await.expect("the disk is healthy");
    });
    run(&world, 3, |backend| async move {
        let (recovered, writer) = opened(&backend).await;
        let raft_group = &recovered.raft_groups[0];
        assert_eq!(raft_group.restored.as_ref().expect("it leads again").last, (Index(8), Term(1)));
        assert_eq!(raft_group.log.high_watermark(), Offset(7));
        let segments = raft_group.log.segments().expect("a partition");
        let budget = ReadBudget::new(1 << 20, 1 << 17);
        let read =
            segments.reader().read(&backend, &budget, Offset(0), Offset(7), 1 << 20).await.expect("intact");
        let expected: Vec<u8> = (0..3).chain(5..7).flat_map(|offset| entry(offset).data.to_vec()).collect();
        assert!(read.concat() == expected);
        recovered.log.close();
        writer.await.expect("the disk is healthy");
    });
}

/// Fills the current journal file, so that the next write goes to another.
pub(super) async fn next_file(
    backend: &MemBackend,
    log: &ShardLog<MemBackend>,
    filler: &Rc<RaftGroupLog<MemBackend>>,
) {
    let before = log.journal().current_seq();
    while log.journal().current_seq() == before {
        log.checkpoint(filler, &LargeMachine(1 << 20)).await.expect("space");
        backend.sleep(Duration::from_millis(20)).await;
    }
}

#[test]
fn a_raft_group_needs_the_same_journal_files_after_a_restart_and_survives_freeing_them() {
    let world = MemWorld::new();
    let needed = |log: &RaftGroupLog<MemBackend>| [1, 2, 3, 4].map(|file| log.needs(file));
    run(&world, 1, move |backend| async move {
        formatted(&backend).await;
        let (recovered, writer) = opened(&backend).await;
        let shard = &recovered.log;
        let log = shard.create_raft_group(RAFT_GROUP, TOPIC, PartitionNumber(0), REPLICA, initial_point());
        let filler = shard.create_raft_group(OTHER, TOPIC, PartitionNumber(1), REPLICA, initial_point());
        let take = |number, offsets: std::ops::Range<u64>| {
            shard.write(&log, number, &write(offsets.clone(), offsets.end + 1));
            offsets.for_each(|offset| shard.apply(&log, &entry(offset)));
        };
        take(1, 0..3);
        next_file(&backend, shard, &filler).await;
        shard.checkpoint(&log, &NoopEngine).await.expect("space");
        next_file(&backend, shard, &filler).await;
        take(2, 3..5);
        next_file(&backend, shard, &filler).await;
        assert_eq!(needed(&log), [false, true, true, true]);
        shard.close();
        writer.await.expect("the disk is healthy");
    });
    for seed in [2, 3] {
        run(&world, seed, move |backend| async move {
            let (recovered, writer) = opened(&backend).await;
            let log = &recovered.raft_groups[0].log;
            assert_eq!(log.high_watermark(), Offset(5));
            if seed == 2 {
                assert_eq!(needed(log), [false, true, true, true]);
            }
            let events: Rc<dyn LogEvents> = Rc::new(NoopEngine);
            while recovered.log.journal().live_files() > 1 {
                assert!(recovered.log.free_oldest(&events).await.expect("space"));
            }
            // The header of the next file says that the others are free.
            let filler = recovered.raft_groups[1].log.clone();
            next_file(&backend, &recovered.log, &filler).await;
            recovered.log.close();
            writer.await.expect("the disk is healthy");
        });
    }
}

#[test]
fn an_interrupted_checkpoint_is_ignored_and_does_not_affect_the_next() {
    let world = MemWorld::new();
    run(&world, 1, |backend| async move {
        formatted(&backend).await;
        let (recovered, _writer) = opened(&backend).await;
        let log =
            recovered.log.create_raft_group(RAFT_GROUP, TOPIC, PartitionNumber(0), REPLICA, initial_point());
        recovered.log.checkpoint(&log, &LargeMachine(10 << 20)).await.expect("space");
        while recovered.log.journal().stats().frames < 4 {
            backend.sleep(Duration::from_micros(50)).await;
        }
        assert_eq!(recovered.log.stats().checkpoints, 1, "only the initial checkpoint is complete");
    });
    for (seed, before, after) in [(2, 0, 6 << 20), (3, 6 << 20, 0)] {
        run(&world, seed, move |backend| async move {
            let (recovered, writer) = opened(&backend).await;
            let log = recovered.raft_groups[0].log.clone();
            assert_eq!(log.state().machine.len(), before);
            assert!(
                recovered.orphans.lost(RaftGroupId(RAFT_GROUP.0 - 1), REPLICA, false).is_some(),
                "Raft groups created earlier are reported as lost"
            );
            recovered.log.checkpoint(&log, &LargeMachine(after)).await.expect("space");
            recovered.log.close();
            writer.await.expect("the disk is healthy");
        });
    }
}

#[test]
fn inspect_applies_all_durable_entries_only_for_a_sole_voter() {
    for (voters, end, log_start) in [(vec![REPLICA], 6, 2), (vec![REPLICA, ReplicaId(8), ReplicaId(9)], 3, 0)]
    {
        let world = MemWorld::new();
        run(&world, 1, move |backend| async move {
            formatted(&backend).await;
            let (recovered, writer) = opened(&backend).await;
            let start = SnapshotPoint { conf: Conf::of_voters(voters), ..initial_point() };
            let log = recovered.log.create_raft_group(RAFT_GROUP, TOPIC, PartitionNumber(0), REPLICA, start);
            recovered.log.write(&log, 1, &write(0..5, 4));
            let data = Bytes::copy_from_slice(&2_u64.to_le_bytes());
            let trim = Entry { index: Index(7), term: Term(1), kind: EntryKind::Command, data };
            let tail = Entry { index: Index(8), ..entry(5) };
            recovered.log.write(&log, 2, &Write { entries: vec![trim, tail], ..write(0..0, 4) });
            recovered.log.close();
            writer.await.expect("the disk is healthy");
        });
        run(&world, 2, move |backend| async move {
            let found = inspect(&backend, spec(), &mut NoopEngine).await.expect("the directory is intact");
            let log = &found.raft_groups[0];
            assert_eq!((log.high_watermark(), log.log_start()), (Offset(end), Offset(log_start)));
        });
    }
}

#[test]
fn the_largest_batch_fits_into_one_append() {
    let file_bytes = Limits::production().journal_bytes / JOURNAL_FILES as u64;
    assert!(append_bytes_max(file_bytes) > BATCH_BYTES_HARD_MAX + journal::frame_bytes(0));
}
