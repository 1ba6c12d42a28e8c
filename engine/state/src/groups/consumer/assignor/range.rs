//! Kafka's `range` assignor: each topic is split into ranges, which go to its subscribers in a fixed order.
//! Previous assignments are ignored.

use super::MemberSpec;
use crate::groups::consumer::partition_set::{PartitionCounts, PartitionSet};
use flumen_model::PartitionNumber;

/// Computes the assignments, in the order of `members`.
pub(super) fn share(members: &[MemberSpec<'_>], partitions: &PartitionCounts) -> Vec<PartitionSet> {
    // Static members come first, sorted by instance id, so that ranges do not move when one rejoins with a
    // new member id.
    let mut order: Vec<usize> = (0..members.len()).collect();
    order.sort_by_key(|&at| (members[at].instance.is_none(), members[at].instance, members[at].id));
    let mut assignments = vec![PartitionSet::new(); members.len()];
    for (topic, count) in partitions {
        let subscribers: Vec<usize> =
            order.iter().copied().filter(|&at| members[at].topics.contains(topic)).collect();
        let Some(each) = (*count as usize).checked_div(subscribers.len()) else { continue };
        let larger = *count as usize % subscribers.len();
        let mut next = 0;
        for (place, at) in subscribers.into_iter().enumerate() {
            let end = next + each + usize::from(place < larger);
            assignments[at].extend((next..end).map(|number| (*topic, PartitionNumber(number as u32))));
            next = end;
        }
    }
    assignments
}
