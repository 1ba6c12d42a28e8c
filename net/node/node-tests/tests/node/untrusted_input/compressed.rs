//! Tests of the batch validation that both protocols share: compressed payloads, the transactional bit, and
//! the topic setting that turns decompression off.

use super::*;
use crate::common::kafka::{KAFKA, KafkaClient, listening, produce_of};
use flumen_kafka::{Api, codes};
use flumen_model::ProducerId;
use flumen_model::batch::{BATCH_HEADER_BYTES, Sequence};
use kafka_protocol::messages::ProduceResponse;

const SETTING: &str = "compression.validation.enable";
const CODECS: [Compression; 4] =
    [Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd];

fn with_kafka() -> NodeConfig {
    NodeConfig { kafka: Some(listening(KAFKA.parse().unwrap(), 1)), ..config(1) }
}

/// A batch with a true checksum around any payload.
fn wrap(codec: Compression, count: i32, payload: &[u8]) -> Bytes {
    let mut bytes = [&batch(&[""])[..BATCH_HEADER_BYTES], payload].concat();
    let length = bytes.len() as i32 - 12;
    bytes[8..12].copy_from_slice(&length.to_be_bytes());
    bytes[22] = codec as u8;
    bytes[23..27].copy_from_slice(&(count - 1).to_be_bytes());
    bytes[57..61].copy_from_slice(&count.to_be_bytes());
    with_checksum(bytes)
}

fn with_checksum(mut bytes: Vec<u8>) -> Bytes {
    let crc = crc32c::crc32c(&bytes[21..]);
    bytes[17..21].copy_from_slice(&crc.to_be_bytes());
    bytes.into()
}

/// The compressed payload of one record.
fn payload(codec: Compression, value_bytes: usize) -> Bytes {
    let mut builder = BatchBuilder::new(16 << 20, codec).unwrap();
    builder.append(UnixMillis(1_000), None, Some(&vec![b'x'; value_bytes]), &[]).unwrap();
    builder.finish().slice(BATCH_HEADER_BYTES..)
}

/// Always five bytes.
fn unsigned_varint(value: usize) -> Vec<u8> {
    (0..5).map(|at| (value >> (7 * at)) as u8 & 0x7f | if at < 4 { 0x80 } else { 0 }).collect()
}

/// What precedes the value of a first record without key and headers. One zero byte follows the value.
fn record_prefix(value_bytes: usize) -> Vec<u8> {
    [unsigned_varint(2 * (value_bytes + 10)), vec![0, 0, 0, 1], unsigned_varint(2 * value_bytes)].concat()
}

/// The zstd payload of one record whose value is so many MiB of zeros, as one frame for each MiB.
fn bomb(mebibytes: usize) -> Vec<u8> {
    let frame = |bytes: &[u8]| zstd::bulk::compress(bytes, 1).unwrap();
    [frame(&record_prefix(mebibytes << 20)), frame(&vec![0; 1 << 20]).repeat(mebibytes), frame(&[0])].concat()
}

async fn native(client: &NativeClient, raft_group: RaftGroupId, batch: &Bytes) -> Result<u64, Code> {
    let reply =
        client.call(&ProduceRequest { group: raft_group, acks: Acks::Quorum, batch: batch.clone() }).await;
    reply.map(|reply| reply.base_offset.0).map_err(|error| error.code)
}

async fn kafka(client: &KafkaClient, batch: &Bytes) -> i16 {
    let request = produce_of("orders", 0, -1, batch.clone());
    let response: ProduceResponse = client.call_version(Api::Produce, 12, &request).await;
    response.responses[0].partition_responses[0].error_code
}

#[test]
fn a_broken_payload_or_a_false_count_is_refused_on_both_protocols() {
    attack_with(with_kafka(), 30, |backend, raft_group| async move {
        let client = NativeClient::connect(&backend, 0).await;
        let kafka_client = KafkaClient::connect(&backend).await;
        for (index, codec) in CODECS.into_iter().enumerate() {
            let payload = payload(codec, 1_000);
            for broken in [wrap(codec, 1, b"not compressed at all"), wrap(codec, 2_000_000_000, &payload)] {
                assert_eq!(native(&client, raft_group, &broken).await, Err(Code::InvalidBatch), "{codec:?}");
                assert_eq!(kafka(&kafka_client, &broken).await, codes::INVALID_RECORD, "{codec:?}");
                client
                    .send(request(0, &ProduceRequest { group: raft_group, acks: Acks::None, batch: broken }))
                    .await;
            }
            let valid = wrap(codec, 1, &payload);
            let mut corrupted = valid.to_vec();
            corrupted[BATCH_HEADER_BYTES] ^= 1;
            let result = native(&client, raft_group, &corrupted.into()).await;
            assert_eq!(result, Err(Code::BatchChecksum), "corruption in transit can be retried");
            assert_eq!(
                native(&client, raft_group, &valid).await,
                Ok(2 * index as u64),
                "nothing else was stored"
            );
            assert_eq!(kafka(&kafka_client, &valid).await, codes::NONE);
        }
    });
}

