//! A partition's commands about its share groups, and their bytes; see `FORMAT.md` beside the crate.

use super::{DeadLetterReason, RecordState};
use crate::metadata::flat::{ReadContext, Reader, put_count, put_head, put_string};
use bytes::{BufMut, Bytes, BytesMut};
use flumen_model::{Code, Offset, Result, UnixMillis};
use std::ops::Range;

const READING: ReadContext = ReadContext { what: "share group's command", malformed: Code::InvalidRequest };

/// What follows the first offset and the count of a run: its fate's number, deliveries, and a time.
const RUN_BYTES: usize = 8 + 8 + 1 + 1 + 8;

/// A change of a partition's share groups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Begins a group; one that is there stays as it is, unless it only takes from now on.
    Open {
        /// Its name.
        name: Box<str>,
        /// The first record that it lends.
        start: Offset,
        /// Whether the log start follows what it settles.
        deletes_acknowledged: bool,
    },
    /// Says what has become of records.
    Acknowledge(Acknowledge),
    /// Forgets a group.
    Close {
        /// Its name.
        name: Box<str>,
    },
}

/// What has become of records of a share group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acknowledge {
    /// The group.
    pub name: Box<str>,
    /// The end of what was ever lent.
    pub acquired_to: Offset,
    /// Records below are deleted, which settles them.
    pub log_start: Offset,
    /// The records and their fates; later ones count.
    pub states: Vec<(Range<Offset>, RecordState)>,
}

impl Command {
    /// The command as bytes.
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

    /// The command of some bytes; `None` of another command of a partition.
    ///
    /// # Errors
    /// [`Code::Unsupported`] for a version of another release, [`Code::InvalidRequest`] for bytes that are no command.
    pub fn decode(bytes: &[u8]) -> Result<Option<Command>> {
        let mut reader = Reader::new(bytes, READING);
        let command = match reader.head()? {
            (3, 1) => Command::Open {
                name: reader.string()?.into(),
                start: Offset(reader.u64()?),
                deletes_acknowledged: read_flag(&mut reader)?,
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

pub(super) fn read_flag(reader: &mut Reader<'_>) -> Result<bool> {
    match reader.u8()? {
        flag @ 0..=1 => Ok(flag == 1),
        _ => Err(reader.malformed("a yes or no is neither")),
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
    }
}

/// A fate's number, its deliveries and its time.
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
    }
}

pub(super) fn read_runs(reader: &mut Reader<'_>) -> Result<Vec<(Range<Offset>, RecordState)>> {
    let count = reader.count(RUN_BYTES)?;
    (0..count).map(|_| read_run(reader)).collect()
}

fn read_run(reader: &mut Reader<'_>) -> Result<(Range<Offset>, RecordState)> {
    let range = Offset(reader.u64()?)..Offset(reader.u64()?);
    let (number, deliveries, due) = (reader.u8()?, reader.u8()?, UnixMillis(reader.i64()?));
    let state = match number {
        0 => RecordState::Acknowledged,
        1 => RecordState::Released { deliveries, due },
        2 => RecordState::Dead { deliveries, reason: DeadLetterReason::Rejected },
        3 => RecordState::Dead { deliveries, reason: DeadLetterReason::DeliveryLimit },
        _ => return Err(reader.malformed("a record has a fate that there is not")),
    };
    if written(state) != (number, deliveries, due) {
        return Err(reader.malformed("a record's fate says more than there is to say"));
    }
    if range.is_empty() {
        return Err(reader.malformed("a run of records is empty"));
    }
    Ok((range, state))
}
