//! Idle partitions rely on the heartbeats between nodes.

use crate::cluster::each;
use crate::cluster::nodes::{Nodes, ms};
use flumen_io::IoBackend;
use flumen_io::mem::Link;

const PARTITIONS: usize = 12;

impl Nodes {
    pub async fn create_idle_topic(&self) {
        self.create("orders", PARTITIONS as i32, 3).await;
        self.backend.sleep(ms(5_000)).await;
    }

    pub async fn available_on(&self, node: usize) -> usize {
        self.report(node).await.shards.iter().map(|shard| shard.status.as_ref().unwrap().available).sum()
    }

    async fn heartbeats_of_second_shards(&self) -> u64 {
        let mut sum = 0;
        for node in 0..3 {
            sum += self.report(node).await.shards[1].status.as_ref().unwrap().heartbeats;
        }
        sum
    }

    pub async fn produce_to_all(&self) {
        for partition in 0..PARTITIONS as i32 {
            self.produce("orders", partition, "v").await;
        }
    }

    pub async fn assert_second_shards_are_silent(&self) {
        for node in (0..3).filter(|node| self.runs(*node)) {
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

#[test]
fn a_lone_record_costs_one_round_of_heartbeats_and_a_short_pause_none() {
    each(3, |nodes| async move {
        nodes.create_idle_topic().await;
        let before = nodes.heartbeats_of_second_shards().await;
        nodes.produce_to_all().await;
        nodes.backend.sleep(ms(2_000)).await;
        let after = nodes.heartbeats_of_second_shards().await;
        assert_eq!(after - before, 4 * PARTITIONS as u64 / 2);
        nodes.pause(0, ms(550)).await;
        nodes.backend.sleep(ms(2_000)).await;
        assert_eq!(nodes.heartbeats_of_second_shards().await, after);
        assert_eq!(nodes.available_on(0).await, PARTITIONS / 3);
    });
}

#[test]
fn a_partition_that_has_just_quiesced_fails_over_within_an_election_timeout() {
    each(3, |nodes| async move {
        nodes.create_idle_topic().await;
        nodes.produce_to_all().await;
        nodes.backend.sleep(ms(200)).await;
        nodes.cut_off(0);
        nodes.backend.sleep(ms(850)).await;
        assert_eq!(nodes.available_on(0).await, 0);
        nodes.backend.sleep(ms(700)).await;
        assert_eq!(nodes.available_on(1).await + nodes.available_on(2).await, PARTITIONS);
    });
}

#[test]
fn partitions_quiesce_without_a_dead_node_and_bring_it_up_to_date_when_it_returns() {
    for (is_killed, restarted) in [(true, 0), (false, 0), (true, 2), (false, 2)] {
        each(2, move |nodes| async move {
            nodes.create_idle_topic().await;
            if is_killed {
                nodes.kill(2)
            } else {
                nodes.lose_power(2)
            }
            (0..restarted).for_each(|node| nodes.kill(node));
            (0..restarted).for_each(|node| nodes.start(node));
            nodes.backend.sleep(ms(8_000)).await;
            nodes.produce_to_all().await;
            nodes.backend.sleep(ms(2_000)).await;
            nodes.assert_second_shards_are_silent().await;
            assert_eq!(nodes.available_on(0).await + nodes.available_on(1).await, PARTITIONS);
            nodes.start(2);
            nodes.wait_ready().await;
            nodes.backend.sleep(ms(2_500)).await;
            assert_eq!(nodes.ends(2).await, nodes.ends(0).await);
        });
    }
}

#[test]
fn a_node_that_only_the_leader_has_lost_neither_deposes_it_nor_extends_its_lease() {
    each(2, |nodes| async move {
        nodes.create_idle_topic().await;
        nodes.cluster.set_links(nodes.machine(0), nodes.machine(2), Link::CUT);
        let led = nodes.available_on(0).await;
        for _ in 0..100 {
            nodes.backend.sleep(ms(100)).await;
            assert!(nodes.available_on(0).await >= led);
        }
        nodes.cut_off(0);
        nodes.backend.sleep(ms(900)).await;
        assert_eq!(nodes.available_on(0).await, 0);
    });
}
