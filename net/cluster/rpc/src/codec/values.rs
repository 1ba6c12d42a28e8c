//! The encoding of each RPC value. A value travels as a description (its fields, as a checked rkyv archive)
//! followed by its record batches, which are never copied into the archive.

use super::{RelayTarget, RpcFrame, malformed};
use crate::ReaderHeartbeat;
use crate::cluster::{ElectPreferred, ForceReconfigure, Reassign};
use crate::compaction::{Compact, DescribeCompaction};
use crate::drive::{DescribeDrive, DriveReport};
use crate::health::DescribeHealth;
use crate::isr::{OutOfSync, OutOfSyncReport};
use crate::leadership_updates::{NodeLeaderships, PollLeaderships};
use crate::mirror::{
    CheckSource, CopyReport, DescribeCopies, MirrorAdmin, ReadFinishedJobs, StoreFinishedJobs,
};
use crate::queue::{
    Acknowledge, Acquire, AcquiredRecords, CountJobs, CountQueues, DescribeDelivery, LeaveQueue, MarkStarted,
    MarkUnconfirmed, QueueStatus, ReleaseUnreachable, ReportRenewalLag, ScanJobs,
};
use crate::request::{
    AlterTopic, Append, AppendsDone, AwaitParked, ChangeMetadata, CommittedEnds, CompactedRecords,
    CompleteFetch, CreateTopic, DeleteRecords, DeleteTopic, DescribeGaps, DescribePartitions, DiskBytes,
    EpochEnds, EpochsAt, Fetch, FetchSnapshot, FetchedPart, GrowTopic, HoldRecords, LeaderEpochs,
    MetadataVersion, MissingRecords, NewProducer, OffsetsByTime, PartitionDescription, PreviewRetention,
    Producers, TransferLeadership,
};
use crate::security::{ChangeSecurity, SecurityChanged};
use crate::share::{
    AcknowledgeShared, AcquireOutcome, AcquireShared, AnnounceRenewal, CloseShareSession, CountShared,
    ExtendLocks, QuarantineWorker, ResetShared,
};
use crate::tiering::{CheckStore, DescribeTiers, RunTierTask};
use crate::transactions::*;
use bytes::{Bytes, BytesMut};
use flumen_engine::groups::{
    AlterGroupSettings, AlterShareGroup, AuthenticatedHeartbeat, ClearOffsets, CommitOffsets,
    CommittedOffset, ConsumerGroupDescription, ConsumerHeartbeat, ConsumerSettings, ConsumerStatus,
    DeleteGroups, DeleteOffsets, DescribeConsumerGroups, DescribeGroups, DescribeShareGroups, FetchOffsets,
    GroupDescription, GroupListing, Heartbeat, HeartbeatOutage, HeartbeatResponse, JoinGroup, JoinResponse,
    LeaveGroup, ListConsumerGroups, ListGroupSettings, ListGroups, ListLiveShareMembers, ShareGroup,
    ShareGroupDescription, ShareHeartbeat, ShareMemberLiveness, ShareMemberStatus, SyncGroup, SyncResponse,
};
use flumen_engine::health::HealthReport;
use flumen_engine::metadata::Command;
use flumen_engine::open_transactions::OpenTransaction;
use flumen_engine::producers::ProducerState;
use flumen_engine::retention::{DefaultsRequest, DefaultsResponse};
use flumen_engine::share_partitions::{FinishedPage, JobPage};
use flumen_engine::shares::Acquired;
use flumen_engine::shares::{HeldJobs, QuarantineStatus};
use flumen_engine::tiering::api::{TaskResult, TierReport};
use flumen_engine::{Acks, Appended, CompactedChunk, Records};
use flumen_io::Mono;
use flumen_model::cluster::{AdminOperation, ReassignmentProgress, ReplicaReport, ReplicaReportScope};
use flumen_model::node::compaction_report::CompactionReport;
use flumen_model::node::limits::PEER_FETCH_BYTES_MAX;
use flumen_model::node::transaction_report::{TransactionReport, TransactionSummary};
use flumen_model::node::transactions::{ProducerEpoch, TransactionNumber};
use flumen_model::{Code, Error, Offset, ProducerId, RaftGroupId, Result, UnixMillis};
use rkyv::api::high::to_bytes_in;
use rkyv::from_bytes;
use rkyv::rancor::Failure;

