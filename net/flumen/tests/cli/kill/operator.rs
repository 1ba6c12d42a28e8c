//! The operator: trims the topic `load`, and creates, fills and deletes small topics under a few reused
//! names. Acked operations must stick: a trim is not undone, a deleted topic does not return, and a new topic
//! with an old name never shows old records.

use super::ledger::Ledger;
use super::{PARTITIONS, settings};
use flumen_client::blocking::{Admin, Client, Producer};
use flumen_client::model::{Code, Error, Kind, Offset, TopicId};
use flumen_client::{NewRecord, ProducerSettings};
use flumen_io::rng::Rng;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Mutex;
use std::time::Duration;

/// The names of the small topics.
const NAMES: [&str; 5] = ["small-a", "small-b", "small-c", "small-d", "small-e"];

/// An existing small topic.
#[derive(Debug)]
pub(crate) struct SmallTopic {
    pub(crate) id: TopicId,
    /// The values of each partition's records.
    pub(crate) records: Vec<Vec<Vec<u8>>>,
    /// One per incarnation of the topic, because a producer's stale metadata is not what this test is about.
    producer: Producer,
}

/// The number of operations of each kind.
#[derive(Debug, Default)]
pub(crate) struct OperationCounts {
    pub(crate) created: u64,
    pub(crate) deleted: u64,
    pub(crate) trims: u64,
    /// Responses that were lost to a kill.
    pub(crate) unanswered: u64,
}

pub(crate) struct Operator {
    pub(crate) admin: Admin,
    client: Client,
    rng: Rng,
    /// Exactly the small topics that exist.
    pub(crate) topics: BTreeMap<String, SmallTopic>,
    /// The ids of deleted topics.
    gone: BTreeSet<TopicId>,
    records_written: u64,
    pub(crate) done: OperationCounts,
}

/// Runs random operations until stopped, and releases the lock between them.
pub(crate) fn operate(operator: &Mutex<Operator>, ledger: &Ledger, mut rng: Rng) {
    while ledger.is_running() {
        operator.lock().unwrap().something(ledger);
        std::thread::sleep(rng.duration_below(Duration::from_millis(5)) + Duration::from_millis(1));
    }
}

impl Operator {
    pub(crate) fn new(addr: SocketAddr, mut rng: Rng) -> Operator {
        let client = Client::new(&addr.to_string(), settings(&mut rng));
        Operator {
            admin: client.admin().unwrap(),
            client,
            rng,
            topics: BTreeMap::new(),
            gone: BTreeSet::new(),
            records_written: 0,
            done: OperationCounts::default(),
        }
    }

    fn something(&mut self, ledger: &Ledger) {
        let name = *self.rng.pick(&NAMES).unwrap();
        match self.rng.below(4) {
            0 => self.trim(ledger),
            1 if self.topics.contains_key(name) => self.delete(name),
            _ if self.topics.contains_key(name) => self.fill(name),
            _ => self.create(name),
        }
    }

    /// Trims a partition of `load` to a random offset.
    fn trim(&mut self, ledger: &Ledger) {
        let partition = self.rng.below(PARTITIONS as u64) as usize;
        let before = {
            let part = &mut ledger.parts()[partition];
            let to = part.trimmed.requested + self.rng.below(part.end - part.trimmed.requested + 1);
            part.trimmed.request(to);
            to
        };
        let start = self.admin.delete_records("load", partition as u32, Offset(before)).unwrap();
        assert!(start.0 >= before, "partition {partition} begins at {start} after a trim to {before}");
        ledger.parts()[partition].trimmed.ack(before);
        self.done.trims += 1;
    }

    fn create(&mut self, name: &str) {
        let partitions = 1 + self.rng.below(4);
        let made = self.admin.create_topic(name, partitions as u32, &[("segment.bytes", "262144")]);
        let id = match made {
            Ok(id) => Some(id),
            Err(error) => self.look(name, &error),
        };
        let Some(id) = id else { return };
        assert!(!self.gone.contains(&id), "{name} is a topic that was deleted");
        let records = vec![Vec::new(); partitions as usize];
        let producer = self.client.producer(ProducerSettings::default()).unwrap();
        self.topics.insert(name.to_owned(), SmallTopic { id, records, producer });
        self.done.created += 1;
    }

    fn delete(&mut self, name: &str) {
        let id = self.topics[name].id;
        if let Err(error) = self.admin.delete_topic(name)
            && let Some(still) = self.look(name, &error)
        {
            assert_eq!(still, id, "{name}");
            return;
        }
        self.topics.remove(name);
        self.gone.insert(id);
        self.done.deleted += 1;
    }

    /// Looks up a topic's id after a lost response, since the request may have been applied.
    fn look(&mut self, name: &str, error: &Error) -> Option<TopicId> {
        assert!(matches!(error.kind(), Kind::Closed | Kind::Retry), "{name}: {error}");
        self.done.unanswered += 1;
        match self.admin.topic(name) {
            Ok(topic) => Some(topic.id),
            Err(error) if error.code == Code::UnknownTopic => None,
            Err(error) => panic!("{name}: {error}"),
        }
    }

    /// Writes a few records that contain the topic's id.
    fn fill(&mut self, name: &str) {
        let topic = self.topics.get_mut(name).expect("it is there");
        for _ in 0..=self.rng.below(5) {
            self.records_written += 1;
            let partition = self.rng.below(topic.records.len() as u64) as usize;
            let mut value = format!("{} {}", self.records_written, topic.id).into_bytes();
            value.resize(value.len() + self.rng.below(30_000) as usize, b'.');
            let record = NewRecord::to(name).partition(partition as u32).value(value.clone());
            let acked = topic.producer.send_record(&record).unwrap_or_else(|error| panic!("{name}: {error}"));
            let records = &mut topic.records[partition];
            assert!(acked.offset.is_none_or(|offset| offset.0 == records.len() as u64), "{name}: {acked:?}");
            records.push(value);
        }
    }
}
