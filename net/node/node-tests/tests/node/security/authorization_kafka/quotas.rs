//! Tests of throttling, in simulated time. The clients ignore throttle times, so only the node slows them
//! down.

use super::probe::{Exchange, call};
use super::requests::{GROUP, TOPIC, fetch, set_config, share_fetch};
use crate::common::batch;
use crate::common::kafka::{KafkaClient, produce_of};
use crate::security::fixture::{ADMIN, Secured, Setup, on_node, run};
use flumen_io::IoBackend;
use flumen_io::local::join2;
use flumen_kafka::messages::{FetchResponse, ProduceResponse};
use flumen_kafka::{Api, Header, client};
use flumen_model::TopicId;
use flumen_model::node::limits::Limits;
use flumen_model::security::Operation::All;
use flumen_model::security::ResourceType::{Group, Topic};
use flumen_model::security::{QuotaEntity, QuotaKind, QuotaName};
use std::rc::Rc;
use std::time::Duration;

const RATE: usize = 20_000;
const VALUE_BYTES: usize = 2000;
const SECONDS: u64 = 30;
/// One connection for each partition. The partitions are on both cores, and the connections follow them.
const PARTITIONS: i32 = 4;

fn of_app() -> QuotaEntity {
    QuotaEntity { user: Some(QuotaName::Named("app".to_owned())), client_id: None }
}

async fn limit_app(nodes: &Secured, kind: QuotaKind) {
    nodes.add_user("app").await;
    nodes.allow("app", All, Topic, "*").await;
    nodes.create_topic("orders", PARTITIONS as u32).await;
    // The records of these tests have old timestamps.
    call(&nodes.kafka(1, ADMIN).await, 1, &set_config(TOPIC, "orders", "retention.ms", "-1")).await;
    nodes.set_quota(of_app(), kind, Some(RATE as u64)).await;
}

/// Produces one record, and returns the throttle time.
async fn produce(client: &KafkaClient, partition: i32, bytes: usize) -> i32 {
    let response = call(client, 12, &produce_of("orders", partition, -1, batch(&[&"x".repeat(bytes)]))).await;
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    response.throttle_time_ms
}

fn record_bytes(response: &FetchResponse) -> usize {
    let parts = response.responses.iter().flat_map(|topic| &topic.partitions);
    assert!(parts.clone().all(|part| part.error_code == 0), "{response:?}");
    parts.map(|part| part.records.as_ref().map_or(0, |records| records.len())).sum()
}

/// Repeats a transfer on one connection for each partition, and checks the total rate and each one's part of
/// it.
async fn assert_rate(
    nodes: &Rc<Secured>,
    transfer: impl AsyncFn(&KafkaClient, i32) -> usize + Copy + 'static,
) {
    let until = nodes.backend.now().plus(Duration::from_secs(SECONDS));
    let connection = |partition| {
        let backend = &nodes.backend;
        let nodes = nodes.clone();
        backend.spawn(async move {
            let client = nodes.kafka(1, "app").await;
            let mut bytes = 0;
            while nodes.backend.now() < until {
                bytes += transfer(&client, partition).await;
                // The others are slower than the first.
                nodes.backend.sleep(Duration::from_millis(10 * partition as u64)).await;
            }
            bytes
        })
    };
    let mut each = Vec::new();
    for connection in (0..PARTITIONS).map(connection).collect::<Vec<_>>() {
        each.push(connection.await);
    }
    let expected = RATE * SECONDS as usize;
    assert!(each.iter().sum::<usize>().abs_diff(expected) <= expected / 10, "{each:?} for {expected}");
    assert!(each.iter().all(|bytes| *bytes > expected / 8), "a connection starves: {each:?}");
}

/// Checks that the admin's requests stay fast while the user is throttled.
async fn assert_unaffected(nodes: &Secured) {
    let admin = nodes.kafka(1, ADMIN).await;
    for round in 0..SECONDS as i32 {
        let since = nodes.backend.now();
        assert_eq!(produce(&admin, round % PARTITIONS, 10).await, 0);
        assert_eq!(call(&admin, 12, &fetch(&["orders"], round % PARTITIONS)).await.throttle_time_ms, 0);
        assert!(nodes.backend.now().since(since) < Duration::from_millis(100));
        nodes.backend.sleep(Duration::from_millis(900)).await;
    }
}

