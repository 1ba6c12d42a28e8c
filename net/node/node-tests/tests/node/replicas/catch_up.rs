//! Tests of catch-up after an outage: the latest snapshot first, then a backfill of the missed records.

use crate::replicas::cluster::NODES;
use crate::replicas::some;
use flumen_model::Offset;

#[test]
fn a_node_that_was_offline_for_long_installs_a_snapshot_and_backfills_every_record() {
    some(10, |cluster| async move {
        let topic = cluster.create_topic("orders", 1).await;
        let producers = cluster.produce_large(&topic, 3, 5_000);
        cluster.sleep(1, 1000).await;
        let offline = cluster.rng.draw(|rng| rng as usize % NODES);
        cluster.network.cut(offline, true, true);
        // The others write more than they keep in memory.
        cluster.sleep(4000, 6000).await;
        cluster.network.hold_records(true);
        cluster.network.heal();
        // Meanwhile it replicates new entries.
        cluster.sleep(0, 3000).await;
        cluster.network.hold_records(false);
        cluster.sleep(0, 1000).await;
        let written = producers.finish().await;
        cluster.verify(&topic, &written).await;
        assert!(
            cluster.network.shard(offline).unwrap().jobs().catch_up.snapshots_installed() > 0,
            "it was not offline for long enough"
        );
    });
}

#[test]
fn a_node_that_crashes_repeatedly_during_catch_up_ends_up_complete() {
    some(10, |cluster| async move {
        let topic = cluster.create_topic("orders", 2).await;
        let producers = cluster.produce_large(&topic, 2, 5_000);
        cluster.sleep(1, 1000).await;
        for _ in 0..2 {
            let offline = cluster.rng.draw(|rng| rng as usize % NODES);
            cluster.kill(offline, true);
            cluster.sleep(2000, 5000).await;
            for _ in 0..3 {
                cluster.boot(offline);
                cluster.wait_started(offline).await;
                cluster.sleep(0, 500).await;
                cluster.kill(offline, cluster.rng.draw(|rng| rng % 2 == 0));
            }
            cluster.boot(offline);
            cluster.wait_started(offline).await;
        }
        let written = producers.finish().await;
        cluster.verify(&topic, &written).await;
    });
}

#[test]
fn a_replica_with_missing_records_never_serves_and_backfills_from_any_other() {
    some(10, |cluster| async move {
        let topic = cluster.create_topic("orders", 1).await;
        let producers = cluster.produce_large(&topic, 3, 5_000);
        let raft_group = topic.partitions[0].raft_group;
        let offline = cluster.rng.draw(|rng| rng as usize % NODES);
        cluster.network.cut(offline, true, true);
        cluster.sleep(4000, 6000).await;
        cluster.network.hold_records(true);
        cluster.network.heal();
        let back = cluster.network.shard(offline).unwrap();
        while back.jobs().catch_up.snapshots_installed() == 0 {
            cluster.sleep(0, 2).await;
        }
        // Only this node and one other remain, which may have the shorter log.
        let leader = cluster.leader_but(&topic, 0, offline).await;
        cluster.network.cut(leader, true, true);
        let back = match cluster.rng.draw(|rng| rng % 2 == 0) {
            true => back,
            false => {
                cluster.kill(offline, true);
                cluster.boot(offline);
                cluster.wait_started(offline).await;
                cluster.network.shard(offline).unwrap()
            }
        };
        let log = back.log().raft_group(raft_group).unwrap();
        for _ in 0..2000 {
            assert_eq!(back.status().records_missing > 0, log.has_holes());
            let leads = back.partition(raft_group).unwrap().is_serving();
            assert!(!leads || log.is_complete(), "it leads without {:?}", log.missing());
            cluster.sleep(2, 4).await;
        }
        cluster.network.hold_records(false);
        cluster.leader_but(&topic, 0, leader).await;
        cluster.network.heal();
        let written = producers.finish().await;
        cluster.verify(&topic, &written).await;
    });
}

#[test]
fn a_restarted_leader_sends_no_snapshot_to_a_slightly_lagging_follower() {
    some(10, |cluster| async move {
        let topic = cluster.create_topic("orders", 1).await;
        let producers = cluster.produce(&topic, 2);
        cluster.sleep(500, 1000).await;
        let behind = cluster.rng.draw(|rng| rng as usize % NODES);
        cluster.network.cut(behind, true, true);
        cluster.sleep(500, 3000).await;
        for node in (0..NODES).filter(|node| *node != behind) {
            cluster.kill(node, false);
            cluster.boot(node);
        }
        cluster.network.heal();
        let written = producers.finish().await;
        cluster.verify(&topic, &written).await;
        assert_eq!(cluster.network.shard(behind).unwrap().jobs().catch_up.snapshots_installed(), 0);
    });
}

#[test]
fn deleted_records_are_not_backfilled_and_a_log_may_start_within_a_batch() {
    some(10, |cluster| async move {
        let topic = cluster.create_topic("orders", 1).await;
        let (offline, records) = cluster.rng.draw(|rng| (rng as usize % NODES, 2 + rng / 8 % 6));
        for _ in 0..20 {
            cluster.append_many(&topic, records as usize, 1000).await;
        }
        cluster.network.cut(offline, true, true);
        cluster.leader_but(&topic, 0, offline).await;
        for _ in 0..100 {
            cluster.append_many(&topic, records as usize, 5000).await;
        }
        // Trim to anywhere from the records that it has to those that it is missing.
        let first = cluster.rng.draw(|rng| rng % (60 * records));
        cluster.trim(&topic, Offset(first)).await;
        cluster.network.heal();
        cluster.sleep(0, 400).await;
        let then = first + cluster.rng.draw(|rng| rng % (50 * records));
        cluster.trim(&topic, Offset(then)).await;
        let raft_group = topic.partitions[0].raft_group;
        let log = cluster.equal_log(raft_group).await;
        assert!(!log.is_empty());
        for shard in cluster.network.shards() {
            assert_eq!(shard.log().raft_group(raft_group).unwrap().log_start(), Offset(then));
        }
    });
}
