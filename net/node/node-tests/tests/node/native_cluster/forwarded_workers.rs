//! Tests of a native worker that cannot reach its job's leader, so that another node forwards its renewals.

use crate::native_cluster::nodes::{Nodes, on_three, on_three_advertising};
use crate::native_cluster::running_job::{assert_stays_locked, queue_with_a_job, run_job, start_acquirer};
use flumen_io::IoBackend;
use flumen_model::Offset;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
const UNREACHABLE: Option<&str> = Some("10.0.0.66");

#[test]
fn a_worker_renews_a_short_lock_through_the_only_node_that_it_reaches() {
    on_three_advertising(5, UNREACHABLE, |nodes| async move {
        let servers = [queue_with_a_job(&nodes, 500).await + 1];
        let worker = run_job(&nodes, &servers).await;
        assert_stays_locked(&nodes, &worker, &servers).await;
    });
}

#[test]
fn a_worker_keeps_a_short_lock_when_the_leadership_moves_to_an_unreachable_node() {
    for distance in 1..3 {
        on_three_advertising(5, UNREACHABLE, move |nodes| async move {
            let leader = queue_with_a_job(&nodes, 1500).await;
            let servers = [leader, leader + distance];
            let worker = run_job(&nodes, &servers).await;
            nodes.backend.sleep(3 * SECOND).await;
            nodes.kill(leader);
            assert_stays_locked(&nodes, &worker, &servers).await;
        });
    }
}

#[test]
fn a_worker_that_has_started_without_its_leader_outlives_its_only_server() {
    for (freezes, lock_ms) in [(false, 6000), (true, 6000), (true, 500)] {
        on_three(5, move |nodes| async move {
            let leader = queue_with_a_job(&nodes, lock_ms).await;
            let server = (leader + 1) % 3;
            nodes.hide_from_clients(leader);
            let worker = run_job(&nodes, &[server]).await;
            nodes.cluster.heal_links();
            nodes.backend.sleep(3 * SECOND).await;
            if freezes {
                nodes.freeze(server)
            } else {
                nodes.kill(server)
            }
            assert_stays_locked(&nodes, &worker, &[leader]).await;
        });
    }
}

#[test]
fn a_worker_that_has_missed_a_new_leader_outlives_its_only_server() {
    let missed = Rc::new(Cell::new(0));
    for seed in 0..8 {
        let missed = missed.clone();
        on_three(seed, move |nodes| async move {
            let first = queue_with_a_job(&nodes, 1500).await;
            let (server, hidden) = ((first + 1) % 3, (first + 2) % 3);
            let worker = run_job(&nodes, &[server]).await;
            nodes.backend.sleep(SECOND).await;
            nodes.hide_from_clients(hidden);
            nodes.kill(first);
            nodes.backend.sleep(4 * SECOND).await;
            nodes.cluster.heal_links();
            if nodes.leader_of(&[server, hidden]).await == hidden {
                missed.set(missed.get() + 1);
            }
            nodes.restart(first).await;
            nodes.backend.sleep(2 * SECOND).await;
            nodes.kill(server);
            assert_stays_locked(&nodes, &worker, &[hidden]).await;
        });
    }
    assert!(missed.get() > 0, "the hidden node has won no election");
}

#[test]
fn a_worker_behind_a_firewall_reconnects_to_its_server_without_waiting_for_the_other_nodes() {
    on_three(5, |nodes| async move {
        let leader = queue_with_a_job(&nodes, 500).await;
        let server = (leader + 1) % 3;
        nodes.hide_from_clients(leader);
        nodes.hide_from_clients((leader + 2) % 3);
        let worker = run_job(&nodes, &[server]).await;
        nodes.backend.sleep(3 * SECOND).await;
        nodes.reset_clients(server);
        assert_stays_locked(&nodes, &worker, &[server]).await;
    });
}

/// Cuts the clients off from a node. With `resets`, the node notices that at once.
fn lose_path(nodes: &Nodes, node: usize, resets: bool) {
    if resets {
        nodes.reset_clients(node);
    }
    nodes.hide_from_clients(node);
}

