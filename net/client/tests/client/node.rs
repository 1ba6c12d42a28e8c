//! A fake node: a connection's bytes go in, and bytes come out. It keeps an in-memory log per partition and
//! checks idempotent batches like a real node. Tests inject its faults.

use bytes::{Bytes, BytesMut};
use flumen_client::model::batch::{self, BatchView, validate_produced};
use flumen_client::model::limits::{BATCH_BYTES_HARD_MAX, FRAME_BYTES_MAX, PRODUCER_BATCHES_KEPT};
use flumen_client::model::{
    Code, Error, NodeId, Offset, ProducerId, RaftGroupId, Result, ShardId, TopicId, UnixMillis,
};
use flumen_client::wire::*;
use flumen_wire::node::{FEATURES, encode_skip};
use std::collections::{BTreeMap, VecDeque};
use uuid::Uuid;

/// A producer's latest batches in a partition: first sequence, last sequence and base offset.
type RecentBatches = VecDeque<(i32, i32, Offset)>;

/// A partition.
#[derive(Default)]
pub(crate) struct Group {
    pub(crate) shard: u16,
    pub(crate) batches: Vec<Bytes>,
    pub(crate) log_start: Offset,
    pub(crate) next: Offset,
    /// The first corrupt offset; nothing is served from there on.
    pub(crate) corrupt_from: Option<Offset>,
    /// As in a queue, a subscription below the log start continues there.
    pub(crate) is_queue: bool,
    /// The metadata lists it, but its leader does not know it yet.
    pub(crate) is_unknown: bool,
    producers: BTreeMap<ProducerId, RecentBatches>,
}

/// The fault injector, called first for each batch.
pub(crate) type Fault = Box<dyn FnMut(RaftGroupId) -> Option<Code> + Send>;

/// The node.
pub(crate) struct Node {
    pub(crate) id: Uuid,
    pub(crate) shards: u16,
    /// The newest protocol version that it supports.
    pub(crate) version_max: u16,
    pub(crate) features: u64,
    pub(crate) topics: BTreeMap<String, (TopicId, Vec<RaftGroupId>)>,
    pub(crate) groups: BTreeMap<RaftGroupId, Group>,
    pub(crate) positions: BTreeMap<String, BTreeMap<RaftGroupId, OffsetCommit>>,
    pub(crate) fault: Fault,
    pub(crate) metadata_requests: usize,
    /// Another node that the routes name as the leader of all partitions.
    pub(crate) leader: Option<NodeRoute>,
    last_producer: i64,
    last_group: u64,
}

/// A connection as the node sees it.
#[derive(Default)]
pub(crate) struct Peer {
    shard: Option<u16>,
    received: BytesMut,
    pub(crate) out: BytesMut,
    /// Raft group, next offset and credit by handle.
    subscriptions: BTreeMap<u32, (RaftGroupId, Offset, i64)>,
}

impl Node {
    pub(crate) fn new(shards: u16) -> Node {
        Node {
            id: Uuid::from_u128(1),
            shards,
            version_max: VERSION_MAX,
            features: FEATURES,
            topics: BTreeMap::new(),
            groups: BTreeMap::new(),
            positions: BTreeMap::new(),
            fault: Box::new(|_| None),
            metadata_requests: 0,
            leader: None,
            last_producer: 0,
            last_group: 15,
        }
    }

    pub(crate) fn with_topic(mut self, name: &str, partitions: u32) -> Node {
        self.create(name, partitions).unwrap();
        self
    }

    pub(crate) fn create(&mut self, name: &str, partitions: u32) -> Result<TopicId> {
        if self.topics.contains_key(name) {
            return Err(Error::new(Code::TopicExists, "it is there"));
        }
        let groups: Vec<RaftGroupId> = (0..partitions).map(|_| self.new_group()).collect();
        let id = TopicId::from_random(u128::from(self.last_group));
        self.topics.insert(name.to_string(), (id, groups));
        Ok(id)
    }

