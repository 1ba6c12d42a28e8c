//! The Fetch request, which waits for records for as long as its connection is open.

use crate::connection::Connection;
use crate::forward::ShardAddress;
use bytes::{Bytes, BytesMut};
use flumen_engine::activity::Traffic;
use flumen_fetch::{FetchBounds, fetch_one};
use flumen_io::IoBackend;
use flumen_model::node::transactions::Isolation;
use flumen_model::{Offset, RaftGroupId, Result};
use flumen_rpc::{FetchPart, FetchSource, FetchedPart};
use flumen_wire::*;
use std::rc::Rc;
use std::time::Duration;

/// The upper bound on a fetch's wait time.
const FETCH_WAIT_MS_MAX: u32 = 60_000;

impl<B: IoBackend> Connection<B> {
    /// Waits for `bytes_min` or the timeout, then returns the available records.
    pub(crate) async fn fetch(
        self: &Rc<Self>,
        correlation: u32,
        request: &FetchRequest,
        bytes_max: usize,
    ) -> Result<Vec<Bytes>> {
        let wait = Duration::from_millis(u64::from(request.wait_ms.min(FETCH_WAIT_MS_MAX)));
        self.context.authorize_read(request.group)?;

        let here = (self.context.shard.node(), self.context.shard.id());
        let leader = self.context.remote_leader_or_redirect(request.group).unwrap_or(Ok(here))?;
        let bytes = (bytes_max, (request.bytes_min as usize).min(bytes_max));
        let fetched = self.fetch_from(leader, (request.group, request.offset), bytes, wait).await?;

        // The client may have lost its right while the records were read.
        self.context.authorize_read(request.group)?;
        let mut batches = fetched.records;
        batches.truncate(frame::carried(&batches)?);
        let head = FetchReplyHead::new(fetched.high_watermark, fetched.log_start);
        self.context.charge_fetch(&batches);
        self.context.traffic.sent(&self.context.shard, request.group, Traffic::fetched(&batches));
        let mut out = BytesMut::new();
        encode_fetch_reply_header(correlation, head, batches.iter().map(Bytes::len).sum(), &mut out);
        Ok(std::iter::once(out.freeze()).chain(batches).collect())
    }

    /// Fetches from the partition's leader, which may be this shard, and which waits for `bytes_min`. Fails
    /// early if the client disconnects or loses its right to read.
    pub(crate) async fn fetch_from(
        &self,
        leader: ShardAddress,
        (raft_group, offset): (RaftGroupId, Offset),
        (bytes_max, bytes_min): (usize, usize),
        wait: Duration,
    ) -> Result<FetchedPart> {
        let bounds =
            FetchBounds { bytes_max, bytes_min, wait, was_refused: false, isolation: Isolation::Filtered };
        let part =
            FetchPart { raft_group, leader_epoch: None, offset, bytes_max, source: FetchSource::Leader };
        let interruption = self.interruption(|| self.context.authorize_read(raft_group));
        fetch_one(&self.context.router, leader, bounds, part, interruption).await
    }
}
