//! Tests of the RPC codec: the recorded bytes of every kind, and rejected frames.

use super::*;
use crate::fuzz_targets::{NOW, RecordedFrame, recorded_frames};
use crate::kinds::{KINDS, Properties};
use crate::{Append, ChangeSecurity, LeaderEpochs, NewProducer};
use bytes::BytesMut;
use flumen_engine::Acks;
use flumen_engine::groups::{AnyGroupRequest, ListGroups};
use flumen_engine::security::SecurityChange;
use flumen_model::RaftGroupId;
use std::collections::BTreeSet;

const ID: u64 = 0x0102;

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

fn kind_of(frame: &[u8]) -> u16 {
    u16::from_le_bytes([frame[8], frame[9]])
}

#[test]
fn recorded_frames_decode_to_their_values_and_encode_to_the_same_bytes() {
    for RecordedFrame { is_request, bytes, value } in recorded_frames() {
        let (decoded, encoded) = if is_request {
            let (id, request) = AnyRequest::decode(bytes.clone()).unwrap();
            let request = request.expect(value);
            assert_eq!(request.kind(), kind_of(&bytes), "{value}");
            (format!("{request:?}"), request.encode(id).unwrap())
        } else {
            let (id, response) = AnyResponse::decode(bytes.clone(), NOW, |_| Some(kind_of(&bytes))).unwrap();
            let response = response.expect(value);
            (format!("{response:?}"), AnyResponse::encode(Ok(response), id))
        };
        assert_eq!(decoded, value, "after a rename, change the text in frames.txt, but never its bytes");
        assert_eq!(joined(encoded), bytes, "{value}");
    }
}

#[test]
fn every_kind_has_a_recorded_request_and_response() {
    let recorded = BTreeSet::from_iter(recorded_frames().map(|one| (kind_of(&one.bytes), one.is_request)));
    for &kind in KINDS {
        assert!(
            recorded.contains(&(kind, true)) && recorded.contains(&(kind, false)),
            "add an encoded request and response of kind {kind} to frames.txt"
        );
    }
}

#[test]
fn a_request_has_the_properties_of_its_row() {
    let of = |request: AnyRequest| request.properties();
    let none = Properties::default();
    assert_eq!(of(LeaderEpochs(Vec::new()).into()), none);
    assert_eq!(of(NewProducer.into()), Properties { idempotent: true, ..none });
    let list = AnyGroupRequest::from(ListGroups);
    assert_eq!(of(list.into()), Properties { ordered: true, idempotent: true, ..none });
    let create = ChangeSecurity(SecurityChange::CreateAcls(Vec::new()));
    let delete = ChangeSecurity(SecurityChange::DeleteUser { name: "alice".into() });
    assert_eq!([create, delete].map(|change| of(change.into()).idempotent), [true, false]);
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
