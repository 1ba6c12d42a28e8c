//! Tests of a healthy native worker with a short lock, while its nodes are overloaded.

use crate::native_cluster::call_with_retry;
use crate::native_cluster::nodes::{Nodes, on_three, on_three_advertising};
use crate::native_cluster::running_job::{
    Worker, assert_stays_locked, next_job, queue_with_a_job, run_job, start_acquirer,
};
use flumen_client::core::worker::AcquiredRecord;
use flumen_io::IoBackend;
use flumen_io::local::timeout;
use flumen_io::mem::{DiskFaults, Faults, Rate};
use flumen_wire::{AcknowledgeType, Acknowledgement, AlterTopicRequest, CreateTopicRequest, MetadataRequest};
use std::rc::Rc;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
const LOCK_MS: u32 = 500;

async fn sleep(nodes: &Nodes, ms: u64) {
    nodes.backend.sleep(Duration::from_millis(ms)).await;
}

async fn pause(nodes: &Nodes, paused: &[usize], ms: u64) {
    paused.iter().for_each(|node| nodes.freeze(node % 3));
    sleep(nodes, ms).await;
    paused.iter().for_each(|node| nodes.thaw(node % 3));
}

fn delay_clients(nodes: &Nodes, ms: u64) {
    (0..3).for_each(|node| nodes.delay_clients(node, Duration::from_millis(ms)));
}

fn set_disk_lag(nodes: &Nodes, ms: u64) {
    (0..3).for_each(|node| nodes.world(node).set_disk_lag(Duration::from_millis(ms)));
}

/// Starts to accept a second job, while each disk operation takes `lag_ms`.
async fn accept_slowly(nodes: &Nodes, leader: usize, worker: &Worker, lag_ms: u64) {
    let (producer, raft_group) = nodes.home(leader, "t").await;
    producer.produce(raft_group, &["b"]).await.unwrap();
    let job = next_job(nodes, &worker.acquirer).await;
    set_disk_lag(nodes, lag_ms);
    start_to_accept(worker, &job);
}

fn start_to_accept(worker: &Worker, job: &AcquiredRecord) {
    let first = job.record.offset;
    let accept = Acknowledgement { first, end: first.plus(1), verdict: AcknowledgeType::Accept };
    worker.acknowledger.act(|engine, now| engine.acknowledge_ranges(job.raft_group, vec![accept], now));
}

/// Lets a fault hit a cluster whose worker runs a job. `fault` gets the job's leader.
fn assert_keeps_lock(seed: u64, fault: impl AsyncFnOnce(&Rc<Nodes>, usize, &Worker) + 'static) {
    on_three(seed, move |nodes| async move {
        let leader = queue_with_a_job(&nodes, LOCK_MS).await;
        let worker = run_job(&nodes, &[leader + seed as usize]).await;
        sleep(&nodes, 1000 + 37 * seed).await;
        fault(&nodes, leader, &worker).await;
        assert_stays_locked(&nodes, &worker, &[0, 1, 2]).await;
    });
}

#[test]
fn a_lock_outlasts_pauses_of_the_nodes_below_a_second() {
    for seed in 0..4 {
        assert_keeps_lock(seed, async |nodes, _, _| {
            for ms in (400..1000).step_by(70) {
                pause(nodes, &[0, 1, 2], ms).await;
                sleep(nodes, 1500).await;
            }
        });
    }
}

#[test]
fn a_lock_outlasts_the_time_in_which_its_leader_has_no_lease() {
    for seed in 0..4 {
        assert_keeps_lock(seed, async |nodes, leader, _| {
            delay_clients(nodes, 30);
            for ms in (600..2000).step_by(170) {
                pause(nodes, &[leader + 1, leader + 2], ms).await;
                sleep(nodes, 3000).await;
            }
        });
    }
}

#[test]
fn a_lock_outlasts_an_election() {
    for seed in 0..8 {
        assert_keeps_lock(seed, async |nodes, leader, _| {
            delay_clients(nodes, 80);
            nodes.kill(leader);
            // The worker's retries back off meanwhile.
            pause(nodes, &[leader + 1], 4000).await;
        });
    }
}

#[test]
fn a_lock_outlasts_a_restart_of_all_nodes() {
    for seed in 0..4 {
        assert_keeps_lock(seed, async |nodes, _, _| {
            (0..3).for_each(|node| nodes.kill(node));
            sleep(nodes, 5000).await;
            delay_clients(nodes, 80);
            nodes.start_all().await;
        });
    }
}

