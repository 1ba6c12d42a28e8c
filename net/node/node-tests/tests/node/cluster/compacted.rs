//! Tests that no copy of a compacted partition brings a deleted key back or loses a live one, and their
//! fixture: a compacted topic with a model of its keys.

mod backups;
mod replicas;

use crate::cluster::client::{create, fetch, produce, text};
use crate::cluster::nodes::{Nodes, ms};
use bytes::Bytes;
use flumen_io::IoBackend;
use flumen_io::mem::MemBackend;
use flumen_kafka::messages::create_topics_request::CreatableTopicConfig;
use flumen_kafka::messages::{CreateTopicsResponse, FetchResponse, ProduceResponse};
use flumen_kafka::{Api, codes};
use flumen_log::segment::ReadBudget;
use flumen_log::superblock::Superblock;
use flumen_model::batch::{BatchBuilder, Batches, Compression};
use flumen_model::records::Records;
use flumen_model::{Offset, ShardId, UnixMillis};
use flumen_node::shard_spec;
use flumen_simulated_node::inspect;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

const TOPIC: &str = "table";
/// With values of this size, [`KEYS`] take several segments and chunks, and exceed a leader's cache.
const VALUE_BYTES: usize = 12_000;
const KEYS: u8 = 96;

/// A key and its version; `None` is a tombstone.
type Change = (u8, Option<u32>);

fn changes_in(batches: &[u8], from: Offset) -> Vec<Change> {
    let mut changes = Vec::new();
    for batch in Batches::new(batches) {
        for record in
            Records::new(&batch, batch.payload()).map(Result::unwrap).filter(|record| record.offset >= from)
        {
            let version = record.value.map(|value| u32::from_le_bytes(value[..4].try_into().unwrap()));
            changes.push((record.key.unwrap()[0], version));
        }
    }
    changes
}

/// The live keys after some changes.
fn replay(changes: impl IntoIterator<Item = Change>) -> BTreeMap<u8, u32> {
    let newest: BTreeMap<_, _> = changes.into_iter().collect();
    newest.into_iter().filter_map(|(key, version)| Some((key, version?))).collect()
}

/// The partition in a data directory.
#[derive(Default)]
struct Stored {
    changes: Vec<Change>,
    end: u64,
    has_holes: bool,
}

/// A topic with one partition that is compacted within a second, and every change that it has acked.
struct Table {
    nodes: Rc<Nodes>,
    history: RefCell<BTreeMap<u64, Change>>,
    version: Cell<u32>,
}

impl Table {
    /// Creates the topic with a value for each of [`KEYS`].
    async fn create(nodes: &Rc<Nodes>, settings: &[(&str, &str)]) -> Rc<Table> {
        let defaults =
            [("cleanup.policy", "compact"), ("max.compaction.lag.ms", "200"), ("delete.retention.ms", "200")];
        let settings: BTreeMap<_, _> = defaults.iter().chain(settings).copied().collect();
        let mut request = create(TOPIC, 1, 3);
        request.topics[0].configs.extend(settings.into_iter().map(|(key, value)| {
            CreatableTopicConfig::default().with_name(text(key)).with_value(Some(text(value)))
        }));
        nodes.within.set(ms(20_000));
        let is_created = |response: CreateTopicsResponse| {
            [codes::NONE, 36].contains(&response.topics[0].error_code).then_some(())
        };
        nodes.call((Api::CreateTopics, 5), &request, is_created).await;
        let table = Table { nodes: nodes.clone(), history: RefCell::default(), version: Cell::new(0) };
        table.put(0..KEYS).await;
        Rc::new(table)
    }

    async fn put(&self, keys: Range<u8>) {
        self.version.set(self.version.get() + 1);
        self.write(keys.map(|key| (key, Some(self.version.get()))).collect()).await;
    }

    async fn delete(&self, keys: impl IntoIterator<Item = u8>) {
        self.write(keys.into_iter().map(|key| (key, None)).collect()).await;
    }

    /// Writes batches of several records, so that compaction leaves gaps inside batches too.
    async fn write(&self, changes: Vec<Change>) {
        for changes in changes.chunks(4) {
            let mut batch = BatchBuilder::new(1 << 20, Compression::None).unwrap();
            for (key, version) in changes {
                let value = version.map(|version| version.to_le_bytes().repeat(VALUE_BYTES / 4));
                batch
                    .append(UnixMillis(self.nodes.backend.wall_ms()), Some(&[*key]), value.as_deref(), &[])
                    .unwrap();
            }
            let mut request = produce(TOPIC, 0, "");
            request.topic_data[0].partition_data[0].records = Some(batch.finish());
            let acked = |response: ProduceResponse| {
                let partition = &response.responses[0].partition_responses[0];
                (partition.error_code == codes::NONE).then_some(partition.base_offset as u64)
            };
            let base_offset = self.nodes.call((Api::Produce, 9), &request, acked).await;
            self.history.borrow_mut().extend((base_offset..).zip(changes.iter().copied()));
        }
    }

