//! The CopySnapshots request. The node takes the snapshots itself, so the time for which markers are held
//! back does not depend on the link to the backup.

use super::{chunk_at, new_copy, take_copy};
use crate::connection::Connection;
use bytes::{Bytes, BytesMut};
use flumen_io::IoBackend;
use flumen_io::local::timeout;
use flumen_model::node::limits::MARKER_HOLD_MS_MAX;
use flumen_model::{Code, Error, Offset, RaftGroupId, Result};
use flumen_rpc::transactions::{HoldMarkers, ReleaseMarkers};
use flumen_wire::node::{CopySnapshotsRequest, SNAPSHOTS_BYTES_MAX, Snapshots};
use flumen_wire::{Body, CopyReply, CopyRequest};
use std::rc::Rc;
use std::time::Duration;

/// The number of partitions that are read at once.
const CONCURRENCY: usize = 64;
const TIMEOUT: Duration = Duration::from_millis(MARKER_HOLD_MS_MAX);

impl<B: IoBackend> Connection<B> {
    pub(crate) async fn copy_snapshots(self: &Rc<Self>, request: &CopySnapshotsRequest) -> Result<CopyReply> {
        take_copy(&self.context, &self.backup_copy)?;
        let taken = self.take_snapshots(request).await;
        self.backup_copy.set(Some(Default::default()));
        let mut snapshots = taken?;
        let mut whole = BytesMut::new();
        snapshots.resize(request.raft_groups.len(), Bytes::new());
        Snapshots { snapshots }.put(&mut whole);
        chunk_at(&self.context, &self.backup_copy, (whole.freeze(), Offset(0)), 0)
    }

    /// The list is short after a timeout.
    async fn take_snapshots(self: &Rc<Self>, request: &CopySnapshotsRequest) -> Result<Vec<Bytes>> {
        let hold = match request.hold_ms {
            0 => None,
            ms => Some(self.context.router.call_transaction_coordinator(HoldMarkers(ms)).await?),
        };
        let mut snapshots = Vec::new();
        let read = timeout(
            self.context.shard.backend(),
            TIMEOUT,
            self.read_snapshots(&request.raft_groups, &mut snapshots),
        )
        .await;
        if let Some(token) = hold
            && self.context.router.call_transaction_coordinator(ReleaseMarkers(token)).await != Ok(true)
        {
            snapshots.clear();
        }
        read.unwrap_or(Ok(())).map(|()| snapshots)
    }

    async fn read_snapshots(
        self: &Rc<Self>,
        raft_groups: &[RaftGroupId],
        snapshots: &mut Vec<Bytes>,
    ) -> Result<()> {
        let read = |&group: &RaftGroupId| {
            let this = self.clone();
            let request = CopyRequest { group, from: None, to: Offset(0), position: 0 };
            self.context
                .shard
                .backend()
                .spawn(async move { new_copy(&this.context, &request).await.unwrap_or_default().0 })
        };
        let mut bytes = 0;
        let runs = raft_groups.chunk_by(|one, next| !one.is_state() && !next.is_state());
        for concurrent in runs.flat_map(|run| run.chunks(CONCURRENCY)) {
            for task in concurrent.iter().map(read).collect::<Vec<_>>() {
                let snapshot = task.await;
                bytes += snapshot.len();
                snapshots.push(snapshot);
            }
            if bytes > SNAPSHOTS_BYTES_MAX {
                return Err(Error::new(
                    Code::Unsupported,
                    "the snapshots are too large for one copy; request them one by one",
                ));
            }
        }
        Ok(())
    }
}
