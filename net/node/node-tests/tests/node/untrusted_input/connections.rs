//! Tests of clients that do not read their responses, disconnect midway, or exceed the connection limit.

use super::*;

#[test]
fn thousands_of_requests_without_reading_are_not_read_and_the_stalled_connection_ends() {
    attack(11, |backend, raft_group| async move {
        let connection = NativeClient::connect(&backend, 0).await;
        for _ in 0..20 {
            connection
                .call(&ProduceRequest { group: raft_group, acks: Acks::Quorum, batch: filler(60_000) })
                .await
                .unwrap();
        }
        let fetch = request(
            1,
            &FetchRequest {
                group: raft_group,
                offset: Offset(0),
                bytes_max: 1 << 20,
                wait_ms: 0,
                bytes_min: 0,
            },
        );
        let flood = Bytes::from(fetch.repeat(10_000));
        let before = allocator::live_bytes();
        let raw = RawClient::handshaken(&backend, 0).await;
        assert!(
            !raw.send_within(flood, 3 * SECOND).await,
            "the node stops reading while responses are unread"
        );
        // The socket buffers, the queued responses, and one more response.
        let held = allocator::peak_bytes() - before;
        assert!(held < 4 << 20, "{held} bytes for one connection");
        drop(raw);
        assert_memory_released(&backend, before, 1 << 20).await;

        let stalled = RawClient::handshaken(&backend, 0).await;
        for number in 0..32 {
            let fetch = FetchRequest {
                group: raft_group,
                offset: Offset(0),
                bytes_max: 1 << 20,
                wait_ms: 0,
                bytes_min: 0,
            };
            stalled.send(request(number, &fetch)).await.unwrap();
        }
        // Others are served meanwhile.
        full_service(&connection).await;
        backend.sleep(10 * SECOND).await;
        let mut frames = 0;
        while let Ok(Some(_)) = stalled.frame().await {
            frames += 1;
        }
        assert!(frames < 32, "a client that reads nothing for five seconds is disconnected");
    });
}

#[test]
fn replies_that_wait_behind_a_long_fetch_are_bounded_too() {
    attack(12, |backend, raft_group| async move {
        let connection = NativeClient::connect(&backend, 0).await;
        for _ in 0..60 {
            connection
                .call(&ProduceRequest { group: raft_group, acks: Acks::Quorum, batch: filler(60_000) })
                .await
                .unwrap();
        }
        let end = Offset(60);
        let raw = RawClient::handshaken(&backend, 0).await;
        let before = allocator::live_bytes();
        let waiting =
            FetchRequest { group: raft_group, offset: end, bytes_max: 1, wait_ms: 10_000, bytes_min: 1 };
        raw.send(request(1, &waiting)).await.unwrap();
        for number in 0..31 {
            let cold = FetchRequest {
                group: raft_group,
                offset: Offset(number),
                bytes_max: 1 << 20,
                wait_ms: 0,
                bytes_min: 0,
            };
            raw.send(request(2 + number as u32, &cold)).await.unwrap();
        }
        backend.sleep(5 * SECOND).await;
        let held = allocator::peak_bytes() - before;
        assert!(held < 4 << 20, "{held} bytes wait behind one fetch");
        for number in 0..32 {
            let received_frame = raw.frame().await.unwrap().unwrap();
            assert_eq!((received_frame.correlation, received_frame.refusal()), (1 + number, None));
        }
    });
}

#[test]
fn a_disconnect_cancels_the_clients_waiting_fetches() {
    attack(13, |backend, raft_group| async move {
        let before = allocator::live_bytes();
        for _ in 0..50 {
            let raw = RawClient::handshaken(&backend, 0).await;
            for number in 0..31 {
                let waiting = FetchRequest {
                    group: raft_group,
                    offset: Offset(0),
                    bytes_max: 1,
                    wait_ms: 60_000,
                    bytes_min: 1,
                };
                raw.send(request(number, &waiting)).await.unwrap();
            }
        }
        backend.sleep(SECOND).await;
        let left = allocator::live_bytes() - before;
        assert!(left < 256 * 1024, "{left} bytes of connections that are gone");
    });
}

