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
    on_a_node(|fixture| async move {
        fixture.create(1, &QUEUE).await;
        fixture.produce(0, 3).await;
        fixture.set_group("audit", EARLIEST).await;
        for (group, log_start, topics) in [("audit", 0, 1), (TOPIC, 3, 2)] {
            let mut member = fixture.member(group).await;
            assert_eq!(member.acquire(9, 0).await, [(0, 0, 2, 1)]);
            assert_eq!(member.acknowledge(0, 2, &[ACCEPT, REJECT, ACCEPT]).await, 0);
            assert_eq!((fixture.log_start().await, member.acquire(9, 0).await), (log_start, vec![]));
            let all: MetadataResponse =
                fixture.admin.call(Api::Metadata, &MetadataRequest::default().with_topics(None)).await;
            assert_eq!(all.topics.len(), topics);
        }
    });
}

#[test]
fn a_group_starts_at_the_offset_that_its_setting_selects() {
    on_a_node(|fixture| async move {
        fixture.create(1, &[]).await;
        fixture.produce(0, 1).await;
        fixture.sleep_ms(10_000).await;
        fixture.produce(0, 1).await;
        for (start, acquired) in
            [("latest", None), ("earliest", Some((0, 0, 1, 1))), ("by_duration:PT5S", Some((0, 1, 1, 1)))]
        {
            assert_eq!(fixture.set_group(start, (EARLIEST.0, start)).await, 0);
            assert_eq!(fixture.member(start).await.acquire(9, 0).await.pop(), acquired, "{start}");
        }
    });
}

#[test]
fn after_a_power_loss_a_group_resumes_within_a_batch_and_keeps_its_settings() {
    let world = MemWorld::new();
    in_world(&world, |fixture| async move {
        fixture.create(1, &[]).await;
        fixture.set_group("crew", ("share.delivery.count.limit", "2")).await;
        let mut member = fixture.member("crew").await;
        assert_eq!(member.acquire(9, 0).await, []);
        fixture.produce(0, 5).await;
        assert_eq!(member.acquire(1, 0).await, [(0, 0, 4, 1)], "the whole batch is sent anyway");
        assert_eq!(member.acknowledge(0, 3, &[ACCEPT, ACCEPT, RELEASE, ACCEPT]).await, 0);
    });
    world.crash(1);
    in_world(&world, |fixture| async move {
        let mut member = fixture.member("crew").await;
        assert_eq!(member.acquire(9, 0).await, [(0, 2, 2, 2), (0, 4, 4, 2)]);
        assert_eq!(member.acknowledge(2, 2, &[RELEASE]).await, 0);
        assert_eq!(member.acquire(9, 0).await, [], "two deliveries are its limit");
    });
}

#[test]
fn a_member_can_only_acknowledge_records_that_it_holds() {
    on_a_node(|fixture| async move {
        fixture.create(1, &[QUEUE[0], QUEUE[1], ("queue.lock.ms", "2000")]).await;
        fixture.produce(0, 3).await;
        let (mut one, mut other) = (fixture.member(TOPIC).await, fixture.member(TOPIC).await);
        assert_eq!((one.acquire(9, 0).await.len(), other.acquire(9, 0).await.len()), (1, 0));
        assert_eq!(other.acknowledge(0, 0, &[ACCEPT]).await, INVALID_RECORD_STATE);
        assert_eq!(
            (one.acknowledge(2, 2, &[ACCEPT]).await, one.acknowledge(2, 2, &[ACCEPT]).await),
            (0, INVALID_RECORD_STATE)
        );
        fixture.sleep_ms(1_500).await;
        assert_eq!(one.acknowledge(0, 0, &[RENEW]).await, 0);
        fixture.sleep_ms(1_500).await;
        assert_eq!(
            one.acknowledge(0, 1, &[ACCEPT]).await,
            INVALID_RECORD_STATE,
            "the lock of one record has expired"
        );
        assert_eq!(other.acquire(9, 0).await, [(0, 1, 1, 2)]);
        assert_eq!(one.acknowledge(0, 0, &[ACCEPT]).await, 0);
    });
}

