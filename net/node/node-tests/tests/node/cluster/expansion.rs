//! Tests of a cluster member that gets another drive and more shards.

use crate::cluster::nodes::{Nodes, ms};
use crate::cluster::{each, each_unstarted};
use crate::drives::paths;
use flumen_io::IoBackend;
use flumen_model::cluster::{AdminOperation, ReassignmentProgress};
use flumen_wire::ReplicasRequest;

const TOPICS: [&str; 4] = ["a", "b", "c", "d"];
/// The two journals of 16 MiB leave almost nothing of this.
const FULL_DRIVE_BYTES: u64 = 35 << 20;

impl Nodes {
    /// Gives the first node a second drive, with shards 2 and 3.
    async fn expand(&self) {
        self.kill(0);
        let limits = self.config(0).limits;
        let main = move |backend| async move {
            flumen_simulated_node::expand(&backend, &paths("/data /more"), None, &limits).await.unwrap();
        };
        self.machine(0).start(|_| vec![main]).ended().await;
    }

    fn start_expanded(&self) {
        self.start_with(0, |config| config.data = paths("/data /more"));
    }

    async fn create_topics(&self) {
        for topic in TOPICS {
            self.create_filled(topic, -1, 10).await;
        }
    }

    async fn assert_shards(&self, expected: [u16; 4], records: usize) {
        self.backend.sleep(ms(30_000)).await;
        let progress = self.admin_operation(AdminOperation::Look).await.unwrap();
        assert_eq!(progress, ReassignmentProgress::default());
        let mut shards = Vec::new();
        for topic in TOPICS {
            let placed = self.call_with_retry(&ReplicasRequest { topic: topic.to_owned() }).await.unwrap();
            shards.extend(
                placed.partitions[0].wanted.iter().filter(|(node, _)| node.0 == 1).map(|(_, shard)| shard.0),
            );
            assert!(self.count(topic).await >= records);
        }
        shards.sort_unstable();
        assert_eq!(shards, expected);
    }
}

#[test]
fn partitions_move_to_added_shards_while_clients_write_and_the_node_loses_power() {
    each(4, |nodes| async move {
        nodes.within.set(ms(10_000));
        nodes.create_topics().await;
        nodes.expand().await;
        nodes.start_expanded();
        for topic in TOPICS.repeat(20) {
            nodes.produce(topic, 0, "meanwhile").await;
            nodes.backend.sleep(ms(50)).await;
            if nodes.backend.entropy().is_multiple_of(16) {
                nodes.kill(0);
                nodes.machine(0).cut_power();
                nodes.start_expanded();
            }
        }
        nodes.assert_shards([0, 1, 2, 3], 30).await;
        nodes.wait_equal().await;
    });
}

#[test]
fn a_new_drive_relieves_a_full_one() {
    each(1, |nodes| async move {
        nodes.create_topics().await;
        nodes.machine(0).world().mount("/data", FULL_DRIVE_BYTES);
        nodes.expand().await;
        nodes.start_expanded();
        nodes.assert_shards([2, 2, 3, 3], 10).await;
    });
}

#[test]
fn a_full_standalone_node_moves_its_partitions_as_a_cluster_of_one() {
    each_unstarted(1, |nodes| async move {
        nodes.start_with(0, |config| config.cluster = None);
        nodes.wait_ready().await;
        nodes.create_topics().await;
        nodes.machine(0).world().mount("/data", FULL_DRIVE_BYTES);
        nodes.expand().await;
        nodes.start_with(0, |config| {
            config.data = paths("/data /more");
            config.cluster.as_mut().unwrap().members.clear();
        });
        nodes.assert_shards([2, 2, 3, 3], 10).await;
    });
}

#[test]
fn a_rebalance_names_a_drive_that_it_cannot_relieve_until_that_has_space() {
    each(1, |nodes| async move {
        nodes.create_topics().await;
        nodes.machine(0).world().mount("/data", FULL_DRIVE_BYTES);
        nodes.backend.sleep(ms(5_000)).await;
        nodes.admin_operation(AdminOperation::Balance).await.unwrap();
        nodes.backend.sleep(ms(10_000)).await;
        nodes.wait_blocked_by("/data on node 1 is still full").await;
        nodes.machine(0).world().mount("/data", 1 << 30);
        nodes.backend.sleep(ms(10_000)).await;
        assert_eq!(nodes.admin_operation(AdminOperation::Look).await.unwrap().obstacles, []);
    });
}
