//! Tests of a follower whose leader commits a command that only a later release knows.

use crate::replicas::cluster::NODES;
use crate::replicas::run;
use flumen_model::{Code, Offset};

#[test]
fn a_follower_stops_at_a_partition_command_that_it_cannot_decode() {
    run(0..1, |cluster| async move {
        let topic = cluster.create_topic("orders", 1).await;
        cluster.append_many(&topic, 5, 1).await;
        let follower = (cluster.leader(&topic, 0).await + 1) % NODES;
        cluster.network.send_unknown_commands(follower);
        cluster.trim(&topic, Offset(2)).await;
        cluster.append_many(&topic, 5, 1).await;
        cluster.sleep(2_000, 2_001).await;

        let error = cluster.network.failure().expect("the follower has stopped");
        assert!(error.code == Code::Unsupported && error.message.contains("orders/0"), "{error}");
        let replica =
            cluster.network.shard(follower).unwrap().partition(topic.partitions[0].raft_group).unwrap();
        assert_eq!(replica.high_watermark(), Offset(5));
    });
}

#[test]
fn a_follower_stops_at_a_metadata_command_that_it_cannot_decode() {
    run(0..1, |cluster| async move {
        cluster.create_topic("orders", 1).await;
        let is_follower =
            |node: &usize| !cluster.network.shard(*node).unwrap().controller().unwrap().metadata.is_serving();
        cluster.network.send_unknown_commands((0..NODES).find(is_follower).unwrap());
        cluster.create_topic("refunds", 1).await;
        cluster.sleep(2_000, 2_001).await;
        assert_eq!(cluster.network.failure().map(|error| error.code), Some(Code::Unsupported));
    });
}
