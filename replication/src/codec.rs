//! The wire format of Raft messages: flat and little-endian, with headers separate from the payloads, which
//! are shared and never copied. Decoding never passes network bytes to protobuf, and never allocates from an
//! unverified count.
//!
//! ```text
//!  0 from u64      16 index u64     32 hint u64      44 log term u32       52 count u16    55 flags u8
//!  8 to u64        24 commit u64    40 term u32      48 commit term u32    54 kind u8      56
//! ```
//! `count` entry headers follow, 12 bytes each: term `u32`, payload length `u32`, kind `u8`, three zeros.
//! Their indexes follow `index`. A snapshot has no entries: `index` and `log term` describe its point, and
//! `count` bytes of [`Conf::encode`] follow.

use crate::change;
use crate::conf::{Conf, ConfError};
use crate::entry::{EntryKind, kind_of, proposal};
use crate::message::{ABSTAIN_CONTEXT, ENTRIES_MAX, Message, QUIESCE_CONTEXT, RECEIPT_CONTEXT};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use raft::CAMPAIGN_TRANSFER;
use raft::eraftpb::{self, MessageType};
use thiserror::Error;

/// The size of a message header without its entries.
const HEAD_BYTES: usize = 56;
/// The size of an entry header.
const ENTRY_BYTES: usize = 12;

/// The sender rejects a vote request, or entries that do not match its log.
const REJECT: u8 = 1;
/// The election is part of a leadership transfer.
const TRANSFER: u8 = 2;
/// The sender does not accept a leadership transfer.
const NEVER_LEADS: u8 = 4;
/// The leader quiesces: it sends no heartbeats until something happens.
const QUIESCE: u8 = 8;
/// The sender has the entries only in memory.
const RECEIPT: u8 = 16;

/// The message types that replicas exchange, with their wire codes.
const KINDS: [(u8, MessageType); 10] = [
    (1, MessageType::MsgAppend),
    (2, MessageType::MsgAppendResponse),
    (3, MessageType::MsgRequestVote),
    (4, MessageType::MsgRequestVoteResponse),
    (5, MessageType::MsgSnapshot),
    (6, MessageType::MsgHeartbeat),
    (7, MessageType::MsgHeartbeatResponse),
    (8, MessageType::MsgRequestPreVote),
    (9, MessageType::MsgRequestPreVoteResponse),
    (10, MessageType::MsgTimeoutNow),
];
const ENTRY_KINDS: [(u8, EntryKind); 4] =
    [(1, EntryKind::Batch), (2, EntryKind::Command), (3, EntryKind::Conf), (4, EntryKind::Noop)];

