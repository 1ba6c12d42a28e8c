//! Tests of the locks that a node extends for a Kafka worker of an ordered queue.

use crate::common::kafka::KafkaClient;
use crate::common::{NativeClient, log};
use crate::share_groups::fixture::*;
use flumen_io::IoBackend;
use flumen_io::mem::MemWorld;
use flumen_wire::StatusRequest;

/// A member that holds the jobs 1 to 4 with locks of 10 s, and its heartbeat epoch.
async fn member_with_four_jobs(fixture: &Fixture) -> (Member, i32) {
    let settings = [QUEUE[0], QUEUE[1], ("queue.order", "key"), ("queue.lock.ms", "10000")];
    fixture.create(1, &settings).await;
    fixture.produce(0, 5).await;
    let mut member = fixture.member(TOPIC).await;
    let epoch = member.heartbeat(0).await.member_epoch;
    assert_eq!(member.acquire(500, 100).await, [(0, 0, 0, 1)]);
    assert_eq!(member.acknowledge(0, 0, &[ACCEPT]).await, 0);
    assert_eq!(member.acquire(500, 100).await, [(0, 1, 4, 1)]);
    (member, epoch)
}

async fn send_heartbeats(fixture: &Fixture, member: &Member, epoch: i32, seconds: u32) {
    for _ in 0..seconds {
        fixture.sleep_ms(1000).await;
        assert_eq!(member.heartbeat(epoch).await.error_code, 0);
        // The node would close the idle connection.
        fixture.admin.topic(TOPIC).await;
    }
}

async fn has_free_job(fixture: &Fixture) -> bool {
    !fixture.member(TOPIC).await.acquire(9, 0).await.is_empty()
}

#[test]
fn an_unknown_client_that_sends_heartbeats_has_five_minutes_and_one_lock_time_for_each_of_its_jobs() {
    on_a_node(|fixture| async move {
        let (member, epoch) = member_with_four_jobs(&fixture).await;
        send_heartbeats(&fixture, &member, epoch, 339).await;
        assert!(!has_free_job(&fixture).await);
        send_heartbeats(&fixture, &member, epoch, 2).await;
        assert!(has_free_job(&fixture).await);
    });
}

#[test]
fn a_frozen_member_loses_its_jobs_one_lock_time_after_its_last_heartbeat() {
    on_a_node(|fixture| async move {
        let (member, epoch) = member_with_four_jobs(&fixture).await;
        send_heartbeats(&fixture, &member, epoch, 12).await;
        fixture.sleep_ms(9000).await;
        assert!(!has_free_job(&fixture).await, "its heartbeats may just be delayed");
        fixture.sleep_ms(1500).await;
        assert!(has_free_job(&fixture).await);
    });
}

#[test]
fn a_member_that_has_died_loses_its_jobs_after_the_grace_period() {
    on_a_node(|fixture| async move {
        let (member, epoch) = member_with_four_jobs(&fixture).await;
        send_heartbeats(&fixture, &member, epoch, 1).await;
        drop(member);
        fixture.sleep_ms(5500).await;
        assert!(has_free_job(&fixture).await);
    });
}

#[test]
fn a_member_that_has_reconnected_keeps_its_jobs_and_gets_them_again_in_its_next_session() {
    on_a_node(|fixture| async move {
        let (mut member, epoch) = member_with_four_jobs(&fixture).await;
        member.client = KafkaClient::connect(&fixture.backend).await;
        member.epoch = 0;
        send_heartbeats(&fixture, &member, epoch, 20).await;
        assert!(!has_free_job(&fixture).await);
        assert_eq!(member.acquire(500, 0).await, [(0, 1, 1, 1)]);
        assert_eq!(member.acknowledge(1, 1, &[ACCEPT]).await, 0);
        assert_eq!(member.acquire(500, 0).await, [(0, 2, 4, 1)]);
    });
}

#[test]
fn a_member_keeps_its_jobs_until_it_could_have_found_a_new_coordinator() {
    let world = MemWorld::new();
    in_world(&world, |fixture| async move {
        fixture.create(1, &[QUEUE[0], QUEUE[1], ("queue.order", "key"), ("queue.lock.ms", "2000")]).await;
        fixture.produce(0, 1).await;
        let mut member = fixture.member(TOPIC).await;
        member.heartbeat(0).await;
        assert_eq!(member.acquire(500, 100).await, [(0, 0, 0, 1)]);
    });
    in_world(&world, |fixture| async move {
        fixture.sleep_ms(8000).await;
        assert!(!has_free_job(&fixture).await);
        fixture.sleep_ms(3000).await;
        assert!(has_free_job(&fixture).await);
    });
}

