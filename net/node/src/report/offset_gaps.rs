//! The gaps in the offsets of the partitions that groups consume, which are no lag.

use super::PartitionEnd;
use flumen_engine::Shard;
use flumen_engine::offset_gaps::OffsetGaps;
use flumen_io::IoBackend;
use flumen_model::{PartitionNumber, TopicId};
use flumen_rpc::{DescribeGaps, Router};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The time that the leaders have to respond. The core's heartbeat waits meanwhile.
const TIMEOUT: Duration = Duration::from_millis(200);

/// Leaves out the partitions of other nodes that are too short for a gap.
pub(super) async fn request<B: IoBackend>(
    router: &Router<B>,
    shard: &Shard<B>,
    topics: &BTreeSet<TopicId>,
    remote: &[PartitionEnd],
) -> BTreeMap<(TopicId, PartitionNumber), OffsetGaps> {
    let short = remote.iter().filter(|one| !OffsetGaps::may_be_in(one.log_start..one.high_watermark));
    let view = shard.view();
    let short = BTreeSet::from_iter(short.map(|one| (one.topic, one.number)));
    let keys = topics.iter().filter_map(|id| view.topic_by_id(*id)).flat_map(|topic| {
        topic.partitions.iter().map(|partition| (partition.raft_group, (topic.id, partition.number)))
    });
    let keys = BTreeMap::from_iter(keys.filter(|(_, key)| !short.contains(key)));
    let found =
        router.call_known_leaders(&view, &Vec::from_iter(keys.keys().copied()), DescribeGaps, TIMEOUT).await;
    let found =
        found.into_iter().filter_map(|(raft_group, gaps)| Some((keys[&raft_group], OffsetGaps(gaps.ok()?))));
    found.filter(|(_, gaps)| !gaps.0.is_empty()).collect()
}
