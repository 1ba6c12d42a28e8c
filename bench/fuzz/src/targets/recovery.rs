//! Target that recovers a whole shard from corrupt files. The input is a list of edits to a fixed data
//! directory. Recovery must never return data that was not written, and after a single edit it must not lose
//! data silently.

mod base;

use crate::targets::log::on_core;
use base::{Base, NoMachine};
use bytes::Bytes;
use flumen_io::mem::MemBackend;
use flumen_log::recovery::OrphanFrames;
use flumen_log::segment::ReadBudget;
use flumen_log::{RaftGroupLog, recovery as log_recovery};
use flumen_model::RaftGroupId;
use flumen_model::batch::Batches;
use flumen_model::node::limits::BLOCK_BYTES;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::rc::Rc;

/// Bytes of one edit: file `u8`, mask `u8`, run `u16`, position `u32`, little-endian.
pub const EDIT_BYTES: usize = 8;
/// Further edits are ignored.
const EDITS_MAX: usize = 16;

thread_local! {
    static BASE: Base = base::written();
}

/// The files that can be corrupted, with their sizes. An edit names its file by an index into this list.
pub fn files() -> Vec<(PathBuf, u64)> {
    BASE.with(|base| base.files.clone())
}

/// Flips the bits of `mask` in some bytes of one block.
struct Edit {
    path: PathBuf,
    from: u64,
    to: u64,
    mask: u8,
}

impl Edit {
    fn read(bytes: &[u8], files: &[(PathBuf, u64)]) -> Edit {
        let (path, size) = &files[usize::from(bytes[0]) % files.len()];
        let run = u64::from(u16::from_le_bytes([bytes[2], bytes[3]])) % BLOCK_BYTES as u64;
        let from = u64::from(u32::from_le_bytes([bytes[4], bytes[5], bytes[6], bytes[7]])) % size;
        // An edit stays within one block: a device corrupts one block at a time.
        let block_end = (from + 1).next_multiple_of(BLOCK_BYTES as u64).min(*size);
        Edit { path: path.clone(), from, to: (from + run + 1).min(block_end), mask: bytes[1].max(1) }
    }

    /// Applies the edit. Applying it again undoes it.
    fn apply(&self, base: &Base) {
        for position in self.from..self.to {
            base.world.corrupt(&self.path, position, self.mask).expect("the file is there");
        }
    }
}

/// The recovered data of one Raft group.
struct Recovered {
    batches: Vec<Bytes>,
    /// Recovery reported that data is missing.
    reports_loss: bool,
}

/// The result of recovery; `None` if it rejected the directory with an error.
type Outcome = Option<(BTreeMap<RaftGroupId, Recovered>, OrphanFrames, bool)>;

pub(super) fn recovery(data: &[u8]) {
    BASE.with(|base| {
        let (edits, _) = data.as_chunks::<EDIT_BYTES>();
        let edits: Vec<_> = edits.iter().take(EDITS_MAX).map(|edit| Edit::read(edit, &base.files)).collect();
        edits.iter().for_each(|edit| edit.apply(base));
        let spec = base.spec.clone();
        let outcome = on_core(&base.world, |backend| async move {
            let found = log_recovery::inspect(&backend, spec, &mut NoMachine).await.ok()?;
            let mut groups = BTreeMap::new();
            for log in found.raft_groups {
                let recovered = read_all(&backend, &log).await;
                groups.insert(log.raft_group(), recovered);
            }
            Some((groups, found.orphans, !found.report.corruption.is_empty()))
        });
        edits.iter().rev().for_each(|edit| edit.apply(base));
        check(base, &outcome, edits.len());
    });
}

async fn read_all(backend: &MemBackend, log: &Rc<RaftGroupLog<MemBackend>>) -> Recovered {
    let budget = ReadBudget::new(1 << 20, 128 * 1024);
    let mut recovered = Recovered { batches: Vec::new(), reports_loss: log.corrupt_range().is_some() };
    let Some(segments) = log.segments() else { return recovered };
    let (mut from, end) = (log.log_start(), log.high_watermark());
    while from < end {
        match segments.reader().read(backend, &budget, from, end, 1 << 20).await {
            Ok(runs) if runs.is_empty() => break,
            Ok(runs) => {
                for run in runs {
                    for batch in Batches::new(&run) {
                        from = batch.next_offset();
                        recovered.batches.push(Bytes::copy_from_slice(batch.bytes()));
                    }
                }
            }
            Err(_) => {
                recovered.reports_loss = true;
                break;
            }
        }
    }
    recovered
}

fn check(base: &Base, outcome: &Outcome, edits: usize) {
    let Some((groups, traces, corruption)) = outcome else {
        assert!(edits > 0, "an intact directory is recovered");
        return;
    };
    for (raft_group, written) in &base.written {
        let recovered = groups.get(raft_group).map_or(&[][..], |recovered| &recovered.batches);
        assert!(
            recovered.iter().all(|batch| written.contains(batch)),
            "Raft group {raft_group} has a batch that was never written"
        );
        assert!(
            recovered.is_sorted_by_key(|batch| written.iter().position(|one| one == batch)),
            "batches are in order, without duplicates"
        );
        let group_reports_loss = groups
            .get(raft_group)
            .map_or(traces.lost(*raft_group, base::REPLICA, true).is_some(), |recovered| {
                recovered.reports_loss
            });
        let reports_loss = *corruption || group_reports_loss;
        // One corrupt block is always detected; several may look like a write torn by a crash.
        let whole = recovered == written.as_slice();
        assert!(
            whole || (edits == 1 && reports_loss) || edits > 1,
            "Raft group {raft_group} lost acked records silently"
        );
    }
    assert!(
        groups.keys().all(|raft_group| base.written.contains_key(raft_group) || edits > 0),
        "recovery invented a Raft group"
    );
}
