//! Tests of the locks that a node extends for a Kafka worker of an ordered queue.

use crate::common::kafka::KafkaClient;
use crate::share_groups::fixture::*;
use flumen_io::mem::MemWorld;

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
fn a_member_that_sends_heartbeats_has_one_lock_time_for_each_of_its_jobs_and_no_more() {
    on_a_node(|fixture| async move {
        let (member, epoch) = member_with_four_jobs(&fixture).await;
        send_heartbeats(&fixture, &member, epoch, 39).await;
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
        send_heartbeats(&fixture, &member, epoch, 3).await;
        assert!(!has_free_job(&fixture).await);
        assert_eq!(member.acquire(500, 0).await, [(0, 0, 0, 1)]);
        send_heartbeats(&fixture, &member, epoch, 11).await;
        assert!(has_free_job(&fixture).await);
    });
}

#[test]
fn a_member_that_has_renewed_a_job_after_a_reconnect_loses_it_when_its_lock_ends() {
    on_a_node(|fixture| async move {
        let (mut member, epoch) = resumed_member(&fixture).await;
        assert_eq!(member.acknowledge(0, 0, &[RENEW]).await, 0);
        send_heartbeats(&fixture, &member, epoch, 11).await;
        assert!(has_free_job(&fixture).await);
    });
}