/// A value that can be sent between nodes.
pub(super) trait Codec: Sized {
    /// Appends the value's description to `buffer`, and its record batches to `records`.
    fn encode(self, buffer: Vec<u8>, records: &mut Vec<Bytes>) -> Vec<u8>;

    /// Decodes the value from a received frame.
    fn decode(from: &RpcFrame) -> Result<Self>;
}

/// Appends the archive of a value to a buffer.
macro_rules! archive {
    ($value:expr, $buffer:expr) => {
        to_bytes_in::<_, Failure>($value, $buffer).expect("serializing to memory cannot fail")
    };
}

/// Validates and deserializes the archive in a frame.
macro_rules! unarchive {
    ($type:ty, $from:expr) => {
        from_bytes::<$type, Failure>(&$from.description).map_err(|_| malformed())
    };
}

macro_rules! archived {
    ($($type:ty,)*) => { $(
        impl Codec for $type {
            fn encode(self, buffer: Vec<u8>, _: &mut Vec<Bytes>) -> Vec<u8> {
                archive!(&self, buffer)
            }

            fn decode(from: &RpcFrame) -> Result<Self> {
                unarchive!($type, from)
            }
        }
    )* };
}

archived! {
    // Requests.
    RelayTarget, AwaitParked,
    CompleteFetch, OffsetsByTime, EpochEnds, DeleteRecords, LeaderEpochs, DiskBytes, Producers,
    CreateTopic, GrowTopic, AlterTopic, DeleteTopic, NewProducer, TransferLeadership, DescribePartitions,
    MetadataVersion,
    FetchSnapshot, MissingRecords, CompactedRecords, Acquire, Acknowledge, LeaveQueue, CountQueues,
    JoinGroup, SyncGroup, Heartbeat, LeaveGroup, CommitOffsets, FetchOffsets, ListGroups, DescribeGroups,
    DeleteGroups, DeleteOffsets, ConsumerHeartbeat, ListConsumerGroups, DescribeConsumerGroups,
    AcquireShared, AcknowledgeShared, CountShared, ResetShared, ShareHeartbeat, DescribeShareGroups,
    AlterShareGroup,
    ReplicaReportScope, ElectPreferred, ForceReconfigure, PollLeaderships, OutOfSync, AdminOperation,
    Reassign, ReaderHeartbeat,
    DefaultsRequest, EpochsAt, ClearOffsets, AlterGroupSettings, ListGroupSettings, AuthenticatedHeartbeat,
    Compact, DescribeCompaction,
    CommittedEnds, DescribeDrive, DescribeHealth, HoldRecords,
    JoinTransaction, WriteMarkers, OpenTransactions, InitTransactions, AddToTransaction, StageOffsets,
    EndTransaction,
    AbortTransaction, FindOrphans, ListTransactions, DescribeTransaction, FetchStableOffsets, HoldMarkers,
    ReleaseMarkers,
    DescribeCopies, CheckSource, MirrorAdmin, CheckStore, DescribeTiers, CountJobs, RunTierTask, DescribeGaps,
    ScanJobs, PreviewRetention, ReadFinishedJobs, StoreFinishedJobs, CloseShareSession, DescribeDelivery,
    ExtendLocks, ShareMemberLiveness, ListLiveShareMembers, AnnounceRenewal, ReleaseUnreachable,
    QuarantineWorker, MarkUnconfirmed, ReportRenewalLag, MarkStarted,
    // Responses.
    QuarantineStatus, JobPage, FinishedPage, (u64, u64), (bool, u8), (ShareMemberStatus, HeartbeatOutage),
    (Vec<(String, ShareMemberStatus)>, HeartbeatOutage),
    String, Vec<Result<CopyReport>>, Vec<Result<TierReport>>, Vec<Result<(QueueStatus, HeldJobs)>>,
    Vec<Result<Option<TaskResult>>>, Vec<Result<Vec<(Offset, Offset)>>>,
    bool, ProducerEpoch, TransactionNumber, Vec<TransactionNumber>, Vec<TransactionSummary>,
    TransactionReport,
    Option<(u64, u64)>, StableOffsets, Vec<Result<Vec<OpenTransaction>>>,
    Vec<Result<(Offset, Offset)>>, Vec<Result<CompactionReport>>, Vec<Result<HealthReport>>,
    DefaultsResponse, Vec<Result<Option<u32>>>, Vec<(String, ConsumerSettings)>,
    Vec<ReplicaReport>, DriveReport, NodeLeaderships, OutOfSyncReport, ReassignmentProgress, SecurityChanged,
    Error, (), u64, ProducerId, JoinResponse, SyncResponse, HeartbeatResponse,
    Vec<Result<(Option<Offset>, UnixMillis)>>, Vec<Result<Option<(u32, Offset)>>>, Vec<Result<Offset>>,
    Vec<Result<u32>>, Vec<Result<PartitionDescription>>, Vec<Result<QueueStatus>>, Vec<Result<u64>>,
    Vec<Result<Vec<ProducerState>>>, Vec<Result<()>>,
    Vec<CommittedOffset>, Vec<GroupListing>, Vec<Result<GroupDescription>>,
    Vec<(Box<str>, ConsumerStatus)>, Vec<Result<ConsumerGroupDescription>>,
    Vec<Result<Option<QueueStatus>>>, Vec<Result<ShareGroupDescription>>, ShareGroup,
}

