//! Tests of three nodes on simulated machines with Kafka clients. Topics, consumer groups and producer ids
//! survive the failure of their leaders, and a node's state after a restart is never older than before.

mod addresses;
mod admin_operations;
mod backup;
mod catch_up;
mod cleaner;
mod client;
mod compacted;
mod disks;
mod expansion;
mod failed_drives;
mod features;
mod five_replicas;
mod growth;
mod healing;
mod heartbeats;
mod histories;
mod leader_moves;
mod links;
mod lost_offsets;
mod marks;
mod memory_acks;
mod mirrors;
mod missing_files;
mod nodes;
mod old_copies;
mod racks;
mod reassign;
mod reassignment_log;
mod recover;
mod retention;
mod second_copies;
mod slow_drives;
mod tiering;

use client::{commit, committed, create, describe, heartbeat, join, produce, sync};
use flumen_io::IoBackend;
use flumen_io::local::{join2, timeout};
use flumen_io::mem::{DiskTrigger, Link, MemCluster};
use flumen_kafka::messages::*;
use flumen_kafka::{Api, codes};
use nodes::{Nodes, PARTITIONS_MAX, RECOVERS_WITHIN, ms};
use std::cell::Cell;
use std::collections::BTreeSet;
use std::future::Future;
use std::rc::Rc;
use std::time::Duration;

/// The seeds that each test runs: `FLUMEN_SEEDS` of them, starting at `FLUMEN_SEED`.
fn seeds(few: u64) -> std::ops::Range<u64> {
    let of = |name| std::env::var(name).ok().and_then(|number| number.parse::<u64>().ok());
    let first = of("FLUMEN_SEED").unwrap_or(0);
    first..first + of("FLUMEN_SEEDS").unwrap_or(few)
}

/// Runs `script` against a cluster of three nodes, once for each seed.
fn each<F: Future<Output = ()> + 'static>(few: u64, script: impl Fn(Rc<Nodes>) -> F + Copy + 'static) {
    each_unstarted(few, move |nodes| async move {
        (0..3).for_each(|node| nodes.start(node));
        nodes.wait_ready().await;
        script(nodes).await;
    });
}

/// Runs `script` beside machines on which no node runs yet, once for each seed.
fn each_unstarted<F: Future<Output = ()> + 'static>(
    few: u64,
    script: impl Fn(Rc<Nodes>) -> F + Copy + 'static,
) {
    for seed in seeds(few) {
        let cluster = MemCluster::new();
        cluster.set_event_log(std::env::var("FLUMEN_STORY").is_ok());
        let _last = SeedReporter { seed, cluster: cluster.clone() };
        let shared = cluster.clone();
        let run = cluster.run(seed, move |backend| script(Nodes::new(backend, shared)));
        run.unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        cluster.release_memory();
    }
}

/// Prints the seed and the most recent events when a test panics.
struct SeedReporter {
    seed: u64,
    cluster: MemCluster,
}

impl Drop for SeedReporter {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("seed {}\n{}", self.seed, self.cluster.take_event_log().join("\n"));
        }
    }
}

impl Nodes {
    async fn create(&self, topic: &str, partitions: i32, replicas: i16) {
        let request = create(topic, partitions, replicas);
        self.call((Api::CreateTopics, 5), &request, |response: CreateTopicsResponse| {
            // An attempt whose response was lost may have created it.
            [codes::NONE, 36].contains(&response.topics[0].error_code).then_some(())
        })
        .await;
    }

    async fn delete(&self, topic: &str) {
        let request = DeleteTopicsRequest::default()
            .with_topic_names(vec![TopicName(client::text(topic))])
            .with_timeout_ms(10_000);
        self.call((Api::DeleteTopics, 5), &request, |response: DeleteTopicsResponse| {
            [codes::NONE, 3].contains(&response.responses[0].error_code).then_some(())
        })
        .await;
    }

    async fn produce(&self, topic: &str, partition: i32, value: &str) {
        let request = produce(topic, partition, value);
        self.call((Api::Produce, 9), &request, |response: ProduceResponse| {
            (response.responses[0].partition_responses[0].error_code == codes::NONE).then_some(())
        })
        .await;
    }

    /// A topic's partition count on a node; `None` if the node does not know the topic.
    async fn partitions_of(&self, node: usize, topic: &str) -> Option<usize> {
        let response: Option<MetadataResponse> =
            self.call_node(node, Api::Metadata, 9, &describe(topic)).await;
        let topic = &response?.topics[0];
        (topic.error_code == codes::NONE).then_some(topic.partitions.len())
    }

    async fn commit(&self, topic: &str, offset: i64, member: (&str, i32)) {
        self.call((Api::OffsetCommit, 7), &commit("billing", topic, offset, member), |response| {
            let response: OffsetCommitResponse = response;
            let code = response.topics[0].partitions[0].error_code;
            assert!([codes::NONE, 14, 16].contains(&code), "a commit is refused with {code}");
            (code == codes::NONE).then_some(())
        })
        .await;
    }

