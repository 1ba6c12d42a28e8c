//! Tests of partition availability under node failures.

use super::*;
use proptest::prelude::*;
use std::collections::BTreeMap;

fn standing(raft_group: &Group, offline: &[u32]) -> Availability {
    raft_group.machine.view().availability(|node| !offline.contains(&node.0))
}

/// How many partitions would become unavailable without each live node.
fn stop_with(standing: &Availability) -> Vec<(u32, usize)> {
    standing.unavailable_without.iter().map(|(node, partitions)| (node.0, *partitions)).collect()
}

#[test]
fn with_three_nodes_one_failure_stops_only_single_replica_partitions() {
    let mut raft_group = Group::cluster(3, 1);
    raft_group.create("orders", 6);
    raft_group.create_replicated("one", 3, 1).expect("three nodes give it");
    let all = standing(&raft_group, &[]);
    assert_eq!((all.unavailable, all.single_replica, all.replicas_missing), (0, 3, 0));
    assert_eq!(stop_with(&all), [(1, 1), (2, 1), (3, 1)]);
    let two = standing(&raft_group, &[2]);
    assert_eq!((two.unavailable, two.single_replica, two.replicas_missing), (1, 3, 7));
    assert_eq!(
        stop_with(&two),
        [(1, 7), (3, 7)],
        "a second failure stops every partition with a replica on that node"
    );
    let one = standing(&raft_group, &[2, 3]);
    assert_eq!((one.unavailable, one.replicas_missing, stop_with(&one)), (8, 14, vec![(1, 1)]));
}

#[test]
fn with_two_nodes_all_partitions_depend_on_the_first_only() {
    let mut raft_group = Group::cluster(2, 1);
    raft_group.create("orders", 4);
    assert_eq!(stop_with(&standing(&raft_group, &[])), [(1, 4), (2, 0)]);
    let copy_away = standing(&raft_group, &[2]);
    assert_eq!((copy_away.unavailable, copy_away.replicas_missing), (0, 4));
    assert_eq!(standing(&raft_group, &[1]).unavailable, 4);
}

#[test]
fn a_standalone_node_has_no_missing_replicas() {
    let mut raft_group = Group::born(2);
    raft_group.create("orders", 4);
    let stop_with = BTreeMap::from([(NodeId::FIRST, 4)]);
    assert_eq!(
        standing(&raft_group, &[]),
        Availability {
            lost_with: stop_with.clone(),
            unavailable_without: stop_with,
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
        let mut raft_group = Group::cluster(nodes, 2);
        for (number, (partitions, requested)) in topics.into_iter().enumerate() {
            raft_group.create_replicated(&format!("t{number}"), partitions, requested).expect("room");
        }
        let now = standing(&raft_group, &offline);
        for (node, partitions) in stop_with(&now) {
            let then = standing(&raft_group, &[&offline[..], &[node]].concat());
            prop_assert_eq!(then.unavailable, now.unavailable + partitions);
        }
    }
}
