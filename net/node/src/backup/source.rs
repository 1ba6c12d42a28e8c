//! A backup's source that keeps a hold on the records that are not copied yet.

use bytes::Bytes;
use flumen_engine::backup::{BackupSource, async_trait};
use flumen_engine::{CompactedChunk, Records};
use flumen_io::{IoBackend, Mono, Space};
use flumen_model::{Code, Error, Offset, RaftGroupId, Result};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

/// Renewals take at most a tenth of the time, within these bounds on their interval. A hold lasts 30 s.
const RENEWAL_INTERVAL_MIN: Duration = Duration::from_secs(1);
const RENEWAL_INTERVAL_MAX: Duration = Duration::from_secs(5);

pub(super) struct HoldingSource<'a, B> {
    backend: &'a B,
    source: &'a mut dyn BackupSource,
    destination: &'a Path,
    run: u64,
    needed_from: BTreeMap<RaftGroupId, Offset>,
    next_renewal: Mono,
    /// A disk of the source was too full for the hold.
    has_given_way: bool,
}

impl<'a, B: IoBackend> HoldingSource<'a, B> {
    pub(super) fn new(backend: &'a B, source: &'a mut dyn BackupSource, destination: &'a Path) -> Self {
        HoldingSource {
            backend,
            source,
            destination,
            run: backend.entropy(),
            needed_from: BTreeMap::new(),
            next_renewal: Mono::default(),
            has_given_way: false,
        }
    }

    /// Holds these records, and releases all others.
    pub(super) async fn hold(&mut self, needed_from: BTreeMap<RaftGroupId, Offset>) {
        self.needed_from = needed_from;
        self.renew().await;
    }

    /// Releases a partition with the next renewal.
    pub(super) fn release(&mut self, raft_group: RaftGroupId) {
        self.needed_from.remove(&raft_group);
    }

    /// Whether the source has ignored the hold for lack of disk space.
    pub(super) async fn has_given_way(&mut self) -> bool {
        self.renew().await;
        self.has_given_way
    }

    /// Returns the source's disks that are nearly full. If a renewal fails and a record is deleted, the copy
    /// notices it.
    async fn renew(&mut self) -> Vec<Space> {
        let began = self.backend.now();
        let held = self.source.hold_records(self.run, self.needed_from.clone().into_iter().collect()).await;
        let now = self.backend.now();
        let low_disks = held.unwrap_or_default();
        self.next_renewal =
            now.plus((now.since(began) * 10).clamp(RENEWAL_INTERVAL_MIN, RENEWAL_INTERVAL_MAX));
        self.has_given_way |= !low_disks.is_empty();
        low_disks
    }

    async fn renew_if_due(&mut self) -> Vec<Space> {
        if self.backend.now() >= self.next_renewal { self.renew().await } else { Vec::new() }
    }

    /// Renews the hold, and fails if the backup itself is filling a disk of the source. Such a disk is
    /// recognized by its size and free space.
    async fn prepare_read(&mut self) -> Result<()> {
        for low in self.renew_if_due().await {
            if self
                .backend
                .space(self.destination)
                .await
                .is_ok_and(|own| own.total == low.total && own.free <= low.free)
            {
                let message = "the backup shares a nearly full disk with a node; free space, or back up to \
                    another disk";
                return Err(Error::new(Code::DiskFull, message));
            }
        }
        Ok(())
    }
}

#[async_trait(?Send)]
impl<B: IoBackend> BackupSource for HoldingSource<'_, B> {
    async fn snapshot(&mut self, raft_group: RaftGroupId) -> Result<Bytes> {
        self.source.snapshot(raft_group).await
    }

    async fn snapshots(&mut self, raft_groups: &[RaftGroupId], hold_ms: u64) -> Result<Vec<Bytes>> {
        self.renew_if_due().await;
        self.source.snapshots(raft_groups, hold_ms).await
    }

    async fn records(&mut self, raft_group: RaftGroupId, range: (Offset, Offset)) -> Result<Records> {
        self.needed_from.insert(raft_group, range.0);
        self.prepare_read().await?;
        self.source.records(raft_group, range).await
    }

    async fn compacted_records(
        &mut self,
        raft_group: RaftGroupId,
        range: (Offset, Offset),
    ) -> Result<CompactedChunk> {
        self.prepare_read().await?;
        self.source.compacted_records(raft_group, range).await
    }

    fn is_local_only(&self) -> bool {
        self.source.is_local_only()
    }

    fn prunes_deleted_topics(&self) -> bool {
        self.source.prunes_deleted_topics()
    }

    fn expect_records(&mut self, records: u64) {
        self.source.expect_records(records);
    }
}
