//! Tests of what a client may do before it has logged in.

use super::*;
use crate::common::kafka::produce;
use crate::common::{batch, raw};
use flumen_kafka::messages::{ApiVersionsRequest, ApiVersionsResponse};
use flumen_model::security::{Operation, ResourceType};
use flumen_wire::encode_request;
use flumen_wire::node::AuthenticateRequest;
use flumen_wire::{Acks, FrameKind, ProduceRequest};

async fn gets_versions(client: &KafkaClient) -> bool {
    client
        .try_call::<ApiVersionsResponse>(Api::ApiVersions, 3, &ApiVersionsRequest::default())
        .await
        .is_some()
}

#[test]
fn no_request_is_served_before_the_login_is_complete() {
    run(1, with_default_deadline(), |s| async move {
        let partition = s.create_topic("orders", 1).await[0];
        s.allow("*", Operation::All, ResourceType::Topic, "orders").await;
        let reader = s.kafka_anonymous(1).await;
        let writer = s.kafka_anonymous(1).await;
        assert!(gets_versions(&reader).await && !is_served(&reader).await);
        handshake(&writer, 1, "PLAIN").await;
        writer.send(produce("orders", 0, 0, 1, "early")).await;
        assert!(is_closed(&s, &writer).await);
        for shard in 0..2 {
            let native = s.native_anonymous(1, shard).await;
            let request = ProduceRequest { group: partition, acks: Acks::None, batch: batch(&["early"]) };
            native.send(raw::request(1, &request)).await;
            assert!(closing_error(&s, &native).await.message.contains("requires a login"));
        }
        let admin = s.kafka(1, ADMIN).await;
        admin.send(produce("orders", 0, -1, 7, "first")).await;
        let header = flumen_kafka::Header { api: Api::Produce, version: 12, correlation: 7 };
        let response: flumen_kafka::messages::ProduceResponse =
            flumen_kafka::client::read_response(header, admin.response().await.unwrap()).unwrap();
        assert_eq!(response.responses[0].partition_responses[0].base_offset, 0);
    });
}

#[test]
fn a_native_request_may_be_sent_directly_behind_the_login() {
    on_node(2, |s| async move {
        s.kafka(1, ADMIN).await;
        let native = s.native_anonymous(1, 0).await;
        let mut frames = bytes::BytesMut::new();
        let token = ClientExchange::start(&plain(ADMIN), [0; 24]).1.into();
        encode_request(1, &AuthenticateRequest { mechanism: "PLAIN".to_owned(), token }, &mut frames)
            .unwrap();
        frames.extend(raw::request(2, &PingRequest {}));
        native.send(frames.freeze()).await;
        let (login, _) = native.reply().await.unwrap();
        let (ping, body) = native.reply().await.unwrap();
        assert!((login, ping) == (1, 2) && decode_reply::<PingRequest>(&body).is_ok());
    });
}

#[test]
fn a_large_frame_is_refused_by_its_length_and_so_is_an_endless_series_of_small_ones() {
    run(3, with_default_deadline(), |s| async move {
        let start_of_produce = [&70_000_u32.to_be_bytes()[..], &[0; 2]].concat();
        let large = s.kafka_anonymous(1).await;
        let bare = s.kafka_anonymous(1).await;
        let known = s.kafka(1, ADMIN).await;
        handshake(&bare, 0, "PLAIN").await;
        for (client, is_refused) in [(large, true), (bare, true), (known, false)] {
            client.send(start_of_produce.clone()).await;
            assert_eq!(is_closed(&s, &client).await, is_refused);
        }
        let native = s.native_anonymous(1, 0).await;
        native.send(raw::header(70_000, FrameKind::Produce.number(), 1, 0, 0).into()).await;
        assert!(closing_error(&s, &native).await.message.contains("64 KiB"));
        let chatty = s.kafka_anonymous(1).await;
        for count in 1..=17 {
            assert_eq!(gets_versions(&chatty).await, count <= 16);
        }
    });
}

#[test]
fn a_connection_without_a_login_is_closed_at_the_deadline() {
    on_node(4, |s| async move {
        let known = s.kafka(1, ADMIN).await;
        let silent = s.kafka_anonymous(1).await;
        let halfway = s.kafka_anonymous(1).await;
        let native = s.native_anonymous(1, 1).await;
        handshake(&halfway, 1, "PLAIN").await;
        let error = closing_error(&s, &native).await;
        assert!(error.code == Code::Timeout && error.message.contains("requires a login"), "{error}");
        assert!(is_closed(&s, &silent).await && is_closed(&s, &halfway).await && is_served(&known).await);
    });
}

#[test]
fn idle_connections_take_at_most_half_the_limit_and_the_oldest_make_way() {
    run(5, with_default_deadline(), |s| async move {
        let known = s.kafka(1, ADMIN).await;
        let half = Limits::simulation().connections_max / 2;
        let mut idle = Vec::new();
        let is_full = loop {
            let client = s.kafka_anonymous(1).await;
            if !gets_versions(&client).await || idle.len() == 2 * half - 4 {
                break idle.len() < 2 * half - 4;
            }
            idle.push(client);
        };
        assert!(is_full && idle.len() >= half, "{} were accepted", idle.len());
        assert!(is_closed(&s, &idle[0]).await);
        s.backend.sleep(Duration::from_millis(100)).await;
        s.kafka(1, ADMIN).await;
        idle.last().unwrap().login(&plain(ADMIN)).await.unwrap();
        assert!(is_served(&known).await);
    });
}
