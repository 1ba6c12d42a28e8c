//! The journal's idle mark waits only after batches that all replicas have.

use crate::cluster::each;
use crate::cluster::nodes::{Nodes, ms};
use flumen_io::IoBackend;

const RECORDS: u64 = 40;

impl Nodes {
    async fn marks(&self, node: usize) -> u64 {
        self.report(node).await.shards.iter().map(|shard| shard.journal.marks).sum()
    }

    /// The marks of the first two nodes during a slow stream of records.
    async fn marks_of_stream(&self) -> [u64; 2] {
        self.backend.sleep(ms(5_000)).await;
        let before = [self.marks(0).await, self.marks(1).await];
        for _ in 0..RECORDS {
            self.produce("t", 0, "v").await;
            self.backend.sleep(ms(40)).await;
        }
        [self.marks(0).await - before[0], self.marks(1).await - before[1]]
    }
}

#[test]
fn a_batch_gets_its_mark_at_once_only_while_a_replica_lacks_it() {
    each(2, |nodes| async move {
        nodes.create("t", 1, 3).await;
        let marks = nodes.marks_of_stream().await;
        assert!(marks.iter().all(|marks| *marks < RECORDS / 4), "{marks:?}");
        nodes.kill(2);
        let marks = nodes.marks_of_stream().await;
        assert!(marks.iter().all(|marks| *marks >= RECORDS), "{marks:?}");
    });
}

#[test]
fn a_corrupt_last_write_loses_no_acknowledged_record() {
    const VALUE: &str = "the last record";
    for is_on_all in [false, true] {
        each(2, move |nodes| async move {
            nodes.within.set(ms(30_000));
            nodes.create("t", 1, 3).await;
            nodes.backend.sleep(ms(3_000)).await;
            let first = nodes.partition_leaders("t").await[0].0;
            let [leader, corrupt, third] = [0, 1, 2].map(|step| (first + step) % 3);
            if !is_on_all {
                nodes.kill(third);
                nodes.backend.sleep(ms(8_000)).await;
            }
            nodes.produce("t", 0, VALUE).await;
            nodes.backend.sleep(ms(50)).await;
            [leader, corrupt].into_iter().for_each(|node| nodes.kill(node));
            let disk = nodes.machine(corrupt).world();
            let place = disk.written().into_iter().find_map(|(path, range)| {
                let bytes = disk.read_range(&path, range.clone()).ok()?;
                Some((
                    path,
                    range.start + bytes.windows(VALUE.len()).position(|at| at == VALUE.as_bytes())? as u64,
                ))
            });
            place.map(|(path, at)| disk.corrupt(path, at, 1)).unwrap().unwrap();
            [corrupt, third].into_iter().filter(|node| !nodes.runs(*node)).for_each(|node| nodes.start(node));
            nodes.backend.sleep(ms(8_000)).await;
            nodes.start(leader);
            nodes.produce("t", 0, "v").await;
            nodes.backend.sleep(ms(1_000)).await;
            assert_eq!(Vec::from_iter(nodes.ends(third).await.into_values().map(|end| end.0)), [2]);
        });
    }
}
