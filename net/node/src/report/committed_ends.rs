//! The ends of the committed records of partitions, by which markers and aborted records get no lag age.

use flumen_engine::Shard;
use flumen_io::IoBackend;
use flumen_io::local::{ScanPacer, timeout};
use flumen_model::{Offset, PartitionNumber, TopicId};
use flumen_rpc::{CommittedEnds, Router};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The time that the leaders have to respond. The core's heartbeat waits meanwhile.
const TIMEOUT: Duration = Duration::from_millis(200);

/// Requests the committed ends from the leaders, and leaves out the partitions whose leader does not respond.
pub(super) async fn request<B: IoBackend>(
    router: &Router<B>,
    shard: &Shard<B>,
    topics: &BTreeSet<TopicId>,
) -> Vec<((TopicId, PartitionNumber), Offset)> {
    let backend = shard.backend();
    let view = shard.view();
    let mut by_leader = BTreeMap::<_, (Vec<_>, Vec<_>)>::new();
    let mut pacer = ScanPacer::new(backend);
    for topic in topics.iter().filter_map(|id| view.topic_by_id(*id)) {
        pacer.pause().await;
        for partition in topic.partitions.iter() {
            if let Some(leader) = router.leader_of(&view, partition.raft_group) {
                let (keys, raft_groups) = by_leader.entry(leader).or_default();
                keys.push((topic.id, partition.number));
                raft_groups.push(partition.raft_group);
            }
        }
    }
    let mut calls = Vec::new();
    let mut ends = Vec::new();
    for ((node, shard), (keys, raft_groups)) in by_leader {
        let timer = backend.clone();
        let call = router.call_node(node, shard, CommittedEnds(raft_groups));
        calls.push((keys, backend.spawn(async move { timeout(&timer, TIMEOUT, call).await })));
    }
    for (keys, call) in calls {
        let Ok(Ok(results)) = call.await else { continue };
        ends.extend(keys.into_iter().zip(results).filter_map(|(key, end)| Some((key, end.ok()?))));
    }
    ends
}
