//! The Fetch request, which waits for records for as long as its connection is open.

use crate::connection::Connection;
use bytes::{Bytes, BytesMut};
use flumen_engine::ReadFrom;
use flumen_engine::activity::Traffic;
use flumen_io::IoBackend;
use flumen_io::local::{Notify, select2, timeout};
use flumen_model::node::transactions::Isolation;
use flumen_model::{RaftGroupId, Result};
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
        if let Some(leader) = self.context.remote_leader_or_redirect(request.group) {
            let bytes = (bytes_max, (request.bytes_min as usize).min(bytes_max));
            let fetched = self.fetch_from(leader?, (request.group, request.offset), bytes, wait).await?;
            let batches = fit_to_frame(fetched.records)?;
            let head = FetchReplyHead::new(fetched.high_watermark, fetched.log_start);
            return self.fetch_reply(correlation, request.group, head, batches);
        }
        self.context.shard.wait_for_acked(|id| id == request.group).await;
        let partition = self.context.shard.partition(request.group)?;
        let backend = self.context.shard.backend();
        let until = backend.now().plus(wait);
        let waker = Rc::new(AppendWaker(Notify::new()));
        let watch = partition.watch(waker.clone(), 0);
        let result = loop {
            let moved = waker.0.notified();
            let read = async || {
                self.context.shard.read(&partition, request.offset, bytes_max, ReadFrom::Leader).await
            };
            let read = self
                .context
                .shard
                .read_stable(&partition, request.offset, Isolation::Filtered, read, ReadFrom::Leader)
                .await;
            let batches = match self
                .context
                .authorize_read(request.group)
                .and(read)
                .and_then(|read| fit_to_frame(read.runs))
            {
                Ok(batches) => batches,
                Err(error) => break Err(error),
            };
            let bytes: usize = batches.iter().map(Bytes::len).sum();
            let left = until.since(backend.now());
            let enough = bytes >= (request.bytes_min as usize).min(bytes_max);
            let wakeup = select2(moved, self.ended.notified());
            if enough || left.is_zero() || self.is_closed() || timeout(backend, left, wakeup).await.is_err() {
                break Ok(batches);
            }
        };
        partition.unwatch(watch);
        let head = FetchReplyHead::new(partition.high_watermark(), partition.log_start());
        self.fetch_reply(correlation, request.group, head, result?)
    }

    fn fetch_reply(
        &self,
        correlation: u32,
        raft_group: RaftGroupId,
        head: FetchReplyHead,
        batches: Vec<Bytes>,
    ) -> Result<Vec<Bytes>> {
        self.context.authorize_read(raft_group)?;
        self.context.charge_fetch(&batches);
        self.context.traffic.sent(&self.context.shard, raft_group, Traffic::fetched(&batches));
        let mut out = BytesMut::new();
        encode_fetch_reply_header(correlation, head, batches.iter().map(Bytes::len).sum(), &mut out);
        Ok(std::iter::once(out.freeze()).chain(batches).collect())
    }
}

/// Keeps the leading runs of batches that fit one frame.
fn fit_to_frame(mut runs: Vec<Bytes>) -> Result<Vec<Bytes>> {
    runs.truncate(frame::carried(&runs)?);
    Ok(runs)
}

struct AppendWaker(Notify);

impl flumen_engine::Watcher for AppendWaker {
    fn on_progress(&self, _: u64) {
        self.0.notify_all();
    }
}
