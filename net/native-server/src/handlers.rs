//! Dispatch and handlers for all requests except Produce. A handler takes a frame body and returns response
//! frames. A request that has to wait runs in its own task and keeps its slot in the response order.

use crate::backup::CHUNK_BYTES_MAX;
use crate::connection::Connection;
use crate::forward::ShardAddress;
use bytes::{Bytes, BytesMut};
use flumen_access::Resource;
use flumen_engine::activity::Traffic;
use flumen_engine::groups::DeleteGroups;
use flumen_engine::metadata::Topic;
use flumen_io::IoBackend;
use flumen_io::local::{Notify, select2, timeout};
use flumen_model::cluster::AdminOperation;
use flumen_model::node::limits::ORDINARY_BATCH_BYTES_MAX;
use flumen_model::node::topic::CLEANUP_POLICY;
use flumen_model::node::transactions::Isolation;
use flumen_model::security::Operation;
use flumen_model::{Code, Error, Offset, RaftGroupId, Result, ShardId};
use flumen_rpc::{
    DeleteRecords, DescribePartitions, NewProducer, OffsetsByTime, PartitionDescription, single_result,
};
use flumen_wire::node::{
    ActivityRequest, AnyRequest, ChangeSettingsRequest, CompactRequest, DescribeCompactionRequest, FrameKind,
    Request, encode_reply,
};
use flumen_wire::*;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

/// The maximum number of partitions in one Describe request.
const DESCRIBE_MAX: usize = 20_000;
/// The upper bound on a fetch's wait time.
const FETCH_WAIT_MS_MAX: u32 = 60_000;

pub(crate) fn reply<R: Request>(correlation: u32, body: &R::Reply) -> Vec<Bytes> {
    let mut out = BytesMut::new();
    encode_reply::<R>(correlation, body, &mut out);
    // A response over the frame limit was replaced by a short error, which must not pin the large buffer
    // while it is queued.
    vec![if out.len() < out.capacity() / 4 { Bytes::copy_from_slice(&out) } else { out.freeze() }]
}

impl<B: IoBackend> Connection<B> {
    /// Handles any request except Produce.
    pub(crate) fn handle_any(self: &Rc<Self>, header: FrameHeader, body: Bytes) -> Result<()> {
        let correlation = header.correlation();
        let kind = match FrameKind::of_number(header.kind()) {
            Some((kind, Role::Request)) if kind.since() <= self.version => kind,
            // The response that the client expects is unknown, so close the connection with an error.
            _ => return Err(unknown_kind(header.kind())),
        };
        let request = AnyRequest::decode(header.kind(), &body);
        let request = match request.and_then(|request| self.authorize(&request).map(|()| request)) {
            Ok(AnyRequest::Credit(credit)) => {
                self.credit(credit.handle, credit.credit_bytes);
                return Ok(());
            }
            Ok(request) => request,
            Err(error) => {
                let slot = self.reserve_response(kind, correlation, None);
                self.respond_error(slot, &error);
                return Ok(());
            }
        };
        let slot = self.reserve_response(kind, correlation, raft_group_of(&request));
        match self.handle_immediate(correlation, &request) {
            Some(response) => self.respond(slot, response),
            None => {
                let charge = self.memory_charge(&request, body.len());
                self.running_bytes.set(self.running_bytes.get() + charge);
                let this = self.clone();
                drop(self.shard.backend().spawn(async move {
                    let response = this.handle_deferred(slot, correlation, request).await;
                    this.running_bytes.set(this.running_bytes.get() - charge);
                    this.transport.drained.notify_all();
                    if !this.is_closed() {
                        this.respond(slot, response);
                    }
                }));
            }
        }
        Ok(())
    }

