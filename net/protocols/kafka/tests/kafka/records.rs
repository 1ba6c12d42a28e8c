//! Tests of the hand-written Produce and Fetch codecs against the `kafka-protocol` crate.

use crate::{body, headers};
use bytes::{Buf, Bytes, BytesMut};
use flumen_kafka::examples::{fetch, produce};
use flumen_kafka::fetch::{FetchPartitionResult, FetchReply, FetchRequest};
use flumen_kafka::messages::{FetchResponse, ProduceResponse};
use flumen_kafka::produce::{ProducePartitionResult, ProduceRequest, encode_reply};
use flumen_kafka::{Api, CurrentLeader, Endpoint, Header, TopicRef};
use flumen_model::TopicId;
use flumen_model::node::transactions::AbortedTransaction;
use flumen_model::{Offset, ProducerId};
use kafka_protocol::protocol::Decodable;
use uuid::Uuid;

const LEADER: CurrentLeader = CurrentLeader { broker: 2, epoch: 9 };
const ENDPOINT: Endpoint<'_> = Endpoint { broker: 2, host: "b.example.net", port: 19_092, rack: Some("r2") };

fn named(version: i16) -> TopicRef {
    match version < 13 {
        true => TopicRef::Name("orders".to_owned()),
        false => TopicRef::Id(TopicId(Uuid::from_u128(0x1234))),
    }
}

/// Checks and removes the response header.
fn without_header(header: Header, mut response: Bytes) -> Bytes {
    assert_eq!(response.get_i32(), header.correlation);
    if header.api.is_flexible(header.version) {
        assert_eq!(response.get_u8(), 0, "no tagged fields");
    }
    response
}

#[test]
fn a_produce_request_is_split_into_batches_without_a_copy() {
    for header in headers(Api::Produce) {
        let bytes = BytesMut::from(&body(&produce(header.version), header.version)[..]);
        let memory = bytes.as_ptr_range();
        let request = ProduceRequest::read(header, bytes).unwrap();
        assert_eq!(request.acks, -1);
        let batches: Vec<_> = request
            .topics
            .iter()
            .flat_map(|topic| topic.partitions.iter().map(move |part| (&topic.topic, part)))
            .map(|(topic, part)| {
                assert_eq!(*topic, named(header.version));
                assert!(part.records.is_empty() || memory.contains(&part.records.as_ptr()), "{header:?}");
                (part.number, &part.records[..])
            })
            .collect();
        assert_eq!(batches, [(3, &b"first batch"[..]), (1, b""), (2, b"third")], "{header:?}");
    }
}

#[test]
fn a_produce_response_decodes_in_every_version() {
    for header in headers(Api::Produce) {
        let version = header.version;
        let part = ProducePartitionResult {
            number: 3,
            error: 10,
            base_offset: 77,
            append_time_ms: 1_700_000_000_000,
            log_start: 5,
            message: Some("too large".to_owned()),
            keyless_records: vec![0, 300],
            leader: None,
        };
        let moved = ProducePartitionResult { leader: Some(LEADER), ..part.clone() };
        let response = encode_reply(
            header,
            &[(named(version), vec![moved, part])],
            &[ENDPOINT],
            250,
            &mut BytesMut::new(),
        );
        let mut response = without_header(header, response);
        let read = ProduceResponse::decode(&mut response, version).unwrap();
        assert!(response.is_empty(), "{version}");
        assert_eq!(read.throttle_time_ms, 250);
        let part = &read.responses[0].partition_responses[1];
        assert_eq!((part.index, part.error_code, part.base_offset), (3, 10, 77));
        assert_eq!(part.log_append_time_ms, 1_700_000_000_000);
        assert_eq!(part.log_start_offset, if version >= 5 { 5 } else { -1 });
        assert_eq!(part.error_message.is_some(), version >= 8);
        let indexes: Vec<_> = part.record_errors.iter().map(|error| error.batch_index).collect();
        assert_eq!(indexes, if version >= 8 { vec![0, 300] } else { vec![] }, "{version}");
        let leaders = read.responses[0].partition_responses.iter().map(|part| &part.current_leader);
        let leaders: Vec<_> = leaders.map(|leader| (leader.leader_id.0, leader.leader_epoch)).collect();
        assert_eq!(leaders, [if version >= 10 { (2, 9) } else { (-1, -1) }, (-1, -1)], "{version}");
        let endpoints = read
            .node_endpoints
            .iter()
            .map(|node| (node.node_id.0, node.host.as_str(), node.port, node.rack.as_deref()));
        let endpoints: Vec<_> = endpoints.collect();
        assert_eq!(
            endpoints,
            [(2, "b.example.net", 19_092, Some("r2"))][..usize::from(version >= 10)],
            "{version}"
        );
    }
}

