//! The batches and offsets in a source's fetch response, which is untrusted.

use flumen_model::batch::{BATCH_MAGIC, BatchView};
use flumen_model::{Code, Error, Offset, ProducerId, Result};
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// It leaves offsets for the gap of a promotion, and for what follows.
const OFFSET_MAX: u64 = 1 << 62;
/// Where every message format has its version.
const MAGIC_POSITION: usize = 16;

/// Finds the aborted batches of a response, as Kafka's consumer does.
pub(crate) struct AbortedProducers {
    /// The transactions that have not begun yet, the latest first.
    later: Vec<(ProducerId, i64)>,
    current: BTreeSet<ProducerId>,
}

impl AbortedProducers {
    pub(crate) fn new(mut later: Vec<(ProducerId, i64)>) -> Self {
        later.sort_unstable_by_key(|(_, first_offset)| Reverse(*first_offset));
        AbortedProducers { later, current: BTreeSet::new() }
    }

    /// Takes the next batch, and returns whether its producer is in an aborted transaction.
    pub(crate) fn advance(&mut self, batch: &BatchView<'_>) -> bool {
        while let Some((producer, _)) =
            self.later.pop_if(|(_, first_offset)| *first_offset < batch.next_offset().0 as i64)
        {
            self.current.insert(producer);
        }
        batch.producer_id().is_some_and(|id| {
            if batch.is_control() { self.current.remove(&id) } else { self.current.contains(&id) }
        })
    }
}

/// `None` at the end, and for the partial batch that can end a response.
pub(crate) fn next_batch(records: &[u8]) -> Result<Option<BatchView<'_>>> {
    if let Some(format @ ..BATCH_MAGIC) = records.get(MAGIC_POSITION).copied() {
        let message = format!(
            "the source has records in message format {format}; let its retention delete them, or use \
             MirrorMaker 2"
        );
        return Err(Error::new(Code::InvalidBatch, message));
    }
    BatchView::peek(records)?.map(|batch| offset_of(batch.base_offset().0 as i64).map(|_| batch)).transpose()
}

pub(crate) fn offset_of(number: i64) -> Result<Offset> {
    let offset = u64::try_from(number).ok().filter(|offset| *offset < OFFSET_MAX);
    offset.map(Offset).ok_or_else(|| {
        Error::new(Code::InvalidBatch, format!("the source has sent the invalid offset {number}"))
    })
}
