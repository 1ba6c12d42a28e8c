//! Tests of rights that end while a request waits, or in the middle of a session.

use super::probe::{call, probe};
use super::requests::{GROUP, create_topic, describe_quorum, fetch, join, produce, set_config, share_fetch};
use crate::common::batch;
use crate::common::kafka::{KafkaClient, produce_of};
use crate::security::fixture::{ADMIN, Secured, Setup, on_node, run};
use flumen_io::IoBackend;
use flumen_io::local::join2;
use flumen_io::mem::Link;
use flumen_kafka::Api;
use flumen_kafka::messages::{FetchResponse, ShareFetchResponse};
use flumen_model::TopicId;
use flumen_model::node::limits::Limits;
use flumen_model::security::Operation::{Read, Write};
use flumen_model::security::ResourceType::{Group, Topic};
use std::time::Duration;

const WAIT_MS: i32 = 20_000;

/// Creates the topics `orders` and `other`, and a user that may read them in any group. Returns an admin's
/// connection and the user's.
async fn reader(nodes: &Secured) -> (KafkaClient, KafkaClient) {
    nodes.add_user("app").await;
    nodes.create_topic("orders", 1).await;
    nodes.create_topic("other", 1).await;
    nodes.allow("app", Read, Topic, "*").await;
    nodes.allow("app", Read, Group, "*").await;
    (nodes.kafka(1, ADMIN).await, nodes.kafka(1, "app").await)
}

/// Lets a request begin its wait, makes a change, and produces a record to `orders`.
async fn produce_after(nodes: &Secured, admin: &KafkaClient, change: impl Future<Output = ()>) {
    nodes.backend.sleep(Duration::from_millis(100)).await;
    change.await;
    assert_eq!(probe(12, produce("orders")).outcome(admin).await, [0; 0]);
}

/// The topic and error of each partition, and whether it has records.
fn summary(response: &FetchResponse) -> Vec<(&str, i16, bool)> {
    let summaries = response.responses.iter().map(|topic| {
        let part = &topic.partitions[0];
        (
            topic.topic.as_str(),
            part.error_code,
            part.records.as_ref().is_some_and(|records| !records.is_empty()),
        )
    });
    summaries.collect()
}

#[test]
fn a_waiting_fetch_gets_no_records_after_a_revocation() {
    on_node(1, |nodes| async move {
        let (admin, app) = reader(&nodes).await;
        let request = fetch(&["orders", "other"], 0).with_max_wait_ms(WAIT_MS);
        let revoke = produce_after(&nodes, &admin, nodes.deny("app", Read, Topic, "orders"));
        let (response, ()) = join2(call(&app, 12, &request), revoke).await;
        assert_eq!(summary(&response), [("orders", 29, false), ("other", 0, false)]);
        assert_eq!(response.responses[0].partitions[0].high_watermark, -1);
    });
}

#[test]
fn an_unrelated_change_does_not_disturb_a_waiting_fetch() {
    on_node(2, |nodes| async move {
        let (admin, app) = reader(&nodes).await;
        let request = fetch(&["orders"], 0).with_max_wait_ms(WAIT_MS);
        let change = produce_after(&nodes, &admin, nodes.deny("app", Read, Topic, "other"));
        let (response, ()) = join2(call(&app, 12, &request), change).await;
        assert_eq!(summary(&response), [("orders", 0, true)]);
    });
}

#[test]
fn a_waiting_fetch_of_a_deleted_user_ends_with_its_connection() {
    on_node(3, |nodes| async move {
        let (admin, app) = reader(&nodes).await;
        let request = fetch(&["orders"], 0).with_max_wait_ms(WAIT_MS);
        let delete = produce_after(&nodes, &admin, nodes.delete_user("app"));
        let (response, ()) = join2(app.try_call::<FetchResponse>(Api::Fetch, 12, &request), delete).await;
        assert_eq!(response, None);
    });
}

#[test]
fn a_fetch_session_is_checked_for_partitions_that_the_request_does_not_name() {
    on_node(4, |nodes| async move {
        let (admin, app) = reader(&nodes).await;
        let session = call(&app, 12, &fetch(&["orders"], 0).with_session_epoch(0)).await.session_id;
        let next = |epoch| fetch(&[], 0).with_session_id(session).with_session_epoch(epoch);
        produce_after(&nodes, &admin, nodes.revoke("app")).await;
        assert_eq!(summary(&call(&app, 12, &next(1)).await), [("orders", 29, false)]);
        nodes.allow("app", Read, Topic, "orders").await;
        assert_eq!(summary(&call(&app, 12, &next(2)).await), [("orders", 0, true)]);
    });
}

