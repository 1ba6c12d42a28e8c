//! A backup's source that keeps compaction away from partitions until they are copied. The copy of a partition
//! with transactions must end at the cut, and a pass beyond it would remove values whose successors it lacks.

use bytes::Bytes;
use flumen_engine::backup::{BackupSource, DEFER_COMPACTION, RESUME_COMPACTION};
use flumen_engine::{CompactedChunk, Records};
use flumen_io::{IoBackend, Mono};
use flumen_model::{Offset, RaftGroupId, Result};
use std::collections::BTreeSet;
use std::time::Duration;

/// A tenth of the time for which a leader defers.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(3);

pub(super) struct DeferringSource<'a, B, S> {
    backend: &'a B,
    source: &'a mut S,
    deferred: BTreeSet<RaftGroupId>,
    next_renewal: Mono,
}

impl<'a, B: IoBackend, S: BackupSource> DeferringSource<'a, B, S> {
    pub(super) fn new(backend: &'a B, source: &'a mut S) -> Self {
        DeferringSource { backend, source, deferred: BTreeSet::new(), next_renewal: Mono::default() }
    }

    /// If this fails and a pass runs, the copy notices it.
    pub(super) async fn defer_compaction(&mut self, raft_group: RaftGroupId) {
        if self.source.compacted_records(raft_group, DEFER_COMPACTION).await.is_ok() {
            self.deferred.insert(raft_group);
        }
    }

    pub(super) async fn resume_compaction(&mut self, raft_group: RaftGroupId) {
        if self.deferred.remove(&raft_group) {
            // After a failure, the deferral expires.
            drop(self.source.compacted_records(raft_group, RESUME_COMPACTION).await);
        }
        self.renew().await;
    }

    async fn renew(&mut self) {
        if self.backend.now() >= self.next_renewal {
            for raft_group in std::mem::take(&mut self.deferred) {
                self.defer_compaction(raft_group).await;
            }
            self.next_renewal = self.backend.now().plus(RENEWAL_INTERVAL);
        }
    }
}

impl<B: IoBackend, S: BackupSource> BackupSource for DeferringSource<'_, B, S> {
    async fn snapshot(&mut self, raft_group: RaftGroupId) -> Result<Bytes> {
        self.source.snapshot(raft_group).await
    }

    async fn records(&mut self, raft_group: RaftGroupId, range: (Offset, Offset)) -> Result<Records> {
        self.renew().await;
        self.source.records(raft_group, range).await
    }

    async fn compacted_records(
        &mut self,
        raft_group: RaftGroupId,
        range: (Offset, Offset),
    ) -> Result<CompactedChunk> {
        self.renew().await;
        self.source.compacted_records(raft_group, range).await
    }

    async fn hold_markers(&mut self, timeout_ms: u64) -> Result<u64> {
        self.source.hold_markers(timeout_ms).await
    }

    async fn release_markers(&mut self, token: u64) -> Result<bool> {
        self.source.release_markers(token).await
    }

    fn expect_records(&mut self, records: u64) {
        self.source.expect_records(records);
    }
}
