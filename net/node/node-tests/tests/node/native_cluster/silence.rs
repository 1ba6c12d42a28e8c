//! Tests of the shipped clients, with default timeouts, when a node freezes and closes no connection.

use crate::native_cluster::call_with_retry;
use crate::native_cluster::client::Client;
use crate::native_cluster::failover::{Reader, Writer};
use crate::native_cluster::nodes::{Nodes, on_three};
use flumen_client::core::producer::{Done, ProducerEngine, RecordRef};
use flumen_client::core::subscriber::{Read, SubscriberEngine};
use flumen_client::core::worker::WorkerEngine;
use flumen_client::{GroupSettings, ProducerSettings, Settings, WorkerSettings};
use flumen_io::IoBackend;
use flumen_model::PartitionNumber;
use flumen_wire::{Acks, CreateTopicRequest};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

const RESUMES_WITHIN: Duration = Duration::from_secs(3);
const TICK: Duration = Duration::from_millis(50);
/// The producers by the topic that each writes. A member reads "t", a worker "q", and a subscriber the
/// others.
const PRODUCERS: [(&str, Acks, bool); 4] = [
    ("t", Acks::Quorum, true),
    ("q", Acks::Quorum, true),
    ("plain", Acks::Quorum, false),
    ("unacked", Acks::None, false),
];

/// A client of each kind.
struct Clients {
    producers: [Rc<Client<ProducerEngine>>; 4],
    subscriber: Rc<Client<SubscriberEngine>>,
    member: Rc<Client<SubscriberEngine>>,
    worker: Rc<Client<WorkerEngine>>,
    partitions: u32,
}

impl Clients {
    async fn start(nodes: &Nodes, bootstrap: usize, partitions: u32) -> Clients {
        for (name, ..) in PRODUCERS {
            let settings = vec![("queue".to_owned(), (name == "q").to_string())];
            let create = CreateTopicRequest { name: name.into(), partitions, settings };
            call_with_retry(nodes, &*nodes.connect(0, 0).await, &create).await.unwrap();
        }
        nodes.backend.sleep(RESUMES_WITHIN).await;
        let backend = &nodes.backend;
        let server = &nodes.native(bootstrap).to_string();
        let settings = || Settings { seed: 1, ..Settings::default() };
        let producers = PRODUCERS.map(|(_, acks, idempotence)| {
            let own = ProducerSettings { acks, idempotence, ..Default::default() };
            Client::start(backend, server, ProducerEngine::new(settings(), own).unwrap())
        });
        let mut subscriber = SubscriberEngine::new(settings(), Default::default()).unwrap();
        subscriber.add_topic("plain");
        subscriber.add_topic("unacked");
        let member = SubscriberEngine::member(
            settings(),
            ("g", Default::default()),
            &["t"],
            &GroupSettings::default(),
        );
        let worker = WorkerEngine::new(settings(), "q", 1, WorkerSettings::default());
        Clients {
            producers,
            subscriber: Client::start(backend, server, subscriber),
            member: Client::start(backend, server, member.unwrap()),
            worker: Client::start(backend, server, worker.unwrap()),
            partitions,
        }
    }

    fn send(&self, producer: usize, value: &[u8]) {
        let client = &self.producers[producer];
        let topic = PRODUCERS[producer].0;
        for partition in (0..self.partitions).map(PartitionNumber).map(Some) {
            let record = RecordRef {
                topic,
                partition,
                timestamp: client.time(),
                key: None,
                value: Some(value),
                headers: &[],
            };
            client.act(|engine, now| engine.send(&record, 0, now));
        }
        while let Some(Done::Record { result, .. }) = client.act(|engine, _| engine.next_done()) {
            result.unwrap();
        }
    }

