//! Tests of deleting committed offsets: by a negative commit, and with their group.

use crate::brokers::fixture::{SECOND, on_three, topic};
use crate::common::batch;
use crate::common::kafka::{KafkaClient, name, produce_of, text};
use flumen_io::IoBackend;
use flumen_kafka::Api;
use flumen_kafka::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use flumen_kafka::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use flumen_kafka::messages::offset_fetch_request::OffsetFetchRequestTopic;
use flumen_kafka::messages::*;

const GROUP_ID_NOT_FOUND: i16 = 69;

/// Joins the group "orders" as member "m", and returns the member epoch.
async fn join(client: &KafkaClient) -> i32 {
    let request = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(GroupId(text("orders")))
        .with_member_id(text("m"))
        .with_rebalance_timeout_ms(60_000)
        .with_subscribed_topic_names(Some(vec![name("orders")]))
        .with_topic_partitions(Some(Vec::new()));
    let joined: ConsumerGroupHeartbeatResponse = client.call(Api::ConsumerGroupHeartbeat, &request).await;
    assert_eq!(joined.error_code, 0);
    joined.member_epoch
}

async fn commit(client: &KafkaClient, epoch: Option<i32>, offsets: &[(i32, i64)]) -> Vec<i16> {
    let partitions = offsets.iter().map(|(number, offset)| {
        OffsetCommitRequestPartition::default().with_partition_index(*number).with_committed_offset(*offset)
    });
    let topic =
        OffsetCommitRequestTopic::default().with_name(name("orders")).with_partitions(partitions.collect());
    let request = OffsetCommitRequest::default()
        .with_group_id(GroupId(text("orders")))
        .with_member_id(text(epoch.map_or("", |_| "m")))
        .with_generation_id_or_member_epoch(epoch.unwrap_or(-1))
        .with_topics(vec![topic]);
    let response: OffsetCommitResponse = client.call(Api::OffsetCommit, &request).await;
    response.topics[0].partitions.iter().map(|partition| partition.error_code).collect()
}

async fn committed(client: &KafkaClient, partitions: &[i32]) -> Vec<i64> {
    let topic = OffsetFetchRequestTopic::default()
        .with_name(name("orders"))
        .with_partition_indexes(partitions.into());
    let request =
        OffsetFetchRequest::default().with_group_id(GroupId(text("orders"))).with_topics(Some(vec![topic]));
    let response: OffsetFetchResponse = client.call_version(Api::OffsetFetch, 7, &request).await;
    response.topics[0].partitions.iter().map(|partition| partition.committed_offset).collect()
}

#[test]
fn a_negative_commit_clears_the_offset_under_the_same_fencing_as_any_commit() {
    on_three(31, |three| async move {
        three.make(topic("orders", 2, 3, &[])).await;
        for id in 1..=3 {
            let client = three.client(id).await;
            assert_eq!(commit(&client, None, &[(0, -1)]).await, [0], "also of a new group");
            assert_eq!(commit(&client, None, &[(0, 5), (1, 5)]).await, [0, 0]);
            assert_eq!(commit(&client, None, &[(0, -1), (1, 6)]).await, [0, 0]);
            assert_eq!(committed(&client, &[0, 1]).await, [-1, 6]);
            assert_eq!(commit(&client, None, &[(0, -1), (0, 7), (1, 8), (1, -3)]).await, [0; 4]);
            assert_eq!(committed(&client, &[0, 1]).await, [7, -1], "the later entry counts");
        }
        let client = three.client(1).await;
        let epoch = join(&client).await;
        for fenced in [None, Some(epoch + 1)] {
            assert_ne!(commit(&client, fenced, &[(0, -1)]).await, [0]);
        }
        assert_eq!(committed(&client, &[0, 0]).await, [7, 7]);
        assert_eq!(commit(&client, Some(epoch), &[(0, -1)]).await, [0]);
        assert_eq!(committed(&client, &[0]).await, [-1]);
    });
}

#[test]
fn a_reset_to_earliest_is_stored_as_it_is_and_needs_no_partition_leader() {
    on_three(34, |three| async move {
        three.make(topic("orders", 3, 1, &[])).await;
        let coordinator = three.coordinator(1).await.1;
        three.kill(1 + coordinator % 3);
        let client = three.client(coordinator).await;
        assert_eq!(commit(&client, None, &[(0, 3), (1, 3)]).await, [0, 0]);
        assert_eq!(commit(&client, None, &[(0, -2), (1, -2), (2, -2)]).await, [0; 3]);
        assert_eq!(committed(&client, &[0, 1, 2]).await, [-2; 3]);
        assert_eq!(commit(&client, None, &[(0, 0)]).await, [0]);
        assert_eq!(committed(&client, &[0]).await, [0]);
    });
}

#[test]
fn a_node_that_has_missed_a_new_topic_never_reports_that_it_has_no_offset() {
    on_three(35, |three| async move {
        let controller = three.controller().await;
        let coordinator = three.coordinator(1).await.1;
        let late = (1..=3).find(|id| ![controller, coordinator].contains(id)).unwrap();
        let stale = three.client(late).await;
        three.isolate(late);
        assert_eq!(three.create(controller, topic("orders", 1, 1, &[])).await.0, 0);
        three.backend.sleep(SECOND / 2).await;
        assert_eq!(commit(&three.client(coordinator).await, None, &[(0, 7)]).await, [0]);
        three.heal();
        assert_eq!(committed(&stale, &[0]).await, [7]);
    });
}

#[test]
fn a_negative_commit_moves_the_consumer_of_a_queue_to_the_log_start_and_deletes_nothing() {
    on_three(32, |three| async move {
        three.make(topic("orders", 1, 3, &[("queue", "true")])).await;
        let leader = three.leader("orders").await;
        let at_leader = three.client(leader).await;
        let request = produce_of("orders", 0, -1, batch(&["a", "b", "c"]));
        at_leader.call_version::<ProduceResponse>(Api::Produce, 12, &request).await;
        let before = DeleteRecordsPartition::default().with_offset(2);
        let before = DeleteRecordsTopic::default().with_name(name("orders")).with_partitions(vec![before]);
        let request = DeleteRecordsRequest::default().with_topics(vec![before]);
        at_leader.call::<DeleteRecordsResponse>(Api::DeleteRecords, &request).await;

        let client = three.client(1 + leader % 3).await;
        let epoch = join(&client).await;
        for offset in [-1, -2] {
            assert_eq!(commit(&client, Some(epoch), &[(0, offset)]).await, [0]);
            assert_eq!(committed(&client, &[0]).await, [2]);
        }
    });
}

#[test]
fn a_long_list_of_groups_deletes_the_one_that_exists() {
    on_three(33, |three| async move {
        three.make(topic("orders", 1, 3, &[])).await;
        let client = three.client(1).await;
        assert_eq!(commit(&client, None, &[(0, 5)]).await, [0]);
        let mut groups: Vec<_> = (0..400).map(|number| GroupId(text(&number.to_string()))).collect();
        for place in [200, 201, 399] {
            groups[place] = GroupId(text("orders"));
        }
        let request = DeleteGroupsRequest::default().with_groups_names(groups);
        let response: DeleteGroupsResponse = client.call(Api::DeleteGroups, &request).await;
        let errors: Vec<_> = response.results.iter().map(|result| result.error_code).collect();
        assert_eq!(
            errors,
            Vec::from_iter((0..400).map(|place| if place == 200 { 0 } else { GROUP_ID_NOT_FOUND }))
        );
        assert_eq!(committed(&client, &[0]).await, [-1]);
    });
}