#[test]
fn cold_subscriptions_of_one_connection_are_read_only_as_fast_as_it_takes_them() {
    attack(14, |backend, raft_group| async move {
        let connection = NativeClient::connect(&backend, 0).await;
        for _ in 0..100 {
            connection
                .call(&ProduceRequest { group: raft_group, acks: Acks::Quorum, batch: filler(60_000) })
                .await
                .unwrap();
        }
        let before = allocator::live_bytes();
        let raw = RawClient::handshaken(&backend, 0).await;
        for handle in 0..16 {
            raw.send(request(
                handle,
                &SubscribeRequest { group: raft_group, handle, offset: Offset(0), credit_bytes: 1 << 20 },
            ))
            .await
            .unwrap();
        }
        backend.sleep(3 * SECOND).await;
        let held = allocator::peak_bytes() - before;
        assert!(held < 5 << 20, "{held} bytes wait for one connection");
        // The subscriptions still make progress.
        let mut pushed = [0_usize; 16];
        while pushed.iter().any(|bytes| *bytes < 900_000) {
            let received_frame = raw.frame().await.unwrap().expect("the connection is open");
            if received_frame.kind == FrameKind::Push.number() {
                pushed[received_frame.correlation as usize] += received_frame.body.len();
            }
        }
    });
}

#[test]
fn a_subscriber_that_never_reads_blocks_only_itself() {
    attack(15, |backend, raft_group| async move {
        let mute = RawClient::handshaken(&backend, 0).await;
        mute.send(request(
            1,
            &SubscribeRequest { group: raft_group, handle: 1, offset: Offset(0), credit_bytes: u32::MAX },
        ))
        .await
        .unwrap();
        let poor = NativeClient::connect(&backend, 0).await;
        poor.call(&SubscribeRequest { group: raft_group, handle: 1, offset: Offset(0), credit_bytes: 1 })
            .await
            .unwrap();
        let reader = NativeClient::connect(&backend, 0).await;
        let producer = NativeClient::connect(&backend, 0).await;
        reader
            .call(&SubscribeRequest {
                group: raft_group,
                handle: 5,
                offset: Offset(0),
                credit_bytes: 1 << 20,
            })
            .await
            .unwrap();
        let before = allocator::live_bytes();
        for number in 0..200_u64 {
            let request = ProduceRequest { group: raft_group, acks: Acks::Quorum, batch: filler(20_000) };
            assert_eq!(producer.call(&request).await.unwrap().base_offset, Offset(number));
            let pushed = reader.take_pushes().await;
            let bytes: usize = pushed.iter().map(|(_, body)| body.len() - 24).sum();
            reader.send(request_credit(5, bytes)).await;
        }
        let held = allocator::peak_bytes() - before;
        assert!(held < 16 << 20, "{held} bytes");
        backend.sleep(10 * SECOND).await;
        assert!(mute.is_gone(SECOND).await, "a client that reads nothing is disconnected");
        assert_eq!(poor.take_pushes().await.len(), 1, "credit of one byte is one batch");
        assert!(poor.call(&PingRequest {}).await.is_ok());
        assert!(poor.pushes.borrow().is_empty());
    });
}

fn request_credit(handle: u32, bytes: usize) -> Bytes {
    request(0, &CreditRequest { handle, credit_bytes: bytes as u32 })
}