#[test]
fn producers_on_all_cores_share_a_quota_and_others_are_unaffected() {
    on_node(1, |nodes| async move {
        limit_app(&nodes, QuotaKind::Produce).await;
        let transfer = async |client: &KafkaClient, partition| {
            produce(client, partition, VALUE_BYTES).await;
            VALUE_BYTES
        };
        join2(assert_rate(&nodes, transfer), assert_unaffected(&nodes)).await;
    });
}

/// Each fetch asks for more than a second's quota, which must neither block it nor spoil the rate.
#[test]
fn consumers_on_all_cores_share_a_quota_and_others_are_unaffected() {
    on_node(2, |nodes| async move {
        limit_app(&nodes, QuotaKind::Fetch).await;
        let admin = nodes.kafka(1, ADMIN).await;
        for round in 0..30 * PARTITIONS {
            produce(&admin, round % PARTITIONS, VALUE_BYTES).await;
        }
        let transfer = async |client: &KafkaClient, partition| {
            record_bytes(&call(client, 12, &fetch(&["orders"], partition)).await)
        };
        join2(assert_rate(&nodes, transfer), assert_unaffected(&nodes)).await;
    });
}

#[test]
fn the_response_is_immediate_and_the_pause_is_neither_idleness_nor_holds_memory() {
    let limits =
        Limits { idle_ms_max: 2000, in_flight_bytes_per_shard_max: 256 * 1024, ..Limits::simulation() };
    run(3, Setup { limits, ..Setup::default() }, |nodes| async move {
        limit_app(&nodes, QuotaKind::Produce).await;
        let app = nodes.kafka(1, "app").await;
        let since = nodes.backend.now();
        let elapsed_ms = || nodes.backend.now().since(since).as_millis() as i32;
        let throttle_ms = produce(&app, 0, 10 * RATE).await;
        assert!(
            (9000..9100).contains(&throttle_ms) && elapsed_ms() < 500,
            "{throttle_ms} after {}",
            elapsed_ms()
        );
        let others = async {
            // New connections go to the cores in turn, and two of these requests exceed a core's budget.
            for partition in 0..2 {
                produce(&nodes.kafka(1, ADMIN).await, partition, 10 * RATE).await;
            }
            assert!(elapsed_ms() < 2000);
        };
        join2(produce(&app, 0, 10 * RATE), others).await;
        assert!(elapsed_ms() >= throttle_ms);
    });
}

#[test]
fn removing_a_quota_ends_a_long_pause() {
    on_node(4, |nodes| async move {
        limit_app(&nodes, QuotaKind::Produce).await;
        nodes.set_quota(of_app(), QuotaKind::Produce, Some(1)).await;
        let app = nodes.kafka(1, "app").await;
        let since = nodes.backend.now();
        assert_eq!(produce(&app, 0, VALUE_BYTES).await, 300_000, "the longest pause");
        nodes.set_quota(of_app(), QuotaKind::Produce, None).await;
        assert_eq!(produce(&app, 0, VALUE_BYTES).await, 0);
        assert!(nodes.backend.now().since(since) < Duration::from_secs(2));
    });
}

#[test]
fn a_fetch_over_the_quota_is_empty_and_keeps_its_session() {
    on_node(5, |nodes| async move {
        limit_app(&nodes, QuotaKind::Fetch).await;
        let greedy = nodes.kafka(1, "app").await;
        let incremental = nodes.kafka(1, "app").await;
        let new = nodes.kafka(1, "app").await;
        let full = fetch(&["orders"], 0).with_session_epoch(0);
        let session = call(&incremental, 12, &full).await.session_id;
        produce(&greedy, 0, 3 * RATE).await;
        // A batch that is larger than the quota is still delivered.
        let response = call(&greedy, 12, &full).await;
        assert!(record_bytes(&response) > 3 * RATE && response.throttle_time_ms >= 2000);
        let next = |epoch| fetch(&[], 0).with_session_id(session).with_session_epoch(epoch);
        for (client, request, session) in [(&new, full, 0), (&incremental, next(1), session)] {
            let response = call(client, 12, &request).await;
            assert_eq!((response.error_code, response.session_id, response.responses.len()), (0, session, 0));
            assert!(response.throttle_time_ms > 1000);
        }
        assert!(record_bytes(&call(&incremental, 12, &next(2)).await) > 3 * RATE);
    });
}