/// Splits `bytes` bytes off the front of the received records.
fn split_off_front(records: &mut Bytes, bytes: u32) -> Result<Bytes> {
    let bytes = bytes as usize;
    if bytes <= records.len() { Ok(records.split_to(bytes)) } else { Err(malformed()) }
}

/// The partitions with the sizes of their batches, and the acks level.
type AppendDescription = (Vec<(RaftGroupId, u32)>, u8);

impl Codec for Append {
    fn encode(self, buffer: Vec<u8>, records: &mut Vec<Bytes>) -> Vec<u8> {
        let acks = match self.acks {
            Acks::None => 0,
            Acks::Leader => 1,
            Acks::Quorum => 2,
            Acks::Conditional(offset) => {
                records.push(Bytes::copy_from_slice(&offset.0.to_le_bytes()));
                3
            }
        };
        let batches = self.batches.into_iter().map(|(raft_group, batch)| {
            let bytes = batch.len() as u32;
            records.push(batch.freeze());
            (raft_group, bytes)
        });
        let description: AppendDescription = (batches.collect(), acks);
        archive!(&description, buffer)
    }

    fn decode(from: &RpcFrame) -> Result<Append> {
        let (batches, acks) = unarchive!(AppendDescription, from)?;
        let mut records = from.records.clone();
        let acks = match acks {
            0 => Acks::None,
            1 => Acks::Leader,
            2 => Acks::Quorum,
            3 => Acks::Conditional(Offset(bytes::Buf::get_u64_le(&mut split_off_front(&mut records, 8)?))),
            _ => return Err(malformed()),
        };
        let batch = |(raft_group, bytes)| {
            Ok((raft_group, BytesMut::from(&split_off_front(&mut records, bytes)?[..])))
        };
        let batches = batches.into_iter().map(batch).collect::<Result<_>>()?;

        Ok(Append { batches, acks, received: None })
    }
}

/// Base offset, append time and log start offset of each batch, and the nanoseconds from offset assignment to
/// the ack.
type AppendsDoneDescription = (Vec<Result<(Offset, Option<UnixMillis>, Offset)>>, u64);