#[test]
fn a_half_closed_connection_is_closed_and_its_complete_requests_are_stored() {
    attack(16, |backend, raft_group| async move {
        let before = allocator::live_bytes();
        for _ in 0..20 {
            let raw = RawClient::handshaken(&backend, 0).await;
            let produce =
                ProduceRequest { group: raft_group, acks: Acks::None, batch: batch(&["last words"]) };
            raw.send(request(1, &produce)).await.unwrap();
            raw.stream.shutdown(Shutdown::Write).unwrap();
            assert!(raw.is_gone(SECOND).await);
        }
        let connection = NativeClient::connect(&backend, 0).await;
        assert_eq!(connection.read_all(raft_group, 0).await.unwrap().len(), 20);
        drop(connection);
        assert_memory_released(&backend, before, 256 * 1024).await;
    });
}

#[test]
fn a_half_closed_connection_that_reads_nothing_is_closed_too() {
    attack(19, |backend, raft_group| async move {
        let connection = NativeClient::connect(&backend, 0).await;
        for _ in 0..20 {
            connection
                .call(&ProduceRequest { group: raft_group, acks: Acks::Quorum, batch: filler(60_000) })
                .await
                .unwrap();
        }
        let mut raws = Vec::new();
        // Nearly all allowed connections; each client keeps its socket open.
        for number in 0..config(1).limits.connections_max - 4 {
            let raw = RawClient::handshaken(&backend, 0).await;
            let fetch = FetchRequest {
                group: raft_group,
                offset: Offset(0),
                bytes_max: 1 << 20,
                wait_ms: 0,
                bytes_min: 0,
            };
            raw.send(request(1, &fetch)).await.unwrap();
            backend.sleep(SECOND / 10).await;
            match number % 2 {
                0 => raw.stream.shutdown(Shutdown::Write).unwrap(),
                _ => raw.send(vec![0xff; 64]).await.unwrap(),
            }
            raws.push(raw);
        }
        backend.sleep(10 * SECOND).await;
        let mut others = Vec::new();
        for _ in 0..config(1).limits.connections_max - 4 {
            others.push(RawClient::handshaken(&backend, 0).await);
        }
    });
}

#[test]
fn a_reset_in_the_middle_of_a_produce_stores_nothing_of_it() {
    attack(17, |backend, raft_group| async move {
        let connection = NativeClient::connect(&backend, 0).await;
        let produce =
            request(1, &ProduceRequest { group: raft_group, acks: Acks::Quorum, batch: filler(50_000) });
        for cut in [17, 33, 1000, produce.len() - 1] {
            let raw = RawClient::handshaken(&backend, 0).await;
            raw.send(request(1, &PingRequest {})).await.unwrap();
            raw.send(produce.slice(..cut)).await.unwrap();
            // The ping's reply is never read, so closing sends a reset.
            backend.sleep(SECOND / 10).await;
            drop(raw);
        }
        backend.sleep(SECOND).await;
        assert_eq!(connection.read_all(raft_group, 0).await.unwrap(), []);
        // Whole ones whose producer is gone before the ack are stored or not, but never torn.
        for _ in 0..10 {
            let raw = RawClient::handshaken(&backend, 0).await;
            raw.send(request(1, &PingRequest {})).await.unwrap();
            raw.send(produce.clone()).await.unwrap();
            drop(raw);
        }
        let read = connection.read_all(raft_group, 0).await.unwrap();
        assert!(read.iter().all(|(_, value)| value.len() == 50_000));
    });
}

#[test]
fn a_connection_over_the_limit_is_rejected_with_the_limit_and_capacity_returns_afterwards() {
    attack(18, |backend, _| async move {
        let max = config(1).limits.connections_max;
        for _ in 0..3 {
            // One connection is the bystander's.
            let mut raws = Vec::new();
            for _ in 1..max {
                raws.push(RawClient::handshaken(&backend, 0).await);
            }
            for _ in 0..5 {
                let one_more = RawClient::connect(&backend).await;
                one_more.send(opening(0)).await.unwrap();
                let error = one_more.final_error(3 * SECOND).await;
                assert_eq!(error.code, Code::LimitReached, "{error}");
                assert!(error.message.contains(&max.to_string()), "the limit is named: {error}");
            }
            drop(raws);
            backend.sleep(3 * SECOND).await;
        }
    });
}
