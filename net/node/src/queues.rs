//! The queue trimmer, which advances the log start offset of queues to the offsets that their consumer groups
//! have committed. The commit is durable first, so the next group coordinator repeats any deletion that was
//! lost.

use crate::Handle;
use flumen_engine::Shard;
use flumen_io::IoBackend;
use flumen_model::{Code, NodeId, Offset, RaftGroupId, ShardId};
use flumen_rpc::{DeleteRecords, Router};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// How often the committed offsets are checked.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Partitions, each with the offset below which its records may be deleted.
type Deletions = Vec<(RaftGroupId, Option<Offset>)>;

/// Deletes consumed records of queues until the node stops.
pub(crate) async fn run_queue_trimmer<B: IoBackend>(
    backend: B,
    router: Rc<Router<B>>,
    first_shard: Rc<Shard<B>>,
    handle: Arc<Handle>,
) {
    let Some(coordinator) = first_shard.group_coordinator() else { return };
    let mut done: BTreeMap<RaftGroupId, Offset> = BTreeMap::new();
    // The version of the committed offsets for which all deletions are done.
    let mut finished = None;
    while !handle.is_stopped() {
        backend.sleep(POLL_INTERVAL).await;
        let version = coordinator.consumed_offsets_version();
        if finished == Some(version) {
            continue;
        }
        let mut consumed = coordinator.consumed_offsets();
        let view = first_shard.view();
        // Another node is the group coordinator, or there are no queues.
        if consumed.is_empty() {
            done.clear();
        }
        consumed.retain(|(raft_group, to)| done.get(raft_group) != Some(to));
        finished = consumed.is_empty().then_some(version);
        let mut by_place: BTreeMap<(NodeId, ShardId), Deletions> = BTreeMap::new();
        for (raft_group, to) in consumed {
            if let Some(place) = router.leader_of(&view, raft_group) {
                by_place.entry(place).or_default().push((raft_group, Some(to)));
            }
        }
        for ((node, shard), records) in by_place {
            // Failed deletions are retried in the next round.
            let Ok(starts) = router.call_node(node, shard, DeleteRecords(records.clone())).await else {
                continue;
            };
            for ((raft_group, to), start) in records.into_iter().zip(starts) {
                match start {
                    Err(error) if error.code != Code::OffsetOutOfRange => {}
                    // An open transaction has stopped the deletion.
                    Ok(start) if Some(start) < to => {}
                    _ => drop(done.insert(raft_group, to.expect("every deletion has an offset"))),
                }
            }
        }
    }
}
