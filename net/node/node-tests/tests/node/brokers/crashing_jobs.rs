//! Tests of a job that may be crashing the Java workers of an ordered queue. Such a worker fetches from all leaders
//! at once, and its crash counts as a delivery of every job that it holds.

use super::ordered_locks::{fixture_on, sessions_with_two_leaders};
use crate::brokers::fixture::{SECOND, Three, on_three};
use crate::share_groups::fixture::{ACCEPT, Member, QUEUE, RELEASE, TOPIC, on_a_node};
use flumen_io::IoBackend;
use flumen_io::local::{join2, timeout};

async fn leaders(three: &Three) -> Vec<i32> {
    three.metadata(three.alive()[0], &[TOPIC]).await.unwrap().leaders()
}

/// A new worker's sessions for the two partitions.
async fn worker(three: &Three) -> [Member; 2] {
    let (node, leaders) = (three.alive()[0], leaders(three).await);
    let member = fixture_on(three, node).await.member_on(three.client(node).await, TOPIC).await;
    [
        member.session_for(three.client(leaders[0]).await, 0),
        member.session_for(three.client(leaders[1]).await, 1),
    ]
}

async fn java_worker(three: &Three) -> [Member; 2] {
    let sessions = worker(three).await;
    for session in &sessions {
        session.name_java().await;
    }
    sessions
}

/// Creates a queue whose partition 1 has a job that has crashed two workers. Partition 0 has new jobs from offset 1 on.
async fn queue_with_a_suspect(three: &Three) {
    let (mut sessions, _) = sessions_with_two_leaders(three, [4, 1]).await;
    assert_eq!(sessions[0].acquire(1, 100).await, [(0, 0, 0, 1)]);
    assert_eq!(sessions[0].acknowledge(0, 0, &[ACCEPT]).await, 0);
    for deliveries in 1..=2 {
        let [_, mut session] = java_worker(three).await;
        assert_eq!(session.acquire(500, 100).await, [(1, 0, 0, deliveries)]);
        drop(session);
        three.backend.sleep(7 * SECOND).await;
    }
}

/// Runs workers that crash on the job of partition 1. Returns their crashes, and the runs of partition 0's job.
async fn crashes_and_runs(three: &Three) -> (u32, u32) {
    let (mut crashes, mut runs) = (0, 0);
    let [mut first, mut second] = java_worker(three).await;
    for _ in 0..20 {
        let (harmless, fatal) = join2(first.acquire(500, 500), second.acquire(500, 500)).await;
        if !fatal.is_empty() {
            crashes += 1;
            drop((first, second));
            three.backend.sleep(20 * SECOND).await;
            [first, second] = java_worker(three).await;
        } else if !harmless.is_empty() {
            runs += 1;
            assert_eq!(first.acknowledge(0, 0, &[ACCEPT]).await, 0);
        }
    }
    (crashes, runs)
}

#[test]
fn a_job_that_crashes_every_worker_does_not_use_up_the_deliveries_of_another_leaders_job() {
    for seed in 31..35 {
        on_three(seed, move |three| async move {
            drop(sessions_with_two_leaders(&three, [1, 1]).await);
            assert_eq!(crashes_and_runs(&three).await, (5, 1), "seed {seed}");
        });
    }
}

#[test]
fn a_busy_worker_gets_a_suspect_job_after_its_other_jobs_and_no_other_until_it_has_run_it() {
    on_three(31, move |three| async move {
        queue_with_a_suspect(&three).await;
        let [mut backlog, mut suspect] = java_worker(&three).await;
        assert_eq!(backlog.acquire(1, 100).await, [(0, 1, 1, 1)]);
        assert_eq!(suspect.acquire(500, 500).await, []);
        three.backend.sleep(8 * SECOND).await;
        assert_eq!(backlog.accept_and_acquire(1).await, []);
        assert_eq!(suspect.acquire(500, 0).await, [(1, 0, 0, 3)]);
        for _ in 0..16 {
            assert_eq!(backlog.acquire(1, 500).await, []);
        }
        let (next, _) = join2(backlog.acquire(1, 200), suspect.accept_and_acquire(0)).await;
        assert_eq!(next, [(0, 2, 2, 1)]);
    });
}

#[test]
fn a_busy_worker_continues_once_another_has_got_the_suspect_job() {
    on_three(31, move |three| async move {
        queue_with_a_suspect(&three).await;
        let [mut backlog, mut suspect] = java_worker(&three).await;
        assert_eq!(backlog.acquire(1, 100).await, [(0, 1, 1, 1)]);
        assert_eq!(suspect.acquire(500, 0).await, []);
        let [_, mut idle] = java_worker(&three).await;
        assert_eq!(idle.acquire(500, 0).await, [(1, 0, 0, 3)]);
        assert_eq!(backlog.acknowledge(1, 1, &[ACCEPT]).await, 0);
        assert_eq!(backlog.acquire(1, 1500).await, [(0, 2, 2, 1)]);
    });
}