    pub(crate) fn add_partition(&mut self, topic: &str) {
        let group = self.new_group();
        self.topics.get_mut(topic).unwrap().1.push(group);
    }

    fn new_group(&mut self) -> RaftGroupId {
        self.last_group += 1;
        let shard = (self.last_group % u64::from(self.shards)) as u16;
        self.groups.insert(RaftGroupId(self.last_group), Group { shard, ..Group::default() });
        RaftGroupId(self.last_group)
    }

    pub(crate) fn delete(&mut self, name: &str) -> Result<()> {
        let (_, groups) =
            self.topics.remove(name).ok_or_else(|| Error::new(Code::UnknownTopic, "no such topic"))?;
        groups.iter().for_each(|group| drop(self.groups.remove(group)));
        Ok(())
    }

    pub(crate) fn group(&self, topic: &str, partition: usize) -> &Group {
        &self.groups[&self.topics[topic].1[partition]]
    }

    pub(crate) fn group_mut(&mut self, topic: &str, partition: usize) -> &mut Group {
        let id = self.topics[topic].1[partition];
        self.groups.get_mut(&id).unwrap()
    }

    /// All values of a partition, in the order of its log.
    pub(crate) fn values(&self, topic: &str, partition: usize) -> Vec<(u64, String)> {
        let mut values = Vec::new();
        for bytes in &self.group(topic, partition).batches {
            let view = BatchView::parse(bytes).unwrap();
            let mut scratch = Vec::new();
            for record in flumen_client::model::records::open(&view, &mut scratch, 1 << 24).unwrap() {
                let record = record.unwrap();
                values.push((record.offset.0, String::from_utf8(record.value.unwrap().to_vec()).unwrap()));
            }
        }
        values
    }

    /// Appends records without a client.
    pub(crate) fn append(&mut self, topic: &str, partition: usize, values: &[String]) {
        let mut builder = batch::BatchBuilder::new(1 << 20, batch::Compression::None).unwrap();
        for value in values {
            builder.append(UnixMillis(1000), None, Some(value.as_bytes()), &[]).unwrap();
        }
        let id = self.topics[topic].1[partition];
        self.take_batch(id, &builder.finish()).unwrap();
    }

    /// Consumes a client's bytes and responds to complete requests. An error closes the connection.
    pub(crate) fn feed(&mut self, peer: &mut Peer, bytes: &[u8]) -> Result<()> {
        peer.received.extend_from_slice(bytes);
        if peer.shard.is_none() && !self.greet(peer)? {
            return Ok(());
        }
        while let Next::Frame { header, frame_bytes } = frame::next(&peer.received, FRAME_BYTES_MAX)? {
            let body = peer.received.split_to(frame_bytes).freeze().slice(FRAME_HEADER_BYTES..);
            self.respond(peer, &header, &body)?;
        }
        self.push(peer);
        Ok(())
    }

    fn greet(&mut self, peer: &mut Peer) -> Result<bool> {
        let Opening::Hello { correlation, hello, bytes } = read_opening(&peer.received)? else {
            return Ok(false);
        };
        drop(peer.received.split_to(bytes));
        let version = hello.negotiate()?.0;
        let features = hello.features & self.features;
        let shard = hello.shard_wanted.filter(|shard| shard.0 < self.shards).unwrap_or(ShardId(0));
        peer.shard = Some(shard.0);
        let reply = HelloReply {
            version: version.min(self.version_max),
            features,
            shard,
            shards: self.shards,
            node: self.id,
            server_version: "test".to_string(),
        };
        encode_reply::<HelloRequest>(correlation, &reply, &mut peer.out);
        Ok(true)
    }

    fn respond(&mut self, peer: &mut Peer, header: &FrameHeader, body: &Bytes) -> Result<()> {
        let correlation = header.correlation();
        let request = AnyRequest::decode(header.kind(), body)?;
        let kind = request.kind();
        if let Err(error) = self.handle(peer, correlation, request) {
            encode_error(kind, correlation, &error, &mut peer.out);
        }
        Ok(())
    }

