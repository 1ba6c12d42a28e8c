//! Tests of invalid batches, Raft group ids, subscriptions and fetches.

use super::*;

/// A batch with some header bytes overwritten, and optionally a corrected checksum.
fn patched_batch(at: usize, bytes: &[u8], good_crc: bool) -> Bytes {
    let mut patched = batch(&["one", "two", "three"]).to_vec();
    patched[at..at + bytes.len()].copy_from_slice(bytes);
    if good_crc {
        let crc = crc32c::crc32c(&patched[21..]);
        patched[17..21].copy_from_slice(&crc.to_be_bytes());
    }
    patched.into()
}

#[test]
fn an_invalid_batch_is_rejected_with_its_reason_and_not_stored() {
    attack(6, |backend, raft_group| async move {
        let connection = NativeClient::connect(&backend, 0).await;
        let valid = batch(&["one", "two", "three"]);
        let longer = (valid.len() as i32 - 12 + 1).to_be_bytes();
        let two: Bytes = [&valid[..], &valid[..]].concat().into();
        let cases: Vec<(Bytes, Code)> = vec![
            (Bytes::new(), Code::InvalidBatch),
            (valid.slice(..40), Code::InvalidBatch),
            (valid.slice(..valid.len() - 1), Code::InvalidBatch),
            (two, Code::InvalidBatch),
            // Base offset, length.
            (patched_batch(0, &7_i64.to_be_bytes(), true), Code::InvalidBatch),
            (patched_batch(0, &(-1_i64).to_be_bytes(), true), Code::InvalidBatch),
            (patched_batch(8, &longer, true), Code::InvalidBatch),
            (patched_batch(8, &i32::MAX.to_be_bytes(), true), Code::InvalidBatch),
            (patched_batch(8, &(-1_i32).to_be_bytes(), true), Code::InvalidBatch),
            // Magic 0 and 1, the checksum, a flipped bit under it.
            (patched_batch(16, &[0], true), Code::InvalidBatch),
            (patched_batch(16, &[1], true), Code::InvalidBatch),
            (patched_batch(16, &[3], true), Code::InvalidBatch),
            (patched_batch(17, &[0; 4], false), Code::BatchChecksum),
            (patched_batch(70, &[0xff], false), Code::BatchChecksum),
            // Attributes: an unknown codec, control, append time, delete horizon, reserved.
            (patched_batch(21, &[0, 5], true), Code::InvalidBatch),
            (patched_batch(21, &[0, 7], true), Code::InvalidBatch),
            (patched_batch(21, &[0, 0x20], true), Code::InvalidBatch),
            (patched_batch(21, &[0, 0x08], true), Code::InvalidTimestamp),
            (patched_batch(21, &[0, 0x40], true), Code::InvalidBatch),
            // Last offset delta and count, together and alone; a count that is not there.
            (patched_batch(23, &9_i32.to_be_bytes(), true), Code::InvalidBatch),
            (patched_batch(57, &9_i32.to_be_bytes(), true), Code::InvalidBatch),
            (patched_batch(57, &(-1_i32).to_be_bytes(), true), Code::InvalidBatch),
            (patched_batch(57, &0_i32.to_be_bytes(), true), Code::InvalidBatch),
        ];
        for (number, (batch, code)) in cases.into_iter().enumerate() {
            for acks in [Acks::Quorum, Acks::Leader] {
                let refused =
                    connection.call(&ProduceRequest { group: raft_group, acks, batch: batch.clone() }).await;
                let error = refused.expect_err(&format!("case {number} is invalid"));
                assert!(
                    error.code == code || (code == Code::InvalidBatch && error.code == Code::Unsupported),
                    "case {number}: {:?} {error}",
                    error.code
                );
                assert!(error.message.len() > 20, "case {number}: {error}");
            }
        }
        let mut both = batch(&["one"]).to_vec();
        both[23..27].copy_from_slice(&1_000_000_i32.to_be_bytes());
        both[57..61].copy_from_slice(&1_000_001_i32.to_be_bytes());
        let crc = crc32c::crc32c(&both[21..]);
        both[17..21].copy_from_slice(&crc.to_be_bytes());
        let error = connection
            .call(&ProduceRequest { group: raft_group, acks: Acks::Quorum, batch: both.into() })
            .await;
        assert_eq!(error.unwrap_err().code, Code::InvalidBatch, "a million records in a few bytes");
        let mut builder = BatchBuilder::new(2 << 20, Compression::None).unwrap();
        let value = vec![0; config(1).limits.batch_bytes_max];
        builder.append(UnixMillis(1), None, Some(&value), &[]).unwrap();
        let big = builder.finish();
        let error = connection
            .call(&ProduceRequest { group: raft_group, acks: Acks::Quorum, batch: big })
            .await
            .unwrap_err();
        assert_eq!(error.code, Code::BatchTooLarge);
        assert!(error.message.contains("max.message.bytes"), "{error}");
        assert_eq!(connection.read_all(raft_group, 0).await.unwrap(), []);
        assert_eq!(connection.produce(raft_group, &["honest"]).await, Ok(Offset(0)));
    });
}