#[test]
fn a_worker_gets_other_jobs_again_after_the_leader_of_its_suspect_job_has_died() {
    on_three(31, move |three| async move {
        queue_with_a_suspect(&three).await;
        let [mut backlog, mut suspect] = java_worker(&three).await;
        assert_eq!(suspect.acquire(500, 0).await, [(1, 0, 0, 3)]);
        assert_eq!(backlog.acquire(1, 100).await, []);
        three.kill(leaders(&three).await[1]);
        three.backend.sleep(4 * SECOND).await;
        assert_eq!(backlog.acquire(1, 100).await, [(0, 1, 1, 1)]);
    });
}

#[test]
fn jobs_that_have_merely_failed_run_beside_those_of_other_leaders_until_their_last_delivery() {
    on_three(31, move |three| async move {
        let (mut sessions, _) = sessions_with_two_leaders(&three, [1, 1]).await;
        for deliveries in 1..=4 {
            for (partition, session) in (0..).zip(&mut sessions) {
                assert_eq!(session.acquire(500, 100).await, [(partition, 0, 0, deliveries)]);
            }
            for session in &mut sessions {
                assert_eq!(session.acknowledge(0, 0, &[RELEASE]).await, 0);
            }
        }
        assert_eq!(sessions[0].acquire(500, 100).await, [(0, 0, 0, 5)]);
        assert_eq!(sessions[1].acquire(500, 500).await, []);
    });
}

#[test]
fn a_worker_that_closes_with_a_job_gets_no_other_in_its_waiting_fetch() {
    on_three(31, move |three| async move {
        queue_with_a_suspect(&three).await;
        let [mut backlog, mut suspect] = java_worker(&three).await;
        assert_eq!(backlog.acquire(1, 100).await, [(0, 1, 1, 1)]);
        let close = async {
            three.backend.sleep(SECOND / 10).await;
            let close = backlog.next().with_share_session_epoch(-1).with_topics(Vec::new());
            assert_eq!(backlog.call(close).await.error_code, 0);
        };
        assert_eq!(join2(suspect.acquire(500, 2500), close).await.0, []);
        let [_, mut next] = java_worker(&three).await;
        assert_eq!(next.acquire(500, 0).await, [(1, 0, 0, 3)]);
    });
}

#[test]
fn a_worker_that_prefetches_gets_no_suspect_job_if_it_exits_right_after_its_last_job() {
    on_three(31, move |three| async move {
        queue_with_a_suspect(&three).await;
        let [mut backlog, mut suspect] = worker(&three).await;
        assert_eq!(backlog.acquire(1, 100).await, [(0, 1, 1, 1)]);
        assert_eq!(suspect.acquire(500, 500).await, []);
        assert_eq!(backlog.acknowledge(1, 1, &[ACCEPT]).await, 0);
        // A client that closes waits for this response, but sends no further fetch.
        assert_eq!(suspect.acquire(500, 500).await, []);
        assert_eq!(suspect.acquire(500, 0).await, [(1, 0, 0, 3)]);
    });
}

#[test]
fn the_waiting_fetch_of_a_worker_that_has_exited_gets_no_suspect_job() {
    on_three(31, move |three| async move {
        queue_with_a_suspect(&three).await;
        let [mut backlog, mut suspect] = java_worker(&three).await;
        assert_eq!(backlog.acquire(1, 100).await, [(0, 1, 1, 1)]);
        assert!(timeout(&three.backend, SECOND / 10, suspect.acquire(500, 2500)).await.is_err());
        drop(suspect);
        assert_eq!(backlog.acknowledge(1, 1, &[ACCEPT]).await, 0);
        three.backend.sleep(SECOND).await;
        let [_, mut next] = java_worker(&three).await;
        assert_eq!(next.acquire(500, 0).await, [(1, 0, 0, 3)]);
    });
}

/// Creates a queue whose partition 1 has a job with one delivery left. Partition 0 has new jobs.
async fn queue_with_a_last_delivery(three: &Three) {
    let (mut sessions, _) = sessions_with_two_leaders(three, [4, 1]).await;
    for deliveries in 1..=4 {
        assert_eq!(sessions[1].acquire(500, 100).await, [(1, 0, 0, deliveries)]);
        assert_eq!(sessions[1].acknowledge(0, 0, &[RELEASE]).await, 0);
    }
    three.backend.sleep(2 * SECOND).await;
}