/// Why a message failed to decode. The sender is broken or runs another release, so close the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum MessageError {
    /// The bytes end before the message does.
    #[error("truncated Raft message")]
    Truncated,
    /// Written by a newer release.
    #[error("a Raft message has unknown kind {0}; upgrade this node")]
    Kind(u8),
    /// The message violates an invariant.
    #[error("invalid Raft message: {0}")]
    Rule(&'static str),
    /// A snapshot's configuration is invalid.
    #[error("invalid Raft snapshot message: {0}")]
    Conf(#[from] ConfError),
}

impl Message {
    /// Appends the headers to `heads`. The caller sends [`Message::payloads`] separately.
    pub fn encode(&self, heads: &mut BytesMut) {
        let m = &self.0;
        let point = self.is_snapshot().then(|| m.get_snapshot().get_metadata());
        let conf = point.map(|point| Conf::from_raft(point.get_conf_state()).encode()).unwrap_or_default();
        let (index, log_term) = point.map_or((m.index, m.log_term), |point| (point.index, point.term));
        let count = u16::try_from(m.entries.len() + conf.len()).expect("a driver splits long messages");
        let reject = if m.reject { REJECT } else { 0 };
        let context = match m.context.as_ref() {
            CAMPAIGN_TRANSFER => TRANSFER,
            ABSTAIN_CONTEXT => NEVER_LEADS,
            QUIESCE_CONTEXT => QUIESCE,
            RECEIPT_CONTEXT => RECEIPT,
            _ => 0,
        };
        heads.reserve(HEAD_BYTES + ENTRY_BYTES * m.entries.len() + conf.len());
        [m.from, m.to, index, m.commit, m.reject_hint].into_iter().for_each(|field| heads.put_u64_le(field));
        [m.term, log_term, m.commit_term].into_iter().for_each(|term| heads.put_u32_le(narrow(term)));
        heads.put_u16_le(count);
        heads.put_u8(number(&KINDS, m.msg_type));
        heads.put_u8(reject | context);
        heads.put_slice(&conf);
        for entry in &m.entries {
            heads.put_u32_le(narrow(entry.term));
            heads.put_u32_le(u32::try_from(entry.data.len()).expect("a payload is far below 4 GiB"));
            heads.put_u32_le(number(&ENTRY_KINDS, kind_of(entry)).into());
        }
    }

    /// The payloads of its entries, in order. They are shared.
    pub fn payloads(&self) -> impl Iterator<Item = &Bytes> {
        self.0.entries.iter().map(|entry| &entry.data)
    }

    /// The payloads of its entries, in order, each with the kind of its entry.
    pub fn typed_payloads(&self) -> impl Iterator<Item = (EntryKind, &Bytes)> {
        self.0.entries.iter().map(|entry| (kind_of(entry), &entry.data))
    }

    /// Decodes the next message from `heads`, and takes its payloads from `payloads` without copying.
    ///
    /// # Errors
    /// The bytes are not a message that a driver writes. The rest of the input is then unreadable.
    pub fn decode(heads: &mut &[u8], payloads: &mut Bytes) -> Result<Message, MessageError> {
        let mut head = take(heads, HEAD_BYTES)?;
        let [from, to, index, commit, reject_hint] = [(); 5].map(|()| head.get_u64_le());
        let [term, log_term, commit_term] = [(); 3].map(|()| u64::from(head.get_u32_le()));
        let count = usize::from(head.get_u16_le());
        let kind = head.get_u8();
        let flags = head.get_u8();
        let msg_type = named(&KINDS, kind).ok_or(MessageError::Kind(kind))?;
        rule(from != 0 && to != 0 && from != to, "its sender or receiver is missing, or they are the same")?;
        rule(term != 0, "it has no term")?;
        check_flags(msg_type, flags)?;
        if matches!(msg_type, MessageType::MsgAppend | MessageType::MsgSnapshot) {
            // Raft would treat a log term of 0 as matching any entry.
            rule(log_term != 0 && log_term <= term, "its log term is zero or ahead of its term")?;
        }
        let mut m = eraftpb::Message { from, to, index, commit, reject_hint, ..Default::default() };
        m.msg_type = msg_type;
        m.term = term;
        m.log_term = log_term;
        m.commit_term = commit_term;
        m.reject = flags & REJECT != 0;
        if flags & TRANSFER != 0 {
            m.context = Bytes::from_static(CAMPAIGN_TRANSFER);
        }
        if flags & NEVER_LEADS != 0 {
            m.context = Bytes::from_static(ABSTAIN_CONTEXT);
        }
        if flags & QUIESCE != 0 {
            m.context = Bytes::from_static(QUIESCE_CONTEXT);
        }
        if flags & RECEIPT != 0 {
            m.context = Bytes::from_static(RECEIPT_CONTEXT);
        }
        match msg_type {
            MessageType::MsgSnapshot => {
                let conf = Conf::decode(take(heads, count)?)?;
                let point = m.mut_snapshot().mut_metadata();
                rule(index != 0 && !conf.voters.is_empty(), "a snapshot of an uninitialized log")?;
                point.index = index;
                point.term = log_term;
                point.set_conf_state(conf.to_raft());
                (m.index, m.log_term) = (0, 0);
            }
            MessageType::MsgAppend => {
                rule(count <= ENTRIES_MAX, "it has more entries than a driver sends at once")?;
                m.entries = entries(&m, take(heads, ENTRY_BYTES * count)?, payloads)?.into()
            }
            _ => rule(count == 0, "only appends have entries")?,
        }
        Ok(Message::new(m))
    }
}

/// Decodes the entries of an append, and checks that they can follow the message's index and log term.
fn entries(
    m: &eraftpb::Message,
    mut heads: &[u8],
    payloads: &mut Bytes,
) -> Result<Vec<eraftpb::Entry>, MessageError> {
    let count = heads.len() / ENTRY_BYTES;
    rule(m.index.checked_add(count as u64 + 1).is_some(), "its entry indexes overflow")?;
    let mut entries = Vec::with_capacity(count);
    let mut before = m.log_term;
    for index in (m.index + 1..).take(count) {
        let term = u64::from(heads.get_u32_le());
        let bytes = heads.get_u32_le() as usize;
        let kind = heads.get_u32_le();
        let kind = u8::try_from(kind).ok().and_then(|kind| named(&ENTRY_KINDS, kind));
        let kind = kind.ok_or(MessageError::Rule("an entry has an unknown kind"))?;
        rule(
            before <= term && term <= m.term,
            "the terms of its entries decrease, or are ahead of its term",
        )?;
        if bytes > payloads.len() {
            return Err(MessageError::Truncated);
        }
        let data = payloads.split_to(bytes);
        rule(kind != EntryKind::Noop || data.is_empty(), "an empty entry has a payload")?;
        rule(
            kind != EntryKind::Conf || change::is_canonical(&data),
            "a configuration change is not in canonical form",
        )?;
        entries.push(eraftpb::Entry { index, term, ..proposal(kind, data) });
        before = term;
    }
    Ok(entries)
}

fn check_flags(kind: MessageType, flags: u8) -> Result<(), MessageError> {
    let known = match kind {
        MessageType::MsgAppendResponse if flags & REJECT == 0 => RECEIPT,
        MessageType::MsgAppendResponse
        | MessageType::MsgRequestVoteResponse
        | MessageType::MsgRequestPreVoteResponse => REJECT,
        MessageType::MsgRequestVote => TRANSFER,
        MessageType::MsgHeartbeatResponse => NEVER_LEADS,
        MessageType::MsgHeartbeat => QUIESCE,
        _ => 0,
    };
    rule(flags & !known == 0, "it has a flag that does not belong to its kind")
}

fn take<'a>(bytes: &mut &'a [u8], count: usize) -> Result<&'a [u8], MessageError> {
    let (taken, rest) = bytes.split_at_checked(count).ok_or(MessageError::Truncated)?;
    *bytes = rest;
    Ok(taken)
}

fn rule(kept: bool, why: &'static str) -> Result<(), MessageError> {
    if kept { Ok(()) } else { Err(MessageError::Rule(why)) }
}

fn narrow(term: u64) -> u32 {
    crate::ids::Term::from_raft(term).0
}

fn number<T: PartialEq>(table: &[(u8, T)], of: T) -> u8 {
    table.iter().find(|(_, known)| *known == of).expect("a driver sends no other kind").0
}

fn named<T: Copy>(table: &[(u8, T)], number: u8) -> Option<T> {
    table.iter().find(|(known, _)| *known == number).map(|(_, kind)| *kind)
}

#[cfg(test)]
mod tests;
