//! Tests of clients that use another protocol or violate the native one.

use super::*;

#[test]
fn a_client_of_another_protocol_gets_an_error_and_is_disconnected() {
    attack(1, |backend, _| async move {
        let hello = opening(0);
        let changed = |at: usize, byte: u8| {
            let mut bytes = hello.to_vec();
            bytes[at] = byte;
            bytes
        };
        let mut long = changed(0, b'F');
        long[8..12].copy_from_slice(&(HELLO_BYTES_MAX as u32 + 1).to_le_bytes());
        let cases: [(Vec<u8>, Code, &str); 8] = [
            (b"GET / HTTP/1.1\r\n\r\n".to_vec(), Code::InvalidRequest, "not a Flumen client"),
            (vec![0; 3000], Code::InvalidRequest, "not a Flumen client"),
            (changed(7, 2), Code::InvalidRequest, "not a Flumen client"),
            (changed(12, 0x13), Code::InvalidRequest, "must be a Hello"),
            (changed(14, 9), Code::Unsupported, "version"),
            (changed(15, 1), Code::InvalidRequest, "flags"),
            (long, Code::InvalidRequest, "limit"),
            // The lowest version spoken is 9.
            (changed(24, 9), Code::Unsupported, "version"),
        ];
        for (bytes, code, says) in cases {
            let raw = RawClient::connect(&backend).await;
            raw.send(bytes).await.unwrap();
            let error = raw.final_error(5 * SECOND).await;
            assert_eq!(error.code, code, "{error}");
            assert!(error.message.contains(says), "{error}");
        }
    });
}

#[test]
fn an_incomplete_hello_hits_the_handshake_timeout() {
    attack(2, |backend, _| async move {
        let hello = opening(0);
        for sent in [0, 1, 7, 8, 20, hello.len() - 1] {
            let raw = RawClient::connect(&backend).await;
            if sent > 0 {
                raw.send(hello.slice(..sent)).await.unwrap();
            }
            let error = raw.final_error(2 * SECOND).await;
            assert_eq!(error.code, Code::Timeout, "{error}");
            // Trickling bytes does not extend the timeout.
            let slow = RawClient::connect(&backend).await;
            for byte in hello.iter().take(20) {
                if slow.send(Bytes::copy_from_slice(&[*byte])).await.is_err() {
                    break;
                }
                backend.sleep(SECOND / 4).await;
            }
            assert!(slow.is_gone(2 * SECOND).await);
        }
    });
}

#[test]
fn an_invalid_frame_closes_its_connection_with_the_reason() {
    attack(3, |backend, raft_group| async move {
        let ping = FrameKind::Ping.number();
        let produce = FrameKind::Produce.number();
        let cold_max = COLD_REQUEST_BYTES_MAX as u32;
        let cases: [(Vec<u8>, Code, &str); 11] = [
            (header(FRAME_BYTES_MAX as u32 + 1, produce, 1, 0, 0), Code::InvalidRequest, "over the limit"),
            (header(u32::MAX, produce, 1, 0, 0), Code::InvalidRequest, "over the limit"),
            (
                header(cold_max + 1, FrameKind::Metadata.number(), 1, 0, 0),
                Code::InvalidRequest,
                "over the limit",
            ),
            (header(0, ping, 0, 0, 0), Code::Unsupported, "version 0"),
            (header(0, ping, 2, 0, 0), Code::Unsupported, "version 2"),
            (header(0, ping, 1, 1, 0), Code::InvalidRequest, "flags"),
            (header(0, ping, 1, 0, 1), Code::InvalidRequest, "aux"),
            (header(0, 0, 1, 0, 0), Code::Unsupported, "kind"),
            (header(0, 0x3fff, 1, 0, 0), Code::Unsupported, "kind"),
            (header(0, ping | 0x8000, 1, 0, 0), Code::Unsupported, "kind"),
            (header(4, FrameKind::Push.number(), 1, 0, 0), Code::Unsupported, "kind"),
        ];
        for (mut bytes, code, says) in cases {
            bytes.resize(bytes.len().max(64), 0);
            let raw = RawClient::handshaken(&backend, 0).await;
            // The valid request before it gets its response first.
            let good = ProduceRequest { group: raft_group, acks: Acks::Quorum, batch: batch(&["good"]) };
            raw.send([&request(1, &good)[..], &bytes].concat()).await.unwrap();
            let rest = raw.remaining_frames(5 * SECOND).await;
            let error = rest.last().and_then(ReceivedFrame::refusal).expect("the last frame has the error");
            assert_eq!(error.code, code, "{error}");
            assert!(error.message.contains(says), "{error}");
        }
    });
}

#[test]
fn a_malformed_request_is_rejected_and_its_connection_stays_open() {
    attack(4, |backend, _| async move {
        let raw = RawClient::handshaken(&backend, 0).await;
        for kind in 1..=0x14_u16 {
            if kind == FrameKind::Credit.number() {
                continue;
            }
            // Lists and strings that claim 4 billion entries, and bytes too many.
            let mut bytes = header(4096, kind, 1, 0, 0);
            bytes.resize(16 + 4096, 0xff);
            raw.send(bytes).await.unwrap();
            let received_frame = raw.frame().await.unwrap().expect("the request gets a response");
            assert_eq!((received_frame.kind, received_frame.correlation), (kind | 0x8000, 7));
            let error = received_frame.refusal().expect("the response is an error");
            assert_eq!(error.code, Code::InvalidRequest, "{kind}: {error}");
            assert!(!error.message.is_empty());
        }
        raw.send(request(9, &PingRequest {})).await.unwrap();
        assert_eq!(raw.frame().await.unwrap().unwrap().refusal(), None);
    });
}

#[test]
fn an_incomplete_frame_uses_little_memory_and_hits_the_idle_timeout() {
    attack(5, |backend, _| async move {
        let before = allocator::live_bytes();
        let mut raws = Vec::new();
        for sent in [1, 15, 16, 17, 4000, 4000, 4000, 4000, 4000, 4000] {
            let raw = RawClient::handshaken(&backend, 0).await;
            let mut bytes = header(FRAME_BYTES_MAX as u32, FrameKind::Produce.number(), 1, 0, 0);
            bytes.resize(4096, 0);
            bytes.truncate(sent);
            raw.send(bytes).await.unwrap();
            raws.push(raw);
        }
        backend.sleep(SECOND).await;
        let each = (allocator::live_bytes() - before) / raws.len() as isize;
        assert!(each < 300 * 1024, "{each} bytes for a frame that never comes");
        for raw in &raws {
            assert!(raw.is_gone(35 * SECOND).await, "a silent connection is closed");
        }
        drop(raws);
        assert_memory_released(&backend, before, 512 * 1024).await;
    });
}
