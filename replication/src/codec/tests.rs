//! Golden bytes of every message kind, and rejected input. The Raft simulator covers the round trip of
//! everything that a driver sends.

use super::*;
use crate::change::{ConfChange, Leave, Role};
use crate::ids::ReplicaId;

fn message(kind: MessageType, set: impl FnOnce(&mut eraftpb::Message)) -> Message {
    let mut m = eraftpb::Message { from: 0x11, to: 0x12, term: 7, ..Default::default() };
    m.msg_type = kind;
    set(&mut m);
    Message::new(m)
}

fn entry(index: u64, kind: EntryKind, data: &'static [u8]) -> eraftpb::Entry {
    eraftpb::Entry { index, term: 6, ..proposal(kind, Bytes::from_static(data)) }
}

/// One of each kind, with every field that it uses.
fn all() -> Vec<Message> {
    let vote = |m: &mut eraftpb::Message| (m.index, m.log_term, m.commit, m.commit_term) = (9, 6, 8, 5);
    vec![
        message(MessageType::MsgAppend, |m| {
            (m.index, m.log_term, m.commit) = (9, 5, 8);
            m.entries = vec![
                entry(10, EntryKind::Noop, b""),
                entry(11, EntryKind::Batch, b"batch"),
                entry(12, EntryKind::Command, b"do"),
                // A learner of id 300.
                entry(13, EntryKind::Conf, &[0x12, 5, 8, 2, 0x10, 0xac, 2]),
            ]
            .into();
        }),
        message(MessageType::MsgAppendResponse, |m| {
            (m.index, m.log_term, m.commit, m.reject_hint, m.reject) = (9, 6, 8, 4, true);
        }),
        message(MessageType::MsgRequestVote, |m| {
            vote(m);
            m.context = Bytes::from_static(CAMPAIGN_TRANSFER);
        }),
        message(MessageType::MsgRequestVoteResponse, |m| m.reject = true),
        message(MessageType::MsgSnapshot, |m| {
            let point = m.mut_snapshot().mut_metadata();
            (point.index, point.term) = (0x99, 6);
            point.set_conf_state(Conf::of_voters([ReplicaId(0x11), ReplicaId(0x12)]).to_raft());
        }),
        message(MessageType::MsgHeartbeat, |m| m.commit = 8),
        message(MessageType::MsgHeartbeatResponse, |m| m.commit = 8),
        message(MessageType::MsgRequestPreVote, vote),
        message(MessageType::MsgRequestPreVoteResponse, |_| ()),
        message(MessageType::MsgTimeoutNow, |_| ()),
    ]
}

fn encoded(message: &Message) -> Vec<u8> {
    let mut heads = BytesMut::new();
    message.encode(&mut heads);
    heads.to_vec()
}

fn payloads(message: &Message) -> Bytes {
    message.payloads().map(|data| &data[..]).collect::<Vec<_>>().concat().into()
}

fn decoded(mut heads: &[u8], payloads: &Bytes) -> Result<Message, MessageError> {
    Message::decode(&mut heads, &mut payloads.clone())
}

/// Hex pairs; a run of zero bytes is written as `..` and its length.
fn in_digits(bytes: &[u8]) -> String {
    let runs = bytes.chunk_by(|one, other| (*one == 0) == (*other == 0));
    let word = |run: &[u8]| match run {
        [0, ..] => format!("..{}", run.len()),
        run => run.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().join(" "),
    };
    runs.map(word).collect::<Vec<_>>().join(" ")
}

#[test]
fn every_kind_has_golden_bytes_and_round_trips() {
    let golden = [
        "11 ..7 12 ..7 09 ..7 08 ..15 07 ..3 05 ..7 04 ..1 01 ..1 \
         06 ..7 04 ..3 06 ..3 05 ..3 01 ..3 06 ..3 02 ..3 02 ..3 06 ..3 07 ..3 03 ..3",
        "11 ..7 12 ..7 09 ..7 08 ..7 04 ..7 07 ..3 06 ..9 02 01",
        "11 ..7 12 ..7 09 ..7 08 ..15 07 ..3 06 ..3 05 ..5 03 02",
        "11 ..7 12 ..31 07 ..13 04 01",
        "11 ..7 12 ..7 99 ..23 07 ..3 06 ..7 1a ..1 05 ..1 01 ..1 02 ..7 11 ..7 12 ..7",
        "11 ..7 12 ..15 08 ..15 07 ..13 06 ..1",
        "11 ..7 12 ..15 08 ..15 07 ..13 07 ..1",
        "11 ..7 12 ..7 09 ..7 08 ..15 07 ..3 06 ..3 05 ..5 08 ..1",
        "11 ..7 12 ..31 07 ..13 09 ..1",
        "11 ..7 12 ..31 07 ..13 0a ..1",
    ];
    for ((message, golden), (kind, _)) in all().iter().zip(golden).zip(KINDS) {
        let heads = encoded(message);
        assert_eq!(in_digits(&heads), golden, "kind {kind}: {message:?}");
        assert_eq!(decoded(&heads, &payloads(message)).as_ref(), Ok(message));
    }
    assert_eq!(all().len(), KINDS.len());
}

