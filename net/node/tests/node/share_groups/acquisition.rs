//! Tests of record acquisition in share groups, and of the deletion that follows it.

use crate::common::kafka::name;
use crate::share_groups::fixture::*;
use flumen_io::IoBackend;
use flumen_io::local::join2;
use flumen_io::mem::MemWorld;
use flumen_kafka::Api;
use flumen_kafka::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use flumen_kafka::messages::{
    DeleteRecordsRequest, DeleteRecordsResponse, MetadataRequest, MetadataResponse,
};
use std::collections::BTreeSet;
use std::time::Duration;

#[test]
fn only_the_queues_own_group_starts_at_the_earliest_record_deletes_and_writes_dead_letters() {
    on_a_node(|rig| async move {
        rig.create(1, &QUEUE).await;
        rig.produce(0, 3).await;
        rig.set_group("audit", EARLIEST).await;
        for (group, log_start, topics) in [("audit", 0, 1), (TOPIC, 3, 2)] {
            let mut member = rig.member(group).await;
            assert_eq!(member.take(9, 0).await, [(0, 0, 2, 1)]);
            assert_eq!(member.say(0, 2, &[ACCEPT, REJECT, ACCEPT]).await, 0);
            assert_eq!((rig.log_start().await, member.take(9, 0).await), (log_start, vec![]));
            let all: MetadataResponse =
                rig.admin.ask(Api::Metadata, &MetadataRequest::default().with_topics(None)).await;
            assert_eq!(all.topics.len(), topics);
        }
    });
}

#[test]
fn a_group_begins_where_its_setting_says() {
    on_a_node(|rig| async move {
        rig.create(1, &[]).await;
        rig.produce(0, 1).await;
        rig.sleep_ms(10_000).await;
        rig.produce(0, 1).await;
        for (start, lent) in
            [("latest", None), ("earliest", Some((0, 0, 1, 1))), ("by_duration:PT5S", Some((0, 1, 1, 1)))]
        {
            assert_eq!(rig.set_group(start, (EARLIEST.0, start)).await, 0);
            assert_eq!(rig.member(start).await.take(9, 0).await.pop(), lent, "{start}");
        }
    });
}

#[test]
fn after_a_power_loss_a_group_goes_on_in_the_middle_of_a_batch_with_its_settings() {
    let world = MemWorld::new();
    in_world(&world, |rig| async move {
        rig.create(1, &[]).await;
        rig.set_group("crew", ("share.delivery.count.limit", "2")).await;
        let mut member = rig.member("crew").await;
        assert_eq!(member.take(9, 0).await, []);
        rig.produce(0, 5).await;
        assert_eq!(member.take(1, 0).await, [(0, 0, 4, 1)], "the whole batch is sent anyway");
        assert_eq!(member.say(0, 3, &[ACCEPT, ACCEPT, RELEASE, ACCEPT]).await, 0);
    });
    world.crash(1);
    in_world(&world, |rig| async move {
        let mut member = rig.member("crew").await;
        assert_eq!(member.take(9, 0).await, [(0, 2, 2, 2), (0, 4, 4, 2)]);
        assert_eq!(member.say(2, 2, &[RELEASE]).await, 0);
        assert_eq!(member.take(9, 0).await, [], "two deliveries are its limit");
    });
}

#[test]
fn a_member_can_only_acknowledge_records_that_it_holds() {
    on_a_node(|rig| async move {
        rig.create(1, &[QUEUE[0], QUEUE[1], ("queue.lock.ms", "2000")]).await;
        rig.produce(0, 3).await;
        let (mut one, mut other) = (rig.member(TOPIC).await, rig.member(TOPIC).await);
        assert_eq!((one.take(9, 0).await.len(), other.take(9, 0).await.len()), (1, 0));
        assert_eq!(other.say(0, 0, &[ACCEPT]).await, NOT_LENT);
        assert_eq!((one.say(2, 2, &[ACCEPT]).await, one.say(2, 2, &[ACCEPT]).await), (0, NOT_LENT));
        rig.sleep_ms(1_500).await;
        assert_eq!(one.say(0, 0, &[RENEW]).await, 0);
        rig.sleep_ms(1_500).await;
        assert_eq!(one.say(0, 1, &[ACCEPT]).await, NOT_LENT, "the lock of one record has expired");
        assert_eq!(other.take(9, 0).await, [(0, 1, 1, 2)]);
        assert_eq!(one.say(0, 0, &[ACCEPT]).await, 0);
    });
}

