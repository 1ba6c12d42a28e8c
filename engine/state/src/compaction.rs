//! A partition's compaction orders: the committed command that tells every replica which records to remove,
//! and the state that it leaves. See the crate's `FORMAT.md`.

#[cfg(test)]
mod tests;

use crate::metadata::flat::{ReadContext, Reader, put_count, put_head};
use bytes::{BufMut, Bytes, BytesMut};
use flumen_model::{Code, Offset, Result, UnixMillis};

const KIND: u16 = 6;
const READING: ReadContext = ReadContext { what: "compaction order", malformed: Code::InvalidRequest };
/// The most finished passes that are remembered. Beyond it, a pass takes the time of the next one.
const PASSES_MAX: usize = 64;

/// The command that starts a pass on every replica. Which records remain depends only on the newest order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CompactionOrder {
    /// Below this offset, only the newest record of each key remains.
    pub up_to: Offset,
    /// Below this offset, tombstones and records without a key are removed too. At most `up_to`.
    pub horizon: Offset,
    /// When the order was proposed. The leader had finished its pass for the previous order by then.
    pub time: UnixMillis,
}

impl CompactionOrder {
    /// Encodes the command.
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(28);
        put_head(&mut out, KIND, 1);
        self.put(&mut out);
        out.freeze()
    }

    /// Decodes a command; `None` if it is another kind of partition command.
    ///
    /// # Errors
    /// [`Code::Unsupported`] for a version of another release, [`Code::InvalidRequest`] for malformed bytes.
    pub fn decode(bytes: &[u8]) -> Result<Option<CompactionOrder>> {
        let mut reader = Reader::new(bytes, READING);
        let order = match reader.head()? {
            (KIND, 1) => CompactionOrder::read(&mut reader)?,
            (KIND, version) => return Err(reader.unsupported(KIND, version)),
            _ => return Ok(None),
        };
        reader.end()?;
        Ok(Some(order))
    }

    fn put(&self, out: &mut BytesMut) {
        out.put_u64_le(self.up_to.0);
        out.put_u64_le(self.horizon.0);
        out.put_i64_le(self.time.0);
    }

    fn read(reader: &mut Reader<'_>) -> Result<CompactionOrder> {
        let up_to = Offset(reader.u64()?);
        let horizon = Offset(reader.u64()?);
        if horizon > up_to {
            return Err(reader.malformed("the tombstone horizon is above the end of the compacted range"));
        }
        Ok(CompactionOrder { up_to, horizon, time: UnixMillis(reader.i64()?) })
    }
}

/// The result of all committed orders of a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CompactionOrders {
    latest: CompactionOrder,
    /// The finished passes that end above the horizon: each one's `up_to`, ascending, and a time by which it
    /// had finished. `delete.retention.ms` counts from there, because until then a consumer could read a
    /// value that a tombstone deletes.
    passes: Vec<(Offset, UnixMillis)>,
}

impl CompactionOrders {
    /// The newest order.
    pub fn latest(&self) -> CompactionOrder {
        self.latest
    }

    /// The end of the newest pass that is known to have finished.
    pub fn finished_to(&self) -> Offset {
        self.passes.last().map_or(self.latest.horizon, |(up_to, _)| *up_to)
    }

    /// The end of the newest pass that had finished at `time`.
    pub fn finished_by(&self, time: UnixMillis) -> Offset {
        let pass = self.passes.iter().rfind(|(_, finished)| *finished <= time);
        pass.map_or(self.latest.horizon, |(up_to, _)| *up_to)
    }

    /// Applies a committed order.
    pub fn apply(&mut self, order: CompactionOrder) {
        if self.latest.up_to > self.finished_to() {
            self.passes.push((self.latest.up_to, order.time));
        }
        let horizon = self.latest.horizon.max(order.horizon);
        self.latest = CompactionOrder { up_to: self.latest.up_to.max(order.up_to), horizon, ..order };
        self.passes.retain(|(up_to, _)| *up_to > horizon);
        if self.passes.len() > PASSES_MAX {
            // Close the smallest gap, so that the remaining times stay evenly spaced.
            let gap = |at: &usize| self.passes[at + 1].1.0.saturating_sub(self.passes[at - 1].1.0);
            let merged = (1..PASSES_MAX).min_by_key(gap).expect("the range is not empty");
            self.passes.remove(merged);
        }
    }

    pub(crate) fn put(&self, out: &mut BytesMut) {
        self.latest.put(out);
        put_count(out, self.passes.len());
        for (up_to, finished) in &self.passes {
            out.put_u64_le(up_to.0);
            out.put_i64_le(finished.0);
        }
    }

    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<CompactionOrders> {
        let mut orders = CompactionOrders { latest: CompactionOrder::read(reader)?, passes: Vec::new() };
        let count = reader.count(16)?;
        if count > PASSES_MAX {
            return Err(reader.malformed("it lists too many compaction passes"));
        }
        for _ in 0..count {
            let up_to = Offset(reader.u64()?);
            let finished = UnixMillis(reader.i64()?);
            if up_to <= orders.finished_to() || up_to > orders.latest.up_to {
                return Err(reader.malformed("its compaction passes are out of order"));
            }
            orders.passes.push((up_to, finished));
        }
        Ok(orders)
    }
}
