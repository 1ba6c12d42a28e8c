//! Tests of the assignors: Kafka's results for specific cases, and properties of random groups.

use super::*;
use flumen_model::{PartitionNumber, TopicId};
use proptest::prelude::*;
use uuid::Uuid;

fn topic(number: u32) -> TopicId {
    TopicId(Uuid::from_u128(u128::from(number)))
}

/// A member's topics, and its previous partitions of the first topic.
type Case<'a> = (&'a [u32], &'a [u32]);

fn assignments(assignor: Assignor, counts: &[u32], members: &[Case<'_>]) -> Vec<Vec<(u32, u32)>> {
    let partitions = counts.iter().enumerate().map(|(at, count)| (topic(at as u32 + 1), *count)).collect();
    let topics: Vec<Topics> =
        members.iter().map(|(topics, _)| topics.iter().map(|at| topic(*at)).collect()).collect();
    let before: Vec<PartitionSet> = members
        .iter()
        .map(|(_, before)| before.iter().map(|number| (topic(1), PartitionNumber(*number))).collect())
        .collect();
    let ids = ["a", "b", "c", "d"];
    let specs = (0..members.len()).map(|at| MemberSpec {
        id: ids[at],
        instance: None,
        topics: &topics[at],
        previous: &before[at],
    });
    let assignments = assignor.assign(&specs.collect::<Vec<_>>(), &partitions);
    let plain = |(topic, number): &TopicPartition| (topic.0.as_u128() as u32, number.0);
    assignments.iter().map(|share| share.iter().map(plain).collect()).collect()
}

/// The assignments of the first topic only.
fn first(assignor: Assignor, counts: &[u32], members: &[Case<'_>]) -> Vec<Vec<u32>> {
    let assignments = assignments(assignor, counts, members);
    assignments.into_iter().map(|share| share.into_iter().map(|(_, number)| number).collect()).collect()
}

#[test]
fn range_assignments_match_kafka() {
    let both = &[1, 2][..];
    let second = &[2][..];
    assert_eq!(
        assignments(Assignor::Range, &[3, 3], &[(both, &[]), (both, &[])]),
        [vec![(1, 0), (1, 1), (2, 0), (2, 1)], vec![(1, 2), (2, 2)]]
    );
    let one = (&[1][..], &[][..]);
    assert_eq!(first(Assignor::Range, &[7], &[one, one, one]), [vec![0, 1, 2], vec![3, 4], vec![5, 6]]);
    assert_eq!(first(Assignor::Range, &[2], &[one, one, one]), [vec![0], vec![1], vec![]]);
    assert_eq!(
        assignments(Assignor::Range, &[3, 3], &[(both, &[]), (second, &[])]),
        [vec![(1, 0), (1, 1), (1, 2), (2, 0), (2, 1)], vec![(2, 2)]]
    );
}

#[test]
fn static_members_come_first_sorted_by_instance_id() {
    let topics = Topics::from([topic(1)]);
    let before = PartitionSet::new();
    let spec = |id, instance| MemberSpec { id, instance, topics: &topics, previous: &before };
    let members = [spec("a", None), spec("b", Some("z")), spec("c", Some("y"))];
    let assignments = Assignor::Range.assign(&members, &PartitionCounts::from([(topic(1), 3)]));
    let numbers: Vec<u32> = assignments.iter().map(|share| share.first().expect("one each").1.0).collect();
    assert_eq!(numbers, [2, 1, 0]);
}

#[test]
fn uniform_assignments_match_kafka() {
    let share = |counts: &[u32], had: &[&[u32]]| {
        let members: Vec<Case<'_>> = had.iter().map(|had| (&[1][..], *had)).collect();
        first(Assignor::Uniform, counts, &members)
    };
    assert_eq!(share(&[7], &[&[], &[], &[]]), [vec![0, 1], vec![2, 3], vec![4, 5, 6]]);
    assert_eq!(share(&[7], &[&[0, 1, 2, 3, 4, 5, 6], &[]]), [vec![0, 1, 2, 3], vec![4, 5, 6]]);
    assert_eq!(share(&[7], &[&[0, 1, 2, 3], &[4, 5, 6], &[]]), [vec![0, 1, 2], vec![4, 5], vec![3, 6]]);
    assert_eq!(share(&[7], &[&[0, 1, 2], &[3, 6]]), [vec![0, 1, 2], vec![3, 4, 5, 6]]);
    assert_eq!(share(&[6], &[&[0, 1], &[2, 3]]), [vec![0, 1, 4], vec![2, 3, 5]]);
    assert_eq!(share(&[2], &[&[], &[], &[]]), [vec![], vec![0], vec![1]]);
    let both = (&[1, 2][..], &[][..]);
    let apart = assignments(Assignor::Uniform, &[3, 3], &[both, both]);
    assert_eq!(apart, [vec![(1, 0), (1, 1), (1, 2)], vec![(2, 0), (2, 1), (2, 2)]], "no co-partitioning");
}

#[test]
fn the_most_preferred_assignor_is_chosen_and_uniform_is_the_default() {
    use Assignor::{Range, Uniform};
    assert_eq!(Assignor::chosen([].into_iter()), Uniform);
    assert_eq!(Assignor::chosen([Range].into_iter()), Range);
    assert_eq!(Assignor::chosen([Range, Uniform].into_iter()), Uniform);
    assert_eq!(Assignor::chosen([Range, Uniform, Range].into_iter()), Range);
    assert!(Assignor::ALL.into_iter().all(|one| Assignor::of_name(one.name()) == Some(one)));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 512, ..ProptestConfig::default() })]

    /// For any subscriptions and previous assignments, even overlapping ones: every partition goes to one
    /// subscriber, no single move improves the balance, and a second run moves nothing.
    #[test]
    fn any_assignment_is_complete_balanced_and_stable(
        counts in prop::collection::vec(0..12_u32, 1..6),
        members in prop::collection::vec(
            (prop::collection::btree_set(1..7_u32, 0..6), prop::collection::btree_set((1..7_u32, 0..14_u32), 0..9)),
            1..8,
        ),
        is_range: bool,
    ) {
        let assignor = if is_range { Assignor::Range } else { Assignor::Uniform };
        let partitions: PartitionCounts = counts.iter().enumerate().map(|(at, count)| (topic(at as u32), *count)).collect();
        let topics: Vec<Topics> = members
            .iter()
            .map(|(topics, _)| topics.iter().map(|at| topic(*at)).filter(|topic| partitions.contains_key(topic)).collect())
            .collect();
        let before: Vec<PartitionSet> = members
            .iter()
            .map(|(_, before)| before.iter().map(|(at, number)| (topic(*at), PartitionNumber(*number))).collect())
            .collect();
        let ids: Vec<String> = (0..members.len()).map(|at| format!("m{at}")).collect();
        let share = |before: &[PartitionSet]| {
            let specs = (0..members.len()).map(|at| MemberSpec { id: &ids[at], instance: None, topics: &topics[at], previous: &before[at] });
            assignor.assign(&specs.collect::<Vec<_>>(), &partitions)
        };
        let assignments = share(&before);
        let all: Vec<&TopicPartition> = assignments.iter().flatten().collect();
        let wanted = |place: &TopicPartition| topics.iter().any(|topics| topics.contains(&place.0));
        let there = partitions.iter().flat_map(|(topic, count)| crate::groups::consumer::partition_set::partitions_of(*topic, *count));
        let there: PartitionSet = there.filter(wanted).collect();
        prop_assert_eq!(all.len(), there.len(), "each once");
        prop_assert_eq!(all.into_iter().copied().collect::<PartitionSet>(), there);
        for (at, share) in assignments.iter().enumerate() {
            prop_assert!(share.iter().all(|(topic, _)| topics[at].contains(topic)));
            for (other, smaller) in assignments.iter().enumerate().filter(|(_, smaller)| smaller.len() + 1 < share.len()) {
                let could_move = share.iter().any(|(topic, _)| topics[other].contains(topic));
                prop_assert!(is_range || !could_move, "sizes {} and {} could be balanced", share.len(), smaller.len());
            }
        }
        prop_assert_eq!(share(&assignments), assignments);
    }
}
