//! The offsets that a queue's own consumer group is told. A fetch below the log start returns the whole batch
//! that has the log start, so a group with an older offset would get finished jobs again.

use flumen_engine::groups::CommittedOffset;
use flumen_engine::metadata::MetadataView;
use flumen_io::IoBackend;
use flumen_rpc::{DescribePartitions, Router};
use std::time::Duration;

/// One partition without a leader must not keep the group from the others.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Raises the offsets of `group` in its own queue to the log start offsets.
pub(crate) async fn raise_to_log_start<B: IoBackend>(
    router: &Router<B>,
    view: &MetadataView,
    group: &str,
    offsets: &mut [CommittedOffset],
) {
    let Some(queue) = view.topic(group).filter(|topic| topic.settings.is_queue()) else { return };
    let raft_group_of = |one: &CommittedOffset| {
        queue
            .partitions
            .get(one.partition.0 as usize)
            .filter(|_| one.topic == queue.id)
            .map(|one| one.raft_group)
    };
    let raft_groups = Vec::from_iter(offsets.iter().filter_map(raft_group_of));
    let described = router.call_known_leaders(view, &raft_groups, DescribePartitions, TIMEOUT).await;
    for one in offsets {
        if let Some(Ok(partition)) = raft_group_of(one).and_then(|raft_group| described.get(&raft_group))
            && partition.log_start > one.committed.offset
        {
            one.committed.offset = partition.log_start;
            one.committed.leader_epoch = -1;
        }
    }
}
