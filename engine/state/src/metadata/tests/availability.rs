//! Tests of partition availability under node failures.

use super::*;
use proptest::prelude::*;
use std::collections::BTreeMap;

fn availability(fixture: &Fixture, offline: &[u32]) -> Availability {
    fixture.machine.view().availability(|node| !offline.contains(&node.0), |_| 1)
}

/// How many partitions would become unavailable without each live node.
fn unavailable_without(availability: &Availability) -> Vec<(u32, usize)> {
    availability.unavailable_without.iter().map(|(node, partitions)| (node.0, *partitions)).collect()
}

#[test]
fn with_three_nodes_one_failure_stops_only_single_replica_partitions() {
    let mut fixture = Fixture::cluster(3, 1);
    fixture.create("orders", 6);
    fixture.create_replicated("one", 3, 1).expect("three nodes give it");
    let all = availability(&fixture, &[]);
    assert_eq!((all.unavailable, all.single_replica, all.replicas_missing), (0, 3, 0));
    assert_eq!(unavailable_without(&all), [(1, 1), (2, 1), (3, 1)]);
    let two = availability(&fixture, &[2]);
    assert_eq!((two.unavailable, two.single_replica, two.replicas_missing), (1, 3, 7));
    assert_eq!(
        unavailable_without(&two),
        [(1, 7), (3, 7)],
        "a second failure stops every partition with a replica on that node"
    );
    let one = availability(&fixture, &[2, 3]);
    assert_eq!((one.unavailable, one.replicas_missing, unavailable_without(&one)), (8, 14, vec![(1, 1)]));
}

#[test]
fn with_two_nodes_all_partitions_depend_on_the_first_only() {
    let mut fixture = Fixture::cluster(2, 1);
    fixture.create("orders", 4);
    assert_eq!(unavailable_without(&availability(&fixture, &[])), [(1, 4), (2, 0)]);
    let with_min_insync = fixture.machine.view().availability(|_| true, |_| 3);
    assert_eq!(
        unavailable_without(&with_min_insync),
        [(1, 4), (2, 4)],
        "it is capped, and needs the copy too"
    );
    let copy_offline = availability(&fixture, &[2]);
    assert_eq!((copy_offline.unavailable, copy_offline.replicas_missing), (0, 4));
    assert_eq!(availability(&fixture, &[1]).unavailable, 4);
}

#[test]
fn a_standalone_node_has_no_missing_replicas() {
    let mut fixture = Fixture::standalone(2);
    fixture.create("orders", 4);
    let unavailable_without = BTreeMap::from([(NodeId::FIRST, 4)]);
    assert_eq!(
        availability(&fixture, &[]),
        Availability {
            lost_with: unavailable_without.clone(),
            unavailable_without,
            ..Availability::default()
        }
    );
}

proptest! {
    #[test]
    fn the_predicted_partitions_become_unavailable_when_a_node_fails(
        nodes in 1..7_u32,
        topics in prop::collection::vec((1..6_u32, prop_oneof![Just(1_i16), Just(-1)]), 0..6),
        offline in prop::collection::vec(1..7_u32, 0..4),
    ) {
        let mut fixture = Fixture::cluster(nodes, 2);
        for (number, (partitions, requested)) in topics.into_iter().enumerate() {
            fixture.create_replicated(&format!("t{number}"), partitions, requested).expect("room");
        }
        let now = availability(&fixture, &offline);
        for (node, partitions) in unavailable_without(&now) {
            let then = availability(&fixture, &[&offline[..], &[node]].concat());
            prop_assert_eq!(then.unavailable, now.unavailable + partitions);
        }
    }
}