    /// Makes a group of one member.
    async fn join(&self) -> JoinGroupResponse {
        let joined = |response: JoinGroupResponse| (response.error_code == codes::NONE).then_some(response);
        let joined = self.call((Api::JoinGroup, 3), &join("billing", ""), joined).await;
        let synced = |response: SyncGroupResponse| (response.error_code == codes::NONE).then_some(());
        let member = (joined.member_id.as_str(), joined.generation_id);
        self.call((Api::SyncGroup, 3), &sync("billing", member), synced).await;
        joined
    }

    async fn new_producer(&self) -> i64 {
        let request = InitProducerIdRequest::default().with_transactional_id(None);
        self.call((Api::InitProducerId, 1), &request, |response: InitProducerIdResponse| {
            (response.error_code == codes::NONE).then_some(response.producer_id.0)
        })
        .await
    }
}

#[test]
fn groups_topics_and_producers_survive_any_kill_and_the_restarted_node_catches_up() {
    each(2, |nodes| async move {
        nodes.create("orders", 3, -1).await;
        let joined = nodes.join().await;
        let member = (joined.member_id.as_str(), joined.generation_id);
        let mut producers = BTreeSet::new();
        for round in 0..3 {
            let before = round * 10;
            nodes.commit("orders", before + 1, member).await;
            producers.insert(nodes.new_producer().await);
            nodes.backend.sleep(ms(nodes.backend.entropy() % 300)).await;
            let (controller, coordinator) = nodes.leaders().await;
            let killed = if round % 2 == 0 { coordinator } else { controller }.unwrap();
            nodes.kill(killed);
            let began = nodes.backend.now();
            // The member does not have to rejoin.
            nodes.commit("orders", before + 2, member).await;
            nodes
                .call((Api::Heartbeat, 3), &heartbeat("billing", member), |response: HeartbeatResponse| {
                    assert!([codes::NONE, 16].contains(&response.error_code), "{response:?}");
                    (response.error_code == codes::NONE).then_some(())
                })
                .await;
            nodes.create(&format!("round-{round}"), 2, -1).await;
            nodes.produce("orders", 1, "goes on").await;
            producers.insert(nodes.new_producer().await);
            let took = nodes.backend.now().since(began);
            assert!(took < RECOVERS_WITHIN, "recovery took {took:?}");
            nodes.start(killed);
            nodes.wait_ready().await;
            nodes.wait_equal().await;
        }
        assert_eq!(producers.len(), 6, "no producer id is given twice");
    });
}

#[test]
fn a_killed_process_fails_over_without_waiting_for_an_election_timeout() {
    each(2, |nodes| async move {
        nodes.create("orders", 6, -1).await;
        for killed in 0..3 {
            nodes.backend.sleep(Duration::from_secs(1)).await;
            nodes.kill(killed);
            let began = nodes.backend.now();
            for partition in 0..6 {
                nodes.produce("orders", partition, "goes on").await;
            }
            nodes.new_producer().await;
            let took = nodes.backend.now().since(began);
            assert!(took < ms(500), "recovery took {took:?}");
            nodes.start(killed);
            nodes.wait_ready().await;
            nodes.wait_equal().await;
        }
    });
}

#[test]
fn a_join_pending_at_an_isolated_coordinator_fails_with_a_retriable_error() {
    each(2, |nodes| async move {
        nodes.join().await;
        let coordinator = nodes.leaders().await.1.unwrap();
        let client = nodes.connect(coordinator).await;
        // The first member does not come back, so the second one waits for ten seconds.
        let request = join("billing", "");
        let second = client.call::<JoinGroupResponse>(Api::JoinGroup, 3, &request);
        let cut = async {
            nodes.backend.sleep(ms(200)).await;
            nodes.cut_off(coordinator);
        };
        let (response, ()) =
            timeout(&nodes.backend, Duration::from_secs(5), join2(second, cut)).await.unwrap();
        let code = response.unwrap().error_code;
        assert!([14, 16].contains(&code), "{code}");
    });
}

#[test]
fn topic_creation_returns_when_all_partitions_have_leaders() {
    each(2, |nodes| async move {
        for (one, other) in [(0, 1), (1, 2), (2, 0)] {
            let far = Link { delay: ms(50), ..Link::default() };
            nodes.cluster.set_links(nodes.machine(one), nodes.machine(other), far);
        }
        nodes.backend.sleep(Duration::from_secs(1)).await;
        let controller = nodes.leaders().await.0.unwrap();
        let client = nodes.connect(controller).await;
        let request = create("orders", 6, -1);
        let response: CreateTopicsResponse = client.call(Api::CreateTopics, 5, &request).await.unwrap();
        assert_eq!(response.topics[0].error_code, codes::NONE);
        assert_eq!(nodes.leaderless(controller).await, 0);
    });
}

