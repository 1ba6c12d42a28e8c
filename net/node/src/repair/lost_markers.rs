//! The search for transactions whose marker a repair may have discarded. Only an abort marker hides a
//! transaction's records, so without it they count as committed.

use flumen_engine::Shard;
use flumen_io::IoBackend;
use flumen_model::batch::{BatchView, Batches};
use flumen_model::node::limits::BACKFILL_CHUNK_BYTES;
use flumen_model::node::transactions::{AbortedTransaction, ProducerEpoch};
use flumen_model::{Offset, ProducerId, RaftGroupId, Result};
use std::collections::BTreeMap;

/// The remaining records of a transaction that may have been aborted, and that consumers now get as
/// committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InDoubtTransaction {
    /// Its producer.
    pub producer: ProducerId,
    /// The offset of its first record.
    pub from: Offset,
    /// The offset after its last record.
    pub to: Offset,
    /// The number of its records. Those of other producers may lie between them.
    pub records: u64,
}

#[derive(Default)]
struct MarkerScan {
    /// Each producer's records since its last marker, or since the last discarded range.
    unmarked: BTreeMap<ProducerId, InDoubtTransaction>,
    in_doubt: BTreeMap<ProducerId, Vec<InDoubtTransaction>>,
}

impl MarkerScan {
    fn add(&mut self, batch: &BatchView<'_>) {
        if let Some(ProducerEpoch { id: producer, .. }) = ProducerEpoch::of_transactional(batch.bytes()) {
            let (from, to) = (batch.base_offset(), batch.next_offset());
            let open = self.unmarked.entry(producer).or_insert(InDoubtTransaction {
                producer,
                from,
                to,
                records: 0,
            });
            (open.to, open.records) = (to, open.records + u64::from(batch.record_count()));
        } else if let Some(producer) = batch.producer_id().filter(|_| batch.is_control()) {
            self.unmarked.remove(&producer);
            // A commit marker does not say where its transaction began, so it may be that of a later one.
            if let Some(aborted) = AbortedTransaction::of(batch.bytes()) {
                self.resolve(producer, aborted.first_offset);
            }
        }
    }

    fn pass_discarded_range(&mut self) {
        for (producer, transaction) in std::mem::take(&mut self.unmarked) {
            self.in_doubt.entry(producer).or_default().push(transaction);
        }
    }

    /// Notes that a producer's records from an offset on belong to a transaction that has not lost its
    /// marker.
    fn resolve(&mut self, producer: ProducerId, first_offset: Offset) {
        self.in_doubt.entry(producer).and_modify(|all| all.retain(|one| one.from < first_offset));
    }
}

/// Reads a repaired partition, if it has transactions. `lost` has the discarded ranges in order.
pub(super) async fn find<B: IoBackend>(
    shard: &Shard<B>,
    raft_group: RaftGroupId,
    lost: &[(Offset, Offset)],
) -> Result<Vec<InDoubtTransaction>> {
    let partition = shard.partition(raft_group)?;
    let log = shard.log().raft_group(raft_group);
    let segments = log.as_ref().and_then(|log| log.segments());
    let Some(segments) = segments.filter(|_| partition.has_transactions() && !lost.is_empty()) else {
        return Ok(Vec::new());
    };
    let mut scan = MarkerScan::default();
    let mut lost = lost.iter().peekable();
    let mut next = partition.remote().local_start();
    let end = segments.end_offset();
    while segments.after_loss(next) < end {
        let runs = segments
            .reader()
            .read(shard.backend(), shard.log().budget(), next, end, BACKFILL_CHUNK_BYTES)
            .await?;
        next = end;
        for batch in runs.iter().flat_map(|run| Batches::new(run)) {
            while lost.next_if(|(from, _)| *from < batch.base_offset()).is_some() {
                scan.pass_discarded_range();
            }
            scan.add(&batch);
            next = batch.next_offset();
        }
    }
    lost.for_each(|_| scan.pass_discarded_range());
    for open in partition.open_transactions() {
        scan.resolve(open.producer.id, open.first_offset);
    }
    Ok(scan.in_doubt.into_values().flatten().collect())
}
