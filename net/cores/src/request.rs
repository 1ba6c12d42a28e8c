//! What can be asked of a shard, and what it answers: plain values, that may cross cores and nodes. Each request names
//! its own answer; a refusal is the engine's error, from whose code every protocol makes its own number. A new one gets its
//! row below, and a number in `parcel.rs`.

use crate::ReaderHeartbeat;
use crate::fetch::FetchId;
use crate::isr::{OutOfSync, OutOfSyncReport};
use crate::queue::{Acknowledge, Acquire, AcquiredRecords, CountQueues, LeaveQueue, QueueStatus};
use crate::reassignment::{ElectPreferred, ForceReconfigure, NodeLeaderships, PollLeaderships, Reassign};
use crate::service::ShardService;
use crate::share::{AcknowledgeShared, AcquireOutcome, AcquireShared, CountShared, ResetShared};
use bytes::{Bytes, BytesMut};
use flumen_engine::metadata::Command;
use flumen_engine::producers::ProducerState;
use flumen_engine::retention::{DefaultsRequest, DefaultsResponse};
use flumen_engine::{Acks, Appended, Records, groups};
use flumen_io::{IoBackend, Mono};
use flumen_model::cluster::{Holding, Order, Progress, Survey};
use flumen_model::node::topic::Change;
use flumen_model::{Offset, ProducerId, RaftGroupId, Result, UnixMillis};
use rkyv::{Archive, Deserialize, Serialize};
use std::future::Future;
use std::rc::Rc;
use std::time::Duration;

/// Appends batches, one for each partition, in this order and behind all that were handed in before. Answered when all are
/// as durable as was asked for, or refused.
#[derive(Clone, Debug)]
pub struct Append {
    /// The partitions with their batches.
    pub batches: Vec<(RaftGroupId, BytesMut)>,
    /// What to wait for.
    pub acks: Acks,
}

/// What became of appends. The times are by the clock of the asker's node.
#[derive(Debug)]
pub struct AppendsDone {
    /// In the order of the request.
    pub results: Vec<Result<Appended>>,
    /// When the last one had its place in the log.
    pub accepted: Mono,
    /// When all were as durable as was asked for.
    pub durable: Mono,
}

/// Reads partitions of one shard: what there is, or waits until that is enough, something is wrong, the time is over or
/// [`Hurry`] comes. Answered in the order of the parts. [`Router::fetch`](crate::Router::fetch) asks for it.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct Fetch {
    /// Names the whole fetch, of which this may be a part.
    pub fetch_id: FetchId,
    /// In the order in which they shall be served.
    pub parts: Vec<FetchPart>,
    /// The most that all parts shall bring together; the first batch may exceed it.
    pub bytes_max: usize,
    /// What is worth an answer before `wait` is over.
    pub bytes_min: usize,
    /// Other shards of the asker's node bring something for the same answer: it may have no room for a batch that exceeds the
    /// limit, and what was found counts for all.
    pub is_multi_shard: bool,
    /// How long to wait for enough.
    pub wait: Duration,
    /// The client has just been told of what is refused: that ends no wait, but it makes a long one short.
    pub was_refused: bool,
}

/// What a fetch wants of one partition.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug)]
pub struct FetchPart {
    /// The partition.
    pub raft_group: RaftGroupId,
    /// Its leader's epoch as the client knows it, if it does (KIP-320). Another one is refused.
    pub leader_epoch: Option<u32>,
    /// Where to begin.
    pub offset: Offset,
    /// The most that it shall bring; the first batch of the fetch may exceed it.
    pub bytes_max: usize,
}

/// What one partition has.
#[derive(Clone, Debug, Default)]
pub struct FetchedPart {
    /// The end that can be read to.
    pub high_watermark: Offset,
    /// Records below are deleted.
    pub log_start: Offset,
    /// Whole batches, as the log keeps them.
    pub records: Vec<Bytes>,
    /// It has more, but no room for it: nothing is worth a wait.
    pub is_truncated: bool,
}

/// Ends the wait of a fetch: its client has what it waits for.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug)]
pub struct CompleteFetch(pub FetchId);

/// Asks for offsets by time, or by one of Kafka's special times: partition, leader epoch as in [`FetchPart`], time.
/// Answered with the first offset of that time or later and its timestamp, −1 where there is none.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct OffsetsByTime(pub Vec<(RaftGroupId, Option<u32>, i64)>);

/// Asks where leaders' epochs end: partition, leader epoch as in [`FetchPart`], the epoch in question. Answered with the
/// newest one up to that and its end; none for an epoch that there never was.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct EpochEnds(pub Vec<(RaftGroupId, Option<u32>, u32)>);