    fn handle(&mut self, peer: &mut Peer, correlation: u32, request: AnyRequest) -> Result<()> {
        macro_rules! reply {
            ($request:ty, $reply:expr) => {{
                let reply = $reply;
                encode_reply::<$request>(correlation, &reply, &mut peer.out)
            }};
        }
        match request {
            AnyRequest::Produce(request) => {
                if let Some(code) = (self.fault)(request.group) {
                    if code == Code::Timeout && self.owned(request.group, peer).is_ok() {
                        // After a timeout, the batch may still have been appended.
                        let _ = self.take_batch(request.group, &request.batch);
                    }
                    return Err(Error::new(code, "a test's fault"));
                }
                self.owned(request.group, peer)?;
                let base_offset = self.take_batch(request.group, &request.batch)?;
                if request.acks != Acks::None {
                    let reply = ProduceReply { base_offset, append_time: None, log_start: Offset(0) };
                    reply!(ProduceRequest, reply);
                }
            }
            AnyRequest::Metadata(request) => {
                self.metadata_requests += 1;
                reply!(MetadataRequest, self.metadata(&request));
            }
            AnyRequest::Routes(request) => {
                self.metadata_requests += 1;
                let known = self.metadata(&MetadataRequest { topics: request.topics });
                let leader = |of: PartitionMetadata| Leader {
                    group: of.group,
                    node: Some(self.leader.as_ref().map_or(NodeId::FIRST, |leader| leader.node)),
                    shard: of.shard,
                    epoch: of.leader_epoch,
                };
                let topic = |topic: TopicMetadata| TopicRoutes {
                    name: topic.name,
                    id: topic.id,
                    partitions: topic.partitions.into_iter().map(leader).collect(),
                };
                let topics = known.topics.into_iter().map(topic).collect();
                let nodes = self.leader.iter().cloned().collect();
                reply!(RoutesRequest, RoutesReply { node: NodeId::FIRST, nodes, topics });
            }
            AnyRequest::InitProducer(_) => {
                self.last_producer += 1;
                let producer_id = ProducerId(self.last_producer);
                reply!(InitProducerRequest, InitProducerReply { producer_id, producer_epoch: 0 });
            }
            AnyRequest::ListOffsets(request) => {
                reply!(ListOffsetsRequest, self.list_offsets(&request, peer)?)
            }
            AnyRequest::Subscribe(request) => {
                let group = self.owned(request.group, peer)?;
                if (request.offset < group.log_start && !group.is_queue) || request.offset > group.next {
                    return Err(Error::new(Code::OffsetOutOfRange, "it is not there"));
                }
                let high_watermark = group.next;
                let log_start = group.log_start;
                let one = (request.group, request.offset, i64::from(request.credit_bytes));
                assert!(peer.subscriptions.insert(request.handle, one).is_none(), "a handle is used once");
                reply!(
                    SubscribeRequest,
                    SubscribeReply { offset: request.offset, high_watermark, log_start }
                );
            }
            AnyRequest::Credit(request) => {
                if let Some(one) = peer.subscriptions.get_mut(&request.handle) {
                    one.2 += i64::from(request.credit_bytes);
                }
            }
            AnyRequest::Unsubscribe(request) => {
                peer.subscriptions.remove(&request.handle);
                reply!(UnsubscribeRequest, Empty);
            }
            AnyRequest::CreateTopic(request) => {
                let id = self.create(&request.name, request.partitions)?;
                reply!(CreateTopicRequest, CreateTopicReply { id, metadata_version: 1 });
            }
            AnyRequest::DeleteTopic(request) => {
                self.delete(&request.name)?;
                reply!(DeleteTopicRequest, MetadataVersion { metadata_version: 1 });
            }
            AnyRequest::AlterTopic(_) => reply!(AlterTopicRequest, MetadataVersion { metadata_version: 1 }),
            AnyRequest::Trim(request) => {
                self.owned(request.group, peer)?;
                let group = self.groups.get_mut(&request.group).expect("it was just there");
                group.log_start = group.log_start.max(request.before_offset);
                reply!(TrimRequest, TrimReply { log_start: group.log_start });
            }
            AnyRequest::CommitOffsets(request) => {
                let kept = self.positions.entry(request.subscription).or_default();
                kept.extend(request.positions.into_iter().map(|position| (position.group, position)));
                reply!(CommitOffsetsRequest, Empty);
            }
            AnyRequest::FetchOffsets(request) => {
                let kept = self.positions.get(&request.subscription);
                let kept = kept.ok_or_else(|| Error::new(Code::UnknownGroup, "no such subscription"))?;
                let positions = kept.values().cloned().map(|position| CommittedOffset {
                    group: position.group,
                    offset: position.offset,
                    leader_epoch: position.leader_epoch,
                    commit_time: UnixMillis(1),
                    metadata: position.metadata,
                });
                reply!(FetchOffsetsRequest, FetchOffsetsReply { positions: positions.collect() });
            }
            AnyRequest::ListSubscriptions(_) => {
                let names = self.positions.keys().cloned().collect();
                reply!(ListSubscriptionsRequest, ListSubscriptionsReply { names });
            }
            AnyRequest::DeleteSubscription(request) => {
                self.positions.remove(&request.subscription);
                reply!(DeleteSubscriptionRequest, Empty);
            }
            AnyRequest::Describe(request) => {
                let groups = request.groups.iter().map(|group| self.describe(*group)).collect();
                reply!(DescribeRequest, DescribeReply { groups });
            }
            AnyRequest::Ping(_) => reply!(PingRequest, Empty),
            AnyRequest::Status(_) => {
                let json = format!("{{\"shard\":{}}}", peer.shard.unwrap());
                reply!(StatusRequest, StatusReply { json });
            }
            other => return Err(Error::new(Code::Unsupported, format!("{:?}", other.kind()))),
        }
        Ok(())
    }

