//! A text listing of everything that a client can read from a node: topics with settings, records, committed
//! offsets, and the responses to producer retries. Creating it changes nothing on the node. Also lists the
//! findings of `check`, without its wording, which may change.

use crate::common::NativeClient;
use bytes::BytesMut;
use flumen_io::IoBackend;
use flumen_model::batch::{BatchView, Batches};
use flumen_model::node::limits::BATCH_BYTES_HARD_MAX;
use flumen_model::records::{Record, open};
use flumen_model::{Offset, RaftGroupId, ShardId};
use flumen_node::check::Report;
use flumen_wire::*;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fmt::Write;
use std::net::SocketAddr;
use std::path::Path;
use std::rc::Rc;

/// One partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartitionListing {
    /// Its Raft group, shard and offset range.
    pub head: String,
    /// A line for each batch and record, in order; the last one says why reading ended before the end.
    pub records: Vec<String>,
    /// A line for each batch of an idempotent producer: the response when it is retried.
    pub repeats: Vec<String>,
}

/// What a node holds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listing {
    /// A line for each topic.
    pub topics: BTreeMap<String, String>,
    /// By name of the topic and number.
    pub partitions: BTreeMap<(String, usize), PartitionListing>,
    /// A line for each committed offset.
    pub positions: Vec<String>,
}

/// A client with a connection to each shard.
pub struct Reader<B: IoBackend> {
    pub control: Rc<NativeClient<B>>,
    owners: BTreeMap<ShardId, Rc<NativeClient<B>>>,
}

impl<B: IoBackend> Reader<B> {
    pub async fn connect(backend: &B, native: SocketAddr) -> Reader<B> {
        let control = NativeClient::connect_to(backend, native, 0).await;
        let topics = control.call(&MetadataRequest { topics: Vec::new() }).await.unwrap().topics;
        let mut owners = BTreeMap::from([(ShardId(0), control.clone())]);
        for shard in topics.iter().flat_map(|topic| &topic.partitions).map(|partition| partition.shard) {
            if let Entry::Vacant(vacant) = owners.entry(shard) {
                vacant.insert(NativeClient::connect_to(backend, native, shard.0).await);
            }
        }
        Reader { control, owners }
    }

    pub fn owner(&self, shard: ShardId) -> &NativeClient<B> {
        &self.owners[&shard]
    }

    pub async fn topics(&self) -> Vec<TopicMetadata> {
        self.control.call(&MetadataRequest { topics: Vec::new() }).await.unwrap().topics
    }

    /// Reads everything.
    pub async fn listing(&self) -> Listing {
        let mut listing = Listing::default();
        let mut names = BTreeMap::new();
        for topic in self.topics().await {
            let mut line = format!("topic {} {}", topic.name, topic.id);
            topic.settings.iter().for_each(|(key, value)| write!(line, " {key}={value}").unwrap());
            for (number, partition) in topic.partitions.iter().enumerate() {
                names.insert(partition.group, format!("{}/{number}", topic.name));
                let listed = self.partition(partition).await;
                listing.partitions.insert((topic.name.clone(), number), listed);
            }
            listing.topics.insert(topic.name, line);
        }
        listing.positions = self.positions(&names).await;
        listing
    }

    async fn partition(&self, partition: &PartitionMetadata) -> PartitionListing {
        let owner = self.owner(partition.shard);
        let describe = DescribeRequest { groups: vec![partition.group] };
        let state = owner.call(&describe).await.unwrap().groups.remove(0);
        assert_eq!(state.error, None);
        let mut head = format!(
            "group {} shard {} from {} to {} {:?}",
            partition.group, partition.shard, state.log_start, state.high_watermark, state.state
        );
        state.damaged_from.iter().for_each(|from| write!(head, " damaged from {from}").unwrap());
        let mut listed = PartitionListing { head, ..PartitionListing::default() };
        let mut next = state.log_start;
        while next < state.high_watermark {
            let fetch = FetchRequest {
                group: partition.group,
                offset: next,
                bytes_max: 1 << 20,
                wait_ms: 0,
                bytes_min: 0,
            };
            let batches = match owner.call(&fetch).await {
                Ok(reply) => reply.batches,
                Err(error) => {
                    listed.records.push(format!("{next}: {:?}", error.code));
                    break;
                }
            };
            assert!(!batches.is_empty(), "there is more below {}", state.high_watermark);
            for batch in Batches::new(&batches).filter(|batch| batch.next_offset() > next) {
                list_batch(&batch, next, &mut listed.records);
                listed.repeats.extend(repeat(owner, partition.group, &batch).await);
            }
            next = Batches::new(&batches).last().unwrap().next_offset();
        }
        listed
    }