#[test]
fn payloads_are_shared_when_encoding_and_decoding() {
    let message = &all()[0];
    let data = message.payloads().nth(1).expect("a batch");
    assert_eq!(data.as_ptr(), message.0.entries[1].data.as_ptr());
    let received = payloads(message);
    let received_message = decoded(&encoded(message), &received).expect("whole");
    assert!(received.as_ptr_range().contains(&received_message.0.entries[1].data.as_ptr()));
}

#[test]
fn a_truncated_message_is_rejected_at_any_length() {
    for message in all() {
        let heads = encoded(&message);
        let payloads = payloads(&message);
        for end in 0..heads.len() {
            assert_eq!(
                decoded(&heads[..end], &payloads),
                Err(MessageError::Truncated),
                "{message:?} up to {end}"
            );
        }
        if !payloads.is_empty() {
            assert_eq!(decoded(&heads, &payloads.slice(1..)), Err(MessageError::Truncated));
        }
    }
}

#[test]
fn an_invalid_message_is_rejected_with_a_reason() {
    let refused = |kind: usize, at: usize, bytes: &[u8]| {
        let message = &all()[kind];
        let mut heads = encoded(message);
        heads[at..at + bytes.len()].copy_from_slice(bytes);
        decoded(&heads, &payloads(message)).expect_err("it breaks a rule").to_string()
    };
    for (kind, at, bytes, reason) in [
        (5, 54, &[99][..], "upgrade"),
        (5, 0, &[0], "is missing"),
        (5, 0, &[0x12], "they are the same"),
        (5, 40, &[0], "no term"),
        (0, 44, &[0; 4], "its log term"),
        (4, 44, &[0; 4], "its log term"),
        (5, 55, &[1], "flag"),
        (5, 52, &[1], "only appends"),
        (0, 16, &[0xff; 8], "indexes overflow"),
        (0, 56, &[4], "entries decrease"),
        (0, 56, &[8], "ahead"),
        (0, 64, &[9], "unknown kind"),
        (0, 60, &[1], "empty entry"),
        (0, 52, &[1, 16], "more entries"),
        (4, 56, &[2], "version 2"),
        (4, 16, &[0], "uninitialized log"),
    ] {
        let message_text = refused(kind, at, bytes);
        assert!(message_text.contains(reason), "{bytes:?} at {at} of message {kind}: {message_text}");
    }
}

#[test]
fn a_configuration_change_is_accepted_only_in_canonical_form() {
    let roles = |roles: &[(u64, Role)]| roles.iter().map(|&(id, role)| (ReplicaId(id), role)).collect();
    let two = roles(&[(1, Role::Removed), (u64::MAX, Role::Voter)]);
    for change in [
        ConfChange::one(ReplicaId(300), Role::Learner),
        ConfChange { roles: two, leave: Leave::Auto },
        ConfChange { roles: roles(&[(5, Role::Voter)]), leave: Leave::Explicit },
    ] {
        let data = change.encode();
        assert!(change::is_canonical(&data), "{change:?}");
        assert!((1..data.len()).all(|end| !change::is_canonical(&data[..end])), "cut: {change:?}");
    }
    assert!(change::is_canonical(&[]), "the end of a joint configuration");
    // Nested protobuf groups, which recurse without limit; an unknown field; non-canonical encodings.
    for strange in [&[0x1b; 64][..], &[0x22, 0], &[0x12, 3, 0x10, 0x81, 0], &[8, 1, 0x12, 2, 0x10, 5]] {
        assert!(!change::is_canonical(strange), "{strange:?}");
    }
}
