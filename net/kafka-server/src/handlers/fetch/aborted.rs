//! The list of aborted transactions in a Fetch response. KafkaJS takes at most one entry per record. If
//! several transactions begin before the same record, it applies some too late: it delivers aborted records,
//! or misses a marker and then skips that producer's committed records. Compaction and a fetch from the middle
//! of the transactions both cause that. So every entry begins at a batch of its own.

use bytes::Bytes;
use flumen_model::batch::Batches;
use flumen_model::node::transactions::AbortedTransaction;
use std::collections::BTreeMap;

/// The transactions that have a batch in `runs`, each beginning at the first one, in that order. A marker
/// counts as a batch, because old versions of librdkafka remove an entry at every abort marker.
pub(super) fn within_response(aborted: Vec<AbortedTransaction>, runs: &[Bytes]) -> Vec<AbortedTransaction> {
    if aborted.is_empty() {
        return aborted;
    }
    let mut unseen = BTreeMap::from_iter(aborted.iter().map(|one| ((one.producer, one.marker_offset), one)));
    let mut listed = Vec::with_capacity(aborted.len());
    for batch in runs.iter().flat_map(|run| Batches::new(run)).filter(|batch| batch.is_transactional()) {
        let Some(producer) = batch.producer_id() else { continue };
        let offset = batch.base_offset();
        if let Some((&key, &transaction)) = unseen.range((producer, offset)..).next()
            && transaction.producer == producer
            && transaction.first_offset <= batch.last_offset()
        {
            listed.push(AbortedTransaction { first_offset: offset, ..*transaction });
            unseen.remove(&key);
        }
    }
    listed
}