#[test]
fn a_worker_keeps_its_lock_when_it_loses_the_path_to_the_leader() {
    // The distance of its server from the leader, and its lock.
    for (distance, lock_ms) in [(1, 500), (1, 30_000), (0, 500), (0, 3000), (0, 30_000)] {
        for (resets, phase) in [false, true].into_iter().flat_map(|resets| [(resets, 0), (resets, 1)]) {
            on_three(5, move |nodes| async move {
                let leader = queue_with_a_job(&nodes, lock_ms).await;
                let worker = run_job(&nodes, &[leader + distance]).await;
                nodes.backend.sleep(3 * SECOND + SECOND * 11 / 10 * phase).await;
                lose_path(&nodes, leader, resets);
                nodes.backend.sleep(35 * SECOND).await;
                let case = format!("{distance} {lock_ms} {resets} {phase}");
                nodes.cluster.heal_links();
                let rival = start_acquirer(&nodes, &[leader], 2);
                for _ in 0..30 {
                    assert!(
                        rival.act(|engine, _| engine.next_record()).is_none(),
                        "{case}: the lock has expired"
                    );
                    nodes.backend.sleep(SECOND / 10).await;
                }
                drop(worker);
            });
        }
    }
}

#[test]
fn a_worker_gets_new_jobs_after_it_has_lost_the_path_to_the_leader() {
    for resets in [false, true] {
        on_three(5, move |nodes| async move {
            let leader = queue_with_a_job(&nodes, 30_000).await;
            let mut worker = run_job(&nodes, &[leader + 1]).await;
            let (other, raft_group) = nodes.home((leader + 1) % 3, "t").await;
            lose_path(&nodes, leader, resets);
            other.produce(raft_group, &["b"]).await.unwrap();
            worker.run_next(&nodes).await;
        });
    }
}

#[test]
fn a_worker_acknowledges_directly_again_once_it_gets_jobs_from_the_leader() {
    on_three(5, |nodes| async move {
        let leader = queue_with_a_job(&nodes, 1500).await;
        let mut worker = run_job(&nodes, &[leader + 1]).await;
        let (other, raft_group) = nodes.home((leader + 1) % 3, "t").await;
        nodes.backend.sleep(SECOND).await;
        lose_path(&nodes, leader, true);
        nodes.backend.sleep(7 * SECOND).await;
        nodes.cluster.heal_links();
        assert!(!worker.acknowledger.talks_to(nodes.native(leader)));
        other.produce(raft_group, &["b"]).await.unwrap();
        worker.run_next(&nodes).await;
        assert_eq!(worker.job.record.offset, Offset(1));
        nodes.backend.sleep(SECOND).await;
        assert!(worker.acknowledger.talks_to(nodes.native(leader)));
    });
}

#[test]
fn a_worker_whose_server_dies_passes_over_a_node_that_drops_its_packets() {
    for distance in [0, 2] {
        on_three(5, move |nodes| async move {
            let leader = queue_with_a_job(&nodes, 10_000).await;
            let (server, hidden) = ((leader + 1) % 3, (leader + distance) % 3);
            nodes.hide_from_clients(leader);
            let worker = run_job(&nodes, &[server]).await;
            nodes.backend.sleep(3 * SECOND).await;
            nodes.cluster.heal_links();
            nodes.hide_from_clients(hidden);
            nodes.kill(server);
            assert_stays_locked(&nodes, &worker, &[3 - server - hidden]).await;
        });
    }
}

#[test]
fn a_worker_keeps_its_lock_when_all_nodes_respond_later_than_its_silence_timeout() {
    for (distance, delay_ms) in [(0, 100), (0, 250), (1, 100), (1, 250)] {
        on_three(5, move |nodes| async move {
            let leader = queue_with_a_job(&nodes, 1000).await;
            let worker = run_job(&nodes, &[leader + distance]).await;
            nodes.backend.sleep(3 * SECOND).await;
            (0..3).for_each(|node| nodes.delay_clients(node, Duration::from_millis(delay_ms)));
            assert_stays_locked(&nodes, &worker, &[leader]).await;
        });
    }
}

#[test]
fn a_worker_keeps_the_short_lock_of_its_first_job_when_its_first_server_is_silent() {
    on_three(5, |nodes| async move {
        let leader = queue_with_a_job(&nodes, 500).await;
        nodes.hide_from_clients((leader + 1) % 3);
        let worker = run_job(&nodes, &[leader + 1, leader + 2, leader]).await;
        assert_stays_locked(&nodes, &worker, &[leader]).await;
    });
}