#[test]
fn records_deleted_while_acquired_can_be_acknowledged_and_are_never_redelivered() {
    on_a_node(|rig| async move {
        rig.create(1, &[]).await;
        let mut member = rig.member("crew").await;
        member.take(1, 0).await;
        rig.produce(0, 4).await;
        member.take(1, 0).await;
        rig.produce(0, 4).await;
        let topic = DeleteRecordsTopic::default()
            .with_name(name(TOPIC))
            .with_partitions(vec![DeleteRecordsPartition::default().with_offset(6)]);
        let _: DeleteRecordsResponse = rig
            .admin
            .ask(Api::DeleteRecords, &DeleteRecordsRequest::default().with_topics(vec![topic]))
            .await;
        assert_eq!(member.say(0, 3, &[RELEASE]).await, 0);
        assert_eq!(member.take(9, 0).await, [(0, 6, 7, 1)]);
    });
}

#[test]
fn a_waiting_member_gets_a_record_of_any_core_at_once_and_no_full_partition_starves_another() {
    on_a_node(|rig| async move {
        rig.create(4, &[]).await;
        let mut member = rig.member("crew").await;
        for partition in 0..4 {
            let began = rig.backend.now();
            let later = async {
                rig.sleep_ms(500).await;
                rig.produce(partition, 1).await;
            };
            assert_eq!(join2(member.take(9, 5_000), later).await.0, [(partition, 0, 0, 1)]);
            assert!(rig.backend.now().since(began).as_millis() < 600);
        }
        for turn in 0..16 {
            rig.produce(turn % 4, 1).await;
        }
        let mut served = BTreeSet::new();
        for _ in 0..4 {
            let [(partition, 1, 1, 1)] = member.take(1, 0).await[..] else { panic!("one record was wanted") };
            served.insert(partition);
        }
        assert_eq!(served.len(), 4);
    });
}

#[test]
fn a_record_that_crashes_its_members_is_delivered_without_records_of_other_partitions() {
    on_a_node(|rig| async move {
        rig.create(4, &QUEUE).await;
        rig.produce(0, 1).await;
        for deliveries in 1..=2 {
            assert_eq!(rig.member(TOPIC).await.take(9, 1_000).await, [(0, 0, 0, deliveries)]);
        }
        rig.sleep_ms(100).await;
        let (mut member, mut alone) = (rig.member(TOPIC).await, 0);
        for _ in 0..4 {
            for partition in 1..4 {
                rig.produce(partition, 1).await;
            }
            let lent = member.take(99, 0).await;
            if lent[0].0 == 0 {
                assert_eq!((lent.len(), member.say(0, 0, &[RELEASE]).await), (1, 0));
                alone += 1;
            }
        }
        assert!(alone > 0);
    });
}

#[test]
fn turning_the_queue_setting_on_or_off_loses_no_record() {
    on_a_node(|rig| async move {
        rig.create(1, &[]).await;
        rig.produce(0, 2).await;
        let mut member = rig.member(TOPIC).await;
        assert_eq!(member.take(9, 0).await, []);
        rig.set_topic(QUEUE[0]).await;
        assert_eq!((rig.log_start().await, member.take(9, 0).await), (0, vec![(0, 0, 1, 1)]));
        assert_eq!((member.say(0, 0, &[ACCEPT]).await, rig.log_start().await), (0, 1));
        rig.set_topic(("queue", "false")).await;
        assert_eq!((member.say(1, 1, &[ACCEPT]).await, rig.log_start().await), (0, 1));
    });
}

