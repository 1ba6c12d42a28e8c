//! The state machine in a partition's checkpoint. From its first compaction order or transaction on it is a
//! list of tagged parts; until then it keeps the formats of earlier releases. See the crate's `FORMAT.md`.

use crate::compaction::CompactionOrders;
use crate::metadata::flat::{ReadContext, Reader, put_count};
use crate::mirrored::MirroredState;
use crate::open_transactions::OpenTransactions;
use crate::shares::{self, Shares};
use crate::tiered::TieredState;
use bytes::{BufMut, Bytes, BytesMut};
use flumen_model::{Code, Result};

const VERSION: u16 = 3;
const PRODUCERS: u16 = 1;
const SHARE_GROUPS: u16 = 2;
const COMPACTION: u16 = 3;
const TRANSACTIONS: u16 = 4;
const MIRRORED: u16 = 5;
const TIERED: u16 = 6;

const READING: ReadContext = ReadContext { what: "partition snapshot", malformed: Code::Corrupt };

/// The parts of a partition's state machine.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartitionSnapshot {
    /// The encoded producer state; empty if there is none.
    pub producers: Bytes,
    /// The share groups.
    pub shares: Shares,
    /// `None` if the partition never had a compaction order.
    pub orders: Option<CompactionOrders>,
    /// `None` if the partition was never part of a transaction.
    pub transactions: Option<OpenTransactions>,
    /// `None` if the partition was never mirrored.
    pub mirrored: Option<MirroredState>,
    /// `None` if the partition was never tiered.
    pub tiered: Option<TieredState>,
}

impl PartitionSnapshot {
    /// See [`join`].
    pub fn encode(&self) -> Bytes {
        join(
            self.producers.clone(),
            &self.shares,
            self.orders.as_ref(),
            self.transactions.as_ref(),
            self.mirrored.as_ref(),
            self.tiered.as_ref(),
        )
    }
}

/// Encodes the parts in the lowest version that can hold them.
pub fn join(
    producers: Bytes,
    shares: &Shares,
    orders: Option<&CompactionOrders>,
    transactions: Option<&OpenTransactions>,
    mirrored: Option<&MirroredState>,
    tiered: Option<&TieredState>,
) -> Bytes {
    if orders.is_none() && transactions.is_none() && mirrored.is_none() && tiered.is_none() {
        return shares::join(producers, shares);
    }
    let [mut ledgers, mut compaction, mut open, mut mirror, mut remote] = <[BytesMut; 5]>::default();
    if !shares.is_empty() {
        shares::put_ledgers(&mut ledgers, shares);
    }
    orders.inspect(|orders| orders.put(&mut compaction));
    transactions.inspect(|transactions| transactions.put(&mut open));
    mirrored.inspect(|mirrored| mirrored.put(&mut mirror));
    tiered.inspect(|tiered| tiered.put(&mut remote));
    let parts = [
        (PRODUCERS, &producers[..]),
        (SHARE_GROUPS, &ledgers[..]),
        (COMPACTION, &compaction[..]),
        (TRANSACTIONS, &open[..]),
        (MIRRORED, &mirror[..]),
        (TIERED, &remote[..]),
    ];
    let parts = parts.iter().filter(|(_, part)| !part.is_empty());
    let mut out =
        BytesMut::with_capacity(32 + producers.len() + ledgers.len() + compaction.len() + open.len());
    out.put_u16_le(VERSION);
    put_count(&mut out, parts.clone().count());
    for (tag, part) in parts {
        out.put_u16_le(*tag);
        put_count(&mut out, part.len());
        out.put_slice(part);
    }
    out.freeze()
}

/// Decodes the output of [`join`].
///
/// # Errors
/// [`Code::Corrupt`] for invalid bytes, [`Code::Unsupported`] for a part of a later release.
pub fn split(bytes: &Bytes) -> Result<PartitionSnapshot> {
    if !bytes.starts_with(&VERSION.to_le_bytes()) {
        let (producers, shares) = shares::split(bytes)?;
        return Ok(PartitionSnapshot { producers, shares, ..PartitionSnapshot::default() });
    }
    let mut reader = Reader::new(bytes, READING);
    reader.u16()?;
    let mut snapshot = PartitionSnapshot::default();
    let mut previous = 0;
    for _ in 0..reader.u32()? {
        let tag = reader.u16()?;
        let len = reader.u32()? as usize;
        if tag <= std::mem::replace(&mut previous, tag) || len == 0 {
            return Err(reader.malformed("a part is empty or out of order"));
        }
        let mut part = Reader::new(reader.bytes(len)?, READING);
        match tag {
            PRODUCERS => snapshot.producers = bytes.slice_ref(part.bytes(len)?),
            SHARE_GROUPS => snapshot.shares = shares::read_ledgers(&mut part)?,
            COMPACTION => snapshot.orders = Some(CompactionOrders::read(&mut part)?),
            TRANSACTIONS => snapshot.transactions = Some(OpenTransactions::read(&mut part)?),
            MIRRORED => snapshot.mirrored = Some(MirroredState::read(&mut part)?),
            TIERED => snapshot.tiered = Some(TieredState::read(&mut part)?),
            _ => return Err(reader.unsupported(tag, VERSION)),
        }
        part.end()?;
    }
    if snapshot.orders.is_none()
        && snapshot.transactions.is_none()
        && snapshot.mirrored.is_none()
        && snapshot.tiered.is_none()
    {
        return Err(reader.malformed("it has only producers and share groups, so it must be version 1 or 2"));
    }
    reader.end()?;
    Ok(snapshot)
}
