//! Tests of a subscriber that has to find added partitions, and gaps that no record follows.

use crate::subscriber::{assert_silent, fill, node, read_values, world};
use crate::world::World;
use flumen_client::core::subscriber::SubscriberEngine;
use flumen_client::model::{Offset, PartitionNumber};
use flumen_client::wire::OffsetCommit;
use flumen_client::{Settings, Start, SubscriberSettings};

fn from_the_end(name: Option<&str>) -> SubscriberSettings {
    SubscriberSettings { name: name.map(Into::into), start: Start::Latest, ..SubscriberSettings::default() }
}

fn run_seconds(world: &mut World<SubscriberEngine>, seconds: u64) {
    (0..seconds * 1000).for_each(|_| world.round());
}

#[test]
fn an_added_partition_is_read_from_its_start_whatever_the_start_setting() {
    for (seed, start) in [(0, Start::Latest), (1, Start::Latest), (1, Start::Offset(Offset(5)))] {
        let mut world = world(SubscriberSettings { start, ..from_the_end(Some("s")) }, node(1, 5), seed);
        assert_silent(&mut world);
        for partition in [1, 2] {
            world.node.add_partition("t");
            fill(&mut world.node, partition, 10, 13, 1);
            assert_eq!(read_values(&mut world, 3), [10, 11, 12]);
        }
        assert_silent(&mut world);
    }
}

#[test]
fn an_added_partition_is_read_once_its_leader_knows_it() {
    let mut world = world(from_the_end(None), node(1, 5), 1);
    assert_silent(&mut world);
    world.node.add_partition("t");
    fill(&mut world.node, 1, 10, 11, 1);
    world.node.group_mut("t", 1).is_unknown = true;
    run_seconds(&mut world, 5);
    world.node.group_mut("t", 1).is_unknown = false;
    assert_eq!(read_values(&mut world, 1), [10]);
}

#[test]
fn a_partition_without_a_committed_offset_is_read_from_its_start_if_its_topic_has_one() {
    let mut node = node(2, 3);
    let group = node.topics["t"].1[0];
    let committed = OffsetCommit { group, offset: Offset(3), leader_epoch: 3, metadata: String::new() };
    node.positions.insert("s".into(), [(group, committed)].into());
    let mut world = world(from_the_end(Some("s")), node, 1);
    assert_eq!(read_values(&mut world, 3), [0, 1, 2]);
    assert_silent(&mut world);
}

#[test]
fn a_subscriber_of_single_partitions_reads_no_others() {
    let engine = SubscriberEngine::new(Settings::default(), SubscriberSettings::default()).unwrap();
    let mut world = World::new(engine, node(1, 0), 1);
    world.engine.add_partition("t", PartitionNumber(0), world.now);
    assert_silent(&mut world);
    world.node.add_partition("t");
    fill(&mut world.node, 1, 0, 1, 1);
    run_seconds(&mut world, 5);
    assert_silent(&mut world);
}

#[test]
fn the_position_passes_deleted_records_after_the_received_ones_are_read() {
    let mut node = node(1, 21);
    node.group_mut("t", 0).is_queue = true;
    // The credit allows one batch of seven records at a time.
    let mut world = world(SubscriberSettings { credit_bytes: 2, ..Default::default() }, node, 1);
    world.until(|world| world.engine.has_read());
    world.node.group_mut("t", 0).log_start = Offset(21);
    run_seconds(&mut world, 1);
    assert_eq!(world.engine.positions()[0].2, Offset(0));
    assert_eq!(read_values(&mut world, 7), [0, 1, 2, 3, 4, 5, 6]);
    assert_eq!(world.engine.positions()[0].2, Offset(7));

    assert_silent(&mut world);
    assert_eq!(world.engine.positions()[0].2, Offset(21));
    assert_eq!(world.engine.take_gaps(), [("t".into(), PartitionNumber(0), Offset(7)..Offset(21))]);
    fill(&mut world.node, 0, 21, 22, 1);
    assert_eq!(read_values(&mut world, 1), [21]);
    assert!(world.engine.take_gaps().is_empty());
}
