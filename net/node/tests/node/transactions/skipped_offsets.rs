//! Tests that markers, aborted records and gaps hold back neither consumers nor queues.

use super::*;

impl Fixture {
    /// The position of a `read_committed` Kafka consumer after one fetch.
    async fn position_after(&self, offset: u64) -> u64 {
        let batches = self.fetch(1, offset, 1 << 20).await.records.unwrap_or_default();
        Batches::new(&batches).last().map_or(offset, |batch| batch.next_offset().0)
    }
}

#[test]
fn a_consumer_passes_a_gap_before_an_open_transaction() {
    on_node(&[("cleanup.policy", "compact"), ("max.compaction.lag.ms", "200")], async |node| {
        let (one, other) = (node.producer("a").await, node.producer("b").await);
        node.send(&one, "aborted").await;
        node.send(&other, "open").await;
        node.end(&one, false).await;
        node.sleep(5).await;
        assert_eq!(values(&node.fetch(0, 0, 1 << 20).await.records.unwrap()), ["open"]);
        assert_eq!([node.position_after(0).await, node.position_after(1).await], [1, 1]);
        node.end(&other, true).await;
        assert_eq!(node.committed(1).await, ["open"]);
    });
}
