//! Tests of replica placement and replication factors.

use super::*;
use proptest::prelude::*;
use std::collections::BTreeSet;

fn nodes_of(partition: &Partition) -> Vec<u32> {
    partition.replicas.iter().map(|replica| replica.node.0).collect()
}

/// The preferred leader count and the replica count of each node.
fn counts<'a>(partitions: impl IntoIterator<Item = &'a Partition>, nodes: u32) -> (Vec<usize>, Vec<usize>) {
    let mut leads = vec![0; nodes as usize];
    let mut held = vec![0; nodes as usize];
    for partition in partitions {
        let places = nodes_of(partition);
        leads[places[0] as usize - 1] += 1;
        places.iter().for_each(|node| held[*node as usize - 1] += 1);
    }
    (leads, held)
}

fn spread(counts: &[usize]) -> usize {
    counts.iter().max().unwrap_or(&0) - counts.iter().min().unwrap_or(&0)
}

#[test]
fn the_replica_count_follows_the_factor_and_the_cluster_size() {
    // For each cluster size: the requested factor and the resulting replica count; 0 means rejected.
    let table = [
        (1, [(-1, 1), (1, 1), (2, 0), (3, 0), (4, 0)]),
        (2, [(-1, 2), (1, 1), (2, 2), (3, 0), (4, 0)]),
        (3, [(-1, 3), (1, 1), (2, 3), (3, 3), (4, 0)]),
        (5, [(-1, 3), (1, 1), (2, 3), (3, 3), (5, 5)]),
        (6, [(-1, 3), (3, 3), (4, 5), (5, 5), (6, 0)]),
    ];
    for (nodes, row) in table {
        for (requested, replicas) in row {
            let mut fixture = Fixture::cluster(nodes, 1);
            match fixture.create_replicated("orders", 1, requested) {
                Ok(topic) => {
                    assert_eq!(topic.partitions[0].replicas.len(), replicas, "{requested} of {nodes}")
                }
                Err(error) => {
                    assert_eq!((error.code.kafka(), replicas), (38, 0), "{requested} of {nodes}: {error}");
                }
            }
            for never in [0, -2, i16::MIN, i16::MAX] {
                let error = fixture.create_replicated("never", 1, never).expect_err("no number of replicas");
                assert_eq!(error.code, Code::InvalidReplication);
            }
        }
    }
}

#[test]
fn a_standalone_node_accepts_only_factor_1_and_minus_1() {
    let mut fixture = Fixture::standalone(1);
    assert!(
        fixture.create_replicated("one", 1, 1).is_ok() && fixture.create_replicated("any", 1, -1).is_ok()
    );
    for more in [2, 3, 0] {
        let error = fixture.create_replicated("more", 1, more).expect_err("there is one node");
        assert_eq!(error.code, Code::InvalidReplication);
        assert!(
            error.message.contains("factor of 1,") && error.message.ends_with(&format!(" {more}")),
            "{error}"
        );
    }
}

#[test]
fn a_committed_number_of_replicas_is_checked_again() {
    let mut fixture = Fixture::cluster(2, 1);
    let command = CreateTopic { replication: ReplicationFactor::Fixed(3), ..create("orders", 1) };
    assert_eq!(fixture.refused(Command::CreateTopic(command)).code, Code::InvalidReplication);
}

#[test]
fn a_topic_remembers_whether_it_follows_the_cluster() {
    let mut fixture = Fixture::cluster(3, 1);
    let requested = |fixture: &mut Fixture, name: &str, number| {
        fixture.create_replicated(name, 1, number).expect("three nodes give it").replication
    };
    assert_eq!(requested(&mut fixture, "follows", -1), ReplicationFactor::Cluster);
    assert_eq!(requested(&mut fixture, "one", 1), ReplicationFactor::Fixed(1));
    let again = Metadata::restore(&fixture.machine.snapshot()).expect("its own bytes").view();
    let of = |name| again.topic(name).expect("there").replication;
    assert_eq!((of("follows"), of("one")), (ReplicationFactor::Cluster, ReplicationFactor::Fixed(1)));
}

#[test]
fn new_partitions_have_as_many_replicas_as_the_topic_asked_for() {
    let mut fixture = Fixture::cluster(3, 1);
    for (name, requested, replicas) in [("one", 1, 1), ("all", -1, 3)] {
        let topic = fixture.create_replicated(name, 1, requested).expect("three nodes give it");
        let grown = topic_of(fixture.run(Fixture::add(topic.id, 4)));
        assert!(grown.partitions.iter().all(|partition| partition.replicas.len() == replicas));
    }
}

