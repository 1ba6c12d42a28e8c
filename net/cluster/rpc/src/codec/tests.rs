//! Tests of the RPC codec: golden bytes for some kinds, round trips for all, and rejected frames.

use super::*;
use crate::fuzz_targets::{NOW, samples};
use crate::request::{Append, LeaderEpochs, NewProducer};
use bytes::BytesMut;
use flumen_engine::Acks;
use flumen_engine::groups::ListGroups;
use flumen_model::RaftGroupId;

const ID: u64 = 0x0102;

/// A request and a response of each kind, as encoded by the first release with clusters.
const FIRST_RELEASE: &str = include_str!("first_release.txt");

fn joined(frame: Vec<Bytes>) -> Bytes {
    frame.concat().into()
}

fn encoded(request: impl Into<AnyRequest>) -> Bytes {
    joined(request.into().encode(ID).expect("it is small"))
}

/// A frame header.
fn header(kind: u8, description_bytes: u8) -> [u8; 16] {
    [2, 1, 0, 0, 0, 0, 0, 0, kind, 0, 0, 0, description_bytes, 0, 0, 0]
}

#[test]
fn every_error_code_reaches_the_caller_and_an_older_node_gets_its_kind() {
    let decoded = |frame: Bytes| {
        let (_, response) = AnyResponse::decode(frame, NOW, |_| Some(1)).expect("the header is valid");
        response.expect_err("it is an error")
    };
    for &code in Code::ALL {
        let error = Error::new(code, "why");
        let mut frame = AnyResponse::encode(Err(error.clone()), ID).concat();
        assert_eq!(decoded(frame.clone().into()), error);
        // Release 0.1.0 ignores these bytes.
        frame[10..12].fill(0);
        let older = decoded(frame.into());
        assert_eq!((older.kind(), older.code == code), (code.kind(), code.is_archivable()), "{code:?}");
    }
}

#[test]
fn requests_and_responses_match_their_golden_bytes() {
    assert_eq!(encoded(NewProducer)[..], header(36, 0));
    assert_eq!(encoded(AnyRequest::Groups(AnyGroupRequest::ListGroups(ListGroups)))[..], header(70, 0));
    // The Raft group ids, then their relative offset and their count.
    let epochs = [&header(7, 16)[..], &[17, 0, 0, 0, 0, 0, 0, 0], &[0xf8, 0xff, 0xff, 0xff, 1, 0, 0, 0]];
    assert_eq!(encoded(LeaderEpochs(vec![RaftGroupId(17)]))[..], epochs.concat());
    let append = Append {
        batches: vec![(RaftGroupId(17), BytesMut::from("batch"))],
        acks: Acks::Quorum,
        received: None,
    };
    let front = [17, 0, 0, 0, 0, 0, 0, 0, 5, 0, 0, 0, 0xf4, 0xff, 0xff, 0xff, 1, 0, 0, 0, 2];
    assert_eq!(encoded(append)[..], [&header(1, 21)[..], &front, b"batch"].concat());
    let refused = AnyResponse::encode(Err(Error::new(Code::Busy, "later")), ID);
    assert_eq!(joined(refused)[..], [&header(0, 9)[..], &[2], b"later\xff\xff\xff"].concat());
}

#[test]
fn frames_of_the_first_release_round_trip_unchanged() {
    for line in FIRST_RELEASE.lines() {
        let (what, hex) = line.split_once(' ').unwrap();
        let (_, hex) = hex.split_once(' ').unwrap();
        let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
        let expected: Bytes = (0..hex.len()).step_by(2).map(byte).collect();
        let again = match what {
            "request" => {
                let (id, request) = AnyRequest::decode(expected.clone()).unwrap();
                joined(request.expect(line).encode(id).unwrap())
            }
            _ => {
                let kind = u16::from_le_bytes([expected[8], expected[9]]);
                let (id, response) = AnyResponse::decode(expected.clone(), NOW, |_| Some(kind)).unwrap();
                joined(AnyResponse::encode(Ok(response.expect(line)), id))
            }
        };
        assert_eq!(again, expected, "{line}");
    }
}

#[test]
fn all_requests_and_responses_round_trip() {
    for seed in 0..300 {
        for (request, response) in samples(seed) {
            let expected = format!("{request:?}");
            let (id, read) = AnyRequest::decode(joined(request.encode(seed).unwrap())).unwrap();
            assert_eq!((id, format!("{:?}", read.unwrap())), (seed, expected));

            let expected = format!("{response:?}");
            let frame = joined(AnyResponse::encode(Ok(response), seed));
            let kind = u16::from_le_bytes([frame[8], frame[9]]);
            let (id, read) = AnyResponse::decode(frame, NOW, |_| Some(kind)).unwrap();
            assert_eq!((id, format!("{:?}", read.unwrap())), (seed, expected));
        }
    }
}

#[test]
fn a_response_of_the_wrong_kind_is_rejected() {
    let response = joined(AnyResponse::encode(Ok(AnyResponse::LeaderEpochs(vec![Ok(1)])), ID));
    let read = |kind| AnyResponse::decode(response.clone(), NOW, |_| kind);
    assert!(read(Some(7)).unwrap().1.is_ok());
    assert_eq!(read(Some(8)).unwrap().1.unwrap_err().code, Code::InvalidRequest);
    assert!(read(None).is_err(), "no call is pending");
}

#[test]
fn an_oversized_request_is_rejected_before_it_is_sent() {
    let batch = BytesMut::zeroed(PEER_RPC_BYTES_MAX);
    let append = AnyRequest::from(Append {
        batches: vec![(RaftGroupId(17), batch)],
        acks: Acks::Quorum,
        received: None,
    });
    assert_eq!(append.encode(ID).unwrap_err().code, Code::LimitReached);
}
