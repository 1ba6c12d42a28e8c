//! The share group section of a partition's checkpoint, which follows the producer state. A partition without
//! share groups keeps the format from before they existed.

use super::command::{put_runs, read_runs};
use super::{Ledger, RecordState, Shares};
use crate::metadata::flat::{ReadContext, Reader, put_count, put_string};
use bytes::{BufMut, Bytes, BytesMut};
use flumen_model::{Code, Offset, Result};

/// A snapshot with only producer state has version 1 in the same place.
const VERSION: u16 = 2;

/// Name, start offset, acquired end offset, deletion flag, and run count.
const LEDGER_BYTES_MIN: usize = 4 + 8 + 8 + 1 + 4;

const READING: ReadContext = ReadContext { what: "partition snapshot", malformed: Code::Corrupt };

/// Combines the producer snapshot and the share groups into a partition's checkpoint state.
pub fn join(producers: Bytes, shares: &Shares) -> Bytes {
    if shares.is_empty() {
        return producers;
    }
    let mut out = BytesMut::with_capacity(64 + producers.len());
    out.put_u16_le(VERSION);
    put_count(&mut out, producers.len());
    out.put_slice(&producers);
    put_ledgers(&mut out, shares);
    out.freeze()
}

pub(crate) fn put_ledgers(out: &mut BytesMut, shares: &Shares) {
    put_count(out, shares.ledgers.len());
    for (name, ledger) in &shares.ledgers {
        put_string(out, name);
        out.put_u64_le(ledger.start.0);
        out.put_u64_le(ledger.acquired_to.0);
        out.put_u8(u8::from(ledger.deletes_acknowledged));
        let mut runs =
            Vec::from_iter(ledger.acknowledged.iter().map(|range| (range, &RecordState::Acknowledged)));
        runs.extend(ledger.runs.iter().map(|(range, state)| (range.clone(), state)));
        runs.sort_by_key(|(range, _)| range.start);
        put_runs(out, runs.iter().map(|(range, state)| (range, *state)));
    }
}

/// Splits the output of [`join`] into the producer snapshot and the share groups.
///
/// # Errors
/// [`Code::Corrupt`] for invalid bytes.
pub fn split(bytes: &Bytes) -> Result<(Bytes, Shares)> {
    if !bytes.starts_with(&VERSION.to_le_bytes()) {
        return Ok((bytes.clone(), Shares::default()));
    }
    let mut reader = Reader::new(bytes, READING);
    reader.u16()?;
    let producers = reader.u32()? as usize;
    let producers = bytes.slice_ref(reader.bytes(producers)?);
    let shares = read_ledgers(&mut reader)?;
    reader.end()?;
    Ok((producers, shares))
}

pub(crate) fn read_ledgers(reader: &mut Reader<'_>) -> Result<Shares> {
    let mut shares = Shares::default();
    let count = reader.count(LEDGER_BYTES_MIN)?;
    if count == 0 {
        return Err(reader.malformed("its list of share groups is empty"));
    }
    for _ in 0..count {
        let (name, ledger) = read_ledger(reader)?;
        if shares.ledgers.last_key_value().is_some_and(|(last, _)| *last >= name) {
            return Err(reader.malformed("its share groups are out of order"));
        }
        shares.ledgers.insert(name, ledger);
    }
    Ok(shares)
}

fn read_ledger(reader: &mut Reader<'_>) -> Result<(Box<str>, Ledger)> {
    let name = reader.string()?.into();
    let start = Offset(reader.u64()?);
    let acquired_to = Offset(reader.u64()?);
    let deletes_acknowledged = reader.flag()?;
    let mut ledger = Ledger::new(start, deletes_acknowledged);
    let mut last = (start, RecordState::Acknowledged);
    for (range, state) in read_runs(reader)? {
        let (from, before) = last;
        // Adjacent runs with the same state are merged, and an acknowledged run at the start advances the
        // start.
        if range.start < from || (range.start == from && before == state) {
            return Err(reader.malformed("a share group's records are out of order"));
        }
        last = (range.end, state);
        ledger.set(range, state);
    }
    let (from, _) = last;
    if from > acquired_to {
        return Err(reader.malformed("a share group has states for records that were never acquired"));
    }
    Ok((name, Ledger { acquired_to, ..ledger }))
}
