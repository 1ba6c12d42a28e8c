//! Tests of freeing journal files when Raft groups have other voters. A file is freed once its entries are
//! applied or replaced.

use super::outcome::{OTHER, next_file};
use super::*;
use std::cell::{Cell, RefCell};

/// A write in which entries of a later term replace all entries from these offsets on.
fn replaced(term: u32, offsets: std::ops::Range<u64>, commit: u64) -> Write {
    let entries = offsets.map(|offset| Entry { term: Term(term), ..entry(offset) }).collect();
    let hard_state = HardState { term: Term(term), vote: ReplicaId(8), commit: Index(commit) };
    Write { point: None, hard_state: Some(hard_state), entries, must_sync: true }
}

/// Frees the oldest file in the background, as the checkpointer does.
fn freeing(backend: &MemBackend, log: &Rc<ShardLog<MemBackend>>) {
    let log = log.clone();
    let events: Rc<dyn LogEvents> = Rc::new(NoopEngine);
    drop(backend.spawn(async move { log.free_oldest(&events).await.expect("space") }));
}

async fn freed(backend: &MemBackend, log: &ShardLog<MemBackend>) -> u64 {
    backend.sleep(Duration::from_millis(50)).await;
    log.stats().files_freed
}

#[test]
fn a_file_is_freed_once_its_replaced_entries_are_superseded_even_after_a_restart() {
    for restarts in [false, true] {
        let world = MemWorld::new();
        run(&world, 1, move |backend| async move {
            formatted(&backend).await;
            let (recovered, writer) = opened(&backend).await;
            let shard = &recovered.log;
            let log = shard.create_raft_group(RAFT_GROUP, TOPIC, PartitionNumber(0), REPLICA, one_of_three());
            let filler = shard.create_raft_group(OTHER, TOPIC, PartitionNumber(1), REPLICA, initial_point());
            shard.write(&log, 1, &write(0..20, 4));
            next_file(&backend, shard, &filler).await;
            // The log is now shorter, and fully committed.
            shard.write(&log, 2, &replaced(2, 3..6, 7));
            (0..3).for_each(|offset| shard.apply(&log, &entry(offset)));
            replaced(2, 3..6, 7).entries.iter().for_each(|entry| shard.apply(&log, entry));
            if !restarts {
                freeing(&backend, shard);
                assert_eq!(freed(&backend, shard).await, 1);
            }
            shard.close();
            writer.await.expect("the disk is healthy");
        });
        run(&world, 2, move |backend| async move {
            let (recovered, writer) = opened(&backend).await;
            let raft_group = &recovered.raft_groups[0];
            assert_eq!(raft_group.log.high_watermark(), Offset(6));
            assert_eq!(raft_group.restored.as_ref().expect("nothing is corrupt").last, (Index(7), Term(2)));
            freeing(&backend, &recovered.log);
            assert_eq!(freed(&backend, &recovered.log).await, 1);
            recovered.log.close();
            writer.await.expect("the disk is healthy");
        });
    }
}

#[test]
fn a_file_with_uncommitted_entries_is_freed_once_they_are_applied() {
    run(&MemWorld::new(), 1, |backend| async move {
        formatted(&backend).await;
        let (recovered, writer) = opened(&backend).await;
        let shard = &recovered.log;
        let log = shard.create_raft_group(RAFT_GROUP, TOPIC, PartitionNumber(0), REPLICA, one_of_three());
        let filler = shard.create_raft_group(OTHER, TOPIC, PartitionNumber(1), REPLICA, initial_point());
        shard.write(&log, 1, &write(0..5, 1));
        next_file(&backend, shard, &filler).await;
        freeing(&backend, shard);
        assert_eq!(freed(&backend, shard).await, 0, "only this file has the entries");
        (0..4).for_each(|offset| shard.apply(&log, &entry(offset)));
        assert_eq!(freed(&backend, shard).await, 0, "one entry is still not applied");
        shard.apply(&log, &entry(4));
        assert_eq!(freed(&backend, shard).await, 1);
        shard.close();
        writer.await.expect("the disk is healthy");
    });
}