/// A member that has just got its only job again in a new session, and its heartbeat epoch.
async fn resumed_member(fixture: &Fixture) -> (Member, i32) {
    fixture.create(1, &[QUEUE[0], QUEUE[1], ("queue.order", "key"), ("queue.lock.ms", "10000")]).await;
    fixture.produce(0, 1).await;
    let mut member = fixture.member(TOPIC).await;
    let epoch = member.heartbeat(0).await.member_epoch;
    assert_eq!(member.acquire(500, 100).await, [(0, 0, 0, 1)]);
    member.client = KafkaClient::connect(&fixture.backend).await;
    member.epoch = 0;
    send_heartbeats(fixture, &member, epoch, 1).await;
    assert_eq!(member.acquire(500, 0).await, [(0, 0, 0, 1)]);
    (member, epoch)
}

#[test]
fn a_member_that_has_dropped_a_job_after_a_reconnect_gets_it_once_more_when_its_lock_ends() {
    on_a_node(|fixture| async move {
        let (mut member, epoch) = resumed_member(&fixture).await;
        send_heartbeats(&fixture, &member, epoch, 9).await;
        assert_eq!(member.acquire(500, 0).await, [], "it may still have the job");
        send_heartbeats(&fixture, &member, epoch, 303).await;
        assert!(!has_free_job(&fixture).await);
        assert_eq!(member.acquire(500, 0).await, [(0, 0, 0, 1)]);
        send_heartbeats(&fixture, &member, epoch, 311).await;
        assert!(has_free_job(&fixture).await);
    });
}

#[test]
fn a_member_that_has_renewed_a_job_after_a_reconnect_does_not_get_it_once_more() {
    on_a_node(|fixture| async move {
        let (mut member, epoch) = resumed_member(&fixture).await;
        assert_eq!(member.acknowledge(0, 0, &[RENEW]).await, 0);
        send_heartbeats(&fixture, &member, epoch, 311).await;
        assert!(has_free_job(&fixture).await);
    });
}

/// A member that holds 16 jobs with locks of a minute, and its heartbeat epoch.
async fn member_with_sixteen_jobs(fixture: &Fixture, is_java: bool) -> (Member, i32) {
    fixture.create(1, &[QUEUE[0], QUEUE[1], ("queue.order", "key"), ("queue.lock.ms", "60000")]).await;
    fixture.produce(0, 21).await;
    let mut member = fixture.member(TOPIC).await;
    if is_java {
        member.name_java().await;
    }
    let epoch = member.heartbeat(0).await.member_epoch;
    member.take_sixteen_jobs().await;
    (member, epoch)
}

/// Such a member that has left its group after 30 s, as a client does whose fetch outlasts its
/// `max.poll.interval.ms`.
async fn late_member(fixture: &Fixture, is_java: bool) -> Member {
    let (member, epoch) = member_with_sixteen_jobs(fixture, is_java).await;
    send_heartbeats(fixture, &member, epoch, 30).await;
    assert_eq!(member.heartbeat(-1).await.error_code, 0);
    member
}

async fn wait(fixture: &Fixture, seconds: u32) {
    for _ in 0..seconds {
        fixture.sleep_ms(1000).await;
        fixture.admin.topic(TOPIC).await;
    }
}

