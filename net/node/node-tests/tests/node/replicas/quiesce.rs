//! Tests of quiescence: idle Raft groups cost almost nothing, and resume at once when needed.

use crate::replicas::cluster::{Cluster, NODES};
use crate::replicas::some;
use flumen_engine::metadata::Topic;
use flumen_io::local::timeout;
use std::time::Duration;

const PARTITIONS: u32 = 30;

/// A topic whose partitions have had time to quiesce.
async fn quiesced_topic(cluster: &Cluster) -> std::sync::Arc<Topic> {
    let topic = cluster.create_topic("orders", PARTITIONS).await;
    for partition in 0..PARTITIONS as usize {
        cluster.leader(&topic, partition).await;
    }
    cluster.network.stop_dropping();
    cluster.sleep(4000, 5000).await;
    topic
}

#[test]
fn many_idle_partitions_send_no_more_messages_than_a_few() {
    some(4, |cluster| async move {
        quiesced_topic(&cluster).await;
        let before = cluster.network.sent();
        cluster.sleep(10_000, 10_001).await;
        let sent = cluster.network.sent() - before;
        // Ten heartbeats a second and their responses, from one sentinel per pair of shards and direction. A
        // shard can have a different sentinel for each peer, and a sentinel's heartbeats go to both its
        // followers.
        let sentinels = 2 * NODES as u64;
        assert!(sent <= 10 * 10 * 2 * 2 * sentinels, "{sent} messages in ten seconds");
        assert!(sent >= 10 * 10, "a sentinel must stay awake: {sent}");
    });
}

#[test]
fn quiesced_partitions_accept_records_at_once_and_fail_over_from_a_dead_leader() {
    some(4, |cluster| async move {
        let topic = quiesced_topic(&cluster).await;
        let leader = cluster.leader(&topic, 0).await;
        let began = cluster.now();
        assert_eq!(cluster.append(&topic, leader).await, Ok(()));
        assert!(cluster.now().since(began) < Duration::from_millis(100));
        cluster.sleep(0, 3000).await;
        let fate = cluster.rng.draw(|rng| rng % 3);
        match fate {
            0 => cluster.kill(leader, true),
            1 => cluster.network.cut(leader, true, true),
            // It returns before any follower notices, and may lead again.
            _ => {
                cluster.kill(leader, false);
                cluster.sleep(10, 300).await;
                cluster.boot(leader);
            }
        }
        let gone = if fate == 2 { NODES } else { leader };
        let all_led = async {
            for partition in 0..PARTITIONS as usize {
                cluster.leader_but(&topic, partition, gone).await;
            }
        };
        let led = timeout(&cluster.rng.0, Duration::from_secs(6), all_led).await;
        assert!(led.is_ok(), "the dead leader was not detected");
        cluster.network.heal();
    });
}