    /// The memory charged to a running request: its own size, plus a reservation if a small request can cause
    /// a large response or much work. The connection is not read while its running requests exceed the limit.
    fn memory_charge(&self, request: &AnyRequest, body_bytes: usize) -> usize {
        match request {
            // These reserve memory later, in `read_with_capacity`.
            AnyRequest::Fetch(_)
            | AnyRequest::Take(_)
            | AnyRequest::Copy(_)
            | AnyRequest::CopySnapshots(_)
            | AnyRequest::CopyCompacted(_) => body_bytes,
            AnyRequest::ListOffsets(ListOffsetsRequest {
                of: OffsetOf::Earliest | OffsetOf::Latest, ..
            })
            | AnyRequest::Settle(_)
            | AnyRequest::Trim(_)
            | AnyRequest::CommitPositions(_)
            | AnyRequest::CommitAsMember(_)
            | AnyRequest::InitProducer(_)
            | AnyRequest::CreateTopic(_)
            | AnyRequest::DeleteTopic(_) => body_bytes,
            _ => body_bytes + self.reply_reservation(),
        }
    }

    /// Handles the request if that needs no waiting.
    fn handle_immediate(
        self: &Rc<Self>,
        correlation: u32,
        request: &AnyRequest,
    ) -> Option<Result<Vec<Bytes>>> {
        Some(match request {
            AnyRequest::Hello(_) | AnyRequest::Authenticate(_) => Err(unexpected(request.kind())),
            AnyRequest::Ping(_) => Ok(reply::<PingRequest>(correlation, &Empty)),
            // The authorization is all that it does.
            AnyRequest::CheckRight(_) => Ok(reply::<node::CheckRightRequest>(correlation, &Empty)),
            AnyRequest::Metadata(request) => {
                Ok(reply::<MetadataRequest>(correlation, &self.metadata(request)))
            }
            AnyRequest::Routes(request) => Ok(reply::<RoutesRequest>(correlation, &self.routes(request))),
            AnyRequest::Subscribe(request) => {
                self.subscribe(request).map(|body| reply::<SubscribeRequest>(correlation, &body))
            }
            AnyRequest::Unsubscribe(request) => {
                self.unsubscribe(request.handle);
                Ok(reply::<UnsubscribeRequest>(correlation, &Empty))
            }
            AnyRequest::Status(_) => {
                let json =
                    crate::status::status_json(&self.shard, &self.router, self.access.node().as_deref());
                Ok(reply::<StatusRequest>(correlation, &StatusReply { json }))
            }
            _ => return None,
        })
    }

    /// Handles a request that waits for a commit, the disk or new records.
    async fn handle_deferred(
        self: &Rc<Self>,
        slot: u64,
        correlation: u32,
        request: AnyRequest,
    ) -> Result<Vec<Bytes>> {
        match request {
            AnyRequest::Fetch(mut request) => {
                let bytes_max = (request.bytes_max as usize).min(ORDINARY_BATCH_BYTES_MAX);
                let fetch = async |waited_ms| {
                    let paused_ms = self.wait_for_fetch_quota().await;
                    request.wait_ms = request.wait_ms.saturating_sub(waited_ms).saturating_sub(paused_ms);
                    self.fetch(correlation, &request, self.limit_to_fetch_quota(bytes_max)).await
                };
                self.read_with_capacity(slot, bytes_max, fetch).await
            }
            AnyRequest::Take(mut request) => {
                let bytes_max = (request.bytes_max as usize).min(ORDINARY_BATCH_BYTES_MAX);
                let acquire = async |waited_ms| {
                    let paused_ms = self.wait_for_fetch_quota().await;
                    request.wait_ms = request.wait_ms.saturating_sub(waited_ms).saturating_sub(paused_ms);
                    self.acquire(correlation, request).await
                };
                self.read_with_capacity(slot, bytes_max, acquire).await
            }
            // Boxed to keep the future small: thousands of reads may be waiting for capacity.
            other if (FrameKind::ListUsers..=FrameKind::SecurityStatus).contains(&other.kind()) => {
                Box::pin(self.handle_security_admin(correlation, other)).await
            }
            other if (FrameKind::InitTransactions..=FrameKind::ReleaseMarkers).contains(&other.kind()) => {
                Box::pin(self.handle_transaction(correlation, other)).await
            }
            other => Box::pin(self.handle_without_records(slot, correlation, other)).await,
        }
    }

