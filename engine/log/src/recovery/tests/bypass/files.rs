//! Tests of segment files that the journal references: trimming, different roll points after a restart,
//! corruption, and recycling.

use super::*;

fn spares(world: &MemWorld) -> usize {
    world.files().iter().filter(|(path, _)| path.starts_with(spec().dir.join("spare"))).count()
}

#[test]
fn a_trimmed_file_is_kept_while_it_is_referenced() {
    let world = MemWorld::new();
    incarnation(&world, 1, |backend| async move {
        let fixture = Fixture::warm(&backend, one_of_three()).await;
        fixture.produce(1, 2..4).await;
        fixture.append(1, 4..6).await;
        fixture.log.move_log_start(Offset(4));
        fixture.checkpoint().await;
        fixture.segments().retention().trim(&backend, Offset(4)).await.expect("deletes");
        fixture.segments().retention().remove_orphans(&backend).await.expect("deletes");
        assert!(is_there(&backend.world(), 0), "batches 4 and 5 exist only in this file");
    });
    comes_back(&world, 4, &bytes_of(1, 4..6));
    incarnation(&world, 2, |backend| async move {
        let fixture = Fixture::again(&backend).await;
        fixture.segments().retention().trim(&backend, Offset(4)).await.expect("deletes");
        fixture.stored(4).await;
        fixture.shard.trim(&fixture.log, Offset(4)).await.expect("deletes");
        assert!(!is_there(&backend.world(), 0), "the trim triggered a checkpoint");
    });
    comes_back(&world, 4, &bytes_of(1, 4..6));
}

#[test]
fn different_roll_limits_after_a_restart_preserve_referenced_batches() {
    let world = MemWorld::new();
    incarnation(&world, 1, |backend| async move {
        Fixture::warm(&backend, initial_point()).await.produce(1, 2..2 * PER_SEGMENT).await;
    });
    for (seed, segment_bytes) in [(2, 100_000), (3, 10 << 20), (4, 700_000)] {
        incarnation(&world, seed, move |backend| async move {
            let limits = Limits { segment_bytes, ..Limits::simulation() };
            let fixture = Fixture::of(&backend, ShardLogSpec { limits, ..spec() }, None).await;
            assert!(
                fixture.stored(0).await == bytes_of(1, 0..2 * PER_SEGMENT),
                "segments of {segment_bytes}"
            );
            fixture.segments().retention().remove_orphans(&backend).await.expect("deletes");
            fixture.segments().writer().sync(&backend).await.expect("flushed");
        });
    }
    comes_back(&world, 0, &bytes_of(1, 0..2 * PER_SEGMENT));
}

/// A world with batches 0 to 7, in which the middle of the batch at `offset` is corrupt.
fn corrupt_world(start: SnapshotPoint, offset: u64) -> MemWorld {
    let world = MemWorld::new();
    incarnation(
        &world,
        1,
        |backend| async move { Fixture::warm(&backend, start).await.produce(1, 2..8).await },
    );
    world.corrupt(file_of(0), bytes_of(1, 0..offset).len() as u64 + 15_000, 1).expect("there");
    world
}

#[test]
fn corruption_of_a_referenced_batch_affects_only_that_batch() {
    for offset in [4, 7] {
        let world = corrupt_world(initial_point(), offset);
        for seed in [2, 3] {
            incarnation(&world, seed, move |backend| async move {
                let found = inspect(&backend, spec(), &mut NoopEngine).await.expect("it opens").unread;
                assert_eq!(
                    (&found[&RAFT_GROUP].file, found[&RAFT_GROUP].from),
                    (&file_of(0), Offset(offset))
                );
                let fixture = Fixture::again(&backend).await;
                assert_eq!(
                    fixture.log.corrupt_range(),
                    Some(CorruptRange { from: Offset(offset), to: Offset(offset + 1) })
                );
                fixture.commit([]).await;
                fixture.segments().writer().sync(&backend).await.expect("flushed");
                if seed == 3 {
                    fixture.log.accept_loss();
                    fixture.checkpoint().await;
                }
            });
        }
        run(&world, 4, move |backend| async move {
            let fixture = Fixture::again(&backend).await;
            assert!(fixture.stored(offset + 1).await == bytes_of(1, offset + 1..8));
            assert!(fixture.read(0..offset).await == bytes_of(1, 0..offset));
            assert_eq!(fixture.log.high_watermark(), Offset(8), "no offset is assigned twice");
        });
    }
}

