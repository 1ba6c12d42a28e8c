//! Tests of the shipped producer and subscriber when the nodes that they use fail.

use crate::common::MemHost;
use crate::native_cluster::client::Client;
use crate::native_cluster::nodes::{Nodes, on_three};
use flumen_client::core::producer::{Done, ProducerEngine, RecordRef};
use flumen_client::core::subscriber::{Read, SubscriberEngine};
use flumen_client::{ProducerSettings, Settings, SubscriberSettings};
use flumen_io::IoBackend;
use flumen_model::PartitionNumber;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

/// An address without a listener.
const DEAD: &str = "10.0.0.9:9644";
/// After any failure, all records are written and read within this time.
const TIMEOUT: Duration = Duration::from_secs(8);

/// Sends numbers, each to the partition that it belongs to, several batches in flight.
pub struct Writer {
    pub client: Rc<Client<ProducerEngine>>,
    partitions: u64,
    next: Cell<u64>,
    acked: RefCell<BTreeMap<u64, (u32, u64)>>,
}

impl Writer {
    pub fn start(backend: &MemHost, servers: &str, partitions: u64) -> Writer {
        // One record per batch, so that several are always in flight.
        let settings = ProducerSettings { batch_bytes: 1, ..ProducerSettings::default() };
        let engine = ProducerEngine::new(Settings::default(), settings).unwrap();
        let client = Client::start(backend, servers, engine);
        Writer { client, partitions, next: Cell::new(0), acked: RefCell::default() }
    }

    pub fn send(&self, count: u64) {
        for number in self.next.get()..self.next.get() + count {
            let value = number.to_string();
            let record = RecordRef {
                topic: "t",
                partition: Some(PartitionNumber((number % self.partitions) as u32)),
                timestamp: self.client.time(),
                key: None,
                value: Some(value.as_bytes()),
                headers: &[],
            };
            self.client.act(|engine, now| engine.send(&record, number, now));
        }
        self.next.set(self.next.get() + count);
    }

    pub fn look(&self) -> usize {
        while let Some(done) = self.client.act(|engine, _| engine.next_done()) {
            let Done::Record { tag, result } = done else { panic!("the test never flushes") };
            let place = result.unwrap_or_else(|error| panic!("record {tag}: {error}"));
            let offset = place.offset.expect("the node remembers where it is").0;
            assert!(self.acked.borrow_mut().insert(tag, (place.partition.0, offset)).is_none());
        }
        self.acked.borrow().len()
    }

    /// Waits until everything is acked, and tells how long that took.
    pub async fn settle(&self, backend: &MemHost) -> Duration {
        let began = backend.now();
        while self.look() < self.next.get() as usize {
            let waited = backend.now().since(began);
            assert!(waited < TIMEOUT, "{} of {} after {waited:?}", self.look(), self.next.get());
            self.client.news().await;
        }
        backend.now().since(began)
    }
}

/// Reads at the tail, and checks that no record is missing, duplicated or out of order.
pub struct Reader {
    client: Rc<Client<SubscriberEngine>>,
    got: RefCell<BTreeMap<u32, Vec<u64>>>,
}

impl Reader {
    pub fn start(backend: &MemHost, servers: &str) -> Reader {
        let engine = SubscriberEngine::new(Settings::default(), SubscriberSettings::default()).unwrap();
        let client = Client::start(backend, servers, engine);
        client.act(|engine, _| engine.add_topic("t"));
        Reader { client, got: RefCell::default() }
    }

    fn look(&self) -> usize {
        while let Some(read) = self.client.act(|engine, now| engine.next_read(now)) {
            let Read::Record(record) = read else { panic!("{read:?}") };
            let mut got = self.got.borrow_mut();
            let of_partition = got.entry(record.partition.0).or_default();
            assert_eq!(record.offset.0, of_partition.len() as u64, "offsets have no gap and no repeat");
            let value = std::str::from_utf8(record.value.as_deref().unwrap()).unwrap().parse().unwrap();
            of_partition.push(value);
        }
        self.got.borrow().values().map(Vec::len).sum()
    }

    /// Waits until all that was written is read: each record once, in order, where its ack says.
    pub async fn has_all(&self, backend: &MemHost, writer: &Writer) {
        let began = backend.now();
        while self.look() < writer.next.get() as usize {
            assert!(backend.now().since(began) < TIMEOUT, "{} of {} came", self.look(), writer.next.get());
            self.client.news().await;
        }
        let got = self.got.borrow();
        assert!(got.values().all(|numbers| numbers.is_sorted_by(|a, b| a < b)), "{got:?}");
        for (number, (partition, offset)) in &*writer.acked.borrow() {
            assert_eq!(got[partition][*offset as usize], *number);
        }
    }
}

/// A server list with a dead address followed by all nodes.
pub fn list(nodes: &Nodes) -> String {
    (0..3).fold(DEAD.to_owned(), |list, node| format!("{list},{}", nodes.native(node)))
}

#[test]
fn producers_and_subscribers_continue_when_their_node_dies() {
    for seed in 0..2 {
        on_three(seed, move |nodes| async move {
            let backend = nodes.backend.clone();
            nodes.connect(0, 0).await.create("t", 3).await;
            let writer = Writer::start(&backend, &list(&nodes), 3);
            let reader = Reader::start(&backend, &list(&nodes));
            writer.send(100);
            writer.settle(&backend).await;
            // Each node in turn, which covers both the contacted node and the leader.
            for node in 0..3 {
                writer.send(50);
                backend.sleep(Duration::from_micros(300 * seed)).await;
                nodes.kill(node);
                writer.send(50);
                writer.settle(&backend).await;
                reader.has_all(&backend, &writer).await;
                nodes.restart(node).await;
            }
        });
    }
}

#[test]
fn clients_of_a_leader_that_is_cut_off_from_its_peers_resume_within_three_seconds() {
    for seed in 0..2 {
        on_three(seed, |nodes| async move {
            let backend = nodes.backend.clone();
            nodes.connect(0, 0).await.create("t", 1).await;
            let leader = nodes.leader().await;
            let address = nodes.native(leader).to_string();
            let running = Writer::start(&backend, &address, 1);
            let reader = Reader::start(&backend, &address);
            running.send(10);
            running.settle(&backend).await;
            reader.has_all(&backend, &running).await;
            nodes.cut_off(leader, Duration::from_secs(60));
            let began = backend.now();
            running.send(10);
            running.settle(&backend).await;
            reader.has_all(&backend, &running).await;
            assert!(backend.now().since(began) < Duration::from_secs(3), "{:?}", backend.now().since(began));

            // This producer still needs its id, from a controller that its only node cannot reach.
            let new = Writer::start(&backend, &address, 1);
            new.send(1);
            new.settle(&backend).await;
        });
    }
}