impl Codec for AppendsDone {
    fn encode(self, buffer: Vec<u8>, _: &mut Vec<Bytes>) -> Vec<u8> {
        let results = self.results.into_iter().map(|result| {
            result
                .map(|Appended { base_offset, append_time, log_start }| (base_offset, append_time, log_start))
        });
        let took = self.durable.since(self.accepted).as_nanos() as u64;
        let description: AppendsDoneDescription = (results.collect(), took);
        archive!(&description, buffer)
    }

    fn decode(from: &RpcFrame) -> Result<AppendsDone> {
        let (results, took) = unarchive!(AppendsDoneDescription, from)?;
        let results = results.into_iter().map(|result| {
            // rkyv does not preserve this code.
            let result = result.map_err(|error| match error.end_offset() {
                Some(_) => Error { code: Code::OffsetMismatch, ..error },
                None => error,
            });
            result.map(|(base_offset, append_time, log_start)| Appended {
                base_offset,
                append_time,
                log_start,
            })
        });
        let accepted = Mono(from.now.0.saturating_sub(took));
        Ok(AppendsDone { results: results.collect(), accepted, durable: from.now })
    }
}

impl Codec for Fetch {
    /// Caps the size limits to what a response between nodes can hold.
    fn encode(mut self, buffer: Vec<u8>, _: &mut Vec<Bytes>) -> Vec<u8> {
        self.bytes_max = self.bytes_max.min(PEER_FETCH_BYTES_MAX);
        self.bytes_min = self.bytes_min.min(PEER_FETCH_BYTES_MAX);
        self.parts.iter_mut().for_each(|part| part.bytes_max = part.bytes_max.min(PEER_FETCH_BYTES_MAX));
        archive!(&self, buffer)
    }

    fn decode(from: &RpcFrame) -> Result<Fetch> {
        unarchive!(Fetch, from)
    }
}

/// High watermark, log start offset, whether the result is truncated, and the size of each run of batches.
type FetchedDescription = Vec<Result<(Offset, Offset, bool, Vec<u32>)>>;

impl Codec for Vec<Result<FetchedPart>> {
    fn encode(self, buffer: Vec<u8>, records: &mut Vec<Bytes>) -> Vec<u8> {
        let parts = self.into_iter().map(|part| {
            part.map(|part| {
                let runs = part.records.iter().map(|run| run.len() as u32).collect();
                records.extend(part.records);
                (part.high_watermark, part.log_start, part.is_truncated, runs)
            })
        });
        let description: FetchedDescription = parts.collect();
        archive!(&description, buffer)
    }

    fn decode(from: &RpcFrame) -> Result<Vec<Result<FetchedPart>>> {
        let mut records = from.records.clone();
        let mut parts = Vec::new();
        for part in unarchive!(FetchedDescription, from)? {
            parts.push(match part {
                Ok((high_watermark, log_start, is_truncated, runs)) => {
                    let records = runs
                        .into_iter()
                        .map(|bytes| split_off_front(&mut records, bytes))
                        .collect::<Result<_>>()?;
                    Ok(FetchedPart {
                        high_watermark,
                        log_start,
                        records,
                        is_truncated,
                        last_stable: high_watermark,
                        aborted: Vec::new(),
                    })
                }
                Err(error) => Err(error),
            });
        }
        Ok(parts)
    }
}

impl Codec for Bytes {
    fn encode(self, buffer: Vec<u8>, records: &mut Vec<Bytes>) -> Vec<u8> {
        records.push(self);
        buffer
    }

    fn decode(from: &RpcFrame) -> Result<Bytes> {
        Ok(from.records.clone())
    }
}

impl Codec for Records {
    fn encode(self, buffer: Vec<u8>, records: &mut Vec<Bytes>) -> Vec<u8> {
        let runs: Vec<u32> = self.runs.iter().map(|run| run.len() as u32).collect();
        records.extend(self.runs);
        archive!(&(self.end, runs), buffer)
    }

    fn decode(from: &RpcFrame) -> Result<Records> {
        let mut records = from.records.clone();
        let (end, runs) = unarchive!((Offset, Vec<u32>), from)?;
        let runs =
            runs.into_iter().map(|bytes| split_off_front(&mut records, bytes)).collect::<Result<_>>()?;
        Ok(Records { runs, end })
    }
}

