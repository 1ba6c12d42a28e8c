//! Tests of share sessions: their epochs, their partitions, and how they end.

use crate::common::NativeClient;
use crate::share_groups::fixture::*;
use flumen_kafka::messages::share_fetch_request::ForgottenTopic;
use flumen_kafka::{Api, Header, client, codes};
use flumen_wire::DeleteTopicRequest;

#[test]
fn an_out_of_order_or_invalid_request_is_rejected_and_acknowledges_nothing() {
    on_a_node(|fixture| async move {
        fixture.create(1, &QUEUE).await;
        fixture.produce(0, 3).await;
        let mut member = fixture.member(TOPIC).await;
        assert_eq!(
            member.acknowledge(0, 0, &[ACCEPT]).await,
            codes::INVALID_REQUEST,
            "a new session has nothing"
        );
        assert_eq!(member.acknowledge(0, 0, &[ACCEPT]).await, codes::SHARE_SESSION_NOT_FOUND);
        member.epoch = 0;
        member.acquire(9, 0).await;
        member.epoch = 5;
        assert_eq!(member.acknowledge(0, 0, &[ACCEPT]).await, codes::INVALID_SHARE_SESSION_EPOCH);
        member.epoch = 1;
        for (first, last, types) in [
            (2, 1, &[ACCEPT][..]),
            (-1, 0, &[ACCEPT]),
            (0, 2, &[]),
            (0, 2, &[ACCEPT; 2]),
            (0, 1, &[ACCEPT, 9]),
        ] {
            assert_eq!(
                member.acknowledge(first, last, types).await,
                codes::INVALID_REQUEST,
                "{first} {last} {types:?}"
            );
        }
        assert_eq!(
            (member.acknowledge(0, i64::MAX, &[ACCEPT]).await, fixture.log_start().await),
            (INVALID_RECORD_STATE, 0)
        );
    });
}

#[test]
fn closing_a_session_applies_its_acknowledgements_and_releases_the_rest_like_a_disconnect() {
    on_a_node(|fixture| async move {
        fixture.create(1, &QUEUE).await;
        fixture.produce(0, 2).await;
        // Connections begin on different cores, and move to that of the partition.
        let (mut one, mut other) = (fixture.member(TOPIC).await, fixture.member(TOPIC).await);
        for _ in 0..5 {
            one.acquire(9, 0).await;
            other.acquire(9, 0).await;
        }
        one.epoch = -1;
        assert_eq!(one.acknowledge(0, 0, &[ACCEPT]).await, 0);
        assert_eq!(other.acquire(9, 0).await, [(0, 1, 1, 2)]);
        drop(other);
        assert_eq!(one.acquire(9, 100).await, [(0, 1, 1, 3)]);
    });
}

#[test]
fn a_forgotten_partition_delivers_no_more_and_its_acquired_records_can_be_acknowledged() {
    on_a_node(|fixture| async move {
        fixture.create(1, &QUEUE).await;
        fixture.produce(0, 1).await;
        let mut member = fixture.member(TOPIC).await;
        member.acquire(9, 0).await;
        let gone = ForgottenTopic::default().with_topic_id(member.topic.0).with_partitions(vec![0]);
        let forget = member.next().with_forgotten_topics_data(vec![gone]);
        member.call(forget).await;
        fixture.produce(0, 1).await;
        assert_eq!((member.acquire(9, 100).await, member.acknowledge(0, 0, &[ACCEPT]).await), (vec![], 0));
    });
}

#[test]
fn a_member_of_a_deleted_queue_acknowledges_nothing_in_its_successor_and_is_assigned_to_it() {
    on_a_node(|fixture| async move {
        fixture.create(1, &QUEUE).await;
        fixture.produce(0, 1).await;
        let mut member = fixture.member(TOPIC).await;
        let epoch = member.heartbeat(0).await.member_epoch;
        member.acquire(9, 0).await;
        NativeClient::connect(&fixture.backend, 0)
            .await
            .call(&DeleteTopicRequest { name: TOPIC.to_owned() })
            .await
            .unwrap();
        fixture.create(1, &QUEUE).await;
        fixture.produce(0, 1).await;
        assert_eq!(member.acknowledge(0, 0, &[ACCEPT]).await, codes::UNKNOWN_TOPIC_ID);
        member.topic.0 = member.heartbeat(epoch).await.assignment.unwrap().topic_partitions[0].topic_id;
        member.epoch = 0;
        assert_eq!(member.acquire(9, 0).await, [(0, 0, 0, 1)]);
    });
}

#[test]
fn a_member_of_an_ordered_queue_starts_with_one_job_and_only_a_clean_close_releases_it_at_once() {
    on_a_node(|fixture| async move {
        fixture.create(1, &[("queue", "true"), ("queue.order", "key")]).await;
        fixture.produce(0, 20).await;
        let mut closing = fixture.member(TOPIC).await;
        assert_eq!(closing.acquire(500, 100).await, [(0, 0, 0, 1)]);
        assert_eq!(closing.acknowledge(0, 0, &[ACCEPT]).await, 0);
        assert_eq!(closing.acquire(2, 0).await, [(0, 1, 2, 1)], "it gets no more than it requests");
        closing.epoch = -1;
        assert_eq!(closing.acknowledge(1, 1, &[ACCEPT]).await, 0);
        let mut broken = fixture.member(TOPIC).await;
        assert_eq!(broken.acquire(9, 0).await, [(0, 2, 2, 2)]);
        drop(broken);
        fixture.sleep_ms(1000).await;
        assert_eq!(fixture.member(TOPIC).await.acquire(9, 0).await, [(0, 3, 3, 1)]);
    });
}

/// Six members whose process is killed while their fetches wait. A job arrives afterwards.
async fn produce_for_dead_members(fixture: &Fixture) {
    let mut members = Vec::new();
    for _ in 0..6 {
        members.push(fixture.member(TOPIC).await);
    }
    for member in &mut members {
        assert_eq!(member.acquire(9, 0).await, []);
        let header = Header { api: Api::ShareFetch, version: 1, correlation: 1 };
        let request = member.next().with_max_records(9).with_max_wait_ms(60_000);
        member.client.send(client::request(header, "test", &request)).await;
    }
    fixture.sleep_ms(100).await;
    drop(members);
    fixture.sleep_ms(100).await;
    fixture.produce(0, 1).await;
    for _ in 0..40 {
        fixture.sleep_ms(1000).await;
        fixture.admin.topic(TOPIC).await;
    }
}

#[test]
fn the_waiting_fetches_of_dead_members_use_up_no_delivery() {
    for partitions in [1, 4] {
        on_a_node(move |fixture| async move {
            fixture.create(partitions, &QUEUE).await;
            produce_for_dead_members(&fixture).await;
            assert_eq!(fixture.member(TOPIC).await.acquire(9, 100).await, [(0, 0, 0, 1)]);
        });
    }
}

#[test]
fn the_waiting_fetches_of_dead_members_use_up_one_delivery_in_an_ordered_queue() {
    for lock_ms in ["1000", "30000"] {
        on_a_node(move |fixture| async move {
            fixture
                .create(1, &[QUEUE[0], QUEUE[1], ("queue.order", "key"), ("queue.lock.ms", lock_ms)])
                .await;
            produce_for_dead_members(&fixture).await;
            assert_eq!(fixture.member(TOPIC).await.acquire(9, 100).await, [(0, 0, 0, 2)]);
        });
    }
}