#[test]
fn a_worker_renews_its_lock_while_an_accept_waits_for_the_disks() {
    for seed in [0, 3] {
        assert_keeps_lock(seed, async |nodes, leader, worker| {
            delay_clients(nodes, 30);
            (1..3).for_each(|distance| nodes.hide_from_clients((leader + distance) % 3));
            accept_slowly(nodes, leader, worker, 450).await;
            sleep(nodes, 300).await;
            nodes.reset_clients(leader);
            sleep(nodes, 2000).await;
            set_disk_lag(nodes, 0);
            nodes.cluster.heal_links();
        });
    }
}

#[test]
fn the_renewals_of_many_jobs_do_not_fill_a_connection_behind_a_slow_accept() {
    on_three_advertising(0, Some("10.0.0.66"), |nodes| async move {
        let leader = queue_with_a_job(&nodes, LOCK_MS).await;
        let worker = run_job(&nodes, &[leader]).await;
        let (producer, raft_group) = nodes.home(leader, "t").await;
        let mut running = Vec::new();
        // More ranges than the 32 requests that a simulated node takes from one connection.
        for _ in 0..40 {
            producer.produce(raft_group, &["finished", "running"]).await.unwrap();
            start_to_accept(&worker, &next_job(&nodes, &worker.acquirer).await);
            let mut job = next_job(&nodes, &worker.acquirer).await;
            worker.acknowledger.act(|engine, now| engine.hold_with_token(&mut job, now));
            running.push(job);
        }
        accept_slowly(&nodes, leader, &worker, 1200).await;
        sleep(&nodes, 500).await;
        set_disk_lag(&nodes, 0);
        assert_stays_locked(&nodes, &worker, &[leader]).await;
    });
}

/// Makes a worker's only node slow, and fills the connection with renewals of another job for several lock times.
async fn saturate(nodes: &Nodes, server: usize, worker: &Worker, other: &AcquiredRecord) {
    nodes.world(server).set_clock_step(Duration::from_micros(110));
    nodes.world(server).set_yield_time(Duration::from_millis(20));
    let first = other.record.offset;
    for _ in 0..150 {
        let renewal = Acknowledgement { first, end: first.plus(1), verdict: AcknowledgeType::Renew };
        worker
            .acknowledger
            .act(|engine, now| engine.acknowledge_ranges(other.raft_group, vec![renewal], now));
    }
    for _ in 0..150 {
        while worker.acknowledger.act(|engine, _| engine.next_range_result()).is_none() {
            sleep(nodes, 10).await;
        }
    }
    nodes.world(server).set_clock_step(Duration::ZERO);
    nodes.world(server).set_yield_time(Duration::ZERO);
}

#[test]
fn a_lock_outlasts_the_time_in_which_its_renewals_wait_in_a_saturated_node() {
    for distance in 0..2 {
        on_three_advertising(0, Some("10.0.0.66"), move |nodes| async move {
            let leader = queue_with_a_job(&nodes, LOCK_MS).await;
            let server = (leader + distance) % 3;
            let worker = run_job(&nodes, &[server]).await;
            let (producer, raft_group) = nodes.home(leader, "t").await;
            producer.produce(raft_group, &["b"]).await.unwrap();
            let mut other = next_job(&nodes, &worker.acquirer).await;
            worker.acknowledger.act(|engine, now| engine.hold_with_token(&mut other, now));
            sleep(&nodes, 1000).await;

            let began = nodes.backend.now();
            saturate(&nodes, server, &worker, &other).await;
            assert!(nodes.backend.now().since(began) > SECOND, "the node was not saturated");
            assert_stays_locked(&nodes, &worker, &[server]).await;
            drop(other);
            assert_eq!(next_job(&nodes, &worker.acquirer).await.deliveries, 2);
        });
    }
}

#[test]
fn one_lost_lock_does_not_end_the_others_of_its_partition() {
    assert_keeps_lock(0, async |nodes, leader, worker| {
        let (producer, raft_group) = nodes.home(leader, "t").await;
        producer.produce(raft_group, &["finished", "lost"]).await.unwrap();
        start_to_accept(worker, &next_job(nodes, &worker.acquirer).await);
        let mut lost = next_job(nodes, &worker.acquirer).await;
        start_to_accept(worker, &lost);
        worker.acknowledger.act(|engine, now| engine.hold_with_token(&mut lost, now));
        sleep(nodes, 3000).await;
    });
}