    fn owned(&self, group: RaftGroupId, peer: &Peer) -> Result<&Group> {
        let found = self.groups.get(&group).filter(|group| !group.is_unknown);
        let found = found.ok_or_else(|| Error::new(Code::UnknownTopic, "no such group"))?;
        match Some(found.shard) == peer.shard {
            true => Ok(found),
            false => Err(Error::new(Code::WrongShard, "another shard has it")),
        }
    }

    fn metadata(&self, request: &MetadataRequest) -> MetadataReply {
        let wanted = |name: &String| request.topics.is_empty() || request.topics.contains(name);
        let partition = |group: &RaftGroupId| PartitionMetadata {
            group: *group,
            shard: ShardId(self.groups[group].shard),
            leader_epoch: 3,
        };
        let topic = |(name, (id, groups)): (&String, &(TopicId, Vec<RaftGroupId>))| TopicMetadata {
            name: name.clone(),
            id: *id,
            internal: false,
            settings: Vec::new(),
            partitions: groups.iter().map(partition).collect(),
        };
        let topics = self.topics.iter().filter(|(name, _)| wanted(name)).map(topic).collect();
        MetadataReply { metadata_version: 1, topics }
    }

    fn describe(&self, id: RaftGroupId) -> PartitionDescription {
        let group = &self.groups[&id];
        PartitionDescription {
            group: id,
            error: None,
            log_start: group.log_start,
            high_watermark: group.next,
            log_end: group.next,
            bytes: group.batches.iter().map(Bytes::len).sum::<usize>() as u64,
            leader_epoch: 3,
            state: PartitionState::Healthy,
            damaged_from: None,
        }
    }