#[test]
fn freeing_a_file_with_part_of_a_replaced_suffix_is_not_corruption() {
    let world = MemWorld::new();
    run(&world, 1, |backend| async move {
        formatted(&backend).await;
        let (recovered, writer) = opened(&backend).await;
        let shard = &recovered.log;
        let log = shard.create_raft_group(RAFT_GROUP, TOPIC, PartitionNumber(0), REPLICA, one_of_three());
        let filler = shard.create_raft_group(OTHER, TOPIC, PartitionNumber(1), REPLICA, initial_point());
        // Uncommitted entries in two files are all replaced in a third.
        shard.write(&log, 1, &write(0..10, 4));
        next_file(&backend, shard, &filler).await;
        shard.write(&log, 2, &write(10..20, 4));
        (0..3).for_each(|offset| shard.apply(&log, &entry(offset)));
        next_file(&backend, shard, &filler).await;
        shard.write(&log, 3, &replaced(2, 3..5, 4));
        freeing(&backend, shard);
        assert_eq!(freed(&backend, shard).await, 1);
        // The next file's header records that the first is free.
        next_file(&backend, shard, &filler).await;
        shard.close();
        writer.await.expect("the disk is healthy");
    });
    run(&world, 2, |backend| async move {
        let (recovered, writer) = opened(&backend).await;
        let restored = recovered.raft_groups[0].restored.as_ref().expect("nothing is missing");
        assert_eq!(
            (restored.start.index, restored.entries.clone()),
            (Index(4), replaced(2, 3..5, 4).entries)
        );
        recovered.log.close();
        writer.await.expect("the disk is healthy");
    });
}

/// An engine with a Raft group that has no quorum.
struct NoQuorum(RefCell<Vec<Entry>>);

impl LogEvents for NoQuorum {
    fn durable(&self, _: &[(RaftGroupId, u64)]) {}

    fn machine_snapshot(&self, raft_group: RaftGroupId) -> Option<Bytes> {
        NoopEngine.machine_snapshot(raft_group)
    }

    fn unapplied_entries(&self, raft_group: RaftGroupId) -> Option<Vec<Entry>> {
        (raft_group == RAFT_GROUP).then(|| self.0.borrow().clone())
    }

    fn checkpointed(&self, _: RaftGroupId, _: SnapshotPoint) {}

    fn roll_limits(&self, raft_group: RaftGroupId) -> RollLimits {
        NoopEngine.roll_limits(raft_group)
    }
}

#[test]
fn uncommitted_entries_without_a_quorum_pin_no_file_and_survive_recycling() {
    let world = MemWorld::new();
    run(&world, 1, |backend| async move {
        formatted(&backend).await;
        let (recovered, writer) = opened(&backend).await;
        let shard = &recovered.log;
        let log = shard.create_raft_group(RAFT_GROUP, TOPIC, PartitionNumber(0), REPLICA, one_of_three());
        let filler = shard.create_raft_group(OTHER, TOPIC, PartitionNumber(1), REPLICA, initial_point());
        shard.write(&log, 1, &write(0..20, 4));
        (0..3).for_each(|offset| shard.apply(&log, &entry(offset)));
        let lonely = Rc::new(NoQuorum(RefCell::new(write(3..20, 4).entries)));
        let events: Rc<dyn LogEvents> = lonely.clone();
        for round in 0..8 {
            next_file(&backend, shard, &filler).await;
            while shard.journal().live_files() > 2 {
                assert!(shard.free_oldest(&events).await.expect("space"));
            }
            if round == 1 {
                // A new leader replaces some entries, and has no quorum either.
                shard.write(&log, 2, &replaced(2, 10..12, 4));
                *lonely.0.borrow_mut() = [write(3..10, 4).entries, replaced(2, 10..12, 4).entries].concat();
            }
        }
        assert!(shard.stats().files_freed > 5);
        shard.close();
        writer.await.expect("the disk is healthy");
    });
    run(&world, 2, |backend| async move {
        let (recovered, writer) = opened(&backend).await;
        let raft_group = &recovered.raft_groups[0];
        let restored = raft_group.restored.as_ref().expect("nothing is missing");
        let open = [write(3..10, 4).entries, replaced(2, 10..12, 4).entries].concat();
        assert_eq!((raft_group.log.high_watermark(), restored.applied), (Offset(3), Index(4)));
        assert_eq!((restored.entries.clone(), restored.hard_state.term), (open, Term(2)));
        recovered.log.close();
        writer.await.expect("the disk is healthy");
    });
}

/// Counts the partitions whose segment flush has started.
struct Flushing(Cell<usize>);

impl LogEvents for Flushing {
    fn durable(&self, _: &[(RaftGroupId, u64)]) {}

    fn machine_snapshot(&self, raft_group: RaftGroupId) -> Option<Bytes> {
        NoopEngine.machine_snapshot(raft_group)
    }