#[test]
fn a_slow_accept_does_not_make_a_worker_leave_its_leader() {
    for seed in 0..3 {
        assert_keeps_lock(seed, async |nodes, leader, worker| {
            accept_slowly(nodes, leader, worker, 450).await;
            for _ in 0..200 {
                assert!(worker.acknowledger.talks_to(nodes.native(leader)));
                sleep(nodes, 10).await;
            }
            set_disk_lag(nodes, 0);
        });
    }
}

#[test]
fn a_lock_outlasts_the_time_in_which_producers_have_filled_the_journal() {
    assert_keeps_lock(0, async |nodes, leader, _| {
        let create = CreateTopicRequest { name: "bulk".into(), partitions: 6, settings: Vec::new() };
        call_with_retry(nodes, &*nodes.connect(leader, 0).await, &create).await.unwrap();
        // Only a flush to the segments frees the journal.
        let slow = Rate::per_million(1_000_000).on(&["/t/"]);
        let disk = DiskFaults { slow, slow_max: 5 * SECOND, ..DiskFaults::default() };
        nodes.world(leader).set_faults(Faults { disk, ..Faults::default() });
        let value = "x".repeat(500_000);
        let (producer, _) = nodes.home(leader, "t").await;
        let topics = producer.call(&MetadataRequest { topics: vec!["t".into(), "bulk".into()] }).await;
        let topics = topics.unwrap().topics;
        let beside_queue =
            topics[1].partitions.iter().filter(|one| one.shard == topics[0].partitions[0].shard);
        for (count, partition) in beside_queue.cycle().enumerate() {
            assert!(count < 1000, "the journal does not fill");
            let values = [value.as_str()];
            if timeout(&nodes.backend, 3 * SECOND, producer.produce(partition.group, &values)).await.is_err()
            {
                break;
            }
        }
        nodes.world(leader).set_faults(Faults::default());
    });
}

#[test]
fn a_job_is_delivered_although_the_write_of_its_lock_takes_longer_than_the_lock() {
    on_three(0, |nodes| async move {
        let leader = queue_with_a_job(&nodes, LOCK_MS).await;
        let (producer, raft_group) = nodes.home(leader, "t").await;
        let worker = run_job(&nodes, &[leader]).await;
        producer.produce(raft_group, &["b"]).await.unwrap();
        set_disk_lag(&nodes, 900);
        assert_eq!(next_job(&nodes, &start_acquirer(&nodes, &[leader], 2)).await.deliveries, 1);
        drop(worker);
    });
}

#[test]
fn a_distant_worker_keeps_the_lock_of_its_first_job() {
    for seed in 0..6 {
        on_three(seed, move |nodes| async move {
            let leader = queue_with_a_job(&nodes, LOCK_MS).await;
            delay_clients(&nodes, 80);
            let worker = run_job(&nodes, &[leader + seed as usize]).await;
            assert_stays_locked(&nodes, &worker, &[leader]).await;
        });
    }
}

#[test]
fn a_new_leader_whose_timers_are_late_still_expires_the_lock_of_a_dead_worker() {
    on_three(0, |nodes| async move {
        let leader = queue_with_a_job(&nodes, LOCK_MS).await;
        drop(run_job(&nodes, &[leader]).await);
        nodes.kill(leader);
        (0..3).for_each(|node| nodes.world(node).set_clock_step(Duration::from_micros(10)));
        next_job(&nodes, &start_acquirer(&nodes, &[leader + 1], 2)).await;
    });
}

async fn set_lock(nodes: &Nodes, lock_ms: u32) {
    let settings = vec![("queue.lock.ms".to_owned(), lock_ms.to_string())];
    let alter = AlterTopicRequest { name: "t".into(), settings };
    call_with_retry(nodes, &*nodes.connect(0, 0).await, &alter).await.unwrap();
}

#[test]
fn a_running_job_keeps_its_short_lock_after_the_setting_is_raised() {
    assert_keeps_lock(0, async |nodes, _, _| set_lock(nodes, 20_000).await);
}

#[test]
fn a_busy_worker_keeps_the_lock_of_a_job_that_starts_just_after_the_setting_is_lowered() {
    on_three(0, |nodes| async move {
        let leader = queue_with_a_job(&nodes, 60_000).await;
        let mut worker = run_job(&nodes, &[leader]).await;
        sleep(&nodes, 300).await;
        set_lock(&nodes, LOCK_MS).await;
        let (producer, raft_group) = nodes.home(leader, "t").await;
        producer.produce(raft_group, &["b"]).await.unwrap();
        worker.run_next(&nodes).await;
        assert_stays_locked(&nodes, &worker, &[leader]).await;
    });
}