#[test]
fn a_replica_with_a_corrupt_referenced_batch_neither_leads_nor_votes() {
    for offset in [4, 7] {
        run(&corrupt_world(one_of_three(), offset), 2, |backend| async move {
            let recovered = recover(&backend, spec(), &mut NoopEngine).await.expect("it opens");
            assert!(recovered.raft_groups[0].restored.is_none());
        });
    }
}

#[test]
fn a_missing_referenced_file_does_not_prevent_startup() {
    let world = MemWorld::new();
    run(&world, 1, |backend| async move {
        Fixture::warm(&backend, initial_point()).await.produce(1, 2..8).await;
        backend.remove_file(&file_of(0)).await.expect("there");
    });
    run(&world, 2, |backend| async move {
        assert_eq!(
            Fixture::again(&backend).await.log.corrupt_range(),
            Some(CorruptRange { from: Offset(1), to: Offset(8) })
        );
    });
}

/// A log whose first two segments have expired and were recycled.
async fn with_spares(backend: &MemBackend) -> Fixture {
    let fixture = Fixture::warm(backend, initial_point()).await;
    fixture.shard.check_disk_space().await.expect("it is seen");
    fixture.produce(1, 2..2 * PER_SEGMENT + 2).await;
    fixture.log.move_log_start(Offset(2 * PER_SEGMENT));
    fixture.shard.trim(&fixture.log, Offset(2 * PER_SEGMENT)).await.expect("deletes");
    assert_eq!(spares(&backend.world()), 2);
    fixture
}

#[test]
fn a_recycled_file_never_exposes_its_old_records() {
    for seed in 0..4 {
        let world = MemWorld::new();
        incarnation(&world, seed, |backend| async move {
            let fixture = with_spares(&backend).await;
            fixture.produce(1, 2 * PER_SEGMENT + 2..3 * PER_SEGMENT + 3).await;
            let file = backend.world().read_file(file_of(3 * PER_SEGMENT)).expect("there");
            assert!(
                spares(&backend.world()) == 1
                    && file[500_000..1_000_000] == bytes_of(1, 0..PER_SEGMENT)[500_000..1_000_000]
            );
        });
        incarnation(&world, 5, |backend| async move {
            let fixture = Fixture::again(&backend).await;
            fixture.shard.check_disk_space().await.expect("it is seen");
            fixture.segments().retention().trim(&backend, fixture.log.log_start()).await.expect("deletes");
            backend.sleep(Duration::from_secs(1)).await;
            assert_eq!(spares(&backend.world()), 0, "no recycled file is kept after a restart");
        });
        comes_back(&world, 2 * PER_SEGMENT, &bytes_of(1, 2 * PER_SEGMENT..3 * PER_SEGMENT + 3));
    }
}

#[test]
fn recycled_files_expire_and_are_deleted_at_once_when_space_is_low() {
    for (seconds, free) in [(6, None), (1, Some(2_500_000))] {
        run(&MemWorld::new(), 1, move |backend| async move {
            let fixture = with_spares(&backend).await;
            backend.world().set_free_space(free);
            backend.sleep(Duration::from_secs(seconds)).await;
            fixture.shard.check_disk_space().await.expect("it is seen");
            backend.sleep(Duration::from_secs(1)).await;
            assert_eq!(spares(&backend.world()), 0, "after {seconds} s");
        });
    }
}
