//! Replicas that are still copying records after an outage: the ISR, and availability when no complete
//! replica is left.

use crate::cluster::client::describe;
use crate::cluster::each;
use crate::cluster::nodes::{Nodes, ms};
use flumen_io::IoBackend;
use flumen_kafka::Api;
use flumen_kafka::messages::MetadataResponse;

/// More records of 20 kB than a leader keeps in memory, and than one backfill request returns.
const MISSED: usize = 150;

impl Nodes {
    /// Restarts a node after it has missed many records, with a catch-up rate limit that takes hours.
    async fn restart_far_behind(&self, node: usize) {
        self.kill(node);
        for _ in 0..MISSED {
            self.produce("orders", 0, &"x".repeat(20_000)).await;
        }
        self.start_with(node, |config| config.limits.catch_up_bytes_per_second = 100);
        self.wait_ready().await;
        self.backend.sleep(ms(8_000)).await;
    }

    /// The ISR that each of the three nodes reports.
    async fn isr_by_node(&self) -> Vec<Vec<i32>> {
        let mut all = Vec::new();
        for node in 0..3 {
            let response: MetadataResponse =
                self.call_node(node, Api::Metadata, 9, &describe("orders")).await.unwrap();
            assert_eq!(response.brokers.len(), 3);
            let mut isr: Vec<i32> =
                response.topics[0].partitions[0].isr_nodes.iter().map(|id| id.0).collect();
            isr.sort_unstable();
            all.push(isr);
        }
        all
    }
}

#[test]
fn a_replica_is_outside_the_isr_on_every_node_until_it_has_all_records() {
    each(1, |nodes| async move {
        nodes.create("orders", 1, 3).await;
        nodes.restart_far_behind(1).await;
        assert_eq!(nodes.isr_by_node().await, [[1, 3]; 3]);
        nodes.kill(1);
        nodes.start(1);
        nodes.wait_ready().await;
        nodes.backend.sleep(ms(8_000)).await;
        assert_eq!(nodes.isr_by_node().await, [[1, 2, 3]; 3]);
    });
}

#[test]
fn the_catch_up_rate_limit_is_lifted_when_no_complete_replica_is_left() {
    each(1, |nodes| async move {
        nodes.create("orders", 1, 3).await;
        nodes.restart_far_behind(0).await;
        nodes.restart_far_behind(1).await;
        nodes.kill(2);
        nodes.within.set(ms(15_000));
        nodes.produce("orders", 0, "after").await;
        assert!(nodes.count("orders").await > 2 * MISSED);
    });
}