    /// Returns the times until a value was read in all partitions of each topic, and until the member had
    /// committed it.
    async fn exchange(&self, nodes: &Nodes, value: &[u8]) -> BTreeMap<String, Duration> {
        let began = nodes.backend.now();
        let mut read = BTreeSet::new();
        let mut times = BTreeMap::new();
        (0..3).for_each(|producer| self.send(producer, value));
        while read.len() < 4 * self.partitions as usize || !times.contains_key("commit") {
            // Without acks, the records before the failover are lost.
            self.send(3, value);
            nodes.backend.sleep(TICK).await;
            let time = nodes.backend.now().since(began);
            assert!(time < 5 * RESUMES_WITHIN, "{read:?} {times:?}");
            let mut records = Vec::new();
            for reader in [&self.subscriber, &self.member] {
                while let Some(next) = reader.act(SubscriberEngine::next_read) {
                    let Read::Record(record) = next else { panic!("{next:?}") };
                    records.push(record);
                }
            }
            records.extend(
                std::iter::from_fn(|| self.worker.act(|engine, _| engine.next_record()))
                    .map(|next| next.unwrap().record),
            );
            for record in records.into_iter().filter(|record| record.value.as_deref() == Some(value)) {
                if read.insert((record.topic.to_string(), record.partition)) {
                    times.insert(record.topic.to_string(), time);
                }
            }
            let has_all = read.iter().filter(|(topic, _)| topic == "t").count() == self.partitions as usize;
            if has_all && self.member.act(SubscriberEngine::commit) == Ok(None) {
                times.entry("commit".to_owned()).or_insert(time);
            }
        }
        times
    }
}

/// The frozen node is, in all combinations, the bootstrap node, a leader and the coordinator.
#[test]
fn every_kind_of_client_resumes_within_three_seconds() {
    for seed in (0..18).step_by(2) {
        let partitions = if seed < 9 { 1 } else { 3 };
        on_three(seed, move |nodes| async move {
            let clients = Clients::start(&nodes, seed as usize % 3, partitions).await;
            clients.exchange(&nodes, b"before").await;
            nodes.backend.sleep(Duration::from_millis(170 * seed)).await;
            nodes.freeze(seed as usize / 3 % 3);
            let times = clients.exchange(&nodes, b"after").await;
            assert!(times.values().all(|time| *time < RESUMES_WITHIN), "seed {seed}: {times:?}");
        });
    }
}

#[test]
fn no_record_is_lost_or_repeated_when_a_frozen_node_continues() {
    on_three(1, |nodes| async move {
        let backend = nodes.backend.clone();
        nodes.connect(0, 0).await.create("t", 3).await;
        let server = nodes.native(0).to_string();
        let writer = Writer::start(&backend, &server, 3);
        let reader = Reader::start(&backend, &server);
        for (round, millis) in [900, 1200, 1500, 2000, 3000, 3000].into_iter().enumerate() {
            writer.send(20);
            writer.settle(&backend).await;
            nodes.freeze(round % 3);
            writer.send(20);
            backend.sleep(Duration::from_millis(millis)).await;
            nodes.thaw(round % 3);
            writer.settle(&backend).await;
            reader.has_all(&backend, &writer).await;
        }
    });
}

#[test]
fn a_new_client_passes_a_frozen_first_server() {
    on_three(2, |nodes| async move {
        nodes.connect(0, 0).await.create("t", 1).await;
        nodes.leader().await;
        nodes.freeze(0);
        nodes.backend.sleep(RESUMES_WITHIN).await;
        let writer = Writer::start(&nodes.backend, &format!("{},{}", nodes.native(0), nodes.native(1)), 1);
        writer.send(1);
        assert!(writer.settle(&nodes.backend).await < RESUMES_WITHIN);
    });
}

/// A node's silence wakes the quiesced Raft groups in the middle of a tick.
#[test]
fn idle_partitions_fail_over_while_time_passes_within_a_tick() {
    on_three(3, |nodes| async move {
        let backend = nodes.backend.clone();
        nodes.connect(0, 0).await.create("t", 6).await;
        let server = nodes.native(0).to_string();
        let set_step = |step| (0..3).for_each(|node| nodes.world(node).set_clock_step(step));
        for round in 1..=12 {
            backend.sleep(2 * RESUMES_WITHIN).await;
            nodes.freeze(round % 3);
            set_step(Duration::from_micros(300 * round as u64));
            backend.sleep(Duration::from_secs(1)).await;
            set_step(Duration::ZERO);
            nodes.thaw(round % 3);
        }
        let writer = Writer::start(&backend, &server, 6);
        let reader = Reader::start(&backend, &server);
        writer.send(20);
        writer.settle(&backend).await;
        reader.has_all(&backend, &writer).await;
    });
}
