//! The HoldRecords request. It goes to all replicas, so that the hold survives a change of leader.

use crate::context::RequestContext;
use crate::forward::ShardAddress;
use flumen_io::IoBackend;
use flumen_io::local::timeout;
use flumen_model::ShardId;
use flumen_rpc::HoldRecords;
use flumen_wire::node::{HoldRecordsReply, HoldRecordsRequest};
use std::collections::BTreeMap;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_millis(500);
/// Partitions between two yields.
const SLICE: usize = 512;

/// A shard that fails is skipped: the backup notices if a record is deleted there.
pub(crate) async fn hold_records<B: IoBackend>(
    context: &RequestContext<B>,
    request: &HoldRecordsRequest,
) -> HoldRecordsReply {
    let view = context.shard.view();
    let backend = context.shard.backend();
    let shards = view.nodes().iter().flat_map(|node| (0..node.shards).map(|shard| (node.id, ShardId(shard))));
    let mut by_shard: BTreeMap<ShardAddress, Vec<_>> = shards.map(|shard| (shard, Vec::new())).collect();
    for slice in request.partitions.chunks(SLICE) {
        for &(raft_group, from) in slice {
            for replica in view.partition(raft_group).iter().flat_map(|(_, placed)| placed.replicas.iter()) {
                by_shard.entry(replica.place()).or_default().push((raft_group, from));
            }
        }
        backend.yield_now().await;
    }
    let calls = by_shard.into_iter().map(|((node, shard), partitions)| {
        let call = context.router.call_node(node, shard, HoldRecords { run: request.run, partitions });
        let clock = backend.clone();
        backend.spawn(async move { timeout(&clock, TIMEOUT, call).await.ok()?.ok()? })
    });
    let mut low_disks = Vec::new();
    for call in calls.collect::<Vec<_>>() {
        low_disks.extend(call.await);
    }
    HoldRecordsReply { low_disks }
}
