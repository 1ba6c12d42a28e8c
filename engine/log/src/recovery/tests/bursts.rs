//! Tests of segment flushes beside a bulk producer.

use super::*;
use std::time::Duration;

#[test]
fn a_burst_postpones_flushes_until_it_ends_or_fills_half_of_the_cache() {
    for (writes, is_postponed) in [(30, true), (90, false)] {
        run(&MemWorld::new(), 1, move |backend| async move {
            let limits =
                Limits { cache_bytes: 24 << 20, journal_bypass_bytes_min: usize::MAX, ..spec().limits };
            formatted(&backend).await;
            let shard =
                recover(&backend, ShardLogSpec { limits, ..spec() }, &mut NoopEngine).await.unwrap().log;
            shard.share_device(&Default::default());
            let writer = shard.clone();
            let flusher = shard.clone();
            drop(backend.spawn(async move { writer.run_writer(Rc::new(NoopEngine)).await }));
            drop(backend.spawn(async move { flusher.run_segment_flusher(Rc::new(NoopEngine)).await }));
            let log = shard.create_raft_group(RAFT_GROUP, TOPIC, PartitionNumber(0), REPLICA, one_of_three());
            for number in 0..writes {
                let entries = (number * 16..).take(16).map(|offset| entry_of(offset, &[7; 15_000])).collect();
                let write = Write { entries, ..write(0..0, number * 16 + 17) };
                shard.write(&log, number + 1, &write);
                shard.written().await;
                write.entries.iter().for_each(|entry| shard.apply(&log, entry));
                backend.sleep(Duration::from_millis(2)).await;
            }
            let flushed_percent = || 100 * shard.stats().segment_flush_bytes / shard.stats().record_bytes;
            assert_eq!(flushed_percent() < 25, is_postponed, "{} % of {writes} writes", flushed_percent());
            backend.sleep(Duration::from_secs(1)).await;
            assert!(flushed_percent() > 90, "{} %", flushed_percent());
        });
    }
}