    fn list_offsets(&self, request: &ListOffsetsRequest, peer: &Peer) -> Result<ListOffsetsReply> {
        let group = self.owned(request.group, peer)?;
        let (offset, timestamp) = match request.of {
            OffsetOf::Latest => (Some(group.next), None),
            OffsetOf::Earliest => (Some(group.log_start), None),
            OffsetOf::MaxTimestamp => (None, None),
            OffsetOf::Time(time) => {
                let mut views = group.batches.iter().map(|bytes| BatchView::parse(bytes).unwrap());
                let found = views.find(|view| view.max_timestamp() >= time);
                (found.map(|view| view.base_offset()), found.map(|view| view.max_timestamp()))
            }
        };
        Ok(ListOffsetsReply { offset, timestamp })
    }

    /// Checks a batch like a real node, and appends it.
    fn take_batch(&mut self, id: RaftGroupId, bytes: &[u8]) -> Result<Offset> {
        let view = validate_produced(bytes, BATCH_BYTES_HARD_MAX)?;
        let group = self.groups.get_mut(&id).expect("the owner was checked");
        if let Some(producer) = view.producer_id() {
            let kept = group.producers.get(&producer);
            if let Some(base) = check_sequence(kept, view.base_sequence(), view.last_sequence())? {
                return Ok(base);
            }
            let kept = group.producers.entry(producer).or_default();
            kept.push_back((view.base_sequence(), view.last_sequence(), group.next));
            if kept.len() > PRODUCER_BATCHES_KEPT {
                kept.pop_front();
            }
        }
        let base = group.next;
        let mut copy = BytesMut::from(bytes);
        batch::assign(&mut copy, base, 3);
        group.batches.push(copy.freeze());
        group.next = base.plus(u64::from(view.record_count()));
        Ok(base)
    }

    /// Pushes the batches for which subscriptions have credit.
    pub(crate) fn push(&mut self, peer: &mut Peer) {
        let Peer { subscriptions, out, .. } = peer;
        let mut ended = Vec::new();
        for (handle, (id, next, credit)) in subscriptions.iter_mut() {
            let Some(group) = self.groups.get(id) else {
                encode_push_end(*handle, &Error::new(Code::UnknownTopic, "it was deleted"), out);
                ended.push(*handle);
                continue;
            };
            if *next < group.log_start && group.is_queue {
                *next = group.log_start;
                if *next == group.next {
                    encode_skip(*handle, *next, out);
                }
            }
            if *next < group.log_start {
                encode_push_end(*handle, &Error::new(Code::OffsetOutOfRange, "it was trimmed"), out);
                ended.push(*handle);
                continue;
            }
            for bytes in &group.batches {
                let view = BatchView::parse(bytes).unwrap();
                if group.corrupt_from.is_some_and(|corrupt_from| view.next_offset() > corrupt_from) {
                    encode_push_end(*handle, &Error::new(Code::Corrupt, "it is corrupt"), out);
                    ended.push(*handle);
                    break;
                }
                if view.next_offset() <= *next || *credit <= 0 {
                    continue;
                }
                *next = view.next_offset();
                *credit -= bytes.len() as i64;
                encode_push_header(
                    *handle,
                    PushHead::new(*id, group.next, group.log_start),
                    bytes.len(),
                    out,
                );
                out.extend_from_slice(bytes);
            }
        }
        subscriptions.retain(|handle, _| !ended.contains(handle));
    }
}

/// The base offset of a duplicate; `None` if the batch is next in sequence.
fn check_sequence(kept: Option<&RecentBatches>, first: i32, last: i32) -> Result<Option<Offset>> {
    // An unknown producer may begin with any sequence.
    let Some(kept) = kept else { return Ok(None) };
    if let Some((_, _, base)) = kept.iter().find(|(one, other, _)| (*one, *other) == (first, last)) {
        return Ok(Some(*base));
    }
    let newest = kept.back().expect("a known producer has a batch").1;
    if first == newest.wrapping_add(1) & i32::MAX {
        return Ok(None);
    }
    let code = if first <= newest { Code::DuplicateSequence } else { Code::OutOfOrderSequence };
    Err(Error::new(code, format!("sequence {first} does not follow {newest}")))
}
