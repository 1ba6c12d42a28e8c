//! Kafka's `uniform` assignor. If all members have the same subscription, assignment sizes differ by at most
//! one; otherwise they differ as little as possible. It moves as few partitions as that allows, so an
//! unchanged group keeps its assignment.

use super::MemberSpec;
use crate::groups::consumer::partition_set::{PartitionCounts, PartitionSet, TopicPartition, partitions_of};
use flumen_model::{PartitionNumber, TopicId};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

/// Computes the assignments, in the order of `members`.
pub(super) fn share(members: &[MemberSpec<'_>], partitions: &PartitionCounts) -> Vec<PartitionSet> {
    let Some((first, others)) = members.split_first() else { return Vec::new() };
    let is_same =
        |other: &MemberSpec<'_>| std::ptr::eq(first.topics, other.topics) || first.topics == other.topics;
    match others.iter().all(is_same) {
        true => assign_homogeneous(members, partitions),
        false => assign_heterogeneous(members, partitions),
    }
}

/// The previous partitions that each member is still subscribed to. If two members had a partition, the first
/// keeps it.
fn kept(
    members: &[MemberSpec<'_>],
    partitions: &PartitionCounts,
) -> (Vec<Vec<TopicPartition>>, BTreeSet<TopicPartition>) {
    let mut taken = BTreeSet::new();
    let kept = members.iter().map(|member| {
        let subscribed = member.previous.iter().filter(|place| member.is_subscribed_to(place, partitions));
        subscribed.copied().filter(|place| taken.insert(*place)).collect()
    });
    (kept.collect(), taken)
}

/// Assigns when all members subscribe to the same topics.
fn assign_homogeneous(members: &[MemberSpec<'_>], partitions: &PartitionCounts) -> Vec<PartitionSet> {
    let topics = members[0].topics.iter().filter_map(|topic| partitions.get_key_value(topic));
    let total: usize = topics.clone().map(|(_, count)| *count as usize).sum();
    let each = total / members.len();
    let mut larger = total % members.len();
    let (kept, taken) = kept(members, partitions);
    // The remainder goes first to members that already have more than the minimum.
    let mut sizes = vec![each; members.len()];
    for (size, kept) in sizes.iter_mut().zip(&kept) {
        if larger > 0 && kept.len() > each {
            *size = each + 1;
            larger -= 1;
        }
    }
    for size in sizes.iter_mut().rev().filter(|size| **size == each).take(larger) {
        *size += 1;
    }
    let mut revoked = Vec::new();
    let mut assignments = Vec::with_capacity(members.len());
    for (size, mut kept) in sizes.iter().zip(kept) {
        revoked.extend(kept.drain(kept.len().min(*size)..));
        assignments.push(PartitionSet::from_iter(kept));
    }
    let free = topics.flat_map(|(topic, count)| partitions_of(*topic, *count));
    let mut free = free.filter(|place| !taken.contains(place)).chain(revoked);
    for (size, share) in sizes.into_iter().zip(&mut assignments) {
        share.extend(free.by_ref().take(size - share.len()));
    }
    assignments
}

/// Assigns when subscriptions differ.
fn assign_heterogeneous(members: &[MemberSpec<'_>], partitions: &PartitionCounts) -> Vec<PartitionSet> {
    let mut subscribers: BTreeMap<TopicId, Vec<usize>> = BTreeMap::new();
    for (at, member) in members.iter().enumerate() {
        member.topics.iter().for_each(|topic| subscribers.entry(*topic).or_default().push(at));
    }
    let known = subscribers
        .iter()
        .filter_map(|(topic, subscribers)| Some((*topic, *partitions.get(topic)?, subscribers)));
    let mut topics: Vec<(TopicId, u32, &Vec<usize>)> = known.collect();
    // Topics with the most partitions per subscriber come first; the others then even out the sizes.
    topics.sort_by_key(|(_, count, subscribers)| {
        Reverse(u64::from(*count) * (1 << 20) / subscribers.len() as u64)
    });
    let (kept, taken) = kept(members, partitions);
    let mut assignments: Vec<PartitionSet> = kept.into_iter().map(PartitionSet::from_iter).collect();
    for (topic, count, subscribers) in &topics {
        let mut smallest: BinaryHeap<_> =
            subscribers.iter().map(|&at| Reverse((assignments[at].len(), at))).collect();
        for place in partitions_of(*topic, *count).filter(|place| !taken.contains(place)) {
            let Reverse((size, at)) = smallest.pop().expect("the topic has a subscriber");
            assignments[at].insert(place);
            smallest.push(Reverse((size + 1, at)));
        }
    }
    // This terminates because each move reduces the sum of the squared sizes.
    while topics
        .iter()
        .fold(false, |moved, (topic, _, subscribers)| balance(*topic, subscribers, &mut assignments) || moved)
    {
    }
    assignments
}

/// Moves partitions of one topic from large assignments to small ones. Returns whether any moved.
fn balance(topic: TopicId, subscribers: &[usize], assignments: &mut [PartitionSet]) -> bool {
    let all = (topic, PartitionNumber(0))..=(topic, PartitionNumber(u32::MAX));
    let last = |share: &PartitionSet| share.range(all.clone()).next_back().copied();
    let mut moved = false;
    let mut sizes: BTreeSet<(usize, usize)> =
        subscribers.iter().map(|&at| (assignments[at].len(), at)).collect();
    loop {
        let Some(&(smallest, to)) = sizes.first() else { return moved };
        let larger = sizes.iter().rev().take_while(|(size, _)| *size > smallest + 1);
        let found = larger.copied().find_map(|(size, from)| Some((size, from, last(&assignments[from])?)));
        let Some((size, from, place)) = found else { return moved };
        assignments[from].remove(&place);
        assignments[to].insert(place);
        sizes.remove(&(smallest, to));
        sizes.remove(&(size, from));
        sizes.extend([(smallest + 1, to), (size - 1, from)]);
        moved = true;
    }
}
