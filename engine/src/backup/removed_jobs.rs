//! The check that a queue's backup has every job that is unfinished in its snapshot. A replica that has lost
//! the backup's hold, as in a restart, removes the jobs that workers have finished since, and the backup may
//! lack their results.

use crate::shares::OffsetRanges;
use crate::stored_offsets::stored_offsets;
use crate::{Records, partition_snapshot};
use flumen_io::IoBackend;
use flumen_log::RaftGroupState;
use flumen_model::batch::Batches;
use flumen_model::{Offset, Result};
use std::ops::Range;

/// The offsets that a queue's owner, or a mirror's source, has finished. `None` if the partition has neither
/// ledger.
pub(super) fn finished_in(snapshot: &RaftGroupState) -> Result<Option<OffsetRanges>> {
    let shares = partition_snapshot::split(&snapshot.machine)?.shares;
    let owners = shares.iter().map(|(_, ledger)| ledger).filter(|ledger| ledger.deletes_acknowledged());
    let mut finished: Option<OffsetRanges> = None;
    for ledger in owners.chain(shares.mirrored()) {
        let finished = finished.get_or_insert_default();
        finished.insert(Offset(0)..ledger.start());
        finished.extend(ledger.acknowledged().iter());
    }
    Ok(finished)
}

/// The ranges of unfinished offsets from `from` on for which a chunk lacks a record.
pub(super) async fn missing_from(
    backend: &impl IoBackend,
    records: &Records,
    mut from: Offset,
    finished: &OffsetRanges,
) -> Vec<Range<Offset>> {
    let mut missing = Vec::new();
    for run in &records.runs {
        for batch in Batches::new(run) {
            let offsets = from.max(batch.base_offset())..from.max(batch.next_offset());
            missing.extend(finished.gaps(from..offsets.start));
            from = offsets.end;
            if batch.record_count() <= batch.last_offset_delta() && !offsets.is_empty() {
                let stored = stored_offsets(backend, offsets.start, &[run.slice_ref(batch.bytes())]).await;
                missing.extend(
                    finished
                        .gaps(offsets)
                        .filter(|jobs| stored.count(jobs.clone()) < jobs.end.0 - jobs.start.0),
                );
            }
        }
    }
    missing.extend(finished.gaps(from..records.end.max(from)));
    missing
}