    async fn positions(&self, names: &BTreeMap<RaftGroupId, String>) -> Vec<String> {
        let mut lines = Vec::new();
        for name in self.control.call(&ListSubscriptionsRequest {}).await.unwrap().names {
            lines.push(format!("subscription {name}"));
            let fetch = FetchOffsetsRequest { subscription: name };
            for position in self.control.call(&fetch).await.unwrap().positions {
                let group = names.get(&position.group).cloned();
                lines.push(format!(
                    "  {} at {} epoch {} time {} metadata {:?}",
                    group.unwrap_or_else(|| format!("group {}", position.group)),
                    position.offset,
                    position.leader_epoch,
                    position.commit_time,
                    position.metadata
                ));
            }
        }
        lines
    }
}

/// A line for the batch and one for each record from `from` on.
fn list_batch(batch: &BatchView<'_>, from: Offset, lines: &mut Vec<String>) {
    batch.check_crc().unwrap();
    let mut line = format!(
        "batch {} to {} {} crc {:08x} epoch {}",
        batch.base_offset(),
        batch.last_offset(),
        batch.compression().name(),
        batch.crc(),
        batch.leader_epoch()
    );
    if batch.is_append_time() {
        line += " append time";
    }
    if let Some(producer) = batch.producer_id() {
        write!(line, " producer {producer}/{} at {}", batch.producer_epoch(), batch.base_sequence()).unwrap();
    }
    lines.push(line);
    let mut scratch = Vec::new();
    for record in open(batch, &mut scratch, BATCH_BYTES_HARD_MAX).unwrap() {
        let record = record.unwrap();
        if record.offset >= from {
            lines.push(record_line(&record));
        }
    }
}

fn record_line(record: &Record<'_>) -> String {
    let mut line = format!(
        "{} time {} key {} value {}",
        record.offset,
        record.timestamp,
        sum(record.key),
        sum(record.value)
    );
    for header in record.headers {
        write!(line, " {}={}", String::from_utf8_lossy(header.key), sum(header.value)).unwrap();
    }
    line
}

/// Length and checksum of bytes that may be none.
fn sum(bytes: Option<&[u8]>) -> String {
    bytes.map_or("none".to_string(), |bytes| format!("{}:{:08x}", bytes.len(), crc32c::crc32c(bytes)))
}

/// The response when an idempotent batch is retried, as by a client that saw no ack.
async fn repeat<B: IoBackend>(
    owner: &NativeClient<B>,
    raft_group: RaftGroupId,
    batch: &BatchView<'_>,
) -> Option<String> {
    let producer = batch.producer_id()?;
    let mut bytes = BytesMut::from(batch.bytes());
    // Reset the offset and leader epoch, which the checksum does not cover.
    flumen_model::batch::assign(&mut bytes, Offset(0), 0);
    let again = ProduceRequest { group: raft_group, acks: Acks::Quorum, batch: bytes.freeze() };
    let response = match owner.call(&again).await {
        Ok(reply) => reply.base_offset.to_string(),
        Err(error) => format!("{:?}", error.code),
    };
    let epoch = batch.producer_epoch();
    let sequence = batch.base_sequence();
    Some(format!("producer {producer}/{epoch} at {sequence} again: {response}"))
}

impl Listing {
    /// The text that lies beside a golden directory.
    pub fn text(&self) -> String {
        let mut out = String::new();
        for (name, topic) in &self.topics {
            writeln!(out, "{topic}").unwrap();
            for ((_, number), partition) in self.partitions.iter().filter(|((topic, _), _)| topic == name) {
                writeln!(out, "partition {name}/{number} {}", partition.head).unwrap();
                for line in partition.records.iter().chain(&partition.repeats) {
                    writeln!(out, "  {line}").unwrap();
                }
            }
        }
        self.positions.iter().for_each(|line| writeln!(out, "{line}").unwrap());
        out
    }
}

/// What `check` found, as text.
pub fn check_text(report: &Report, data: &Path) -> String {
    let mut out =
        format!("check: {} shards, {} topics, {} torn\n", report.shards, report.topics, report.torn);
    for one in &report.partitions {
        let topic = &one.topic;
        let number = one.partition;
        let raft_group = one.raft_group;
        write!(
            out,
            "  {topic}/{number} group {raft_group} shard {} from {} to {}",
            one.shard, one.log_start, one.end
        )
        .unwrap();
        if let Some(corrupted) = one.corrupt {
            write!(out, " damaged from {} to {}", corrupted.from, corrupted.to).unwrap();
        }
        one.lost.iter().for_each(|(from, to)| write!(out, " lost {from} to {to}").unwrap());
        out.push('\n');
    }
    for corruption in &report.corruption {
        let file = corruption.file.strip_prefix(data).unwrap_or(&corruption.file);
        writeln!(out, "  damage in {} at {}", file.display(), corruption.position).unwrap();
    }
    out
}
