//! Tests of the counters by topic and client, on simulated nodes.

use crate::common::NativeClient;
use crate::security::authorization_kafka::probe::call;
use crate::security::authorization_kafka::requests::{delete_topic, fetch, produce};
use crate::security::fixture::{Secured, Setup, run};
use crate::transactions::requests::Producer;
use flumen_engine::activity::*;
use flumen_io::IoBackend;
use flumen_model::node::limits::Limits;
use flumen_wire::node::ActivityRequest;
use std::collections::BTreeMap;
use std::time::Duration;

#[derive(Default)]
pub struct NodeActivity {
    pub shards: Vec<ShardActivity>,
    topics: BTreeMap<String, TopicActivity>,
    clients: Vec<ClientActivity>,
}

pub async fn activity(nodes: &Secured, id: u32) -> NodeActivity {
    let mut all = NodeActivity::default();
    for shard in 0..2 {
        let client = nodes.native_anonymous(id, shard).await;
        let mut next = Some(0);
        while let Some(from) = next {
            let page = client.call_node(&ActivityRequest { from }).await.unwrap();
            for entry in serde_json::Deserializer::from_slice(&page.entries).into_iter() {
                match entry.unwrap() {
                    ActivityEntry::Shard(shard) => all.shards.push(*shard),
                    ActivityEntry::Topic(topic) => {
                        all.topics.entry(topic.name.clone()).or_default().add(&topic)
                    }
                    ActivityEntry::Client(client) => {
                        all.clients.extend(Some(client).filter(|one| one.identity.protocol == "kafka"))
                    }
                }
            }
            next = Some(page.next).filter(|next| *next > 0);
        }
    }
    all
}

/// A page has only a few entries.
fn with_topic(nodes: u32, settings: &'static [(&str, &str)], script: impl AsyncFnOnce(&Secured) + 'static) {
    let limits = Limits { reply_bytes_per_connection_max: 4096, ..Limits::simulation() };
    run(1, Setup { nodes, is_secured: false, limits, ..Setup::default() }, move |nodes| async move {
        nodes
            .native_anonymous(1, 0)
            .await
            .create_with("t", 1, &[&[("retention.ms", "-1")], settings].concat())
            .await;
        nodes.backend.sleep(Duration::from_secs(5)).await;
        script(&nodes).await;
    });
}

#[test]
fn duplicates_and_markers_are_no_records_and_a_recreated_topic_starts_at_zero() {
    with_topic(1, &[], async |nodes| {
        let kafka = nodes.kafka_anonymous(1).await;
        let init = call(&kafka, 4, &Producer::named("a").init()).await;
        let producer =
            Producer { id: init.producer_id.0, epoch: init.producer_epoch, ..Producer::named("a") };
        let request = producer.produce("t", "k", "v");
        let mut beyond = fetch(&["t"], 0);
        for _ in 0..3 {
            call(&kafka, 12, &request).await;
        }
        call(&kafka, 3, &producer.end(true)).await;
        nodes.backend.sleep(Duration::from_secs(1)).await;
        call(&kafka, 12, &beyond).await;
        beyond.topics[0].partitions[0].fetch_offset = 99;
        call(&kafka, 12, &beyond).await;
        let topic = &activity(nodes, 1).await.topics["t"];
        assert_eq!(
            (
                topic.traffic.records_in,
                topic.traffic.records_out,
                topic.traffic.errors,
                topic.traffic.bytes_out
            ),
            (1, 1, 1, topic.bytes)
        );
        call(&kafka, 6, &delete_topic("t")).await;
        assert!(activity(nodes, 1).await.topics.is_empty());
        nodes.native_anonymous(1, 0).await.create("t", 1).await;
        assert_eq!(activity(nodes, 1).await.topics["t"].traffic, Traffic::default());
    });
}

#[test]
fn each_open_connection_is_listed_once_across_pages_and_migrations() {
    with_topic(1, &[], async |nodes| {
        let mut open = Vec::new();
        for _ in 0..12 {
            open.push(nodes.kafka_anonymous(1).await);
            for _ in 0..100 {
                call(open.last().unwrap(), 9, &produce("t")).await;
            }
        }
        open.truncate(9);
        nodes.backend.sleep(Duration::from_millis(100)).await;
        let listed = activity(nodes, 1)
            .await
            .clients
            .into_iter()
            .map(|one| (one.traffic.records_in, one.produces, one.consumes.len()));
        assert_eq!(Vec::from_iter(listed), vec![(100, vec!["t".to_owned()], 0); 9]);
    });
}

#[test]
fn a_queue_counts_once_in_a_cluster_and_its_stages_and_elections_show() {
    with_topic(3, &[("queue", "true")], async |nodes| {
        let leader =
            nodes.kafka_anonymous(1).await.topic("t").await.topics[0].partitions[0].leader_id.0 as u32;
        let followers = || (1..=3).filter(|id| *id != leader);
        let client = NativeClient::connect_to(&nodes.backend, nodes.native_address(leader % 3 + 1), 0).await;
        followers().for_each(|id| nodes.machine(id).world().hang_disk(Duration::from_millis(80)));
        client.produce(client.groups("t").await[0], &["a", "b"]).await.unwrap();
        let shards = activity(nodes, leader).await.shards;
        let Latencies { disk, followers: waited, .. } =
            shards.iter().find(|shard| shard.traffic.records_in == 2).unwrap().latencies;
        assert!(disk.sum_ns < 20_000_000 && waited.sum_ns > 50_000_000, "{disk:?} {waited:?}");

        nodes.kill(leader);
        nodes.backend.sleep(Duration::from_secs(10)).await;
        let mut sum = TopicActivity::default();
        let mut elections = 0;
        for id in followers() {
            let node = activity(nodes, id).await;
            sum.add(&node.topics["t"]);
            elections += node.shards.iter().map(|shard| shard.elections).sum::<u64>();
        }
        let queue = sum.queue.unwrap();
        assert_eq!(
            (sum.available, sum.disk_bytes, sum.traffic.records_in, queue.ready),
            (1, 2 * sum.bytes, 0, 2)
        );
        assert!(elections > 0 && queue.oldest_age_ms >= 10_000, "{elections} {queue:?}");
    });
}