    /// Handles a request that waits but returns no records.
    async fn handle_without_records(
        self: &Rc<Self>,
        slot: u64,
        correlation: u32,
        request: AnyRequest,
    ) -> Result<Vec<Bytes>> {
        match request {
            AnyRequest::Settle(request) => {
                self.acknowledge(request).await?;
                Ok(reply::<AcknowledgeRequest>(correlation, &Empty))
            }
            AnyRequest::DescribeQueues(request) => {
                Ok(reply::<DescribeQueuesRequest>(correlation, &self.describe_queues(&request).await?))
            }
            AnyRequest::ListOffsets(request) => {
                Ok(reply::<ListOffsetsRequest>(correlation, &self.list_offsets(&request).await?))
            }
            AnyRequest::Trim(request) => {
                let trim = DeleteRecords(vec![(request.group, Some(request.before_offset))]);
                let log_start = single_result(self.call_leader(request.group, trim).await?)?;
                let partition = self.shard.partition_name(request.group);
                self.access.audit("delete records", &format!("{partition} before offset {log_start}"));
                Ok(reply::<TrimRequest>(correlation, &TrimReply { log_start }))
            }
            AnyRequest::CreateTopic(request) => {
                Ok(reply::<CreateTopicRequest>(correlation, &self.create_topic(request).await?))
            }
            AnyRequest::AlterTopic(request) => {
                Ok(reply::<AlterTopicRequest>(correlation, &self.alter_topic(request).await?))
            }
            AnyRequest::DeleteTopic(request) => {
                Ok(reply::<DeleteTopicRequest>(correlation, &self.delete_topic(request).await?))
            }
            AnyRequest::Describe(request) => {
                Ok(reply::<DescribeRequest>(correlation, &self.describe(&request).await?))
            }
            AnyRequest::DescribeHealth(request) => {
                Ok(reply::<node::DescribeHealthRequest>(correlation, &self.describe_health(request).await?))
            }
            AnyRequest::Activity(request) => {
                Ok(reply::<ActivityRequest>(correlation, &self.activity_page(request.from).await))
            }
            AnyRequest::ChangeSettings(request) => {
                Ok(reply::<ChangeSettingsRequest>(correlation, &self.change_settings(&request).await?))
            }
            AnyRequest::Compact(request) => {
                Ok(reply::<CompactRequest>(correlation, &self.compact(&request).await?))
            }
            AnyRequest::DescribeCompaction(request) => Ok(reply::<DescribeCompactionRequest>(
                correlation,
                &self.describe_compaction(&request).await?,
            )),
            AnyRequest::FetchPositions(request) => {
                Ok(reply::<FetchOffsetsRequest>(correlation, &self.fetch_offsets(request).await?))
            }
            AnyRequest::ListSubscriptions(_) => {
                Ok(reply::<ListSubscriptionsRequest>(correlation, &self.list_subscriptions().await?))
            }
            AnyRequest::CommitPositions(CommitOffsetsRequest { subscription, positions }) => {
                // A commit without a member id is accepted only while the consumer group of that name is
                // empty.
                let request =
                    CommitAsMemberRequest { subscription, member: String::new(), epoch: -1, positions };
                self.commit_offsets(request).await?;
                Ok(reply::<CommitOffsetsRequest>(correlation, &Empty))
            }
            AnyRequest::DeleteSubscription(request) => {
                // Equivalent to deleting the consumer group of that name, so it fails while the group has
                // members.
                let delete = DeleteGroups { groups: vec![request.subscription.clone()] };
                self.router.call_coordinator(delete).await?.into_iter().collect::<Result<()>>()?;
                self.access.audit("delete group", &request.subscription);
                Ok(reply::<DeleteSubscriptionRequest>(correlation, &Empty))
            }

            other => Box::pin(self.handle_on_shard_zero(slot, correlation, other)).await,
        }
    }