/// Lets a new worker crash with the last delivery of that job, and checks that there is no further one.
async fn assert_one_delivery_is_left(three: &Three) {
    for expected in [vec![(1, 0, 0, 5)], vec![]] {
        three.backend.sleep(20 * SECOND).await;
        let [_, mut suspect] = java_worker(three).await;
        assert_eq!(suspect.acquire(500, 500).await, expected);
    }
}

#[test]
fn a_last_delivery_does_not_count_if_another_leader_has_changed_meanwhile() {
    for releases in [false, true] {
        on_three(31, move |three| async move {
            queue_with_a_last_delivery(&three).await;
            let [_, mut suspect] = java_worker(&three).await;
            assert_eq!(suspect.acquire(500, 0).await, [(1, 0, 0, 5)]);
            let other = leaders(&three).await[0];
            three.kill(other);
            if releases {
                assert_eq!(suspect.acknowledge(0, 0, &[RELEASE]).await, 0);
            }
            drop(suspect);
            three.backend.sleep(2 * SECOND).await;
            three.start(other);
            assert_one_delivery_is_left(&three).await;
        });
    }
}

#[test]
fn a_last_delivery_does_not_count_if_a_leader_has_not_reported_the_workers_jobs() {
    on_three(31, move |three| async move {
        queue_with_a_last_delivery(&three).await;
        let [mut backlog, mut suspect] = java_worker(&three).await;
        assert_eq!(backlog.acquire(1, 100).await, [(0, 0, 0, 1)]);
        let slow = [leaders(&three).await[0]];
        let (found, ()) = join2(suspect.acquire(500, 0), three.pause(&slow, SECOND * 11 / 10)).await;
        assert_eq!(found, [(1, 0, 0, 5)]);
        drop((backlog, suspect));
        assert_one_delivery_is_left(&three).await;
    });
}

#[test]
fn a_worker_gets_no_other_job_after_the_connection_of_its_suspect_job_has_broken() {
    on_three(31, move |three| async move {
        queue_with_a_last_delivery(&three).await;
        let [mut backlog, mut suspect] = java_worker(&three).await;
        assert_eq!(suspect.acquire(500, 0).await, [(1, 0, 0, 5)]);
        drop(suspect);
        assert_eq!(backlog.acquire(1, 2500).await, []);
        three.backend.sleep(4 * SECOND).await;
        assert_eq!(backlog.acquire(1, 0).await, [(0, 0, 0, 1)]);
    });
}

#[test]
fn a_last_delivery_does_not_count_if_a_new_leader_has_repeated_it_beside_other_jobs() {
    on_three(31, move |three| async move {
        queue_with_a_last_delivery(&three).await;
        let [backlog, mut suspect] = java_worker(&three).await;
        assert_eq!(suspect.acquire(500, 0).await, [(1, 0, 0, 5)]);
        three.kill(leaders(&three).await[1]);
        three.backend.sleep(4 * SECOND).await;
        let mut resumed = backlog.session_for(three.client(leaders(&three).await[1]).await, 1);
        resumed.name_java().await;
        assert_eq!(resumed.acquire(500, 500).await, [(1, 0, 0, 5)]);
        assert_eq!(resumed.acknowledge(0, 0, &[RELEASE]).await, 0);
        assert_eq!(resumed.acquire(500, 500).await, [(1, 0, 0, 5)]);
    });
}

#[test]
fn with_a_limit_of_two_deliveries_a_crash_makes_a_dead_letter_only_of_a_job_that_was_alone() {
    on_three(31, move |three| async move {
        drop(sessions_with_two_leaders(&three, [1, 1]).await);
        fixture_on(&three, 1).await.set_topic(("queue.deliveries.max", "2")).await;
        assert_eq!(crashes_and_runs(&three).await, (3, 1));
    });
}

#[test]
fn on_a_single_node_a_worker_prefetches_no_suspect_job_behind_a_fatal_one() {
    on_a_node(|fixture| async move {
        fixture.create(1, &[QUEUE[0], QUEUE[1], ("queue.order", "key")]).await;
        fixture.produce(0, 2).await;
        let (mut crashes, mut runs) = (0, 0);
        let mut worker = fixture.member(TOPIC).await;
        for _ in 0..30 {
            match worker.acquire(1, 200).await[..] {
                [(0, 0, ..)] => {
                    crashes += 1;
                    worker.acquire(1, 200).await;
                    worker = fixture.member(TOPIC).await;
                    fixture.sleep_ms(7000).await;
                }
                [_] => {
                    runs += 1;
                    assert_eq!(worker.acknowledge(1, 1, &[ACCEPT]).await, 0);
                }
                _ => {}
            }
        }
        assert_eq!((crashes, runs), (5, 1));
    });
}
