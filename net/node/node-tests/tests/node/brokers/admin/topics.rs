//! Tests of topic administration: deletion by id, manual replica assignments, and replication factor 2.

use crate::brokers::fixture::{SECOND, Three, on_three, topic};
use crate::common::kafka::{KafkaClient, name};
use flumen_io::IoBackend;
use flumen_kafka::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use flumen_kafka::messages::create_partitions_request::{CreatePartitionsAssignment, CreatePartitionsTopic};
use flumen_kafka::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};
use flumen_kafka::messages::delete_topics_request::DeleteTopicState;
use flumen_kafka::messages::*;
use flumen_kafka::{Api, codes};

fn brokers(ids: &[i32]) -> Vec<BrokerId> {
    ids.iter().copied().map(BrokerId).collect()
}

fn assigned(topic_name: &str, partitions: &[&[i32]]) -> CreatableTopic {
    let assignment = |(ids, number): (&&[i32], i32)| {
        CreatableReplicaAssignment::default().with_partition_index(number).with_broker_ids(brokers(ids))
    };
    // The order in the request must not matter.
    let mut assignments: Vec<_> = partitions.iter().zip(0..).map(assignment).collect();
    assignments.reverse();
    topic(topic_name, -1, -1, &[]).with_assignments(assignments)
}

async fn grow(client: &KafkaClient, topic: &str, count: i32, added: &[&[i32]]) -> i16 {
    let added = added.iter().map(|ids| CreatePartitionsAssignment::default().with_broker_ids(brokers(ids)));
    let topic = CreatePartitionsTopic::default().with_name(name(topic)).with_count(count);
    let request =
        CreatePartitionsRequest::default().with_topics(vec![topic.with_assignments(Some(added.collect()))]);
    client.call::<CreatePartitionsResponse>(Api::CreatePartitions, &request).await.results[0].error_code
}

async fn replicas(client: &KafkaClient, topic: &str) -> Vec<Vec<i32>> {
    let metadata = client.topic(topic).await;
    let partitions = metadata.topics[0].partitions.iter();
    partitions.map(|partition| partition.replica_nodes.iter().map(|broker| broker.0).collect()).collect()
}

async fn reassign(client: &KafkaClient, topic: &str, partitions: &[&[i32]], may_resize: bool) -> Vec<i16> {
    let partitions = partitions.iter().zip(0..).map(|(ids, number)| {
        ReassignablePartition::default().with_partition_index(number).with_replicas(Some(brokers(ids)))
    });
    let topic = ReassignableTopic::default().with_name(name(topic)).with_partitions(partitions.collect());
    let request = AlterPartitionReassignmentsRequest::default()
        .with_allow_replication_factor_change(may_resize)
        .with_topics(vec![topic]);
    let response: AlterPartitionReassignmentsResponse =
        client.call(Api::AlterPartitionReassignments, &request).await;
    response.responses[0].partitions.iter().map(|partition| partition.error_code).collect()
}

/// The number of partitions of a topic that each node stores.
async fn stored(three: &Three, topic: &str) -> Vec<usize> {
    let mut counts = Vec::new();
    for id in 1..=3 {
        let request = DescribeLogDirsRequest::default().with_topics(None);
        let disk: DescribeLogDirsResponse = three.client(id).await.call(Api::DescribeLogDirs, &request).await;
        let found = disk.results[0].topics.iter().find(|stored| stored.name.as_str() == topic);
        counts.push(found.map_or(0, |stored| stored.partitions.len()));
    }
    counts
}

async fn delete(client: &KafkaClient, topic: DeleteTopicState) -> i16 {
    let request = DeleteTopicsRequest::default().with_topics(vec![topic]);
    client.call::<DeleteTopicsResponse>(Api::DeleteTopics, &request).await.responses[0].error_code
}

#[test]
fn the_id_of_a_deleted_topic_never_deletes_a_new_topic_of_the_same_name() {
    on_three(21, |three| async move {
        three.make(topic("orders", 1, 3, &[])).await;
        let controller = three.controller().await;
        let follower = 1 + controller % 3;
        let client = three.client(follower).await;
        let by_id = |id| DeleteTopicState::default().with_name(None).with_topic_id(id);
        let old = client.topic("orders").await.topics[0].topic_id;

        // The client's node is paused while the topic is recreated, and then still knows the old one.
        let at_controller = three.client(controller).await;
        let cluster = three.clone();
        drop(three.backend.spawn(async move { cluster.pause(&[follower], SECOND / 2).await }));
        assert_eq!(delete(&at_controller, by_id(old)).await, 0);
        let cluster = three.clone();
        let created =
            three.backend.spawn(async move { cluster.create(controller, topic("orders", 1, 3, &[])).await });
        three.backend.sleep(SECOND / 5).await;
        assert_eq!(delete(&client, by_id(old)).await, codes::UNKNOWN_TOPIC_ID);
        assert_eq!(created.await.0, 0);
        let client = at_controller;
        let new = client.topic("orders").await.topics[0].topic_id;

        assert_ne!(delete(&client, by_id(old).with_name(Some(name("orders")))).await, 0);
        assert_ne!(delete(&client, by_id(new).with_name(Some(name("other")))).await, 0);
        assert_eq!(client.topic("orders").await.topics[0].topic_id, new);
        assert_eq!(delete(&client, by_id(new).with_name(Some(name("orders")))).await, 0);
    });
}