    /// Handles the rare requests that only shard 0 serves.
    async fn handle_on_shard_zero(
        self: &Rc<Self>,
        slot: u64,
        correlation: u32,
        request: AnyRequest,
    ) -> Result<Vec<Bytes>> {
        self.shard.require_controller()?;
        match request {
            AnyRequest::InitProducer(_) => {
                let producer_id = self.router.call_controller(NewProducer).await?;
                let body = InitProducerReply { producer_id, producer_epoch: 0 };
                Ok(reply::<InitProducerRequest>(correlation, &body))
            }
            AnyRequest::Heartbeat(request) => {
                Ok(reply::<HeartbeatRequest>(correlation, &self.heartbeat(request).await?))
            }
            AnyRequest::CommitAsMember(request) => {
                self.commit_offsets(request).await?;
                Ok(reply::<CommitAsMemberRequest>(correlation, &Empty))
            }
            AnyRequest::AssignedTopics(request) => {
                Ok(reply::<node::AssignedTopicsRequest>(correlation, &self.assigned_topics(&request.group)))
            }
            AnyRequest::Readers(request) => {
                Ok(reply::<ReadersRequest>(correlation, &self.readers(request).await?))
            }
            AnyRequest::Copy(request) => {
                let piece = self
                    .read_with_capacity(slot, CHUNK_BYTES_MAX, async |_| self.copy(request).await)
                    .await?;
                self.access.authorize_super_user()?;
                Ok(reply::<CopyRequest>(correlation, &piece))
            }
            AnyRequest::CopyCompacted(request) => {
                let copy = async |_| self.copy_compacted(&request).await;
                let piece = self.read_with_capacity(slot, CHUNK_BYTES_MAX, copy).await?;
                self.access.authorize_super_user()?;
                Ok(reply::<flumen_wire::node::CopyCompactedRequest>(correlation, &piece))
            }
            AnyRequest::CopySnapshots(request) => {
                let copy = async |_| self.copy_snapshots(&request).await;
                let piece = self.read_with_capacity(slot, CHUNK_BYTES_MAX, copy).await?;
                self.access.authorize_super_user()?;
                Ok(reply::<flumen_wire::node::CopySnapshotsRequest>(correlation, &piece))
            }
            AnyRequest::HoldRecords(request) => Ok(reply::<flumen_wire::node::HoldRecordsRequest>(
                correlation,
                &self.hold_records(&request).await,
            )),
            AnyRequest::Order(request) => {
                let progress = self.router.call_controller(request.order.clone()).await?;
                if request.order != AdminOperation::Look {
                    self.access.audit("start admin operation", &format!("{:?}", request.order));
                }
                Ok(reply::<AdminOperationRequest>(correlation, &AdminOperationReply { progress }))
            }
            AnyRequest::Replicas(request) => {
                Ok(reply::<ReplicasRequest>(correlation, &self.replicas(&request.topic)))
            }
            AnyRequest::Recover(request) => {
                let lost: Vec<_> = distinct(request.lost).collect();
                let losses = flumen_controller::recover(&self.router, &lost, request.is_confirmed).await?;
                if request.is_confirmed {
                    let nodes: Vec<_> = lost.iter().map(ToString::to_string).collect();
                    self.access.audit("force recovery", &format!("lost nodes: {}", nodes.join(", ")));
                }
                Ok(reply::<RecoverRequest>(correlation, &RecoverReply { losses }))
            }
            AnyRequest::GrowTopic(request) => {
                Ok(reply::<GrowTopicRequest>(correlation, &self.grow_topic(request).await?))
            }
            other => Err(unexpected(other.kind())),
        }
    }

    fn metadata(&self, request: &MetadataRequest) -> MetadataReply {
        let view = self.shard.view();
        let topics = match request.topics.is_empty() {
            true => {
                let visible = view.topics().filter(|topic| self.may_describe(topic.name.as_str(), false));
                visible.map(|topic| self.topic_metadata(topic)).collect()
            }
            false => {
                let visible = distinct(&request.topics).filter(|name| self.may_describe(name, true));
                visible.filter_map(|name| view.topic(name)).map(|topic| self.topic_metadata(topic)).collect()
            }
        };
        MetadataReply { metadata_version: view.version(), topics }
    }