#[test]
fn of_two_nodes_the_first_votes_and_leads_and_the_other_has_copies() {
    let mut fixture = Fixture::cluster(2, 1);
    for (name, requested) in [("one", 1), ("two", 2)] {
        let topic = fixture.create_replicated(name, 5, requested).expect("two nodes give it");
        assert!(topic.partitions.iter().all(|partition| match partition.voters() {
            [voter] => voter.node == NodeId::FIRST,
            _ => false,
        }));
    }
    let topic = Fixture::cluster(3, 1).create("three", 1);
    assert_eq!(topic.partitions[0].voters().len(), 3);
}

#[test]
fn new_partitions_avoid_offline_nodes_while_enough_are_online() {
    let offline = |node, offline| Command::SetOffline { node: NodeId(node), offline };
    let mut fixture = Fixture::cluster(4, 1);
    fixture.run(offline(2, true));
    let topic = fixture.create("three-are-there", 6);
    assert!(topic.partitions.iter().all(|partition| partition.on(NodeId(2)).is_none()));
    fixture.run(Command::SetNodeState { node: NodeId(3), state: NodeState::Draining });
    let topic = fixture.create("one-of-them-shall-be-emptied", 6);
    assert!(topic.partitions.iter().all(|partition| partition.on(NodeId(2)).is_none()));
    fixture.run(offline(1, true));
    let topic = fixture.create("two-are-there", 6);
    for partition in &topic.partitions {
        assert_eq!(partition.replicas.len(), 3, "the number of replicas stays");
        assert!([3, 4].contains(&partition.replicas[0].node.0), "an offline node leads no new partition");
    }
    assert_eq!(fixture.run(offline(1, true)), Outcome::Unchanged);
    assert_eq!(fixture.run(offline(1, false)), Outcome::Node);
    assert!(!fixture.machine.view().node(NodeId(1)).expect("node 1").offline);
}

#[test]
fn topics_of_one_partition_do_not_all_begin_on_the_same_node() {
    let mut fixture = Fixture::cluster(3, 2);
    let topics: Vec<_> = (0..30).map(|number| fixture.create(&format!("topic-{number}"), 1)).collect();
    let (leads, _) = counts(topics.iter().flat_map(|topic| &topic.partitions), 3);
    assert_eq!(leads, [10, 10, 10]);
}

#[test]
fn every_two_nodes_share_partitions_so_that_a_lost_ones_load_falls_on_all() {
    let mut fixture = Fixture::cluster(6, 4);
    let topic = fixture.create("orders", 60);
    let mut together = BTreeSet::new();
    for places in topic.partitions.iter().map(nodes_of) {
        together.extend(places.iter().flat_map(|one| places.iter().map(|other| (*one, *other))));
    }
    assert_eq!(together.len(), 36);
}

#[test]
fn a_topic_is_spread_over_all_nodes_even_when_one_of_them_is_emptier() {
    let mut fixture = Fixture::cluster(4, 2);
    // Deletions leave node 4 with less than the others.
    let topics: Vec<_> = (0..40)
        .map(|number| fixture.create_replicated(&format!("old-{number}"), 1, 1).expect("room"))
        .collect();
    for topic in topics.iter().filter(|topic| nodes_of(&topic.partitions[0]) == [4]) {
        fixture.run(Command::DeleteTopic { topic: topic.id });
        for shard in 0..2 {
            fixture.run(Command::PurgeDone { topic: topic.id, node: NodeId(4), shard: ShardId(shard) });
        }
    }
    let busy = fixture.create_replicated("busy", 8, 1).expect("room");
    assert_eq!(counts(&busy.partitions, 4).0, [2, 2, 2, 2]);
    let next = fixture.create_replicated("next", 1, 1).expect("room");
    assert_eq!(nodes_of(&next.partitions[0]), [4], "what is left over goes where there is least");
}

#[test]
fn a_topic_stays_balanced_as_it_grows() {
    let mut fixture = Fixture::cluster(3, 2);
    let mut topic = fixture.create("orders", 1);
    for partitions in 2..=12 {
        topic = topic_of(fixture.run(Fixture::add(topic.id, partitions)));
        assert!(spread(&counts(&topic.partitions, 3).0) <= 1, "{partitions} partitions");
    }
}

