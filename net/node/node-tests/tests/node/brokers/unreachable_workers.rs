//! Tests of a Kafka worker that leaves its group during a long fetch, and loses its connections to a restart. It
//! does not reconnect before it has run its jobs.

use super::ordered_locks::{busy_member, has_free_job, member_of_a_killed_leader};
use crate::brokers::fixture::{SECOND, Three, on_three, others};
use crate::share_groups::fixture::{Member, TOPIC};
use flumen_io::IoBackend;
use flumen_wire::StatusRequest;
use flumen_wire::node::{ChangeSettingsRequest, ReleaseJobsRequest};

async fn leader(three: &Three, survivor: i32) -> i32 {
    three.metadata(survivor, &[TOPIC]).await.unwrap().leaders()[0]
}

async fn reports(three: &Three, survivor: i32, risk: &str) -> bool {
    let client = three.worker_client(leader(three, survivor).await, 0).await;
    client.call(&StatusRequest {}).await.unwrap().json.contains(&format!(r#""{risk}":[0]"#))
}

/// Returns the number of released jobs.
async fn release(three: &Three, survivor: i32, with_departed: bool) -> u64 {
    let client = three.worker_client(survivor, 0).await;
    let raft_group = client.groups(TOPIC).await[0];
    client.call_node(&ReleaseJobsRequest { raft_group, with_departed }).await.unwrap().released
}

async fn stay_in_group(three: &Three, member: &Member, seconds: u32) {
    for _ in 0..seconds {
        three.backend.sleep(SECOND).await;
        member.join(TOPIC).await;
    }
}

async fn restart(three: &Three, node: i32) {
    three.kill(node);
    three.backend.sleep(SECOND).await;
    three.start(node);
}

async fn reserve_all_fetches(three: &Three) {
    let set = vec![("reserve_all_fetches".to_owned(), "true".to_owned())];
    let request = ChangeSettingsRequest { node: None, set, unset: Vec::new() };
    let client = three.worker_client(three.controller().await, 0).await;
    client.call_node(&request).await.unwrap();
    three.backend.sleep(SECOND).await;
}

#[test]
fn with_all_fetches_reserved_a_member_keeps_its_jobs_however_early_a_restart_ends_its_heartbeats() {
    for (victim, seconds) in (1..=3).flat_map(|victim| [0, 2, 7].map(|seconds| (victim, seconds))) {
        on_three(31, move |three| async move {
            reserve_all_fetches(&three).await;
            let session = busy_member(&three).await;
            let member = session.session_for(three.client(victim).await, 0);
            stay_in_group(&three, &member, seconds).await;
            restart(&three, victim).await;
            three.backend.sleep(150 * SECOND).await;
            assert!(!has_free_job(&three, victim).await, "node {victim} after {seconds} s");
        });
    }
}

#[test]
fn with_all_fetches_reserved_a_member_keeps_its_jobs_through_an_outage_of_all_nodes() {
    on_three(31, move |three| async move {
        reserve_all_fetches(&three).await;
        let _member = busy_member(&three).await;
        (1..=3).for_each(|node| three.kill(node));
        three.backend.sleep(300 * SECOND).await;
        (1..=3).for_each(|node| three.start(node));
        three.backend.sleep(100 * SECOND).await;
        assert!(!has_free_job(&three, 1).await);
        assert!(reports(&three, 1, "unreachable_workers").await);
        assert_eq!(release(&three, 1, false).await, 16);
        assert!(has_free_job(&three, 1).await);
    });
}

#[test]
fn with_all_fetches_reserved_a_member_that_dies_or_freezes_without_an_outage_loses_its_jobs() {
    for is_killed in [true, false] {
        on_three(31, move |three| async move {
            reserve_all_fetches(&three).await;
            three.backend.sleep(15 * SECOND).await;
            let member = busy_member(&three).await;
            let _frozen = (!is_killed).then_some(member);
            three.backend.sleep(if is_killed { 7 } else { 12 } * SECOND).await;
            assert!(has_free_job(&three, 1).await, "killed: {is_killed}");
        });
    }
}

#[test]
fn a_member_whose_heartbeats_end_with_a_restart_has_the_time_for_its_fetch() {
    for victim in 1..=3 {
        on_three(31, move |three| async move {
            let session = busy_member(&three).await;
            let member = session.session_for(three.client(victim).await, 0);
            stay_in_group(&three, &member, 13).await;
            restart(&three, victim).await;
            three.backend.sleep(150 * SECOND).await;
            assert!(!has_free_job(&three, victim).await, "node {victim}");
            three.backend.sleep(40 * SECOND).await;
            assert!(has_free_job(&three, victim).await, "node {victim}");
        });
    }
}

#[test]
fn a_member_that_has_left_keeps_its_jobs_through_a_rolling_restart() {
    on_three(31, move |three| async move {
        let member = busy_member(&three).await;
        member.heartbeat(-1).await;
        three.backend.sleep(7 * SECOND).await;
        for node in 1..=3 {
            restart(&three, node).await;
            three.backend.sleep(10 * SECOND).await;
        }
        three.backend.sleep(110 * SECOND).await;
        assert!(!has_free_job(&three, 1).await);
        assert!(reports(&three, 1, "unreachable_workers").await);
        assert_eq!(release(&three, 1, false).await, 16);
        assert!(has_free_job(&three, 1).await);
    });
}

#[test]
fn a_member_that_has_left_under_a_new_leader_keeps_its_jobs_whenever_its_node_restarts() {
    for (node, fifths) in (1..=3).flat_map(|node| (0..5).map(move |fifths| (node, fifths))) {
        on_three(31, move |three| async move {
            let mut member = busy_member(&three).await;
            restart(&three, three.leader(TOPIC).await).await;
            three.backend.sleep(2 * SECOND).await;
            member.client = three.client(node).await;
            stay_in_group(&three, &member, 15).await;
            three.backend.sleep(SECOND / 5 * fifths).await;
            member.heartbeat(-1).await;
            three.backend.sleep(10 * SECOND).await;
            restart(&three, node).await;
            three.backend.sleep(5 * SECOND).await;
            restart(&three, others(node)[0]).await;
            three.backend.sleep(30 * SECOND).await;
            assert!(!has_free_job(&three, node).await, "node {node}, {fifths}");
        });
    }
}

#[test]
fn a_member_whose_fetch_becomes_long_under_a_new_leader_keeps_its_jobs_through_the_next_restart() {
    for choice in 0..2 {
        on_three(31, move |three| async move {
            let mut member = busy_member(&three).await;
            let first = three.leader(TOPIC).await;
            restart(&three, first).await;
            let second = others(first)[choice];
            member.client = three.client(second).await;
            stay_in_group(&three, &member, 25).await;
            restart(&three, second).await;
            three.backend.sleep(400 * SECOND).await;
            assert!(!has_free_job(&three, first).await, "node {second}");
        });
    }
}

#[test]
fn a_member_that_dies_in_an_ordinary_fetch_during_a_rolling_restart_loses_its_jobs() {
    on_three(31, move |three| async move {
        let mut member = busy_member(&three).await;
        let first = three.leader(TOPIC).await;
        stay_in_group(&three, &member, 7).await;
        restart(&three, first).await;
        let second = others(first)[0];
        member.client = three.client(second).await;
        stay_in_group(&three, &member, 5).await;
        drop(member);
        restart(&three, second).await;
        three.backend.sleep(25 * SECOND).await;
        assert!(has_free_job(&three, first).await);
    });
}

#[test]
fn a_member_that_closes_its_client_during_a_rolling_restart_loses_the_jobs_of_its_long_fetch() {
    for choice in 0..2 {
        on_three(31, move |three| async move {
            let mut member = busy_member(&three).await;
            let first = three.leader(TOPIC).await;
            stay_in_group(&three, &member, 13).await;
            restart(&three, first).await;
            let second = others(first)[choice];
            three.backend.sleep(3 * SECOND).await;
            member.client = three.client(first).await;
            stay_in_group(&three, &member, 3).await;
            member.heartbeat(-1).await;
            three.backend.sleep(SECOND).await;
            drop(member);
            restart(&three, second).await;
            three.backend.sleep(25 * SECOND).await;
            assert!(has_free_job(&three, first).await, "node {second}");
        });
    }
}

#[test]
fn a_reset_of_its_connection_just_after_a_member_has_left_is_no_exit() {
    on_three(31, move |three| async move {
        let (member, survivor) = member_of_a_killed_leader(&three).await;
        stay_in_group(&three, &member, 20).await;
        member.heartbeat(-1).await;
        // A close with an unread response resets the connection.
        let api_versions_v0 = [0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 1, 0xff, 0xff];
        member.client.send(api_versions_v0.to_vec()).await;
        three.backend.sleep(2 * SECOND).await;
        drop(member);
        three.backend.sleep(20 * SECOND).await;
        assert!(!has_free_job(&three, survivor).await);
    });
}

#[test]
fn a_member_that_has_died_just_before_its_leader_loses_the_jobs_of_its_long_fetch() {
    on_three(31, move |three| async move {
        let member = busy_member(&three).await;
        let first = three.leader(TOPIC).await;
        stay_in_group(&three, &member, 13).await;
        drop(member);
        three.backend.sleep(SECOND).await;
        three.kill(first);
        three.backend.sleep(15 * SECOND).await;
        assert!(has_free_job(&three, others(first)[0]).await);
    });
}

#[test]
fn the_jobs_of_a_connected_member_are_released_only_on_request_and_if_it_has_left() {
    on_three(31, move |three| async move {
        let member = busy_member(&three).await;
        stay_in_group(&three, &member, 13).await;
        assert_eq!(release(&three, 1, true).await, 0);
        member.heartbeat(-1).await;
        three.backend.sleep(3 * SECOND).await;
        assert_eq!((release(&three, 1, false).await, release(&three, 1, true).await), (0, 16));
    });
}

#[test]
fn a_member_that_dies_after_a_change_of_the_leader_loses_the_jobs_of_its_long_fetch() {
    for seconds in [6, 12] {
        on_three(31, move |three| async move {
            let mut member = busy_member(&three).await;
            stay_in_group(&three, &member, 13).await;
            let first = three.leader(TOPIC).await;
            let survivor = others(first)[0];
            three.kill(first);
            member.client = three.client(survivor).await;
            stay_in_group(&three, &member, seconds).await;
            drop(member);
            three.backend.sleep(8 * SECOND).await;
            assert!(has_free_job(&three, survivor).await, "{seconds}");
        });
    }
}

#[test]
fn a_member_that_leaves_after_a_change_of_the_leader_keeps_its_jobs_unless_it_disconnects_at_once() {
    for (seconds, keeps_jobs) in [(700, true), (2, false)] {
        on_three(31, move |three| async move {
            let (member, survivor) = member_of_a_killed_leader(&three).await;
            stay_in_group(&three, &member, 20).await;
            assert!(!reports(&three, survivor, "departed_workers").await);
            member.heartbeat(-1).await;
            three.backend.sleep(seconds * SECOND).await;
            assert!(reports(&three, survivor, "departed_workers").await);
            assert_eq!(release(&three, survivor, false).await, 0);
            drop(member);
            three.backend.sleep(20 * SECOND).await;
            assert_eq!(has_free_job(&three, survivor).await, !keeps_jobs);
            assert_eq!(reports(&three, survivor, "unreachable_workers").await, keeps_jobs);
        });
    }
}