pub(super) async fn reports(fixture: &Fixture, risk: &str) -> bool {
    let client = NativeClient::connect(&fixture.backend, 0).await;
    client.call(&StatusRequest {}).await.unwrap().json.contains(&format!(r#""{risk}":[0]"#))
}

#[test]
fn a_member_that_has_left_keeps_its_jobs_and_its_connection_while_it_runs_them() {
    on_a_node(|fixture| async move {
        let mut member = late_member(&fixture, false).await;
        wait(&fixture, 200).await;
        assert!(!reports(&fixture, "long_fetches").await);
        wait(&fixture, 700).await;
        assert!(!has_free_job(&fixture).await);
        assert!(reports(&fixture, "long_fetches").await);
        assert_eq!(member.acknowledge(5, 20, &[ACCEPT]).await, 0);
        wait(&fixture, 6).await;
        assert!(!reports(&fixture, "long_fetches").await);
    });
}

#[test]
fn a_member_that_has_left_and_hangs_loses_its_jobs_after_one_lock_time_for_each() {
    on_a_node(|fixture| async move {
        let _member = late_member(&fixture, false).await;
        wait(&fixture, 955).await;
        assert!(!has_free_job(&fixture).await);
        wait(&fixture, 15).await;
        assert!(has_free_job(&fixture).await);
    });
}

#[test]
fn a_member_that_has_left_loses_its_jobs_when_it_is_killed() {
    for (is_java, seconds) in [(false, 700), (true, 400)] {
        on_a_node(move |fixture| async move {
            let member = late_member(&fixture, is_java).await;
            wait(&fixture, seconds).await;
            assert!(!has_free_job(&fixture).await);
            drop(member);
            wait(&fixture, 6).await;
            assert!(has_free_job(&fixture).await);
        });
    }
}

#[test]
fn a_java_member_that_has_left_keeps_its_jobs_when_it_closes_its_idle_connection() {
    on_a_node(|fixture| async move {
        let mut member = late_member(&fixture, true).await;
        wait(&fixture, 540).await;
        member.client = KafkaClient::connect(&fixture.backend).await;
        wait(&fixture, 300).await;
        assert!(!has_free_job(&fixture).await);
        member.client = KafkaClient::connect(&fixture.backend).await;
        member.epoch = 0;
        member.heartbeat(0).await;
        assert_eq!(member.acquire(500, 0).await, [(0, 5, 5, 1)]);
    });
}

#[test]
fn a_member_that_has_left_and_rejoined_needs_heartbeats_again() {
    on_a_node(|fixture| async move {
        let member = late_member(&fixture, false).await;
        wait(&fixture, 100).await;
        member.heartbeat(0).await;
        wait(&fixture, 62).await;
        assert!(has_free_job(&fixture).await);
    });
}

#[test]
fn a_member_that_keeps_fetching_without_acknowledging_loses_its_jobs_after_two_lock_times() {
    on_a_node(|fixture| async move {
        let mut member = late_member(&fixture, true).await;
        let mut seconds = 30;
        while member.acquire(500, 0).await.is_empty() {
            wait(&fixture, 1).await;
            member.join(TOPIC).await;
            seconds += 1;
        }
        assert!((118..125).contains(&seconds), "{seconds}");
    });
}

#[test]
fn a_member_that_has_once_renewed_a_job_also_has_one_lock_time_for_each_of_its_jobs() {
    on_a_node(|fixture| async move {
        let (mut member, epoch) = member_with_four_jobs(&fixture).await;
        assert_eq!(member.acknowledge(1, 1, &[RENEW]).await, 0);
        assert_eq!(member.acknowledge(1, 4, &[ACCEPT]).await, 0);
        fixture.produce(0, 4).await;
        assert_eq!(member.acquire(500, 100).await, [(0, 5, 8, 1)]);
        send_heartbeats(&fixture, &member, epoch, 39).await;
        assert!(!has_free_job(&fixture).await);
    });
}

/// A Java member that has got the first of `jobs` in its first fetch, with a lock of 10 s, and its heartbeat epoch.
async fn new_java_member(fixture: &Fixture, jobs: usize) -> (Member, i32) {
    fixture.create(1, &[QUEUE[0], QUEUE[1], ("queue.order", "key"), ("queue.lock.ms", "10000")]).await;
    fixture.produce(0, jobs).await;
    let mut member = fixture.member(TOPIC).await;
    member.name_java().await;
    let epoch = member.heartbeat(0).await.member_epoch;
    assert_eq!(member.acquire(500, 100).await, [(0, 0, 0, 1)]);
    (member, epoch)
}

#[test]
fn a_job_stays_locked_through_a_pause_between_polls_until_its_client_leaves_the_group() {
    for max_poll_interval in [20, 900] {
        on_a_node(move |fixture| async move {
            let (member, epoch) = new_java_member(&fixture, 1).await;
            send_heartbeats(&fixture, &member, epoch, max_poll_interval).await;
            member.heartbeat(-1).await;
            wait(&fixture, 9).await;
            assert!(!has_free_job(&fixture).await);
            wait(&fixture, 9).await;
            assert!(has_free_job(&fixture).await);
        });
    }
}

#[test]
fn a_job_that_a_member_has_dropped_is_not_kept_by_its_later_slow_jobs() {
    on_a_node(|fixture| async move {
        let (mut member, epoch) = member_with_four_jobs(&fixture).await;
        assert_eq!(member.acknowledge(2, 4, &[ACCEPT]).await, 0);
        for offset in 5..14 {
            fixture.produce(0, 1).await;
            if member.acquire(1, 100).await == [(0, 1, 1, 2)] {
                return;
            }
            send_heartbeats(&fixture, &member, epoch, 9).await;
            assert_eq!(member.acknowledge(offset, offset, &[ACCEPT]).await, 0);
        }
        panic!("the dropped job was not redelivered");
    });
}

#[test]
fn the_status_warns_of_jobs_that_keep_exceeding_their_lock_but_not_of_renewed_ones() {
    for renews in [false, true] {
        on_a_node(move |fixture| async move {
            let (mut member, epoch) = new_java_member(&fixture, 5).await;
            for offset in 0..5 {
                assert!(!reports(&fixture, "expiring_locks").await);
                for _ in 0..2 {
                    send_heartbeats(&fixture, &member, epoch, 7).await;
                    if renews {
                        assert_eq!(member.acknowledge(offset, offset, &[RENEW]).await, 0);
                    }
                }
                assert_eq!(member.acknowledge(offset, offset, &[ACCEPT]).await, 0);
                member.acquire(1, 0).await;
            }
            assert_eq!(reports(&fixture, "expiring_locks").await, !renews);
        });
    }
}

#[test]
fn the_status_reports_a_member_that_has_left_for_as_long_as_it_holds_jobs() {
    on_a_node(|fixture| async move {
        let mut member = late_member(&fixture, false).await;
        wait(&fixture, 2).await;
        assert!(reports(&fixture, "departed_workers").await);
        assert_eq!(member.acknowledge(5, 20, &[ACCEPT]).await, 0);
        wait(&fixture, 6).await;
        assert!(!reports(&fixture, "departed_workers").await);
    });
}

#[test]
fn the_renewal_of_a_job_that_another_member_has_finished_is_refused() {
    on_a_node(|fixture| async move {
        let (mut member, _) = new_java_member(&fixture, 1).await;
        wait(&fixture, 20).await;
        let mut other = fixture.member(TOPIC).await;
        assert_eq!(other.acquire(1, 0).await, [(0, 0, 0, 2)]);
        assert_eq!(other.acknowledge(0, 0, &[ACCEPT]).await, 0);
        assert_eq!(member.acknowledge(0, 0, &[RENEW]).await, INVALID_RECORD_STATE);
    });
}

#[test]
fn a_member_that_has_reconnected_gets_its_job_again_before_the_backlog_of_other_partitions() {
    for partition in [0, 7, 15] {
        on_a_node(move |fixture| async move {
            fixture
                .create(16, &[QUEUE[0], QUEUE[1], ("queue.order", "key"), ("queue.lock.ms", "10000")])
                .await;
            fixture.produce(partition, 1).await;
            let mut member = fixture.member(TOPIC).await;
            let epoch = member.heartbeat(0).await.member_epoch;
            assert_eq!(member.acquire(1, 500).await, [(partition, 0, 0, 1)]);
            for other in (0..16).filter(|other| *other != partition) {
                fixture.produce(other, 9).await;
            }
            member.client = KafkaClient::connect(&fixture.backend).await;
            member.epoch = 0;
            send_heartbeats(&fixture, &member, epoch, 2).await;
            // Each fetch starts at another of the two shards.
            let jobs = [member.acquire(1, 100).await, member.acquire(1, 100).await].concat();
            assert!(jobs.contains(&(partition, 0, 0, 1)), "{jobs:?}");
        });
    }
}

#[test]
fn the_node_logs_the_address_of_a_member_that_has_left_only_if_it_stays_connected() {
    log::capture();
    for stays in [true, false] {
        on_a_node(move |fixture| async move {
            let member = late_member(&fixture, false).await;
            let _member = stays.then_some(member);
            wait(&fixture, 20).await;
            let lines =
                log::take().into_iter().filter(|line| line.get("message").contains("still connected"));
            assert_eq!(lines.filter(|line| !line.get("peer").is_empty()).count(), usize::from(stays));
        });
    }
}

#[test]
fn a_fetch_that_accepts_a_job_of_a_backlog_gets_the_next_one_but_never_the_accepted_one() {
    on_a_node(|fixture| async move {
        let (mut member, _) = new_java_member(&fixture, 13).await;
        for offset in 0..10 {
            assert_eq!(member.accept_and_acquire(offset).await, [(0, offset + 1, offset + 1, 1)]);
        }
        // After this refusal, the leader offers job 10 to the member again.
        assert_eq!(member.acknowledge(10, 11, &[ACCEPT]).await, INVALID_RECORD_STATE);
        assert_eq!(member.accept_and_acquire(10).await, [(0, 11, 11, 1)]);
        assert_eq!(member.accept_and_acquire(11).await, [(0, 12, 12, 1)]);
        assert_eq!(member.accept_and_acquire(12).await, []);
        assert_eq!(fixture.log_start().await, 13);
    });
}

#[test]
fn a_member_that_outlives_its_fetch_connection_keeps_its_jobs_after_it_has_left() {
    for (outlives, keeps_jobs) in [(15, true), (0, false)] {
        on_a_node(move |fixture| async move {
            let settings = [QUEUE[0], QUEUE[1], ("queue.order", "key"), ("queue.lock.ms", "10000")];
            fixture.create(1, &settings).await;
            fixture.produce(0, 21).await;
            let mut member = fixture.member(TOPIC).await;
            let epoch = member.heartbeat(0).await.member_epoch;
            member.take_sixteen_jobs().await;
            member.client = KafkaClient::connect(&fixture.backend).await;
            send_heartbeats(&fixture, &member, epoch, 20).await;
            member.heartbeat(-1).await;
            for _ in 0..outlives {
                fixture.sleep_ms(1000).await;
                member.client.topic(TOPIC).await;
                fixture.admin.topic(TOPIC).await;
            }
            drop(member);
            wait(&fixture, if keeps_jobs { 100 } else { 7 }).await;
            assert_eq!(has_free_job(&fixture).await, !keeps_jobs);
        });
    }
}

#[test]
fn a_member_keeps_the_jobs_that_it_got_before_the_queue_had_an_order() {
    on_a_node(|fixture| async move {
        fixture.create(1, &[QUEUE[0], QUEUE[1], ("queue.lock.ms", "10000")]).await;
        fixture.produce(0, 4).await;
        let mut member = fixture.member(TOPIC).await;
        let epoch = member.heartbeat(0).await.member_epoch;
        assert_eq!(member.acquire(500, 100).await, [(0, 0, 3, 1)]);
        fixture.set_topic(("queue.order", "key")).await;
        send_heartbeats(&fixture, &member, epoch, 35).await;
        assert!(!has_free_job(&fixture).await);
        assert_eq!(member.acknowledge(0, 3, &[ACCEPT]).await, 0);
    });
}

#[test]
fn the_node_logs_that_the_locks_of_a_live_member_have_expired() {
    log::capture();
    on_a_node(|fixture| async move {
        let (member, epoch) = member_with_four_jobs(&fixture).await;
        let count =
            || log::take().iter().filter(|line| line.get("message").contains("live Kafka worker")).count();
        send_heartbeats(&fixture, &member, epoch, 339).await;
        assert_eq!(count(), 0);
        send_heartbeats(&fixture, &member, epoch, 5).await;
        assert_eq!(count(), 1);
    });
}

#[test]
fn a_fetch_that_began_before_the_queue_had_its_order_gets_no_jobs() {
    on_a_node(|fixture| async move {
        fixture.create(1, &QUEUE).await;
        let mut member = fixture.member(TOPIC).await;
        assert_eq!(member.acquire(500, 0).await, []);
        let waiting = fixture.backend.spawn(async move { (member.acquire(500, 2000).await, member) });
        fixture.sleep_ms(100).await;
        fixture.set_topic(("queue.order", "key")).await;
        fixture.produce(0, 20).await;
        let (acquired, mut member) = waiting.await;
        assert_eq!(acquired, []);
        assert_eq!(member.acquire(500, 100).await, [(0, 0, 0, 1)]);
    });
}
