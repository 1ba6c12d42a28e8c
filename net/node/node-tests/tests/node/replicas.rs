//! Replication tests with the shards of three nodes on one simulated core, without sockets. A seeded network
//! drops, delays and reorders messages, and isolates nodes.

mod catch_up;
mod cluster;
mod corruption;
mod free_space;
mod log_events;
mod network;
mod node;
mod producer;
mod quiesce;
mod state;
mod unsupported;
mod verify;
mod watchers;

use cluster::{Cluster, NODES};
use flumen_io::mem::MemCluster;
use flumen_model::Code;
use flumen_model::batch::Batches;
use std::time::Duration;

/// The seeds of each test. `FLUMEN_SEEDS` sets their number and `FLUMEN_SEED` the first one.
/// `.ci/slow-tests` runs ten times as many.
fn seeds() -> std::ops::Range<u64> {
    let of = |name| std::env::var(name).ok().and_then(|number| number.parse::<u64>().ok());
    let first = of("FLUMEN_SEED").unwrap_or(0);
    first..first + of("FLUMEN_SEEDS").unwrap_or(5)
}

/// Runs `main` on a new cluster for each seed, and prints the seed that fails.
fn each<F: Future<Output = ()> + 'static>(main: impl Fn(Cluster) -> F + Copy + 'static) {
    run(seeds(), main);
}

/// Like [`each`] for a slow test, with one in `one_in` of the seeds.
fn some<F: Future<Output = ()> + 'static>(one_in: u64, main: impl Fn(Cluster) -> F + Copy + 'static) {
    let seeds = seeds();
    run(seeds.start..seeds.start + (seeds.end - seeds.start).div_ceil(one_in), main);
}

fn run<F: Future<Output = ()> + 'static>(
    seeds: std::ops::Range<u64>,
    main: impl Fn(Cluster) -> F + Copy + 'static,
) {
    for seed in seeds {
        let guard = SeedOnPanic(seed);
        let machines = MemCluster::new();
        let all = machines.clone();
        machines
            .run(seed, move |backend| async move { main(Cluster::start(&all, backend).await).await })
            .unwrap();
        machines.release_memory();
        std::mem::forget(guard);
    }
}

/// Prints the seed when a test panics.
struct SeedOnPanic(u64);

impl Drop for SeedOnPanic {
    fn drop(&mut self) {
        eprintln!("seed {}", self.0);
    }
}

#[test]
fn acknowledged_records_survive_any_isolated_node_and_all_logs_converge() {
    each(|cluster| async move {
        let topic = cluster.create_topic("orders", 2).await;
        let producers = cluster.produce(&topic, 3);
        for _ in 0..3 {
            let (node, ways) = cluster.rng.draw(|rng| (rng % NODES as u64, rng / 8 % 3));
            cluster.network.cut(node as usize, ways != 1, ways != 2);
            cluster.sleep(20, 4000).await;
            cluster.network.heal();
            cluster.sleep(0, 2000).await;
        }
        let written = producers.finish().await;
        cluster.verify(&topic, &written).await;
    });
}

#[test]
fn a_leader_isolated_under_load_loses_no_acknowledged_record() {
    each(|cluster| async move {
        let topic = cluster.create_topic("orders", 1).await;
        let producers = cluster.produce(&topic, 2);
        for _ in 0..2 {
            cluster.sleep(1, 300).await;
            let leader = cluster.leader(&topic, 0).await;
            cluster.network.cut(leader, true, true);
            cluster.leader_but(&topic, 0, leader).await;
            cluster.sleep(0, 500).await;
            cluster.network.heal();
        }
        let written = producers.finish().await;
        cluster.verify(&topic, &written).await;
    });
}

#[test]
fn a_consumer_at_the_log_end_never_gets_out_of_range_from_any_node_during_failover() {
    each(|cluster| async move {
        let topic = cluster.create_topic("orders", 1).await;
        let producers = cluster.produce(&topic, 1);
        let reader = cluster.read_at_the_end(&topic);
        for _ in 0..2 {
            cluster.sleep(1, 300).await;
            let leader = cluster.leader(&topic, 0).await;
            cluster.network.cut(leader, true, true);
            cluster.leader_but(&topic, 0, leader).await;
            cluster.sleep(0, 1500).await;
            cluster.network.heal();
        }
        let written = producers.finish().await;
        let acked = written[0].acked.iter().flatten().max().unwrap();
        while reader.get() <= *acked {
            cluster.sleep(1, 10).await;
        }
    });
}

#[test]
fn an_acks_all_append_is_rejected_below_min_insync_replicas() {
    each(|cluster| async move {
        let topic = cluster.create_topic_with("orders", 1, &[("min.insync.replicas", "3")]).await;
        let leader = cluster.leader(&topic, 0).await;
        cluster.network.stop_dropping();
        // A new leader has no responses from its followers yet.
        cluster.sleep(1000, 1001).await;
        assert_eq!(cluster.append(&topic, leader).await, Ok(()));
        cluster.network.cut((leader + 1) % NODES, true, true);
        cluster.sleep(3000, 3001).await;
        assert_eq!(cluster.append(&topic, leader).await, Err(Code::NotEnoughReplicas));
        cluster.network.heal();
        cluster.sleep(1000, 1001).await;
        assert_eq!(cluster.append(&topic, leader).await, Ok(()));
    });
}

#[test]
fn a_new_leader_makes_producers_wait_instead_of_rejecting_them() {
    some(5, |cluster| async move {
        let topic = cluster.create_topic("orders", 1).await;
        let leader = cluster.leader(&topic, 0).await;
        cluster.network.stop_dropping();
        cluster.network.cut(leader, true, true);
        for next in (0..NODES).cycle().filter(|next| *next != leader) {
            let shard = cluster.network.shard(next).unwrap();
            shard.wait_to_produce(topic.partitions[0].raft_group, 100).await;
            match cluster.append(&topic, next).await {
                Ok(()) => break,
                Err(code) => assert_ne!(code, Code::NotReady),
            }
            cluster.sleep(1, 2).await;
        }
    });
}

#[test]
fn writes_resume_within_three_seconds_of_losing_the_leader() {
    each(|cluster| async move {
        let topic = cluster.create_topic("orders", 1).await;
        let leader = cluster.leader(&topic, 0).await;
        cluster.network.stop_dropping();
        cluster.network.cut(leader, true, true);
        let began = cluster.now();
        let next = cluster.leader_but(&topic, 0, leader).await;
        assert_eq!(cluster.append(&topic, next).await, Ok(()));
        let took = cluster.now().since(began);
        assert!(took < Duration::from_secs(3), "{took:?}");
    });
}

#[test]
fn a_returning_leader_accepts_the_retry_of_a_truncated_batch() {
    some(5, |cluster| async move {
        let topic = cluster.create_topic("orders", 1).await;
        cluster.network.stop_dropping();
        let first = cluster.leader(&topic, 0).await;
        assert_eq!(cluster.append(&topic, first).await, Ok(()));
        cluster.network.cut(first, true, true);
        assert_eq!(cluster.append(&topic, first).await, Err(Code::Timeout), "the outcome is unknown");
        cluster.leader_but(&topic, 0, first).await;
        cluster.network.heal();
        cluster.equal_log(topic.partitions[0].raft_group).await;
        cluster.force_leader(&topic, first).await;
        // Its producer sends the same batch again.
        assert_eq!(cluster.append(&topic, first).await, Ok(()));
        let log = cluster.equal_log(topic.partitions[0].raft_group).await;
        assert_eq!(Batches::new(&log).count(), 2, "it was acked and is not there");
    });
}
