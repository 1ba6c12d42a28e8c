//! Tests of the brokers, leaders, controller and coordinator that nodes report to clients.

use crate::brokers::fixture::{FAILOVER_MAX, SECOND, on_three, others, topic};
use flumen_io::IoBackend;
use flumen_kafka::messages::*;
use flumen_kafka::{Api, codes};

#[test]
fn every_node_reports_the_same_brokers_and_evenly_spread_leaders() {
    on_three(1, |three| async move {
        three.make(topic("orders", 6, 3, &[])).await;
        let view = three.metadata(1, &["orders"]).await.unwrap();
        let addresses = [1, 2, 3].map(|id| (id, format!("10.0.0.{id}:9092")));
        assert_eq!(view.brokers, addresses);
        for id in 1..=3 {
            let led = view.leaders().iter().filter(|leader| **leader == id).count();
            assert_eq!(led, 2, "broker {id}: {:?}", view.partitions);
            assert!(view.partitions.iter().all(|(_, _, epoch)| *epoch > 0), "{:?}", view.partitions);
            let own = three.metadata(id, &["orders"]).await.unwrap();
            assert_eq!((&own.brokers, &own.partitions), (&view.brokers, &view.partitions));

            let cluster: DescribeClusterResponse = three
                .client(id)
                .await
                .call(Api::DescribeCluster, &DescribeClusterRequest::default().with_endpoint_type(1))
                .await;
            let brokers =
                cluster.brokers.iter().map(|one| (one.broker_id.0, format!("{}:{}", &*one.host, one.port)));
            assert_eq!(
                (brokers.collect::<Vec<_>>(), cluster.controller_id.0),
                (view.brokers.clone(), three.controller().await)
            );
            assert_eq!(three.coordinator(id).await, three.coordinator(1).await);
        }
        let (code, coordinator) = three.coordinator(1).await;
        assert!(code == 0 && (1..=3).contains(&coordinator), "{coordinator}");
    });
}

#[test]
fn a_node_without_quorum_reports_no_leader_and_recovers_when_the_others_return() {
    on_three(2, |three| async move {
        three.make(topic("orders", 3, 3, &[])).await;
        let before = three.metadata(1, &["orders"]).await.unwrap();
        [2, 3].into_iter().for_each(|id| three.kill(id));
        three.backend.sleep(2 * FAILOVER_MAX).await;
        let view = three.metadata(1, &["orders"]).await.unwrap();
        assert!(view.brokers.contains(&before.brokers[0]), "{:?}", view.brokers);
        assert_eq!(view.partitions, [(codes::LEADER_NOT_AVAILABLE, -1, -1); 3]);
        assert_eq!(view.controller, -1);
        assert_eq!(three.coordinator(1).await, (codes::COORDINATOR_NOT_AVAILABLE, -1));
        let groups: ListGroupsResponse =
            three.client(1).await.call(Api::ListGroups, &ListGroupsRequest::default()).await;
        assert_ne!(groups.error_code, 0, "the response must not look like an empty group list");

        [2, 3].into_iter().for_each(|id| three.start(id));
        let began = three.backend.now();
        for id in 1..=3 {
            let is_well = async || three.metadata(id, &["orders"]).await.filter(|view| view.is_whole());
            let after = three.wait("the partitions have leaders again", is_well).await;
            let epochs = before.partitions.iter().zip(&after.partitions);
            assert!(epochs.into_iter().all(|(before, after)| before.2 < after.2), "{before:?} {after:?}");
        }
        assert!(three.backend.now().since(began) < 10 * SECOND);
    });
}

#[test]
fn no_survivor_sends_admin_clients_to_a_dead_controller() {
    on_three(8, |three| async move {
        let dead = three.controller().await;
        three.kill(dead);
        // librdkafka asks once, as soon as its connection breaks, and then waits for the broker that was
        // named.
        for id in others(dead) {
            let named = three.metadata(id, &[]).await.unwrap().controller;
            assert!(three.alive().contains(&named), "node {id} names {named}");
        }
        let named = three.metadata(others(dead)[0], &[]).await.unwrap().controller;
        let create = async || (three.create(named, topic("after", 1, -1, &[])).await.0 == 0).then_some(());
        three.wait("the named broker creates topics", create).await;
    });
}

#[test]
fn a_topic_with_replication_factor_two_lists_two_replicas_and_always_the_leader() {
    on_three(9, |three| async move {
        three.make(topic("pairs", 6, 2, &[])).await;
        let check = async |id| {
            let client = three.client(id).await;
            let response = client.topic("pairs").await;
            let request = DescribeTopicPartitionsRequest::default();
            let described: DescribeTopicPartitionsResponse =
                client.call(Api::DescribeTopicPartitions, &request).await;
            for (part, same) in response.topics[0].partitions.iter().zip(&described.topics[0].partitions) {
                assert_eq!(part.replica_nodes.len(), 2, "{part:?}");
                assert!(part.isr_nodes.contains(&part.leader_id), "{part:?}");
                let mut subsets = part.isr_nodes.iter().chain(&part.offline_replicas);
                assert!(subsets.all(|broker| part.replica_nodes.contains(broker)), "{part:?}");
                assert_eq!(part.replica_nodes, same.replica_nodes);
            }
        };
        check(1).await;
        // After these failovers some partition is led by its third copy.
        for dead in [1, 2] {
            three.kill(dead);
            three.backend.sleep(2 * FAILOVER_MAX).await;
            check(3).await;
            three.start(dead);
            three.backend.sleep(SECOND).await;
        }
    });
}