/// Deletes the records of partitions before an offset; none is all that can be read. Answered with the log start.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct DeleteRecords(pub Vec<(RaftGroupId, Option<Offset>)>);

/// Asks for the epochs of partitions' leaders.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct LeaderEpochs(pub Vec<RaftGroupId>);

/// Asks what partitions take on disk.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct DiskBytes(pub Vec<RaftGroupId>);

/// Asks which idempotent producers partitions know.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct Producers(pub Vec<RaftGroupId>);

/// Asks how partitions stand.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct DescribePartitions(pub Vec<RaftGroupId>);

/// How a partition stands.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionDescription {
    /// Records below are deleted.
    pub log_start: Offset,
    /// The end that can be read to.
    pub high_watermark: Offset,
    /// The end of what was appended.
    pub log_end: Offset,
    /// What it takes on disk.
    pub bytes: u64,
    /// Its leader's epoch.
    pub leader_epoch: u32,
    /// Its disk takes no more records.
    pub is_full: bool,
    /// Where its damage begins, if there is any.
    pub corrupt_from: Option<Offset>,
}

/// Creates a topic. Answered when every core knows it.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct CreateTopic {
    /// Its name.
    pub name: String,
    /// How many partitions it shall have.
    pub partitions: u32,
    /// How many replicas each shall have; −1 follows the cluster.
    pub replicas: i16,
    /// Its own settings.
    pub settings: Vec<(String, String)>,
    /// Only says what it would refuse.
    pub validate_only: bool,
}

/// Gives a topic more partitions. Answered when every core knows them.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct GrowTopic {
    /// Its name.
    pub name: String,
    /// How many it shall have in all.
    pub partitions: u32,
    /// Only says what it would refuse.
    pub validate_only: bool,
}

/// Changes a topic's settings, all or none.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct AlterTopic {
    /// Its name.
    pub name: String,
    /// What shall be otherwise, by key.
    pub changes: Vec<(String, Change)>,
    /// What is not named goes back to its default.
    pub replace: bool,
    /// Only says what it would refuse.
    pub validate_only: bool,
}

/// Deletes the topic of this name.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct DeleteTopic(pub String);

/// Asks for a producer id that was never given before.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug)]
pub struct NewProducer;

/// Has a change of the metadata committed that a node makes by itself: what it says of itself, what it has purged.
#[derive(Clone, Debug)]
pub struct ChangeMetadata(pub Box<Command>);

/// Asks for the newest version of the metadata, to wait until another node has come so far.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug)]
pub struct MetadataVersion;

/// Asks for the applied state of a group, for another replica of it that was away for long.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug)]
pub struct FetchSnapshot(pub RaftGroupId);

/// Asks for stored records of a partition, for another replica of it that lacks them: from the first offset up to the second.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug)]
pub struct MissingRecords(pub RaftGroupId, pub (Offset, Offset));

/// Has other nodes lead what the shard leads, before its node ends. Answered when that is so, or took too long.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug)]
pub struct TransferLeadership;

/// A request with an answer of its own.
pub trait Request: Into<AnyRequest> + 'static {
    /// What a request that was not refused brings.
    type Response: 'static;

    /// Does it at the desk of its shard. What keeps an order is done before this returns.
    fn serve<B: IoBackend>(
        self,
        service: Rc<ShardService<B>>,
    ) -> impl Future<Output = Result<Self::Response>> + 'static;

    /// The answer of this request.
    ///
    /// # Panics
    /// When it is the answer of another one.
    fn from_any(response: AnyResponse) -> Self::Response;
}

/// Asks for the leader epoch of the batch that holds each offset, or the current epoch at the log end. The answer is `None`
/// where there is no such batch.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct EpochsAt(pub Vec<(RaftGroupId, Offset)>);