#[test]
fn share_fetches_count_towards_the_fetch_quota() {
    on_node(6, |nodes| async move {
        limit_app(&nodes, QuotaKind::Fetch).await;
        nodes.allow("app", All, Group, "workers").await;
        let (first, second) = (nodes.kafka(1, "app").await, nodes.kafka(1, "app").await);
        call(&first, 1, &set_config(GROUP, "workers", "share.auto.offset.reset", "earliest")).await;
        produce(&first, 0, 3 * RATE).await;
        produce(&first, 0, 3 * RATE).await;
        let request = share_fetch("workers", TopicId(first.topic("orders").await.topics[0].topic_id))
            .with_max_wait_ms(500);
        for (client, acquired) in [(&first, 1), (&second, 0)] {
            let response = call(client, 1, &request).await;
            assert_eq!(response.responses[0].partitions[0].acquired_records.len(), acquired);
            assert!((1000..2100).contains(&response.throttle_time_ms), "{}", response.throttle_time_ms);
        }
    });
}

#[test]
fn the_default_client_quota_covers_a_null_client_id_and_follows_a_changed_one() {
    on_node(7, |nodes| async move {
        const UNLIMITED: &str = "etl/1 <ü>%20*";
        nodes.create_topic("orders", 1).await;
        for (name, rate) in [(QuotaName::Default, RATE), (QuotaName::Named(UNLIMITED.to_owned()), 1 << 30)] {
            let entity = QuotaEntity { user: None, client_id: Some(name) };
            nodes.set_quota(entity, QuotaKind::Produce, Some(rate as u64)).await;
        }
        let connection = nodes.kafka(1, ADMIN).await;
        let header = Header { api: Api::Produce, version: 12, correlation: 1 };
        let request = produce_of("orders", 0, -1, batch(&[&"x".repeat(2 * RATE)]));
        for client_id in [None, Some(UNLIMITED), Some(""), Some(UNLIMITED), Some("other")] {
            let mut frame = client::request(header, client_id.unwrap_or_default(), &request);
            if client_id.is_none() {
                // The length of the client id.
                frame[12..14].copy_from_slice(&(-1_i16).to_be_bytes());
            }
            let response: ProduceResponse =
                client::read_response(header, connection.exchange(frame).await).unwrap();
            assert_eq!(response.throttle_time_ms >= 1000, client_id != Some(UNLIMITED), "{client_id:?}");
        }
    });
}

/// Neither a client from before KIP-219 nor one without acks waits for a throttle time.
#[test]
fn an_old_producer_without_acks_is_throttled_and_loses_nothing_if_it_closes_during_a_pause() {
    on_node(8, |nodes| async move {
        limit_app(&nodes, QuotaKind::Produce).await;
        let admin = nodes.kafka(1, ADMIN).await;
        let app = nodes.kafka(1, "app").await;
        let header = Header { api: Api::Produce, version: 3, correlation: 1 };
        let request = produce_of("orders", 0, 0, batch(&[&"x".repeat(RATE / 2)]));
        app.send(client::request(header, "test", &request).repeat(10)).await;
        drop(app);
        for (seconds, expected) in [(1, 3..=6), (5, 10..=10)] {
            nodes.backend.sleep(Duration::from_secs(seconds)).await;
            let response = call(&admin, 12, &fetch(&["orders"], 0)).await;
            let written = response.responses[0].partitions[0].high_watermark;
            assert!(expected.contains(&written), "{written} records");
        }
    });
}