#[test]
fn a_waiting_share_fetch_releases_its_records_after_a_revocation() {
    for (resource_type, name, error) in [(Topic, "orders", 29), (Group, "workers", 30)] {
        on_node(5, move |nodes| async move {
            let (admin, app) = reader(&nodes).await;
            call(&admin, 1, &set_config(GROUP, "workers", "share.auto.offset.reset", "earliest")).await;
            let topic = TopicId(admin.topic("orders").await.topics[0].topic_id);
            let request = share_fetch("workers", topic).with_max_wait_ms(WAIT_MS);
            let revoke = produce_after(&nodes, &admin, nodes.deny("app", Read, resource_type, name));
            let (response, ()) = join2(call(&app, 1, &request), revoke).await;
            let part = |response: &ShareFetchResponse| {
                response.responses.first().map(|topic| topic.partitions[0].clone())
            };
            let denied = part(&response).unwrap_or_default();
            assert_eq!(response.error_code + denied.error_code, error);
            assert!(denied.acquired_records.is_empty() && denied.records.unwrap_or_default().is_empty());
            // Another member need not wait for the acquisition lock to expire.
            let other = request.with_member_id(Some("other".into())).with_max_wait_ms(1000);
            assert_eq!(part(&call(&admin, 1, &other).await).unwrap().acquired_records.len(), 1);
        });
    }
}

#[test]
fn a_join_that_waits_for_a_rebalance_is_refused_after_a_revocation() {
    on_node(6, |nodes| async move {
        let (admin, app) = reader(&nodes).await;
        // The first member never joins again, so the second waits for its timeout.
        assert_eq!(call(&admin, 3, &join("billing")).await.error_code, 0);
        let revoke = produce_after(&nodes, &admin, nodes.deny("app", Read, Group, "billing"));
        let (response, ()) = join2(call(&app, 3, &join("billing")), revoke).await;
        assert_eq!((response.error_code, response.members.len()), (30, 0));
    });
}

#[test]
fn a_denied_produce_without_acks_closes_the_connection_and_writes_nothing() {
    on_node(7, |nodes| async move {
        let (admin, app) = reader(&nodes).await;
        nodes.allow("app", Write, Topic, "other").await;
        app.send(crate::common::kafka::produce("other", 0, 0, 1, "allowed")).await;
        app.send(crate::common::kafka::produce("orders", 0, 0, 2, "denied")).await;
        assert_eq!(app.response().await, None);
        nodes.backend.sleep(Duration::from_millis(100)).await;
        let response = call(&admin, 12, &fetch(&["orders", "other"], 0)).await;
        assert_eq!(summary(&response), [("orders", 0, false), ("other", 0, true)]);
    });
}

/// Creates the topic `orders`, and returns a partition, its leader and its followers. None of them is the
/// controller.
async fn partition_apart_from_the_controller(nodes: &Secured) -> (i32, u32, Vec<u32>) {
    let admin = nodes.kafka(1, ADMIN).await;
    let mut create = create_topic("orders", 6);
    create.topics[0].replication_factor = 3;
    assert_eq!(probe(7, create).outcome(&admin).await, [0; 0]);
    nodes.backend.sleep(Duration::from_secs(2)).await;
    let controller = call(&admin, 2, &describe_quorum()).await.topics[0].partitions[0].leader_id;
    let partitions = admin.topic("orders").await.topics.remove(0).partitions;
    let partition = partitions.iter().find(|one| !one.replica_nodes.contains(&controller)).unwrap();
    let followers = partition.replica_nodes.iter().filter(|node| **node != partition.leader_id);
    (partition.partition_index, partition.leader_id.0 as u32, followers.map(|node| node.0 as u32).collect())
}

#[test]
fn a_produce_that_waits_for_memory_is_refused_after_a_revocation() {
    const BUDGET: usize = 256 * 1024;
    let limits = Limits { in_flight_bytes_per_shard_max: BUDGET, ..Limits::simulation() };
    run(8, Setup { nodes: 5, limits, ..Setup::default() }, |nodes| async move {
        nodes.add_user("app").await;
        nodes.allow("app", Write, Topic, "orders").await;
        let (partition, leader, followers) = partition_apart_from_the_controller(&nodes).await;
        let large = produce_of("orders", partition, -1, batch(&[&"x".repeat(BUDGET * 2 / 3)]));
        let app = nodes.kafka(leader, "app").await;
        // New connections go to the cores in turn. Without the followers, each of these holds its core's
        // budget.
        let admins = [nodes.kafka(leader, ADMIN).await, nodes.kafka(leader, ADMIN).await];
        for follower in followers {
            nodes.cluster.set_links(nodes.machine(leader), nodes.machine(follower), Link::CUT);
        }
        let others = join2(call(&admins[0], 12, &large), call(&admins[1], 12, &large));
        let waiting = async {
            nodes.backend.sleep(Duration::from_millis(30)).await;
            call(&app, 12, &large).await
        };
        let revoke = async {
            nodes.backend.sleep(Duration::from_millis(60)).await;
            nodes.revoke("app").await;
            nodes.cluster.heal_links();
        };
        let (response, _) = join2(waiting, join2(others, revoke)).await;
        let refused = &response.responses[0].partition_responses[0];
        assert_eq!((refused.index, refused.error_code), (partition, 29));
        let next = call(&admins[0], 12, &large).await.responses.remove(0).partition_responses.remove(0);
        assert_eq!((next.error_code, next.base_offset), (0, 2), "only the admin's records are written");
    });
}
