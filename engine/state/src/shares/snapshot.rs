//! Share groups as a part of their partition's checkpoint, behind its producers. A partition that has none writes what it wrote
//! before there were any.

use super::command::{put_runs, read_flag, read_runs};
use super::{Ledger, RecordState, Shares};
use crate::metadata::flat::{ReadContext, Reader, put_count, put_string};
use bytes::{BufMut, Bytes, BytesMut};
use flumen_model::{Code, Offset, Result};
use rangemap::RangeMap;

/// Producers alone have version 1 in the same place.
const VERSION: u16 = 2;

/// Name, start, end of what was lent, whether it takes, and its runs.
const LEDGER_BYTES_MIN: usize = 4 + 8 + 8 + 1 + 4;

const READING: ReadContext = ReadContext { what: "partition's snapshot", malformed: Code::Corrupt };

/// What a partition's checkpoint says of its state beside the log.
pub fn join(producers: Bytes, shares: &Shares) -> Bytes {
    if shares.is_empty() {
        return producers;
    }
    let mut out = BytesMut::with_capacity(64 + producers.len());
    out.put_u16_le(VERSION);
    put_count(&mut out, producers.len());
    out.put_slice(&producers);
    put_count(&mut out, shares.ledgers.len());
    for (name, ledger) in &shares.ledgers {
        put_string(&mut out, name);
        out.put_u64_le(ledger.start.0);
        out.put_u64_le(ledger.acquired_to.0);
        out.put_u8(u8::from(ledger.deletes_acknowledged));
        let runs: Vec<_> = ledger.runs.iter().collect();
        put_runs(&mut out, runs.into_iter());
    }
    out.freeze()
}

/// The producers' part of what [`join`] gave, and the share groups.
///
/// # Errors
/// [`Code::Corrupt`] for bytes that no partition wrote.
pub fn split(bytes: &Bytes) -> Result<(Bytes, Shares)> {
    if !bytes.starts_with(&VERSION.to_le_bytes()) {
        return Ok((bytes.clone(), Shares::default()));
    }
    let mut reader = Reader::new(bytes, READING);
    reader.u16()?;
    let producers = reader.u32()? as usize;
    let producers = bytes.slice_ref(reader.bytes(producers)?);
    let mut shares = Shares::default();
    let count = reader.count(LEDGER_BYTES_MIN)?;
    if count == 0 {
        return Err(reader.malformed("it has no share group, which version 1 says"));
    }
    for _ in 0..count {
        let (name, ledger) = read_ledger(&mut reader)?;
        if shares.ledgers.last_key_value().is_some_and(|(last, _)| *last >= name) {
            return Err(reader.malformed("its share groups are out of order"));
        }
        shares.ledgers.insert(name, ledger);
    }
    reader.end()?;
    Ok((producers, shares))
}

fn read_ledger(reader: &mut Reader<'_>) -> Result<(Box<str>, Ledger)> {
    let name = reader.string()?.into();
    let (start, acquired_to) = (Offset(reader.u64()?), Offset(reader.u64()?));
    let deletes_acknowledged = read_flag(reader)?;
    let (mut runs, mut last) = (RangeMap::new(), (start, RecordState::Acknowledged));
    for (range, state) in read_runs(reader)? {
        let (from, before) = last;
        // Neighbours of one fate are one run, and what is settled at the start moves it.
        if range.start < from || (range.start == from && before == state) {
            return Err(reader.malformed("a share group's records are out of order"));
        }
        last = (range.end, state);
        runs.insert(range, state);
    }
    let (from, _) = last;
    if from > acquired_to {
        return Err(reader.malformed("a share group has settled what it never lent"));
    }
    Ok((name, Ledger { start, acquired_to, deletes_acknowledged, runs }))
}