#[test]
fn unknown_and_internal_raft_groups_are_rejected() {
    attack(8, |backend, _| async move {
        let connection = NativeClient::connect(&backend, 0).await;
        for raft_group in [0, 1, 2, 15, 9_999, u64::MAX].map(RaftGroupId) {
            let refused = [
                connection.produce(raft_group, &["mine"]).await.map(|_| ()),
                connection
                    .call(&FetchRequest {
                        group: raft_group,
                        offset: Offset(0),
                        bytes_max: 1,
                        wait_ms: 0,
                        bytes_min: 0,
                    })
                    .await
                    .map(|_| ()),
                connection
                    .call(&SubscribeRequest {
                        group: raft_group,
                        handle: 1,
                        offset: Offset(0),
                        credit_bytes: 1,
                    })
                    .await
                    .map(|_| ()),
                connection
                    .call(&TrimRequest { group: raft_group, before_offset: Offset(0) })
                    .await
                    .map(|_| ()),
                connection
                    .call(&ListOffsetsRequest { group: raft_group, of: OffsetOf::Latest })
                    .await
                    .map(|_| ()),
            ];
            for error in refused.into_iter().map(Result::unwrap_err) {
                assert_eq!(error.code, Code::UnknownTopic, "{error}");
            }
            let described = connection.call(&DescribeRequest { groups: vec![raft_group] }).await.unwrap();
            assert_eq!(described.groups[0].error, Some(Code::UnknownTopic));
            let position = OffsetCommit {
                group: raft_group,
                offset: Offset(1),
                leader_epoch: 0,
                metadata: String::new(),
            };
            let commit = CommitOffsetsRequest { subscription: "s".into(), positions: vec![position] };
            assert_eq!(connection.call(&commit).await.unwrap_err().code, Code::UnknownTopic);
        }
        let none = CommitOffsetsRequest { subscription: "../x".into(), positions: vec![] };
        assert_eq!(connection.call(&none).await.unwrap_err().code, Code::InvalidName);
        for name in ["", ".", "..", "a/b", "naïve", &"n".repeat(250)] {
            let create = CreateTopicRequest { name: name.into(), partitions: 1, settings: vec![] };
            assert_eq!(connection.call(&create).await.unwrap_err().code, Code::InvalidName, "{name}");
        }
        for partitions in [0, 10_001, u32::MAX] {
            let create = CreateTopicRequest { name: "t".into(), partitions, settings: vec![] };
            assert_eq!(connection.call(&create).await.unwrap_err().code, Code::InvalidPartitions);
        }
        assert_eq!(connection.groups("t").await, []);
    });
}

#[test]
fn invalid_subscriptions_are_rejected_and_credit_never_overflows() {
    attack(9, |backend, raft_group| async move {
        let connection = NativeClient::connect(&backend, 0).await;
        connection.produce(raft_group, &["a"]).await.unwrap();
        let subscribe = |handle, offset, credit_bytes| SubscribeRequest {
            group: raft_group,
            handle,
            offset: Offset(offset),
            credit_bytes,
        };
        for offset in [2, u64::MAX] {
            assert_eq!(
                connection.call(&subscribe(1, offset, 10)).await.unwrap_err().code,
                Code::OffsetOutOfRange
            );
        }
        connection.call(&subscribe(1, 1, u32::MAX)).await.unwrap();
        let again = connection.call(&subscribe(1, 1, 10)).await.unwrap_err();
        assert_eq!(again.code, Code::InvalidRequest);
        assert!(again.message.contains("handle 1"), "{again}");
        for handle in 2..=16 {
            connection.call(&subscribe(handle, 1, 0)).await.unwrap();
        }
        let many = connection.call(&subscribe(17, 1, 0)).await.unwrap_err();
        assert_eq!(many.code, Code::LimitReached);
        assert!(many.message.contains("16"), "{many}");
        for _ in 0..100 {
            connection.send(request(0, &CreditRequest { handle: 1, credit_bytes: u32::MAX })).await;
            connection.send(request(0, &CreditRequest { handle: 4_000_000, credit_bytes: u32::MAX })).await;
        }
        connection.call(&PingRequest {}).await.unwrap();
        connection.produce(raft_group, &["b"]).await.unwrap();
        assert_eq!(connection.take_pushes().await.len(), 1, "one subscription has credit");
        connection.call(&UnsubscribeRequest { handle: 99 }).await.unwrap();
    });
}

#[test]
fn fetches_with_extreme_parameters_stay_within_their_bounds() {
    attack(10, |backend, raft_group| async move {
        let connection = NativeClient::connect(&backend, 0).await;
        connection.produce(raft_group, &["a"]).await.unwrap();
        connection.produce(raft_group, &["b"]).await.unwrap();
        let fetch = |offset, bytes_max, wait_ms, bytes_min| FetchRequest {
            group: raft_group,
            offset: Offset(offset),
            bytes_max,
            wait_ms,
            bytes_min,
        };
        let one = connection.call(&fetch(0, 0, 0, 0)).await.unwrap();
        assert_eq!(values_of(&one.batches).len(), 1, "one batch comes however small the bound is");
        for offset in [3, u64::MAX] {
            assert_eq!(
                connection.call(&fetch(offset, 1, 0, 0)).await.unwrap_err().code,
                Code::OffsetOutOfRange
            );
        }
        let before = backend.now();
        assert!(connection.call(&fetch(2, u32::MAX, u32::MAX, u32::MAX)).await.unwrap().batches.is_empty());
        assert!(backend.now().since(before) <= 61 * SECOND, "no wait is longer than a minute");
        // The minimum size is capped at the maximum size.
        let waited = connection.call(&fetch(0, 1, u32::MAX, u32::MAX)).await.unwrap();
        assert_eq!(values_of(&waited.batches).len(), 1);
        assert!(backend.now().since(before) <= 62 * SECOND);
    });
}