#[test]
fn a_full_node_is_named_and_placement_is_all_or_nothing() {
    let small = Member { shards: 1, ..cluster::member(3, 1) };
    let mut fixture = Fixture { machine: Metadata::new(), index: 0 };
    fixture.run(cluster::init_cluster(vec![cluster::member(1, 4), cluster::member(2, 4), small]));
    fixture.create("full", 100);
    let error = fixture.refused(Command::CreateTopic(create("more", 1)));
    assert_eq!(error.code, Code::LimitReached);
    assert!(error.message.contains("node 3 holds 100") && !error.message.contains("node 1"), "{error}");
    let one = fixture.create_replicated("one", 2, 1).expect("the others have room");
    assert!(one.partitions.iter().all(|partition| nodes_of(partition) != [3]));
}

#[test]
fn a_node_that_is_drained_gets_replicas_only_where_the_others_are_too_few() {
    let drained = |nodes| {
        let mut fixture = Fixture::cluster(nodes, 1);
        let command = Command::SetNodeState { node: NodeId(2), state: NodeState::Draining };
        assert_eq!((fixture.run(command.clone()), fixture.run(command)), (Outcome::Node, Outcome::Unchanged));
        let topic = fixture.create("orders", 12);
        counts(&topic.partitions, nodes)
    };
    assert_eq!(drained(4), (vec![4, 0, 4, 4], vec![12, 0, 12, 12]));
    assert_eq!(drained(3), (vec![6, 0, 6], vec![12, 12, 12]));
}

/// Replicas that ran with different builds would diverge if this changed.
#[test]
fn placement_is_the_same_in_every_release() {
    let topic = Fixture::cluster(5, 2).create("orders", 6);
    let places: Vec<Vec<_>> = topic
        .partitions
        .iter()
        .map(|one| one.replicas.iter().map(|replica| (replica.node.0, replica.shard.0)).collect())
        .collect();
    let golden = [
        [(5, 0), (2, 0), (4, 0)],
        [(3, 0), (1, 0), (5, 1)],
        [(2, 1), (3, 1), (4, 1)],
        [(1, 1), (5, 0), (2, 0)],
        [(4, 0), (3, 0), (1, 0)],
        [(3, 1), (5, 1), (4, 1)],
    ];
    assert_eq!(places, golden);
}

proptest! {
    #[test]
    fn leaders_are_spread_within_one_and_replicas_within_two(
        nodes in 3..9_u32,
        shards in 1..4_u16,
        requested in prop_oneof![Just(1_i16), Just(-1)],
        topics in prop::collection::vec(1..12_u32, 1..12),
    ) {
        let mut fixture = Fixture::cluster(nodes, shards);
        // With more nodes than replicas, an even spread of the leaders comes first.
        let apart = if nodes == 3 || requested == 1 { 1 } else { 2 };
        let mut all = Vec::new();
        for (number, partitions) in topics.into_iter().enumerate() {
            let topic = fixture.create_replicated(&format!("t{number}"), partitions, requested).expect("room");
            let (leads, held) = counts(&topic.partitions, nodes);
            prop_assert!(spread(&leads) <= 1 && spread(&held) <= apart, "of a topic: {leads:?} {held:?}");
            all.extend(topic.partitions.clone());
        }
        let (leads, held) = counts(&all, nodes);
        prop_assert!(spread(&leads) <= 1, "of all: {leads:?}");
        prop_assert!(spread(&held) <= apart, "of all: {held:?}");
        for node in (1..=nodes).map(NodeId) {
            let shards: Vec<_> = (0..shards).map(|shard| fixture.machine.held_by(node, ShardId(shard)) as usize).collect();
            prop_assert!(spread(&shards) <= 1, "on one node: {shards:?}");
        }
    }
}

#[test]
fn followers_get_their_leaders_shard_number_and_each_shard_leads_equally() {
    for (nodes, shards) in [(3, 8), (4, 2), (5, 4), (7, 4)] {
        let mut fixture = Fixture::cluster(nodes, shards);
        fixture.run(Command::FinalizeFeatures {
            features: flumen_model::node::features::Feature::AlignedShards.bit(),
        });
        let topic = fixture.create("wide", 12 * nodes * u32::from(shards));
        let mut leads = std::collections::BTreeMap::<_, u32>::new();
        let mut strays = 0;
        for replicas in topic.partitions.iter().map(|partition| &partition.replicas) {
            *leads.entry(replicas[0].place()).or_default() += 1;
            strays += replicas.iter().filter(|replica| replica.shard != replicas[0].shard).count();
        }
        assert!(strays <= 3 && leads.values().all(|leads| (11..=13).contains(leads)), "{strays} {leads:?}");
    }
}
