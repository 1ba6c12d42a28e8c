//! A partition's share group commands and their encoding; see the crate's `FORMAT.md`.

use super::{DeadLetterReason, Holder, Member, RecordState};
use crate::metadata::flat::{ReadContext, Reader, put_count, put_head, put_string};
use bytes::{BufMut, Bytes, BytesMut};
use flumen_model::{Code, Offset, Result, UnixMillis};
use std::ops::Range;

const READING: ReadContext = ReadContext { what: "share group command", malformed: Code::InvalidRequest };

/// The smallest encoded size of a run: first and end offset, state, delivery count and due time.
const RUN_BYTES: usize = 8 + 8 + 1 + 1 + 8;

/// A change of a partition's share groups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Creates a share group. An existing one is unchanged, unless it starts to delete acknowledged records.
    Open {
        /// Its name.
        name: Box<str>,
        /// The first record to deliver.
        start: Offset,
        /// Whether the log start offset advances past acknowledged records.
        deletes_acknowledged: bool,
    },
    /// Records new states of records.
    Acknowledge(Acknowledge),
    /// Deletes a share group.
    Close {
        /// Its name.
        name: Box<str>,
    },
}

/// New states of records in a share group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acknowledge {
    /// The group.
    pub name: Box<str>,
    /// The end offset of all records that were ever acquired.
    pub acquired_to: Offset,
    /// Records below this offset are deleted, and count as acknowledged.
    pub log_start: Offset,
    /// The record ranges and their new states. Later entries win.
    pub states: Vec<(Range<Offset>, RecordState)>,
}

impl Command {
    /// Encodes the command.
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(64);
        match self {
            Command::Open { name, start, deletes_acknowledged } => {
                put_head(&mut out, 3, 1);
                put_string(&mut out, name);
                out.put_u64_le(start.0);
                out.put_u8(u8::from(*deletes_acknowledged));
            }
            Command::Acknowledge(acknowledge) => {
                put_head(&mut out, 4, 1);
                put_string(&mut out, &acknowledge.name);
                out.put_u64_le(acknowledge.acquired_to.0);
                out.put_u64_le(acknowledge.log_start.0);
                put_runs(&mut out, acknowledge.states.iter().map(|(range, state)| (range, state)));
            }
            Command::Close { name } => {
                put_head(&mut out, 5, 1);
                put_string(&mut out, name);
            }
        }
        out.freeze()
    }

    /// Decodes a command; `None` if it is another kind of partition command.
    ///
    /// # Errors
    /// [`Code::Unsupported`] for a version of another release, [`Code::InvalidRequest`] for malformed bytes.
    pub fn decode(bytes: &[u8]) -> Result<Option<Command>> {
        let mut reader = Reader::new(bytes, READING);
        let command = match reader.head()? {
            (3, 1) => Command::Open {
                name: reader.string()?.into(),
                start: Offset(reader.u64()?),
                deletes_acknowledged: reader.flag()?,
            },
            (4, 1) => Command::Acknowledge(Acknowledge {
                name: reader.string()?.into(),
                acquired_to: Offset(reader.u64()?),
                log_start: Offset(reader.u64()?),
                states: read_runs(&mut reader)?,
            }),
            (5, 1) => Command::Close { name: reader.string()?.into() },
            (kind @ 3..=5, version) => return Err(reader.unsupported(kind, version)),
            _ => return Ok(None),
        };
        reader.end()?;
        Ok(Some(command))
    }
}

pub(super) fn put_runs<'a>(
    out: &mut BytesMut,
    runs: impl ExactSizeIterator<Item = (&'a Range<Offset>, &'a RecordState)>,
) {
    put_count(out, runs.len());
    for (range, state) in runs {
        let (number, deliveries, due) = written(*state);
        out.put_u64_le(range.start.0);
        out.put_u64_le(range.end.0);
        out.put_u8(number);
        out.put_u8(deliveries);
        out.put_i64_le(due.0);
        if let RecordState::Locked { holder, lock_ms, .. } = state {
            out.put_u64_le(holder.member.0);
            out.put_u64_le(holder.connection);
            out.put_u32_le(*lock_ms);
        }
    }
}

/// The encoded fields of a state: its number, delivery count and due time.
fn written(state: RecordState) -> (u8, u8, UnixMillis) {
    match state {
        RecordState::Acknowledged => (0, 0, UnixMillis(0)),
        RecordState::Released { deliveries, due } => (1, deliveries, due),
        RecordState::Dead { deliveries, reason: DeadLetterReason::Rejected } => {
            (2, deliveries, UnixMillis(0))
        }
        RecordState::Dead { deliveries, reason: DeadLetterReason::DeliveryLimit } => {
            (3, deliveries, UnixMillis(0))
        }
        RecordState::Locked { deliveries, .. } => (4, deliveries, UnixMillis(0)),
    }
}

pub(super) fn read_runs(reader: &mut Reader<'_>) -> Result<Vec<(Range<Offset>, RecordState)>> {
    let count = reader.count(RUN_BYTES)?;
    (0..count).map(|_| read_run(reader)).collect()
}

fn read_run(reader: &mut Reader<'_>) -> Result<(Range<Offset>, RecordState)> {
    let range = Offset(reader.u64()?)..Offset(reader.u64()?);
    let number = reader.u8()?;
    let deliveries = reader.u8()?;
    let due = UnixMillis(reader.i64()?);
    let state = match number {
        0 => RecordState::Acknowledged,
        1 => RecordState::Released { deliveries, due },
        2 => RecordState::Dead { deliveries, reason: DeadLetterReason::Rejected },
        3 => RecordState::Dead { deliveries, reason: DeadLetterReason::DeliveryLimit },
        4 => RecordState::Locked {
            deliveries,
            holder: Holder { member: Member(reader.u64()?), connection: reader.u64()? },
            lock_ms: reader.u32()?,
        },
        _ => return Err(reader.malformed("a record has an unknown state")),
    };
    if written(state) != (number, deliveries, due) {
        return Err(reader.malformed("an unused field of a record's state is not zero"));
    }
    if range.is_empty() {
        return Err(reader.malformed("a run of records is empty"));
    }
    Ok((range, state))
}