    fn topic_metadata(&self, topic: &Topic) -> TopicMetadata {
        // This node forwards requests for partitions that other nodes lead, so it reports every partition as
        // its own.
        let here = self.shard.node();
        let shards = self.shard.view().node(here).map_or(1, |node| u64::from(node.shards));
        let partition = |partition: &flumen_engine::metadata::Partition| PartitionMetadata {
            group: partition.raft_group,
            shard: partition
                .on(here)
                .map_or(ShardId((partition.raft_group.0 % shards) as u16), |replica| replica.shard),
            leader_epoch: self
                .shard
                .partition(partition.raft_group)
                .map_or(partition.leader_epoch_base, |own| own.leader_epoch().0),
        };
        let settings = self.shard.settings_of(topic);
        // Workers and consumers must be able to tell queues and compacted topics from others.
        let shows_all = self.access.allows(Operation::DescribeConfigs, Resource::Topic(topic.name.as_str()));
        let settings =
            settings.pairs().filter(|(key, _)| shows_all || ["queue", CLEANUP_POLICY].contains(key));
        TopicMetadata {
            name: topic.name.as_str().to_string(),
            id: topic.id,
            internal: false,
            settings: settings.map(|(key, value)| (key.to_string(), value)).collect(),
            partitions: topic.partitions.iter().map(partition).collect(),
        }
    }

    async fn describe(&self, request: &DescribeRequest) -> Result<DescribeReply> {
        if request.groups.len() > DESCRIBE_MAX {
            let message =
                format!("a Describe request may name at most {DESCRIBE_MAX} partitions; split the request");
            return Err(Error::new(Code::InvalidRequest, message));
        }
        // One request per leader, for all of its partitions.
        let mut by_leader: BTreeMap<ShardAddress, Vec<RaftGroupId>> = BTreeMap::new();
        let mut described = BTreeMap::new();
        for &raft_group in distinct(&request.groups) {
            let leader =
                || self.remote_leader(raft_group).unwrap_or(Ok((self.shard.node(), self.shard.id())));
            match self.access.authorize_partition(Operation::Describe, raft_group).and_then(|()| leader()) {
                Ok(leader) => by_leader.entry(leader).or_default().push(raft_group),
                Err(error) => drop(described.insert(raft_group, Err(error))),
            }
        }
        for ((node, shard), raft_groups) in by_leader {
            match self.router.call_node(node, shard, DescribePartitions(raft_groups.clone())).await {
                Ok(responses) => described.extend(raft_groups.into_iter().zip(responses)),
                Err(error) => described
                    .extend(raft_groups.into_iter().map(|raft_group| (raft_group, Err(error.clone())))),
            }
        }
        let one = |&raft_group: &RaftGroupId| match described.get(&raft_group) {
            Some(Ok(found)) => description(raft_group, found),
            Some(Err(error)) if error.code != Code::NotLeader || self.follows_leaders() => {
                undescribed(raft_group, error.code)
            }
            _ => undescribed(raft_group, Code::NotReady),
        };
        Ok(DescribeReply { groups: request.groups.iter().map(one).collect() })
    }

    async fn list_offsets(&self, request: &ListOffsetsRequest) -> Result<ListOffsetsReply> {
        let time = match request.of {
            OffsetOf::Latest => -1,
            OffsetOf::Earliest => -2,
            OffsetOf::MaxTimestamp => -3,
            OffsetOf::Time(time) => time.0,
        };
        let lookup = OffsetsByTime(vec![(request.group, None, time)], Isolation::Filtered);
        let (offset, timestamp) = single_result(self.call_leader(request.group, lookup).await?)?;
        Ok(ListOffsetsReply { offset, timestamp: Some(timestamp).filter(|timestamp| timestamp.0 >= 0) })
    }

