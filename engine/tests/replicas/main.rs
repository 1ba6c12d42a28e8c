//! Three nodes' shards on one simulated core: everything that the engine does with several replicas, without sockets. Messages
//! go through a wire that drops, delays, reorders and cuts, all by a seed.
#![allow(unreachable_pub, clippy::unwrap_used, clippy::print_stderr)]

mod catch_up;
mod cluster;
mod corruption;
mod free_space;
mod network;
mod node;
mod producer;
mod quiesce;
mod state;
mod verify;
mod watchers;

use cluster::{Cluster, NODES};
use flumen_io::mem::MemCluster;
use flumen_model::Code;
use flumen_model::batch::Batches;
use std::time::Duration;

/// How many seeds each test runs; `FLUMEN_SEEDS` asks for more, from `FLUMEN_SEED` on.
fn seeds() -> std::ops::Range<u64> {
    let of = |name| std::env::var(name).ok().and_then(|number| number.parse::<u64>().ok());
    let first = of("FLUMEN_SEED").unwrap_or(0);
    first..first + of("FLUMEN_SEEDS").unwrap_or(if cfg!(debug_assertions) { 10 } else { 50 })
}

/// Runs `main` for each seed on a world of its own, and names the seed that fails.
fn each<F: Future<Output = ()> + 'static>(main: impl Fn(Cluster) -> F + Copy + 'static) {
    run(seeds(), main);
}

/// The same for a test whose seeds take long: one in so many.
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

/// Says which seed it was when a test panics.
struct SeedOnPanic(u64);

impl Drop for SeedOnPanic {
    fn drop(&mut self) {
        eprintln!("seed {}", self.0);
    }
}

#[test]
fn whoever_is_cut_off_what_was_acked_stays_and_all_logs_become_equal() {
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
fn a_leader_that_is_cut_off_under_load_acks_nothing_that_is_lost() {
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
fn a_consumer_at_the_end_is_never_sent_away_whoever_leads_and_whomever_it_asks() {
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
fn fewer_replicas_than_the_topic_wants_take_no_append_that_asks_for_all() {
    each(|cluster| async move {
        let topic = cluster.create_topic_with("orders", 1, &[("min.insync.replicas", "3")]).await;
        let leader = cluster.leader(&topic, 0).await;
        cluster.network.stop_dropping();
        // A new leader has yet to hear from the others.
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
fn a_new_leader_sends_no_producer_away() {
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
fn writes_go_on_within_three_seconds_of_a_lost_leader() {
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
fn a_leader_that_comes_back_takes_anew_what_was_cut_off() {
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