#[test]
fn no_node_returns_an_older_committed_offset_than_was_acked() {
    each(2, |nodes| async move {
        nodes.create("orders", 1, -1).await;
        nodes.commit("orders", 0, ("", -1)).await;
        // A request in flight to an isolated leader is lost silently.
        nodes.within.set(Duration::from_secs(10));
        let acked = Rc::new(Cell::new(0));
        let reads = Rc::new(Cell::new(0));
        let is_over = Rc::new(Cell::new(false));
        for node in 0..3 {
            let nodes = nodes.clone();
            let acked = acked.clone();
            let reads = reads.clone();
            let is_over = is_over.clone();
            drop(nodes.backend.clone().spawn(async move {
                while !is_over.get() {
                    let before: i64 = acked.get();
                    let request = committed("billing", "orders");
                    let response: Option<OffsetFetchResponse> =
                        nodes.call_node(node, Api::OffsetFetch, 7, &request).await;
                    if let Some(response) = response.filter(|response| response.error_code == codes::NONE) {
                        let told = response.topics[0].partitions[0].committed_offset;
                        assert!(told >= before, "node {} says {told} after {before} was acked", node + 1);
                        reads.set(reads.get() + 1);
                    }
                    nodes.backend.sleep(ms(5)).await;
                }
            }));
        }
        for round in 0..3 {
            let cut = (nodes.backend.entropy() % 3) as usize;
            nodes.cut_off(cut);
            // Commits that it forwards would arrive when the links heal, after newer ones.
            nodes.avoided.set(Some(cut));
            for offset in 1..=20 {
                nodes.commit("orders", round * 100 + offset, ("", -1)).await;
                acked.set(round * 100 + offset);
                nodes.backend.sleep(ms(nodes.backend.entropy() % 20)).await;
            }
            nodes.cluster.heal_links();
            nodes.backend.sleep(ms(nodes.backend.entropy() % 500)).await;
        }
        is_over.set(true);
        assert!(reads.get() > 100, "{} reads", reads.get());
    });
}

#[test]
fn a_restarted_node_serves_nothing_until_it_has_its_previous_metadata_and_deletes_nothing() {
    each(2, |nodes| async move {
        nodes.create("old", 2, -1).await;
        nodes.produce("old", 0, "kept").await;
        let draw = |end: u64| nodes.backend.entropy() % end;
        let node = draw(3) as usize;
        // When the second shard creates partitions, the first may not have recorded their commit yet.
        let aim = DiskTrigger { path: "shard-01/".into(), changes: 1, polls: draw(8) };
        join2(nodes.cut_power_at(node, aim), nodes.create("new", 4, -1)).await;
        let files = nodes.machine(node).world().files();
        nodes.cut_off(node);
        nodes.start(node);
        nodes.backend.sleep(Duration::from_secs(5)).await;
        if nodes.is_ready(node) {
            let known = nodes.partitions_of(node, "new").await.unwrap_or(0);
            assert_eq!(nodes.ends(node).await.len(), 2 + known, "it has partitions that it does not know");
        }
        let left = nodes.machine(node).world().files();
        let paths: BTreeSet<_> = left.iter().map(|(path, _)| path).collect();
        assert!(files.iter().all(|(path, _)| paths.contains(path)), "{files:?} became {left:?}");
        nodes.cluster.heal_links();
        nodes.wait_ready().await;
        assert_eq!(nodes.partitions_of(node, "new").await, Some(4));
        nodes.wait_equal().await;
    });
}

#[test]
fn topic_creations_and_deletions_reach_all_nodes_and_survive_a_full_restart() {
    each(2, |nodes| async move {
        nodes.create("kept", 3, -1).await;
        let rest = PARTITIONS_MAX - 3;
        nodes.create("gone", rest as i32, -1).await;
        nodes.produce("gone", 0, "forgotten").await;
        nodes.commit("gone", 1, ("", -1)).await;
        nodes.delete("gone").await;
        // It only fits once all nodes have purged the deleted topic and the controller knows that.
        nodes.create("next", rest as i32, -1).await;
        for begun_again in [false, true] {
            if begun_again {
                (0..3).for_each(|node| nodes.kill(node));
                (0..3).for_each(|node| nodes.start(node));
                nodes.wait_ready().await;
            }
            nodes.wait_equal().await;
            for node in 0..3 {
                assert_eq!(nodes.partitions_of(node, "kept").await, Some(3));
                assert_eq!(nodes.partitions_of(node, "gone").await, None);
                assert_eq!(nodes.ends(node).await.len(), PARTITIONS_MAX);
            }
            assert_eq!(nodes.positions().await, 0, "the offsets of a deleted topic are deleted too");
        }
    });
}

#[test]
fn new_partitions_go_to_online_nodes() {
    each(1, |nodes| async move {
        let offline = (nodes.backend.entropy() % 3) as usize;
        nodes.kill(offline);
        nodes.backend.sleep(Duration::from_secs(6)).await;
        nodes.create("single", 6, 1).await;
        let mut held = 0;
        for node in (0..3).filter(|node| *node != offline) {
            held += nodes.ends(node).await.len();
        }
        assert_eq!(held, 6, "a partition with one replica lies on a dead node");
        nodes.start(offline);
        nodes.wait_ready().await;
        // The others try to reconnect once a second.
        nodes.backend.sleep(Duration::from_secs(3)).await;
        nodes.create("more", 6, 1).await;
        assert!(!nodes.ends(offline).await.is_empty(), "it is back, and has the fewest partitions");
    });
}
