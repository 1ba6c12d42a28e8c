//! Groups in which nothing happens cost next to nothing, and are there at once when something does.

use crate::cluster::{Cluster, NODES};
use crate::some;
use flumen_engine::metadata::Topic;
use flumen_io::local::timeout;
use std::time::Duration;

const PARTITIONS: u32 = 30;

/// A topic whose partitions have had time to rest.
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
fn many_idle_partitions_say_no_more_than_a_few() {
    some(4, |cluster| async move {
        quiesced_topic(&cluster).await;
        let before = cluster.network.sent();
        cluster.sleep(10_000, 10_001).await;
        let sent = cluster.network.sent() - before;
        // Ten heartbeats a second and their answers, of one group for each pair of shards and way.
        assert!(sent <= 10 * 10 * 2 * 2 * NODES as u64, "{sent} messages in ten seconds");
        assert!(sent >= 10 * 10, "somebody keeps the watch: {sent}");
    });
}

#[test]
fn partitions_at_rest_take_records_at_once_and_miss_a_leader_that_is_gone() {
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
            // It is back before anybody has missed it, and may lead again.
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
        assert!(led.is_ok(), "nobody misses a leader that is gone");
        cluster.network.heal();
    });
}
