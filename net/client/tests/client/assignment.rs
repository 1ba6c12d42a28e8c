//! Tests of an application's control over a subscriber's partitions: seek, pause, unsubscribe, commits and
//! events.

use crate::subscriber::{assert_silent, fill, node, read, read_values, world};
use crate::world::{NetworkFaults, World};
use flumen_client::core::subscriber::{Read, SubscriberEngine};
use flumen_client::model::{Offset, PartitionNumber};
use flumen_client::{EventKind, Start, SubscriberSettings};

const FIRST: PartitionNumber = PartitionNumber(0);

fn named() -> SubscriberSettings {
    SubscriberSettings { name: Some("s".into()), ..Default::default() }
}

fn events(world: &mut World<SubscriberEngine>) -> Vec<EventKind> {
    std::iter::from_fn(|| world.engine.next_event()).map(|event| event.kind).collect()
}

fn committed_after_two_seconds(world: &mut World<SubscriberEngine>) -> Vec<u64> {
    (0..2000).for_each(|_| world.round());
    world.node.positions.values().flat_map(|all| all.values()).map(|position| position.offset.0).collect()
}

#[test]
fn a_seek_and_a_pause_wait_for_the_partitions_of_their_topic() {
    let mut world = world(Default::default(), node(1, 20), 1);
    world.engine.seek("t", FIRST, Start::Offset(Offset(10)), world.now).unwrap();
    world.engine.set_paused("t", Some(FIRST), true).unwrap();
    world.engine.seek("t", PartitionNumber(9), Start::Earliest, world.now).unwrap();
    assert!(world.engine.seek("other", FIRST, Start::Earliest, world.now).is_err());
    assert!(read(&mut world).unwrap_err().message.contains("t/9 is not assigned"));
    assert_silent(&mut world);
    world.engine.set_paused("t", None, false).unwrap();
    assert_eq!(read_values(&mut world, 2), [10, 11]);
}

#[test]
fn no_order_of_pauses_resumes_seeks_and_disconnects_skips_or_repeats_a_record() {
    for seed in 0..30 {
        let mut world = world(SubscriberSettings { credit_bytes: 400, ..named() }, node(2, 200), seed);
        world.faults = NetworkFaults { drop: 5, refuse_connect: 0, dribble: true };
        let mut next = [0; 2];
        let mut paused = [false; 2];
        world.until(|world| {
            let index = world.rng.roll(2) as usize;
            let number = PartitionNumber(index as u32);
            match world.rng.roll(100) {
                0 if next[index] < 200 => {
                    next[index] -= next[index].min(3);
                    world.engine.seek("t", number, Start::Offset(Offset(next[index])), world.now).unwrap();
                }
                roll @ 0..30 => {
                    paused[index] = roll < 12;
                    world.engine.set_paused("t", Some(number), paused[index]).unwrap();
                }
                _ => {}
            }
            if let Some(Read::Record(record)) = world.engine.next_read(world.now) {
                let index = record.partition.0 as usize;
                assert_eq!((record.offset.0, paused[index]), (next[index], false), "seed {seed}");
                next[index] += 1;
            }
            next == [200; 2]
        });
        assert_eq!(events(&mut world), [EventKind::Assigned; 2]);
    }
}

#[test]
fn a_paused_topic_holds_back_an_added_partition_and_commits_no_unread_record() {
    let mut world = world(named(), node(1, 20), 1);
    world.engine.enable_auto_commit().unwrap();
    read_values(&mut world, 3);
    world.engine.set_paused("t", None, true).unwrap();
    world.node.add_partition("t");
    fill(&mut world.node, 1, 0, 5, 5);
    world.until(|world| world.engine.assignment().len() == 2);
    assert_silent(&mut world);
    assert_eq!(committed_after_two_seconds(&mut world), [3, 0]);
}

#[test]
fn auto_commit_waits_until_the_next_record_is_requested() {
    let mut world = world(named(), node(1, 1), 1);
    world.engine.enable_auto_commit().unwrap();
    read_values(&mut world, 1);
    assert_ne!(committed_after_two_seconds(&mut world), [1]);
    assert_silent(&mut world);
    assert_eq!(committed_after_two_seconds(&mut world), [1]);
}

#[test]
fn a_commit_outlasts_an_unsubscribe_and_a_new_subscription_starts_there() {
    let mut world = world(named(), node(1, 20), 1);
    read_values(&mut world, 10);
    for offset in [3, 4, 5] {
        world.engine.commit_offset("t", FIRST, Offset(offset), world.now).unwrap();
    }
    world.engine.remove("t", None, world.now).unwrap();
    assert!(world.engine.assignment().is_empty() && world.engine.next_read(world.now).is_none());
    world.engine.add_topic("t");
    assert_eq!(read_values(&mut world, 1), [5]);
}

#[test]
fn skipped_and_replayed_records_are_events() {
    let mut world = world(Default::default(), node(1, 20), 1);
    world.node.group_mut("t", 0).log_start = Offset(14);
    for offset in [2, 21, 22] {
        world.engine.seek("t", FIRST, Start::Offset(Offset(offset)), world.now).unwrap();
        assert_eq!(read_values(&mut world, 1), [14]);
    }
    let to = Offset(14);
    assert_eq!(
        events(&mut world),
        [
            EventKind::Assigned,
            EventKind::Reset { from: Offset(22), to },
            EventKind::Gap { from: Offset(2), to }
        ]
    );
}
