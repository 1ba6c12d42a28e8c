//! A small cache of decompressed batches, from which workers get excerpts. A large batch takes many fetches, and
//! each would otherwise make its worker decompress the whole batch again.

use crate::record_reader::{RecordReader, Step};
use bytes::Bytes;
use flumen_io::{IoBackend, Mono};
use flumen_model::batch::BatchView;
use flumen_model::node::codec::{describe_remaining, mark_uncompressed};
use flumen_model::{Offset, RaftGroupId};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

/// The limits of the decompressed size of one batch, and of a shard's cache.
const BATCH_BYTES_MAX: usize = 2 << 20;
const BATCHES_MAX: usize = 8;
/// A batch stays this long after its last use. A full cache takes no other, which bounds the time spent here.
const KEPT_FOR: Duration = Duration::from_secs(1);
/// The estimated work between two yields.
const SLICE_NANOS: usize = 100_000;

/// A batch's partition, base offset and checksum. The checksum changes if the cleaner rewrites the batch.
type BatchId = (RaftGroupId, Offset, u32);

struct Entry {
    /// `None` during the decompression, and after it has failed.
    batch: Option<Bytes>,
    used_at: Mono,
}

#[derive(Default)]
pub(super) struct DecompressedBatches(RefCell<BTreeMap<BatchId, Entry>>);

impl DecompressedBatches {
    /// The uncompressed form of a batch, without a valid checksum. It is computed only with `may_add`.
    pub(super) async fn get(
        &self,
        backend: &impl IoBackend,
        raft_group: RaftGroupId,
        batch: BatchView<'_>,
        may_add: bool,
    ) -> Option<Bytes> {
        let id = (raft_group, batch.base_offset(), batch.crc());
        if let Some(entry) = self.0.borrow_mut().get_mut(&id) {
            entry.used_at = backend.now();
            return entry.batch.clone();
        }
        self.drop_unused(backend.now());
        if !may_add || self.0.borrow().len() >= BATCHES_MAX {
            return None;
        }
        self.0.borrow_mut().insert(id, Entry { batch: None, used_at: backend.now() });
        let decompressed = decompress(backend, batch).await;
        if let Some(entry) = self.0.borrow_mut().get_mut(&id) {
            entry.batch.clone_from(&decompressed);
        }
        decompressed
    }

    /// Drops a batch whose last job has been sent.
    pub(super) fn remove(&self, raft_group: RaftGroupId, batch: &BatchView<'_>) {
        self.0.borrow_mut().remove(&(raft_group, batch.base_offset(), batch.crc()));
    }

    pub(super) fn drop_unused(&self, now: Mono) {
        self.0.borrow_mut().retain(|_, entry| now.since(entry.used_at) < KEPT_FOR);
    }
}

/// `None` if the batch is too large or invalid. Its workers then get it as it is.
async fn decompress(backend: &impl IoBackend, batch: BatchView<'_>) -> Option<Bytes> {
    let mut reader = RecordReader::new(batch).ok()?;
    let mut copy = batch.bytes()[..batch.total_bytes() - batch.payload().len()].to_vec();
    let mut spent = 0;
    loop {
        spent += match reader.step().ok()? {
            Step::Record(record) if copy.len() + record.bytes.len() > BATCH_BYTES_MAX => return None,
            Step::Record(record) => {
                copy.extend_from_slice(record.bytes);
                record.nanos()
            }
            Step::Progress { nanos } => nanos,
            Step::End => break,
        };
        if spent >= SLICE_NANOS {
            spent = 0;
            backend.yield_now().await;
        }
    }
    mark_uncompressed(&mut copy);
    describe_remaining(&mut copy, batch.record_count(), batch.max_timestamp());
    copy.shrink_to_fit();
    Some(copy.into())
}