#[test]
fn a_delayed_record_comes_when_its_time_is_there_or_the_delay_is_taken_away() {
    on_a_node(|rig| async move {
        rig.create(2, &[QUEUE[0], ("queue.delay.ms", "3000")]).await;
        let (mut member, began) = (rig.member(TOPIC).await, rig.backend.now());
        for _ in 0..3 {
            rig.produce(0, 2).await;
            rig.sleep_ms(500).await;
        }
        for (first, due_ms) in [(0, 2_999), (2, 3_499)] {
            assert_eq!(member.take(9, 9_000).await, [(0, first, first + 1, 1)]);
            assert!((due_ms..due_ms + 100).contains(&rig.backend.now().since(began).as_millis()));
        }
        rig.set_topic(("queue.delay.ms", "0")).await;
        assert_eq!(member.take(9, 0).await, [(0, 4, 5, 1)]);
    });
}

#[test]
fn a_record_rejected_while_its_group_becomes_the_owner_is_not_deleted_without_a_dead_letter() {
    for late_us in (0..400).step_by(50) {
        on_a_node(move |rig| async move {
            rig.create(1, &[]).await;
            let (mut one, mut other) = (rig.member(TOPIC).await, rig.member(TOPIC).await);
            other.take(9, 0).await;
            rig.produce(0, 1).await;
            assert_eq!(one.take(9, 0).await, [(0, 0, 0, 1)]);
            rig.set_topic(QUEUE[0]).await;
            let reject = async {
                rig.backend.sleep(Duration::from_micros(late_us)).await;
                one.say(0, 0, &[REJECT]).await
            };
            assert_eq!(join2(other.take(9, 0), reject).await.0, [(0, 0, 0, 1)], "{late_us} µs");
            assert_eq!(rig.log_start().await, 0, "{late_us} µs");
        });
    }
}

#[test]
fn a_partition_that_is_added_later_is_read_from_its_start_even_after_a_restart() {
    let world = MemWorld::new();
    in_world(&world, |rig| async move {
        rig.create(1, &[]).await;
        rig.produce(0, 2).await;
        assert_eq!(rig.member("audit").await.take(9, 0).await, []);
    });
    in_world(&world, |rig| async move {
        let grow = flumen_wire::GrowTopicRequest { name: TOPIC.to_owned(), partitions: 2 };
        crate::common::Asker::connect_newest(&rig.backend, 0).await.ask(&grow).await.unwrap();
        rig.produce(1, 3).await;
        assert_eq!(rig.member("audit").await.take(9, 100).await, [(1, 0, 2, 1)]);
        assert_eq!(rig.member("new").await.take(9, 100).await, [], "a new group starts at the end");
    });
}

#[test]
fn a_partition_that_a_group_opens_late_is_read_from_when_the_group_began() {
    on_a_node(|rig| async move {
        rig.create(2, &[]).await;
        rig.produce(1, 2).await;
        rig.sleep_ms(10).await;
        let mut member = rig.member("audit").await;
        let mut only_first = member.next().with_max_records(9);
        only_first.topics[0].partitions.truncate(1);
        assert_eq!(member.ask(only_first).await.error_code, 0);
        rig.sleep_ms(5_000).await;
        rig.produce(1, 1).await;
        assert_eq!(rig.member("audit").await.take(9, 100).await, [(1, 2, 2, 1)]);
    });
}

#[test]
fn a_fetch_of_zero_bytes_acquires_nothing() {
    on_a_node(|rig| async move {
        rig.create(1, &QUEUE).await;
        rig.produce(0, 1).await;
        let mut member = rig.member(TOPIC).await;
        for (bytes_max, expected) in [(0, vec![]), (1, vec![1])] {
            let request = member.next().with_max_records(9).with_max_bytes(bytes_max);
            let parts = member.ask(request).await.responses.into_iter().flat_map(|topic| topic.partitions);
            let deliveries = parts.flat_map(|part| part.acquired_records).map(|run| run.delivery_count);
            assert_eq!(deliveries.collect::<Vec<_>>(), expected);
        }
    });
}