    fn checkpointed(&self, _: RaftGroupId, _: SnapshotPoint) {}

    fn roll_limits(&self, raft_group: RaftGroupId) -> RollLimits {
        self.0.set(self.0.get() + 1);
        NoopEngine.roll_limits(raft_group)
    }
}

#[test]
fn checkpoint_concurrency_rises_when_the_journal_fills_and_descriptors_allow() {
    for (free_files, open_segments_max, at_once) in [(3, 4096, 4), (2, 4096, 32), (2, 32, 8)] {
        run(&MemWorld::new(), 1, move |backend| async move {
            formatted(&backend).await;
            let spec =
                ShardLogSpec { limits: Limits { open_segments_max, ..Limits::simulation() }, ..spec() };
            let shard = recover(&backend, spec, &mut NoopEngine).await.expect("the disk is healthy").log;
            let writing = shard.clone();
            let writer = backend.spawn(async move { writing.run_writer(Rc::new(NoopEngine)).await });
            let create = |number: u32| {
                let raft_group = RaftGroupId(RAFT_GROUP.0 + u64::from(number));
                shard.create_raft_group(raft_group, TOPIC, PartitionNumber(number), REPLICA, initial_point())
            };
            let large = entry_of(0, &[7; 40_000]);
            for log in (0..50).map(create) {
                shard.write(&log, 1, &Write { entries: vec![large.clone()], ..write(0..0, 2) });
                shard.apply(&log, &large);
            }
            let filler = create(50);
            while shard.journal().free_files() > free_files {
                next_file(&backend, &shard, &filler).await;
            }
            backend.world().hang_disk(Duration::from_secs(1));
            let freeing = shard.clone();
            let spreading = Rc::new(Flushing(Cell::new(0)));
            let events: Rc<dyn LogEvents> = spreading.clone();
            let freed = backend.spawn(async move { freeing.free_oldest(&events).await });
            backend.sleep(Duration::from_millis(500)).await;
            assert_eq!(spreading.0.get(), at_once, "{free_files} free, {open_segments_max} descriptors");
            assert!(freed.await.expect("space"));
            assert_eq!(spreading.0.get(), 50);
            shard.close();
            writer.await.expect("the disk is healthy");
        });
    }
}

#[test]
fn a_file_is_freed_when_the_mark_of_an_idle_journal_starts_the_next_one() {
    run(&MemWorld::new(), 1, |backend| async move {
        formatted(&backend).await;
        let (recovered, writer) = opened(&backend).await;
        let shard = &recovered.log;
        let mut started_by_marks = 0;
        let log = shard.create_raft_group(RAFT_GROUP, TOPIC, PartitionNumber(0), REPLICA, initial_point());
        drop(backend.spawn(shard.clone().run_checkpointer(Rc::new(NoopEngine))));
        while shard.journal().current_seq() < 12 {
            for _ in 0..=backend.entropy() % 2 {
                shard.checkpoint(&log, &NoopEngine).await.expect("space");
                shard.written().await;
            }
            let before = shard.journal().current_seq();
            if freed(&backend, shard).await > 0 {
                started_by_marks += shard.journal().current_seq() - before;
            }
            assert!(shard.journal().free_files() >= JOURNAL_FILES / 2);
        }
        assert!(started_by_marks > 0);
        shard.close();
        writer.await.expect("the disk is healthy");
    });
}

#[test]
fn restarts_of_a_quiet_node_add_no_journal_file_and_lose_nothing() {
    let world = MemWorld::new();
    run(&world, 1, |backend| async move { formatted(&backend).await });
    for start in 0..30 {
        run(&world, start, move |backend| async move {
            let (recovered, _writer) = opened(&backend).await;
            let shard = &recovered.log;
            let raft_group = |number| RaftGroupId(RAFT_GROUP.0 + number);
            assert!((0..start).all(|earlier| shard.raft_group(raft_group(earlier)).is_some()));
            let partition = PartitionNumber(start as u32);
            shard.create_raft_group(raft_group(start), TOPIC, partition, REPLICA, initial_point());
            drop(backend.spawn(shard.clone().run_checkpointer(Rc::new(NoopEngine))));
            backend.sleep(Duration::from_millis(200)).await;
            let journal = shard.journal();
            assert_eq!(journal.live_files() + journal.free_files(), JOURNAL_FILES, "start {start}");
        });
        world.crash(start);
    }
}