impl Codec for CompactedChunk {
    fn encode(self, buffer: Vec<u8>, records: &mut Vec<Bytes>) -> Vec<u8> {
        let runs: Vec<u32> = self.records.runs.iter().map(|run| run.len() as u32).collect();
        records.extend(self.records.runs);
        archive!(&(self.records.end, self.cleaned, self.horizon, self.up_to, self.stored_bytes, runs), buffer)
    }

    fn decode(from: &RpcFrame) -> Result<CompactedChunk> {
        let mut records = from.records.clone();
        let (end, cleaned, horizon, up_to, stored_bytes, runs) =
            unarchive!((Offset, Offset, Offset, Offset, u64, Vec<u32>), from)?;
        let runs =
            runs.into_iter().map(|bytes| split_off_front(&mut records, bytes)).collect::<Result<_>>()?;
        Ok(CompactedChunk { records: Records { runs, end }, cleaned, horizon, up_to, stored_bytes })
    }
}

/// The partition, the acquired ranges, and the size of each run of batches.
type AcquiredDescription = (RaftGroupId, Vec<Acquired>, Vec<u32>);

impl AcquiredRecords {
    fn into_description(self, records: &mut Vec<Bytes>) -> AcquiredDescription {
        let runs = self.records.iter().map(|run| run.len() as u32).collect();
        records.extend(self.records);
        (self.raft_group, self.acquired, runs)
    }

    fn of((raft_group, acquired, runs): AcquiredDescription, records: &mut Bytes) -> Result<AcquiredRecords> {
        let runs = runs.into_iter().map(|bytes| split_off_front(records, bytes)).collect::<Result<_>>()?;
        Ok(AcquiredRecords { raft_group, acquired, records: runs })
    }
}

impl Codec for AcquiredRecords {
    fn encode(self, buffer: Vec<u8>, records: &mut Vec<Bytes>) -> Vec<u8> {
        archive!(&self.into_description(records), buffer)
    }

    fn decode(from: &RpcFrame) -> Result<AcquiredRecords> {
        AcquiredRecords::of(unarchive!(AcquiredDescription, from)?, &mut from.records.clone())
    }
}

impl Codec for AcquireOutcome {
    fn encode(self, buffer: Vec<u8>, records: &mut Vec<Bytes>) -> Vec<u8> {
        let acquired: Vec<AcquiredDescription> =
            self.acquired.into_iter().map(|acquired| acquired.into_description(records)).collect();
        archive!(&(acquired, self.refused), buffer)
    }

    fn decode(from: &RpcFrame) -> Result<AcquireOutcome> {
        let mut records = from.records.clone();
        let (acquired, refused) = unarchive!((Vec<AcquiredDescription>, Vec<(RaftGroupId, Error)>), from)?;
        let acquired = acquired.into_iter().map(|buffer| AcquiredRecords::of(buffer, &mut records));
        Ok(AcquireOutcome { acquired: acquired.collect::<Result<_>>()?, refused })
    }
}

impl Codec for ChangeMetadata {
    fn encode(self, mut buffer: Vec<u8>, _: &mut Vec<Bytes>) -> Vec<u8> {
        buffer.extend_from_slice(&self.0.encode());
        buffer
    }

    fn decode(from: &RpcFrame) -> Result<ChangeMetadata> {
        Command::decode(&from.description).map(|command| ChangeMetadata(Box::new(command)))
    }
}

impl Codec for ChangeSecurity {
    fn encode(self, mut buffer: Vec<u8>, _: &mut Vec<Bytes>) -> Vec<u8> {
        buffer.extend_from_slice(&Command::Security(self.0).encode());
        buffer
    }

    fn decode(from: &RpcFrame) -> Result<ChangeSecurity> {
        match Command::decode(&from.description)? {
            Command::Security(change) => Ok(ChangeSecurity(change)),
            _ => Err(malformed()),
        }
    }
}
