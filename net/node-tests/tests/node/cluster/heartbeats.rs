//! Idle partitions rely on the heartbeats between nodes.

use crate::cluster::each;
use crate::cluster::nodes::{Nodes, ms};
use flumen_io::IoBackend;
use flumen_io::mem::Link;

const PARTITIONS: usize = 12;

impl Nodes {
    async fn create_idle_topic(&self) {
        self.create("orders", PARTITIONS as i32, 3).await;
        self.backend.sleep(ms(5_000)).await;
    }

    async fn available_on(&self, node: usize) -> usize {
        self.report(node).await.shards.iter().map(|shard| shard.status.as_ref().unwrap().available).sum()
    }

    async fn assert_second_shards_are_silent(&self) {
        for node in 0..3 {
            let sent = async || self.report(node).await.shards[1].status.as_ref().unwrap().heartbeats;
            let before = sent().await;
            self.backend.sleep(ms(2_000)).await;
            assert_eq!(sent().await, before);
        }
    }
}

#[test]
fn idle_shards_send_no_heartbeats_and_notice_a_reboot_within_the_timeout() {
    each(3, |nodes| async move {
        nodes.create_idle_topic().await;
        nodes.assert_second_shards_are_silent().await;
        nodes.machine(0).cut_power();
        nodes.kill(0);
        nodes.start(0);
        nodes.backend.sleep(ms(5_000)).await;
        assert_eq!(
            nodes.available_on(0).await + nodes.available_on(1).await + nodes.available_on(2).await,
            PARTITIONS
        );
        nodes.backend.sleep(ms(60_000)).await;
        nodes.assert_second_shards_are_silent().await;
    });
}

#[test]
fn an_idle_leader_with_a_one_way_link_stops_serving_before_its_successor_is_elected() {
    for is_heard in [false, true] {
        each(3, move |nodes| async move {
            nodes.create_idle_topic().await;
            assert!(nodes.available_on(0).await > 0);
            for other in [1, 2] {
                let (from, to) = if is_heard { (other, 0) } else { (0, other) };
                nodes.cluster.set_link(nodes.machine(from), nodes.machine(to), Link::CUT);
            }
            nodes.backend.sleep(ms(1_000)).await;
            assert_eq!(nodes.available_on(0).await, 0);
            nodes.backend.sleep(ms(5_000)).await;
            assert_eq!(nodes.available_on(1).await + nodes.available_on(2).await, PARTITIONS);
        });
    }
}
