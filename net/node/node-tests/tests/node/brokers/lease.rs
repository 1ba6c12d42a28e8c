//! Tests that a deposed leader that gets little CPU serves nothing after its successor has acknowledged a
//! write.

use crate::brokers::fixture::{Three, on_three, others, topic};
use crate::brokers::offsets::{LATEST, append, list_offsets};
use crate::common::batch;
use crate::common::kafka::{KafkaClient, name, text};
use flumen_io::IoBackend;
use flumen_kafka::messages::*;
use flumen_kafka::{Api, codes};
use std::rc::Rc;
use std::time::Duration;

/// Cuts a node off, and lets it run for 10 ms of every 210 from now on.
fn isolate_and_starve(three: &Rc<Three>, id: i32) {
    three.isolate(id);
    let starved = three.clone();
    drop(three.backend.spawn(async move {
        loop {
            starved.pause(&[id], Duration::from_millis(200)).await;
            starved.backend.sleep(Duration::from_millis(10)).await;
        }
    }));
}

async fn fetch_error(client: &KafkaClient, offset: i64) -> i16 {
    let part = fetch_request::FetchPartition::default().with_fetch_offset(offset);
    let topic = fetch_request::FetchTopic::default().with_topic(name("orders")).with_partitions(vec![part]);
    let response: FetchResponse =
        client.call_version(Api::Fetch, 12, &FetchRequest::default().with_topics(vec![topic])).await;
    response.responses[0].partitions[0].error_code
}

#[test]
fn a_starved_partition_leader_gives_no_stale_log_end() {
    on_three(16, |three| async move {
        three.make(topic("orders", 1, 3, &[])).await;
        let old = three.leader("orders").await;
        let stale = three.client(old).await;
        assert_eq!(append(&stale, "orders", batch(&["first"])).await, 0);
        isolate_and_starve(&three, old);
        let acks = async |id| append(&three.client(id).await, "orders", batch(&["second"])).await == 0;
        let [a, b] = others(old);
        three.wait("a successor acknowledges", async || (acks(a).await || acks(b).await).then_some(())).await;
        assert_eq!(list_offsets(&stale, "orders", &[LATEST]).await[0].0, codes::NOT_LEADER_OR_FOLLOWER);
        assert_eq!(fetch_error(&stale, 2).await, codes::NOT_LEADER_OR_FOLLOWER);
    });
}

#[test]
#[ignore = "slow"]
fn an_idle_leader_loses_its_lease_in_a_pause_within_a_tick() {
    for readings in 0..60 {
        on_three(16, move |three| async move {
            three.make(topic("orders", 1, 3, &[])).await;
            three.backend.sleep(Duration::from_secs(2)).await;
            let old = three.leader("orders").await;
            let stale = three.client(old).await;
            assert_eq!(list_offsets(&stale, "orders", &[LATEST]).await[0].0, 0);
            three.isolate(old);
            three.pause_after_readings(old, readings, Duration::from_secs(5)).await;
            let error = list_offsets(&stale, "orders", &[LATEST]).await[0].0;
            assert_eq!(error, codes::NOT_LEADER_OR_FOLLOWER, "after {readings} readings");
        });
    }
}

#[test]
fn a_starved_controller_does_not_deny_a_topic_that_its_successor_created() {
    on_three(17, |three| async move {
        let old = three.controller().await;
        let stale = three.client(old).await;
        isolate_and_starve(&three, old);
        let next = others(old)[0];
        three.backend.sleep(Duration::from_secs(2)).await;
        assert_eq!(three.create(next, topic("new", 1, 1, &[])).await.0, 0);
        let request = DeleteTopicsRequest::default().with_topic_names(vec![name("new")]);
        let response: DeleteTopicsResponse = stale.call_version(Api::DeleteTopics, 5, &request).await;
        assert_eq!(response.responses[0].error_code, 41, "NOT_CONTROLLER");
    });
}

#[test]
fn a_starved_coordinator_does_not_list_groups_without_those_of_its_successor() {
    on_three(18, |three| async move {
        three.make(topic("orders", 1, 3, &[])).await;
        let (_, old) = three.coordinator(1).await;
        let stale = three.client(old).await;
        isolate_and_starve(&three, old);
        three.backend.sleep(Duration::from_secs(2)).await;
        let part = offset_commit_request::OffsetCommitRequestPartition::default();
        let topic = offset_commit_request::OffsetCommitRequestTopic::default().with_name(name("orders"));
        let commit = OffsetCommitRequest::default()
            .with_group_id(GroupId(text("billing")))
            .with_topics(vec![topic.with_partitions(vec![part])]);
        let next = three.client(others(old)[0]).await;
        let committed: OffsetCommitResponse = next.call_version(Api::OffsetCommit, 8, &commit).await;
        assert_eq!(committed.topics[0].partitions[0].error_code, 0);
        let listed: ListGroupsResponse = stale.call(Api::ListGroups, &ListGroupsRequest::default()).await;
        assert_ne!(listed.error_code, 0, "{:?}", listed.groups);
    });
}