    /// Deletes every sixth key from `first` on, rewrites others, and waits until the tombstones are gone.
    async fn delete_and_compact(&self, first: u8) {
        self.delete((first..KEYS - 30).step_by(6)).await;
        self.put(KEYS - 30..KEYS).await;
        for _ in 0..10 {
            self.nodes.backend.sleep(ms(2_000)).await;
            if self.consume().await.iter().all(|(_, version)| version.is_some()) {
                return;
            }
        }
        panic!("the tombstones are not removed");
    }

    /// Deletes and rewrites a few keys, and lets compaction proceed a little.
    async fn churn(&self) {
        let key = (self.nodes.backend.entropy() % u64::from(KEYS - 2)) as u8;
        self.delete([key]).await;
        self.put(key + 1..key + 2).await;
        self.nodes.backend.sleep(ms(300)).await;
    }

    /// Everything that the leader serves.
    async fn consume(&self) -> Vec<Change> {
        let first = self.history.borrow().keys().next().copied().unwrap_or(0);
        let mut next = first as i64;
        let mut changes = Vec::new();
        loop {
            let served = |mut response: FetchResponse| {
                response.responses.pop()?.partitions.pop().filter(|part| part.error_code == codes::NONE)
            };
            let part = self.nodes.call((Api::Fetch, 11), &fetch(TOPIC, 0, next), served).await;
            let batches: Bytes = part.records.unwrap_or_default();
            let Some(last) = Batches::new(&batches).last() else { return changes };
            next = last.next_offset().0 as i64;
            changes.extend(changes_in(&batches, Offset(first)));
        }
    }

    fn end(&self) -> u64 {
        self.history.borrow().last_key_value().map_or(0, |(offset, _)| offset + 1)
    }

    /// The live keys as of an offset.
    fn keys_at(&self, end: u64) -> BTreeMap<u8, u32> {
        replay(self.history.borrow().range(..end).map(|(_, change)| *change))
    }

    /// Reads the partition from a machine on which nothing runs.
    async fn stored(&self, machine: usize) -> Stored {
        let config = self.nodes.config(machine);
        let stored = Rc::new(RefCell::new(Stored::default()));
        let found = stored.clone();
        let read = move |backend: MemBackend| async move {
            let (superblock, _) = Superblock::read(&backend, &config.data).await.unwrap().unwrap();
            for shard in (0..superblock.shards).map(ShardId) {
                let spec = shard_spec(&config.data, &superblock, shard, &config.limits);
                let logs = inspect(&backend, spec).await.unwrap().raft_groups;
                let Some(log) = logs.iter().find(|log| !log.raft_group().is_state()) else { continue };
                let mut next = log.log_start();
                let end = log.high_watermark();
                let mut changes = Vec::new();
                let segments = log.segments().unwrap();
                let budget = ReadBudget::new(1 << 20, 1 << 18);
                while next < end && !log.has_holes() {
                    let batches =
                        segments.reader().read(&backend, &budget, next, end, 1 << 20).await.unwrap().concat();
                    next = Batches::new(&batches).last().map_or(end, |batch| batch.next_offset());
                    changes.extend(changes_in(&batches, log.log_start()));
                }
                found.replace(Stored { changes, end: end.0, has_holes: log.has_holes() });
            }
        };
        self.nodes.machine(machine).start(|_| vec![read]).ended().await;
        stored.take()
    }

    /// Checks that a directory has exactly the keys that were live at its own end.
    async fn assert_consistent(&self, machine: usize) -> Stored {
        let stored = self.stored(machine).await;
        if !stored.has_holes {
            assert_eq!(replay(stored.changes.clone()), self.keys_at(stored.end), "machine {machine}");
        }
        stored
    }

    /// Kills a node, and checks that its replica was complete and up to date.
    async fn kill_and_assert_complete(&self, node: usize) {
        let end = self.end();
        self.nodes.backend.sleep(ms(500)).await;
        self.nodes.kill(node);
        let stored = self.assert_consistent(node).await;
        assert!(!stored.has_holes, "node {node} is still missing records");
        // The journal does not always say that its last entries are committed.
        assert!(stored.end + 4 >= end, "node {node} ends at {} of {end}", stored.end);
    }
}