#[test]
fn manual_assignments_decide_replicas_and_leaders_of_new_partitions() {
    on_three(22, |three| async move {
        let client = three.client(1).await;
        let layouts: [(&str, [&[i32]; 4]); 3] = [
            ("one", [&[2], &[2], &[3], &[2]]),
            ("two", [&[3, 1], &[3, 2], &[2, 1], &[2, 3]]),
            ("three", [&[1, 2, 3], &[3, 2, 1], &[3, 1, 2], &[3, 2, 1]]),
        ];
        for (topic, layout) in layouts {
            assert_eq!(three.create(1, assigned(topic, &layout[..2])).await, (0, String::new()), "{topic}");
            assert_eq!(replicas(&client, topic).await, layout[..2]);
            assert_eq!(grow(&client, topic, 4, &layout[2..]).await, 0, "{topic}");
            assert_eq!(replicas(&client, topic).await, layout);
            assert_eq!(three.metadata(1, &[topic]).await.unwrap().leaders(), layout.map(|ids| ids[0]));
        }
        assert_eq!(stored(&three, "one").await, [0, 3, 1]);
        assert_eq!(stored(&three, "two").await, [4, 4, 4]);
    });
}

#[test]
fn an_invalid_assignment_creates_nothing() {
    on_three(23, |three| async move {
        let invalid: [&[&[i32]]; 6] =
            [&[&[1, 1, 2]], &[&[1, 1]], &[&[1, 2, 4]], &[&[-1]], &[&[1, 2, 3], &[1]], &[&[]]];
        for layout in invalid {
            let (code, _) = three.create(1, assigned("orders", layout)).await;
            assert_eq!(code, codes::INVALID_REPLICA_ASSIGNMENT, "{layout:?}");
        }
        three.make(topic("orders", 1, 3, &[])).await;
        let client = three.client(1).await;
        for layout in [&[&[1][..]][..], &[&[1, 2]], &[&[1, 2, 4]], &[&[1, 2, 3], &[1, 2, 3]]] {
            assert_eq!(grow(&client, "orders", 2, layout).await, codes::INVALID_REPLICA_ASSIGNMENT);
        }
        assert_eq!(client.partitions("orders").await, 1);
    });
}

#[test]
fn every_replication_factor_reads_back_as_it_was_set_and_two_keeps_three_copies() {
    on_three(24, |three| async move {
        let client = three.client(2).await;
        let request = CreateTopicsRequest::default().with_topics(vec![topic("orders", 2, 2, &[])]);
        let created: CreateTopicsResponse = client.call(Api::CreateTopics, &request).await;
        assert_eq!((created.topics[0].error_code, created.topics[0].replication_factor), (0, 2));
        assert_eq!(reassign(&client, "orders", &[&[1, 2], &[2, 3]], false).await, [0, 0]);
        assert_eq!(
            reassign(&client, "orders", &[&[1, 2, 3]], false).await,
            [codes::INVALID_REPLICATION_FACTOR]
        );

        let steps: [(&[i32], [usize; 3]); 5] = [
            (&[3, 1, 2], [2; 3]),
            (&[2, 1], [2; 3]),
            (&[3], [0, 0, 2]),
            (&[1, 3], [2; 3]),
            (&[1, 3], [2; 3]),
        ];
        for (ids, copies) in steps {
            assert_eq!(reassign(&client, "orders", &[ids, ids], true).await, [0, 0], "{ids:?}");
            let is_done = async || {
                let request = ListPartitionReassignmentsRequest::default().with_topics(None);
                let moving: ListPartitionReassignmentsResponse =
                    client.call(Api::ListPartitionReassignments, &request).await;
                // A leader that is not among the two is listed until it has transferred its leadership.
                (moving.topics.is_empty() && replicas(&client, "orders").await == [ids, ids]).then_some(())
            };
            three.wait("the reassignment is complete", is_done).await;
            assert_eq!(stored(&three, "orders").await, copies, "{ids:?}");
        }
    });
}