#[test]
fn records_deleted_while_acquired_can_be_acknowledged_and_are_never_redelivered() {
    on_a_node(|fixture| async move {
        fixture.create(1, &[]).await;
        let mut member = fixture.member("crew").await;
        member.acquire(1, 0).await;
        fixture.produce(0, 4).await;
        member.acquire(1, 0).await;
        fixture.produce(0, 4).await;
        let topic = DeleteRecordsTopic::default()
            .with_name(name(TOPIC))
            .with_partitions(vec![DeleteRecordsPartition::default().with_offset(6)]);
        let _: DeleteRecordsResponse = fixture
            .admin
            .call(Api::DeleteRecords, &DeleteRecordsRequest::default().with_topics(vec![topic]))
            .await;
        assert_eq!(member.acknowledge(0, 3, &[RELEASE]).await, 0);
        assert_eq!(member.acquire(9, 0).await, [(0, 6, 7, 1)]);
    });
}

#[test]
fn a_waiting_member_gets_a_record_of_any_core_at_once_and_no_full_partition_starves_another() {
    on_a_node(|fixture| async move {
        fixture.create(4, &[]).await;
        let mut member = fixture.member("crew").await;
        for partition in 0..4 {
            let began = fixture.backend.now();
            let later = async {
                fixture.sleep_ms(500).await;
                fixture.produce(partition, 1).await;
            };
            assert_eq!(join2(member.acquire(9, 5_000), later).await.0, [(partition, 0, 0, 1)]);
            assert!(fixture.backend.now().since(began).as_millis() < 600);
        }
        for turn in 0..16 {
            fixture.produce(turn % 4, 1).await;
        }
        let mut served = BTreeSet::new();
        for _ in 0..4 {
            let [(partition, 1, 1, 1)] = member.acquire(1, 0).await[..] else {
                panic!("one record was wanted")
            };
            served.insert(partition);
        }
        assert_eq!(served.len(), 4);
    });
}

#[test]
fn a_record_that_crashes_its_members_is_delivered_without_records_of_other_partitions() {
    on_a_node(|fixture| async move {
        fixture.create(4, &QUEUE).await;
        fixture.produce(0, 1).await;
        for deliveries in 1..=2 {
            assert_eq!(fixture.member(TOPIC).await.acquire(9, 1_000).await, [(0, 0, 0, deliveries)]);
        }
        fixture.sleep_ms(100).await;
        let mut member = fixture.member(TOPIC).await;
        let mut alone = 0;
        for _ in 0..4 {
            for partition in 1..4 {
                fixture.produce(partition, 1).await;
            }
            let acquired = member.acquire(99, 0).await;
            if acquired[0].0 == 0 {
                assert_eq!((acquired.len(), member.acknowledge(0, 0, &[RELEASE]).await), (1, 0));
                alone += 1;
            }
        }
        assert!(alone > 0);
    });
}

#[test]
fn turning_the_queue_setting_on_or_off_loses_no_record() {
    on_a_node(|fixture| async move {
        fixture.create(1, &[]).await;
        fixture.produce(0, 2).await;
        let mut member = fixture.member(TOPIC).await;
        assert_eq!(member.acquire(9, 0).await, []);
        fixture.set_topic(QUEUE[0]).await;
        assert_eq!((fixture.log_start().await, member.acquire(9, 0).await), (0, vec![(0, 0, 1, 1)]));
        assert_eq!((member.acknowledge(0, 0, &[ACCEPT]).await, fixture.log_start().await), (0, 1));
        fixture.set_topic(("queue", "false")).await;
        assert_eq!((member.acknowledge(1, 1, &[ACCEPT]).await, fixture.log_start().await), (0, 1));
    });
}

#[test]
fn a_delayed_record_is_delivered_when_it_is_due_or_the_delay_is_removed() {
    on_a_node(|fixture| async move {
        fixture.create(2, &[QUEUE[0], ("queue.delay.ms", "3000")]).await;
        let mut member = fixture.member(TOPIC).await;
        let began = fixture.backend.now();
        for _ in 0..3 {
            fixture.produce(0, 2).await;
            fixture.sleep_ms(500).await;
        }
        for (first, due_ms) in [(0, 2_999), (2, 3_499)] {
            assert_eq!(member.acquire(9, 9_000).await, [(0, first, first + 1, 1)]);
            assert!((due_ms..due_ms + 100).contains(&fixture.backend.now().since(began).as_millis()));
        }
        fixture.set_topic(("queue.delay.ms", "0")).await;
        assert_eq!(member.acquire(9, 0).await, [(0, 4, 5, 1)]);
    });
}

