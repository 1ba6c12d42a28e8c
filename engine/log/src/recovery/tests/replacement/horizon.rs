//! Tests of the rule that the tombstone horizon is never above a segment's cleaned offset.

use super::*;
use crate::shard_log::SnapshotState;

impl Fixture {
    /// The cleaned offset of each sealed segment, and the horizon.
    fn marks(&self) -> (Vec<u64>, u64) {
        let cleaned = self.segments().sealed_segments().iter().map(|segment| segment.cleaned.0).collect();
        (cleaned, self.segments().compaction().tombstone_horizon().0)
    }

    async fn mark(&self, offset: u64, cleaning: Cleaning) -> Result<()> {
        let segment = self.segments().sealed_at(Offset(offset)).expect("it is sealed");
        self.shard.mark_cleaned(&self.log, &segment, cleaning).await
    }

    /// Installs a snapshot that leaves the offsets 12..20 missing.
    async fn install(&self) {
        let point = SnapshotPoint { index: Index(21), ..one_of_three() };
        let snapshot = SnapshotState { next_offset: Offset(20), ..SnapshotState::default() };
        let write = Write { point: Some(point), must_sync: true, ..Write::default() };
        self.shard.install(&self.log, 99, &write, snapshot, &NoopEngine).await.expect("space");
    }
}

#[test]
fn a_pass_removes_tombstones_only_after_all_older_segments_are_cleaned() {
    let world = with_three_segments(|fixture| async move {
        let purge = Origin::Cleaner(cleaning(8, 8));
        assert_eq!(code(fixture.swap(4..8, &[7], purge).await), Some(Code::NotReady));
        assert_eq!(code(fixture.mark(4, cleaning(8, 8)).await), Some(Code::NotReady));
        assert_eq!(code(fixture.mark(0, cleaning(2, 3)).await), Some(Code::NotReady));
        fixture.mark(0, cleaning(12, 4)).await.expect("no segment is older");
        assert_eq!(fixture.marks(), (vec![12, 4], 4));
        assert_eq!(code(fixture.mark(4, cleaning(12, 10)).await), Some(Code::NotReady), "the active segment");
        fixture.swap(4..8, &[7], purge).await.expect("the first segment is cleaned");
        fixture.delete_replaced().await;
    });
    after_restart(&world, |fixture| async move {
        assert_eq!(fixture.marks(), (vec![12, 8], 8));
        let purged = fixture.segments().sealed_segments().into_iter().map(|segment| segment.purged.0);
        assert_eq!(purged.collect::<Vec<_>>(), [4, 8]);
        fixture.swap(0..8, &[1, 7], cleaner(0)).await.expect("it keeps what held for both");
        assert_eq!(fixture.marks(), (vec![8], 8));
    });
}

#[test]
fn a_pass_cannot_mark_records_that_its_key_map_does_not_cover() {
    with_three_segments(|fixture| async move {
        fixture.mark(0, cleaning(4, 0)).await.expect("it is listed");
        let read_before = fixture.segments().sealed_segments()[0];
        fixture.swap(0..4, &ALL[..4], Origin::Replica(source(0, 0))).await.expect("the horizon is 0");
        let stale = fixture.shard.mark_cleaned(&fixture.log, &read_before, cleaning(8, 0)).await;
        assert_eq!(code(stale), Some(Code::NotReady));
        let partial = Cleaning { mapped_from: Offset(4), ..cleaning(8, 0) };
        assert_eq!(code(fixture.mark(0, partial).await), Some(Code::NotReady));
        assert_eq!(code(fixture.swap(0..8, &[1], Origin::Cleaner(partial)).await), Some(Code::NotReady));
        assert_eq!(fixture.marks(), (vec![0, 4], 0));
    });
}

#[test]
fn a_returning_replica_replaces_its_old_segments_before_it_backfills() {
    let world = with_three_segments(|fixture| async move {
        let interrupted = fixture.begin(0, &[1]).await.expect("space");
        fixture.install().await;
        assert_eq!(code(fixture.finish(interrupted, 4, cleaner(12)).await), Some(Code::NotReady));
        fixture.produce(1, 20..21).await;

        let ahead = source(20, 18);
        for (older, kept) in [(0..4, &[1][..]), (4..8, &[]), (8..12, &[11])] {
            assert_eq!(code(fixture.swap(12..20, &[19], Origin::Replica(ahead)).await), Some(Code::NotReady));
            fixture.swap(older.clone(), kept, Origin::Replica(ahead)).await.expect("front to back");
            assert_eq!(fixture.marks().1, older.end);
        }
        fixture.swap(12..16, &[], Origin::Replica(ahead)).await.expect("all older segments are cleaned");
        assert_eq!(fixture.log.missing(), [(Offset(16), Offset(20))]);
        fixture.swap(16..20, &[19], Origin::Replica(ahead)).await.expect("all older segments are cleaned");
        fixture.delete_replaced().await;
    });
    after_restart(&world, |fixture| async move {
        assert!(fixture.log.is_complete());
        assert_eq!(fixture.marks(), (vec![20, 20, 20], 18));
        let behind = source(4, 0);
        assert_eq!(code(fixture.swap(0..4, &[0, 1], Origin::Replica(behind)).await), Some(Code::NotReady));
        assert_eq!(fixture.offsets().await[..3], [1, 11, 19]);
    });
}

#[test]
fn a_snapshot_install_during_the_checkpoints_does_not_bring_the_old_segments_back() {
    for polls in 1..5 {
        let world = with_three_segments(move |fixture| async move {
            fixture.swap(0..12, &KEPT, cleaner(12)).await.expect("the range is valid");
            let install = async {
                for _ in 0..polls {
                    fixture.backend.yield_now().await;
                }
                fixture.install().await;
            };
            flumen_io::local::join2(fixture.delete_replaced(), install).await;
            fixture.shard.written().await;
            assert_eq!(fixture.files(), ["1.1.idx", "1.1.log"]);
        });
        after_restart(&world, |fixture| async move {
            assert_eq!(fixture.read_once(0).await, Ok(KEPT.to_vec()));
            assert_eq!(fixture.log.missing(), [(Offset(12), Offset(20))]);
        });
    }
}