    /// Waits for `bytes_min` or the timeout, then returns the available records.
    async fn fetch(
        self: &Rc<Self>,
        correlation: u32,
        request: &FetchRequest,
        bytes_max: usize,
    ) -> Result<Vec<Bytes>> {
        let wait = Duration::from_millis(u64::from(request.wait_ms.min(FETCH_WAIT_MS_MAX)));
        self.authorize_read(request.group)?;
        if let Some(leader) = self.remote_leader_or_redirect(request.group) {
            let bytes = (bytes_max, (request.bytes_min as usize).min(bytes_max));
            let fetched = self.fetch_from(leader?, (request.group, request.offset), bytes, wait).await?;
            let batches = fit_to_frame(fetched.records)?;
            let head = FetchReplyHead::new(fetched.high_watermark, fetched.log_start);
            return self.fetch_reply(correlation, request.group, head, batches);
        }
        let partition = self.shard.partition(request.group)?;
        let backend = self.shard.backend();
        let until = backend.now().plus(wait);
        let waker = Rc::new(AppendWaker(Notify::new()));
        let watch = partition.watch(waker.clone(), 0);
        let result = loop {
            let moved = waker.0.notified();
            let read = async || self.shard.read(&partition, request.offset, bytes_max).await;
            let read = self.shard.read_stable(&partition, request.offset, Isolation::Filtered, read).await;
            let batches =
                match self.authorize_read(request.group).and(read).and_then(|read| fit_to_frame(read.runs)) {
                    Ok(batches) => batches,
                    Err(error) => break Err(error),
                };
            let bytes: usize = batches.iter().map(Bytes::len).sum();
            let left = until.since(backend.now());
            let enough = bytes >= (request.bytes_min as usize).min(bytes_max);
            let wakeup = select2(moved, self.ended.notified());
            if enough || left.is_zero() || self.is_closed() || timeout(backend, left, wakeup).await.is_err() {
                break Ok(batches);
            }
        };
        partition.unwatch(watch);
        let head = FetchReplyHead::new(partition.high_watermark(), partition.log_start());
        self.fetch_reply(correlation, request.group, head, result?)
    }

    fn fetch_reply(
        &self,
        correlation: u32,
        raft_group: RaftGroupId,
        head: FetchReplyHead,
        batches: Vec<Bytes>,
    ) -> Result<Vec<Bytes>> {
        self.authorize_read(raft_group)?;
        self.charge_fetch(&batches);
        self.traffic.sent(&self.shard, raft_group, Traffic::fetched(&batches));
        let mut out = BytesMut::new();
        encode_fetch_reply_header(correlation, head, batches.iter().map(Bytes::len).sum(), &mut out);
        Ok(std::iter::once(out.freeze()).chain(batches).collect())
    }
}

/// The error for a request that is not valid at this point.
pub(crate) fn unexpected(kind: FrameKind) -> Error {
    Error::new(
        Code::InvalidRequest,
        format!("unexpected {} request; see the protocol specification", kind.name()),
    )
}

/// Each item once, in the order of its first occurrence.
fn distinct<T: Ord + Copy>(items: impl IntoIterator<Item = T>) -> impl Iterator<Item = T> {
    let mut seen = BTreeSet::new();
    items.into_iter().filter(move |item| seen.insert(*item))
}

/// The Raft group of the partition that a request reads or acknowledges.
fn raft_group_of(request: &AnyRequest) -> Option<RaftGroupId> {
    match request {
        AnyRequest::Fetch(request) => Some(request.group),
        AnyRequest::Subscribe(request) => Some(request.group),
        AnyRequest::Take(request) => request.groups.first().copied(),
        AnyRequest::Settle(request) => Some(request.group),
        _ => None,
    }
}

/// Keeps the leading runs of batches that fit one frame.
fn fit_to_frame(mut runs: Vec<Bytes>) -> Result<Vec<Bytes>> {
    runs.truncate(frame::carried(&runs)?);
    Ok(runs)
}

struct AppendWaker(Notify);

impl flumen_engine::Watcher for AppendWaker {
    fn on_progress(&self, _: u64) {
        self.0.notify_all();
    }
}

fn description(raft_group: RaftGroupId, found: &PartitionDescription) -> GroupDescription {
    GroupDescription {
        group: raft_group,
        error: None,
        log_start: found.log_start,
        high_watermark: found.high_watermark,
        log_end: found.log_end,
        bytes: found.bytes,
        leader_epoch: found.leader_epoch,
        state: match (found.corrupt_from, found.is_full) {
            (Some(_), _) => PartitionState::Damaged,
            (None, true) => PartitionState::Full,
            (None, false) => PartitionState::Healthy,
        },
        damaged_from: found.corrupt_from,
    }
}

fn undescribed(raft_group: RaftGroupId, code: Code) -> GroupDescription {
    let zero = Offset(0);
    GroupDescription {
        group: raft_group,
        error: Some(code),
        log_start: zero,
        high_watermark: zero,
        log_end: zero,
        bytes: 0,
        leader_epoch: 0,
        state: PartitionState::Healthy,
        damaged_from: None,
    }
}
