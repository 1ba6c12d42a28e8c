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