#[test]
fn a_fetch_request_decodes_in_every_version() {
    for header in headers(Api::Fetch) {
        let version = header.version;
        let request = FetchRequest::read(header, &body(&fetch(version), version)).unwrap();
        assert_eq!((request.wait_ms, request.bytes_min, request.bytes_max), (500, 1, 1 << 24));
        assert_eq!(request.topics[0].topic, named(version));
        let part = request.topics[0].partitions[1];
        assert_eq!((part.number, part.offset, part.bytes_max), (5, 105, 1 << 20));
        assert_eq!(part.leader_epoch, if version >= 9 { 4 } else { -1 });
    }
}

#[test]
fn a_fetch_response_decodes_in_every_version_and_does_not_copy_records() {
    for header in headers(Api::Fetch) {
        let version = header.version;
        let run = Bytes::from(vec![7; 600]);
        let mut spare = BytesMut::new();
        let mut reply = FetchReply::new(header, 0, 0, 1, 250, &mut spare);
        reply.topic(&named(version), 2);
        let part = FetchPartitionResult {
            number: 4,
            error: 0,
            high_watermark: 90,
            last_stable: 80,
            log_start: 2,
            leader: None,
            read_replica: None,
        };
        let aborted =
            AbortedTransaction { producer: ProducerId(7), first_offset: Offset(5), marker_offset: Offset(9) };
        reply.partition(part, &[aborted], vec![run.clone(), run.clone()]);
        let moved = FetchPartitionResult {
            error: 6,
            high_watermark: -1,
            log_start: -1,
            leader: Some(LEADER),
            ..part
        };
        reply.partition(moved, &[], Vec::new());
        reply.end_topic();
        let slices = reply.finish(&[ENDPOINT]);
        assert_eq!(slices.iter().filter(|slice| slice.as_ptr() == run.as_ptr()).count(), 2, "not copied");
        let mut response = without_header(header, slices.concat().into());
        let read = FetchResponse::decode(&mut response, version).unwrap();
        assert!(response.is_empty(), "{version}");
        assert_eq!(read.throttle_time_ms, 250);
        let parts = &read.responses[0].partitions;
        assert_eq!(parts[0].records.as_ref().unwrap()[..], [7; 1200]);
        assert_eq!((parts[0].high_watermark, parts[0].last_stable_offset), (90, 80));
        let aborted = parts[0].aborted_transactions.iter().flatten();
        assert_eq!(Vec::from_iter(aborted.map(|one| (one.producer_id.0, one.first_offset))), [(7, 5)]);
        assert_eq!((parts[1].error_code, parts[1].high_watermark), (6, -1));
        assert_eq!(parts[1].records.as_ref().map(Bytes::len), Some(0), "empty, and not null");
        let leaders: Vec<_> = parts.iter().map(|part| part.current_leader.leader_id.0).collect();
        assert_eq!(leaders, [-1, if version >= 12 { 2 } else { -1 }], "{version}");
        let endpoints = read
            .node_endpoints
            .iter()
            .map(|node| (node.node_id.0, node.host.as_str(), node.port, node.rack.as_deref()));
        let endpoints: Vec<_> = endpoints.collect();
        assert_eq!(
            endpoints,
            [(2, "b.example.net", 19_092, Some("r2"))][..usize::from(version >= 16)],
            "{version}"
        );
    }
}
