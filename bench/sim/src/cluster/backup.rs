//! A run of the shipped backup on a further machine.

use super::plan::ClusterPlan;
use super::sim_node;
use crate::rng::Rng;
use crate::transport::{NativeClient, Response};
use bytes::{Bytes, BytesMut};
use flumen_engine::backup::{BackupSource, async_trait};
use flumen_engine::{CompactedChunk, Records};
use flumen_io::mem::{ClusterMachine, DiskTrigger, MemBackend};
use flumen_io::{IoBackend, Space};
use flumen_model::{Code, Error, Kind, Offset, RaftGroupId, Result, ShardId};
use flumen_node::NodeConfig;
use flumen_simulated_node::back_up;
use flumen_wire::node::{CopyCompactedRequest, CopySnapshotsRequest, HoldRecordsRequest, Snapshots};
use flumen_wire::{Body, CopyReply, CopyRequest};
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

/// The number of attempts of one request, on one node after another.
const ATTEMPTS_MAX: usize = 40;
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// The cluster, as a backup reads it.
struct ClusterSource {
    backend: MemBackend,
    client: NativeClient,
    nodes: usize,
    pause_ms_max: u64,
    rng: Rng,
}

fn result<T>(response: Response<T>) -> Result<T> {
    match response {
        Response::Ok(reply) => Ok(reply),
        Response::Refused(error) => Err(error),
        Response::Lost => Err(Error::new(Code::Closed, "the connection is lost")),
    }
}

/// Fetches the remaining pieces of a copy, and returns the whole.
async fn complete(client: &mut NativeClient, request: &CopyRequest, first: CopyReply) -> Result<Records> {
    let mut joined = BytesMut::from(&first.piece[..]);
    while (joined.len() as u64) < first.bytes {
        let request = CopyRequest { position: joined.len() as u64, ..*request };
        joined.extend_from_slice(&result(client.request(ShardId(0), &request).await)?.piece);
    }
    Ok(Records { runs: vec![joined.freeze()], end: first.end })
}

impl ClusterSource {
    /// Pauses like a rate limit, so that passes run between two requests, and retries transient errors.
    async fn with_retry<T>(&mut self, request: impl AsyncFn(&mut NativeClient) -> Result<T>) -> Result<T> {
        self.backend.sleep(Duration::from_millis(self.rng.skewed(1, self.pause_ms_max))).await;
        for _ in 1..ATTEMPTS_MAX {
            match request(&mut self.client).await {
                Err(error) if matches!(error.kind(), Kind::Retry | Kind::NotLeader | Kind::Closed) => {
                    self.client.reconnect_to(sim_node::native(self.rng.index(self.nodes)));
                    self.backend.sleep(RETRY_BACKOFF).await;
                }
                response => return response,
            }
        }
        request(&mut self.client).await
    }

    async fn copy(&mut self, group: RaftGroupId, from: Option<Offset>, to: Offset) -> Result<Records> {
        let request = CopyRequest { group, from, to, position: 0 };
        self.with_retry(async |client| {
            let first = result(client.request(ShardId(0), &request).await)?;
            complete(client, &request, first).await
        })
        .await
    }
}

#[async_trait(?Send)]
impl BackupSource for ClusterSource {
    async fn snapshot(&mut self, raft_group: RaftGroupId) -> Result<Bytes> {
        Ok(self.copy(raft_group, None, Offset(0)).await?.runs.remove(0))
    }

    async fn records(&mut self, raft_group: RaftGroupId, (from, to): (Offset, Offset)) -> Result<Records> {
        self.copy(raft_group, Some(from), to).await
    }

    async fn compacted_records(
        &mut self,
        raft_group: RaftGroupId,
        (from, to): (Offset, Offset),
    ) -> Result<CompactedChunk> {
        self.with_retry(async |client| {
            let request = CopyCompactedRequest { raft_group, from, to };
            let reply = result(client.request(ShardId(0), &request).await)?;
            let rest = CopyRequest { group: raft_group, from: Some(from), to, position: 0 };
            Ok(CompactedChunk {
                records: complete(client, &rest, reply.copy).await?,
                cleaned: reply.cleaned,
                horizon: reply.horizon,
                up_to: reply.up_to,
                stored_bytes: reply.stored_bytes,
            })
        })
        .await
    }

    async fn snapshots(&mut self, raft_groups: &[RaftGroupId], hold_ms: u64) -> Result<Vec<Bytes>> {
        let request = CopySnapshotsRequest { hold_ms, raft_groups: raft_groups.to_vec() };
        let rest = CopyRequest { group: RaftGroupId::METADATA, from: None, to: Offset(0), position: 0 };
        self.with_retry(async |client| {
            let first = result(client.request(ShardId(0), &request).await)?;
            Ok(Snapshots::get(&complete(client, &rest, first).await?.runs[0])?.snapshots)
        })
        .await
    }

    async fn hold_records(&mut self, run: u64, partitions: Vec<(RaftGroupId, Offset)>) -> Result<Vec<Space>> {
        // Half of the runs have no hold, which they must be correct without.
        let partitions = if run.is_multiple_of(2) { partitions } else { Vec::new() };
        let reply = result(self.client.request(ShardId(0), &HoldRecordsRequest { run, partitions }).await)?;
        Ok(reply.low_disks.into_iter().map(|(free, total)| Space { free, total }).collect())
    }

    fn expect_records(&mut self, _: u64) {}
}

/// Runs a backup, and cuts the power after it or at a disk change during it. `None` if it was interrupted.
pub(super) async fn back_up_once(
    plan: &ClusterPlan,
    machine: &ClusterMachine,
    power_loss: Option<u64>,
    rng: Rng,
) -> Option<Result<()>> {
    let config = NodeConfig { kafka: None, cluster: None, ..sim_node::config(plan.nodes, 1, plan.cores) };
    // Longer pauses would outlast every hold on markers.
    let pause_ms_max = if plan.transactions.is_some() { 64 } else { 512 };
    let outcome = Rc::new(RefCell::new(None));
    let nodes = plan.nodes;
    let shared = outcome.clone();
    let main = move |backend: MemBackend| async move {
        let client = NativeClient::at(&backend, "backup", sim_node::native(0));
        let mut source = ClusterSource { backend: backend.clone(), client, nodes, pause_ms_max, rng };
        let done = back_up(&backend, &config, &mut source).await;
        shared.replace(Some(
            done.and_then(|mut done| done.missing.pop().map_or(Ok(()), |(_, error)| Err(error))),
        ));
    };
    let process = machine.start(|_| vec![main]);
    if let Some(changes) = power_loss {
        let machine = machine.clone();
        process.at_change(DiskTrigger { path: String::new(), changes, polls: changes % 5 }, move || {
            machine.cut_power();
        });
    }
    process.ended().await;
    machine.cut_power();
    outcome.take()
}