macro_rules! requests {
    ($($name:ident($request:ty) -> $response:ty, by $serve:ident;)*) => {
        /// Any request, to carry to its shard.
        #[derive(Clone, Debug)]
        pub enum AnyRequest { $(#[doc = concat!("See [`", stringify!($request), "`].")] $name($request),)* }

        /// Any answer, to carry back.
        #[derive(Debug)]
        pub enum AnyResponse { $(#[doc = concat!("Of [`", stringify!($request), "`].")] $name($response),)* }

        impl AnyRequest {
            /// Has it done at the desk of its shard, in a task of its own, and hands over what came of it.
            pub(crate) fn serve_in_background<B: IoBackend>(
                self,
                service: Rc<ShardService<B>>,
                then: impl FnOnce(Result<AnyResponse>) + 'static,
            ) {
                let backend = service.shard().backend().clone();
                match self {
                    $(AnyRequest::$name(request) => {
                        let response = request.serve(service);
                        drop(backend.spawn(async move { then(response.await.map(AnyResponse::$name)) }));
                    })*
                }
            }
        }

        $(
            impl From<$request> for AnyRequest {
                fn from(request: $request) -> AnyRequest {
                    AnyRequest::$name(request)
                }
            }

            impl Request for $request {
                type Response = $response;

                fn serve<B: IoBackend>(self, service: Rc<ShardService<B>>) -> impl Future<Output = Result<$response>> + 'static {
                    // Reads that rely on a leader's lease must see it aged.
                    service.shard().detect_pause();
                    service.$serve(self)
                }

                fn from_any(response: AnyResponse) -> $response {
                    match response {
                        AnyResponse::$name(response) => response,
                        other => unreachable!("a request got the answer of another one: {other:?}"),
                    }
                }
            }
        )*
    };
}

requests! {
    // Of a partition's owner.
    Append(Append) -> AppendsDone, by append;
    Fetch(Fetch) -> Vec<Result<FetchedPart>>, by fetch;
    CompleteFetch(CompleteFetch) -> (), by complete_fetch;
    OffsetsByTime(OffsetsByTime) -> Vec<Result<(Option<Offset>, UnixMillis)>>, by offsets_by_time;
    EpochEnds(EpochEnds) -> Vec<Result<Option<(u32, Offset)>>>, by epoch_ends;
    DeleteRecords(DeleteRecords) -> Vec<Result<Offset>>, by delete_records;
    LeaderEpochs(LeaderEpochs) -> Vec<Result<u32>>, by leader_epochs;
    DiskBytes(DiskBytes) -> Vec<Result<u64>>, by disk_bytes;
    Producers(Producers) -> Vec<Result<Vec<ProducerState>>>, by producers;
    TransferLeadership(TransferLeadership) -> (), by transfer_leadership;
    DescribePartitions(DescribePartitions) -> Vec<Result<PartitionDescription>>, by describe;
    FetchSnapshot(FetchSnapshot) -> Bytes, by fetch_snapshot;
    MissingRecords(MissingRecords) -> Records, by missing_records;
    Acquire(Acquire) -> AcquiredRecords, by acquire;
    Acknowledge(Acknowledge) -> (), by acknowledge;
    LeaveQueue(LeaveQueue) -> (), by leave_queue;
    CountQueues(CountQueues) -> Vec<Result<QueueStatus>>, by count_queues;
    AcquireShared(AcquireShared) -> AcquireOutcome, by acquire_shared;
    AcknowledgeShared(AcknowledgeShared) -> (), by acknowledge_shared;
    CountShared(CountShared) -> Vec<Result<Option<QueueStatus>>>, by count_shared;
    ResetShared(ResetShared) -> Vec<Result<()>>, by reset_shared;
    Survey(Survey) -> Vec<Holding>, by replica_report;
    ElectPreferred(ElectPreferred) -> Vec<Result<()>>, by elect;
    ForceReconfigure(ForceReconfigure) -> (), by force_reconfigure;
    PollLeaderships(PollLeaderships) -> NodeLeaderships, by leaderships;
    OutOfSync(OutOfSync) -> OutOfSyncReport, by out_of_sync;
    EpochsAt(EpochsAt) -> Vec<Result<Option<u32>>>, by epochs_at;
    // Of shard 0 of any node.
    ExchangeDefaults(DefaultsRequest) -> DefaultsResponse, by exchange_defaults;
    // Of the controller.
    Order(Order) -> Progress, by admin_operation;
    Reassign(Reassign) -> Vec<Result<()>>, by reassign;
    NoteReader(ReaderHeartbeat) -> u64, by reader_heartbeat;
    CreateTopic(CreateTopic) -> (), by create_topic;
    GrowTopic(GrowTopic) -> (), by grow_topic;
    AlterTopic(AlterTopic) -> (), by alter_topic;
    DeleteTopic(DeleteTopic) -> (), by delete_topic;
    NewProducer(NewProducer) -> ProducerId, by new_producer;
    ChangeMetadata(ChangeMetadata) -> (), by change_metadata;
    MetadataVersion(MetadataVersion) -> u64, by metadata_version;
    // Of the coordinator of consumer groups.
    Groups(groups::Ask) -> groups::Answer, by coordinator_request;
}