#[test]
fn control_batches_and_batches_of_no_transaction_are_refused_on_both_protocols() {
    attack_with(with_kafka(), 31, |backend, raft_group| async move {
        let client = NativeClient::connect(&backend, 0).await;
        let kafka_client = KafkaClient::connect(&backend).await;
        let mut builder = BatchBuilder::new(1_000, Compression::None).unwrap();
        builder.append(UnixMillis(1_000), None, Some(b"value"), &[]).unwrap();
        builder.set_sequence(Sequence { producer_id: ProducerId(0), producer_epoch: 0, base_sequence: 0 });
        let plain = builder.finish();
        for bits in [0x10, 0x20, 0x30] {
            let mut marked = plain.to_vec();
            marked[22] |= bits;
            let batch = with_checksum(marked);
            assert_eq!(native(&client, raft_group, &batch).await, Err(Code::InvalidBatch), "{bits:#x}");
            let code = if bits == 0x10 {
                codes::TRANSACTIONAL_ID_AUTHORIZATION_FAILED
            } else {
                codes::INVALID_RECORD
            };
            assert_eq!(kafka(&kafka_client, &batch).await, code, "{bits:#x}");
            client.send(request(0, &ProduceRequest { group: raft_group, acks: Acks::None, batch })).await;
        }
        assert_eq!(client.read_all(raft_group, 0).await.unwrap(), []);
        assert_eq!(native(&client, raft_group, &plain).await, Ok(0));
    });
}

#[test]
fn the_topic_setting_turns_validation_off_and_stored_batches_stay_readable() {
    attack_with(with_kafka(), 32, |backend, raft_group| async move {
        let client = NativeClient::connect(&backend, 0).await;
        let kafka_client = KafkaClient::connect(&backend).await;
        let set = async |value: &str| {
            let settings = vec![(SETTING.into(), value.into())];
            client.call(&AlterTopicRequest { name: "orders".into(), settings }).await.unwrap();
        };
        let broken = wrap(Compression::Gzip, 1_000_000, b"not gzip");
        set("false").await;
        assert_eq!(native(&client, raft_group, &broken).await, Ok(0));
        assert_eq!(kafka(&kafka_client, &broken).await, codes::NONE);
        let other = client.groups("witness").await[0];
        assert_eq!(native(&client, other, &broken).await, Err(Code::InvalidBatch));
        set("").await;
        assert_eq!(native(&client, raft_group, &broken).await, Err(Code::InvalidBatch));
        assert_eq!(client.produce(raft_group, &["after"]).await, Ok(Offset(2_000_000)));
        let fetch =
            FetchRequest { group: raft_group, offset: Offset(0), bytes_max: 1, wait_ms: 0, bytes_min: 0 };
        assert_eq!(client.call(&fetch).await.unwrap().batches[16..], broken[16..]);
    });
}

#[test]
fn bombs_delay_only_their_own_connections_and_keep_their_place_in_them() {
    attack(34, |backend, raft_group| async move {
        let client = NativeClient::connect(&backend, 0).await;
        // Takes several time slices, so it has to get past the bombs.
        let ordinary = wrap(Compression::Zstd, 1, &payload(Compression::Zstd, 2 << 20));
        let bomb = bomb(160);
        let mut senders = Vec::new();
        for count in [1, 2] {
            let sender = RawClient::handshaken(&backend, 0).await;
            let batches = [wrap(Compression::Zstd, count, &bomb), batch(&["behind"])];
            let frames = batches
                .map(|batch| request(0, &ProduceRequest { group: raft_group, acks: Acks::Quorum, batch }));
            senders.push((sender, frames.concat(), count == 1));
        }
        for (sender, frames, _) in &senders {
            sender.send(frames.clone()).await.unwrap();
        }
        assert_eq!(native(&client, raft_group, &ordinary).await, Ok(0), "it overtakes all bombs");
        for (sender, _, is_valid) in senders {
            let reply = async || decode_reply::<ProduceRequest>(&sender.frame().await.unwrap().unwrap().body);
            let (first, second) = (reply().await, reply().await.unwrap());
            assert_eq!(first.is_ok(), is_valid, "{first:?}");
            assert!(first.into_iter().all(|first| first.base_offset < second.base_offset));
        }
    });
}

#[test]
fn many_large_batches_at_once_are_validated_in_the_memory_of_a_few() {
    let mut config = config(1);
    config.limits.uncommitted_bytes_per_group_max = 16 << 20;
    attack_with(config, 35, |backend, raft_group| async move {
        // One raw snappy block, which is decoded as a whole: a literal up to the value's first byte, then
        // copies of 64 bytes.
        let literal = [record_prefix(3 << 20), vec![0]].concat();
        let header = [unsigned_varint(literal.len() + (3 << 20)), vec![(literal.len() as u8 - 1) << 2]];
        let block = [header.concat(), literal, [0xfe, 1, 0].repeat(3 << 14)].concat();
        let batch = wrap(Compression::Snappy, 1, &block);
        let frame = request(0, &ProduceRequest { group: raft_group, acks: Acks::Quorum, batch });
        let mut senders = Vec::new();
        for _ in 0..20 {
            senders.push(RawClient::handshaken(&backend, 0).await);
        }
        let before = allocator::live_bytes();
        let sending = senders.into_iter().map(|sender| {
            let frame = frame.clone();
            backend.spawn(async move {
                sender.send(frame).await.unwrap();
                assert_eq!(sender.frame().await.unwrap().unwrap().refusal(), None);
            })
        });
        for sent in sending.collect::<Vec<_>>() {
            sent.await;
        }
        let peak = allocator::peak_bytes() - before;
        assert!(peak < 25 << 20, "{peak} bytes for 20 batches of 3 MiB");
    });
}