#[test]
fn a_record_rejected_while_its_group_becomes_the_owner_is_not_deleted_without_a_dead_letter() {
    for late_us in (0..400).step_by(50) {
        on_a_node(move |fixture| async move {
            fixture.create(1, &[]).await;
            let (mut one, mut other) = (fixture.member(TOPIC).await, fixture.member(TOPIC).await);
            other.acquire(9, 0).await;
            fixture.produce(0, 1).await;
            assert_eq!(one.acquire(9, 0).await, [(0, 0, 0, 1)]);
            fixture.set_topic(QUEUE[0]).await;
            let reject = async {
                fixture.backend.sleep(Duration::from_micros(late_us)).await;
                one.acknowledge(0, 0, &[REJECT]).await
            };
            assert_eq!(join2(other.acquire(9, 0), reject).await.0, [(0, 0, 0, 1)], "{late_us} µs");
            assert_eq!(fixture.log_start().await, 0, "{late_us} µs");
        });
    }
}

#[test]
fn a_partition_that_is_added_later_is_read_from_its_start_even_after_a_restart() {
    let world = MemWorld::new();
    in_world(&world, |fixture| async move {
        fixture.create(1, &[]).await;
        fixture.produce(0, 2).await;
        assert_eq!(fixture.member("audit").await.acquire(9, 0).await, []);
    });
    in_world(&world, |fixture| async move {
        let grow = flumen_wire::GrowTopicRequest { name: TOPIC.to_owned(), partitions: 2 };
        crate::common::NativeClient::connect_newest(&fixture.backend, 0).await.call(&grow).await.unwrap();
        fixture.produce(1, 3).await;
        assert_eq!(fixture.member("audit").await.acquire(9, 100).await, [(1, 0, 2, 1)]);
        assert_eq!(fixture.member("new").await.acquire(9, 100).await, [], "a new group starts at the end");
    });
}

#[test]
fn a_partition_that_a_group_opens_late_is_read_from_when_the_group_began() {
    on_a_node(|fixture| async move {
        fixture.create(2, &[]).await;
        fixture.produce(1, 2).await;
        fixture.sleep_ms(10).await;
        let mut member = fixture.member("audit").await;
        let mut only_first = member.next().with_max_records(9);
        only_first.topics[0].partitions.truncate(1);
        assert_eq!(member.call(only_first).await.error_code, 0);
        fixture.sleep_ms(5_000).await;
        fixture.produce(1, 1).await;
        assert_eq!(fixture.member("audit").await.acquire(9, 100).await, [(1, 2, 2, 1)]);
    });
}

#[test]
fn a_fetch_of_zero_bytes_acquires_nothing() {
    on_a_node(|fixture| async move {
        fixture.create(1, &QUEUE).await;
        fixture.produce(0, 1).await;
        let mut member = fixture.member(TOPIC).await;
        for (bytes_max, expected) in [(0, vec![]), (1, vec![1])] {
            let request = member.next().with_max_records(9).with_max_bytes(bytes_max);
            let parts = member.call(request).await.responses.into_iter().flat_map(|topic| topic.partitions);
            let deliveries = parts.flat_map(|part| part.acquired_records).map(|run| run.delivery_count);
            assert_eq!(deliveries.collect::<Vec<_>>(), expected);
        }
    });
}

/// Java's consumer reports the records of a batch that it cannot decompress as gaps.
#[test]
fn a_job_that_a_worker_reports_as_a_gap_is_delivered_again() {
    const GAP: i8 = 0;
    on_a_node(|fixture| async move {
        fixture.create(1, &QUEUE).await;
        fixture.produce(0, 2).await;
        fixture.set_group("audit", EARLIEST).await;
        for (group, again) in [("audit", vec![]), (TOPIC, vec![(0, 0, 0, 2)])] {
            let mut member = fixture.member(group).await;
            assert_eq!(member.acquire(9, 0).await, [(0, 0, 1, 1)]);
            assert_eq!(member.acknowledge(0, 1, &[GAP, ACCEPT]).await, 0);
            assert_eq!(member.acquire(9, 100).await, again);
        }
    });
}
