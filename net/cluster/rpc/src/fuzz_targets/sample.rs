//! Random values of every type that is sent between nodes.

use super::NOW;
use crate::FetchId;
use crate::ReaderHeartbeat;
use crate::cluster::{ElectPreferred, ForceReconfigure, Reassign};
use crate::compaction::{Compact, DescribeCompaction};
use crate::drive::{DescribeDrive, DriveReport};
use crate::health::DescribeHealth;
use crate::isr::{OutOfSync, OutOfSyncReport};
use crate::leadership_updates::{NodeLeaderships, PollLeaderships};
use crate::mirror::*;
use crate::queue::{
    Acknowledge, Acquire, AcquiredRecords, CountJobs, CountQueues, DescribeDelivery, LeaveQueue, MarkStarted,
    MarkUnconfirmed, QueueStatus, ReleaseUnreachable, ReportRenewalLag, ScanJobs,
};
use crate::request::{
    AlterTopic, Append, AppendsDone, AwaitParked, ChangeMetadata, CommittedEnds, CompactedRecords,
    CompleteFetch, CreateTopic, DeleteRecords, DeleteTopic, DescribeGaps, DescribePartitions, DiskBytes,
    EpochEnds, EpochsAt, Fetch, FetchPart, FetchSnapshot, FetchSource, FetchedPart, GrowTopic, HoldRecords,
    LeaderEpochs, MetadataVersion, MissingRecords, NewProducer, OffsetsByTime, PartitionDescription,
    PreviewRetention, Producers, TransferLeadership,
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
    AlterGroupSettings, AlterShareGroup, AnyGroupRequest, AnyGroupResponse, AuthenticatedHeartbeat,
    ClearOffsets, CommitOffsets, CommittedOffset, ConsumerDescription, ConsumerGroupDescription,
    ConsumerHeartbeat, ConsumerSettings, ConsumerStatus, DeleteGroups, DeleteOffsets, Departure,
    DescribeConsumerGroups, DescribeGroups, DescribeShareGroups, FetchOffsets, GroupDescription,
    GroupListing, GroupStatus, Heartbeat, HeartbeatOutage, HeartbeatResponse, JoinGroup, JoinResponse,
    Joined, JoinedMember, LeaveGroup, LeavingMember, ListConsumerGroups, ListGroupSettings, ListGroups,
    ListLiveShareMembers, MemberDescription, Protocol, ShareChange, ShareGroup, ShareGroupDescription,
    ShareHeartbeat, ShareMemberLiveness, ShareMemberState, ShareMemberStatus, SyncGroup, SyncResponse,
    TopicOffsets,
};
use flumen_engine::health::HealthReport;
use flumen_engine::metadata::Command;
use flumen_engine::metadata::MirrorSource;
use flumen_engine::offsets::{Entry, OffsetAndMetadata};
use flumen_engine::open_transactions::OpenTransaction;
use flumen_engine::producers::{BatchMetadata, ProducerState};
use flumen_engine::retention::{Announcement, DefaultsRequest, DefaultsResponse, Hold, Retention};
use flumen_engine::security::SecurityChange;
use flumen_engine::share_partitions::{FinishedPage, JobPage, JobQuery, JobRow};
use flumen_engine::shares::{
    AcknowledgeType, Acquired, Contact, Counts, Holder, Member, QuarantineId, QuarantineStatus, Share, Start,
    Suspects, Terms,
};
use flumen_engine::shares::{HeldJobs, JobState};
use flumen_engine::tiering::api::{Task, TaskResult, TierReport, TierTotals};
use flumen_engine::{Acks, Appended, CompactedChunk, Records};
use flumen_io::Mono;
use flumen_io::rng::Rng;
use flumen_model::cluster::{AdminOperation, ReassignmentProgress, ReplicaReport, ReplicaReportScope};
use flumen_model::node::compaction_report::CompactionReport;
use flumen_model::node::limits::PEER_FETCH_BYTES_MAX;
use flumen_model::node::topic::Change;
use flumen_model::node::transaction_report::{TransactionReport, TransactionStatus, TransactionSummary};
use flumen_model::node::transactions::{Decision, Isolation, ProducerEpoch, TransactionNumber};
use flumen_model::security::{Acl, Operation, ResourceType};
use flumen_model::{
    Code, Error, NodeId, Offset, PartitionNumber, ProducerId, RaftGroupId, Result, ShardId, TopicId,
    UnixMillis,
};
use std::net::IpAddr;
use std::time::Duration;

/// A number below `end`. It uses a remainder, unlike [`Rng::below`], because the fuzz corpus was generated
/// so.
fn below(rng: &mut Rng, end: u64) -> u64 {
    rng.next_u64() % end
}

/// A type of which random values can be generated.
pub(super) trait Sample {
    fn draw(rng: &mut Rng) -> Self;
}

/// It is not encoded.
impl Sample for Suspects {
    fn draw(_: &mut Rng) -> Suspects {
        Suspects::default()
    }
}

macro_rules! numbers {
    ($($type:ty)*) => { $(
        impl Sample for $type {
            fn draw(rng: &mut Rng) -> $type {
                rng.next_u64() as $type
            }
        }
    )* };
}

macro_rules! tuples {
    ($(($($type:ident)*))*) => { $(
        impl<$($type: Sample),*> Sample for ($($type,)*) {
            fn draw(rng: &mut Rng) -> Self {
                ($($type::draw(rng),)*)
            }
        }
    )* };
}

macro_rules! wrappers {
    ($($name:ident)*) => { $(
        impl Sample for $name {
            fn draw(rng: &mut Rng) -> $name {
                $name(Sample::draw(rng))
            }
        }
    )* };
}

macro_rules! structs {
    ($($name:ident { $($field:ident)* })*) => { $(
        impl Sample for $name {
            fn draw(rng: &mut Rng) -> $name {
                $name { $($field: Sample::draw(rng)),* }
            }
        }
    )* };
}

/// Picks one of the values with equal probability.
macro_rules! one_of {
    ($($type:ty: $rng:ident => $($value:expr,)*;)*) => { $(
        impl Sample for $type {
            fn draw($rng: &mut Rng) -> $type {
                let make: &[fn(&mut Rng) -> $type] = &[$(|$rng| { let _ = &$rng; $value }),*];
                make[below($rng, make.len() as u64) as usize]($rng)
            }
        }
    )* };
}

numbers! { u8 u16 u32 u64 i16 i32 i64 }
tuples! { (A B) (A B C) }
wrappers! {
    RaftGroupId NodeId Offset PartitionNumber ProducerId ShardId UnixMillis CompleteFetch EpochEnds
    DeleteRecords AwaitParked
    LeaderEpochs DiskBytes Producers DescribeHealth DescribePartitions DeleteTopic ChangeMetadata
    FetchSnapshot Member CountQueues
    EpochsAt ElectPreferred ForceReconfigure PollLeaderships Reassign ConsumerSettings ChangeSecurity
    Compact DescribeCompaction
    TransactionNumber JoinTransaction FindOrphans ListTransactions DescribeTransaction FetchStableOffsets
    HoldMarkers
    ReleaseMarkers OpenTransactions CommittedEnds MirrorAdmin CheckSource DescribeTiers CountJobs DescribeGaps
    PreviewRetention QuarantineId
}
structs! {
    CompactionReport {
        ordered_up_to ordered_horizon passed cleaned horizon bytes dirty_bytes is_pending pass_bytes_done
        pass_bytes_total last_pass
        last_pass_bytes_freed hold hold_detail
    }
    MirrorSource { servers credentials topics groups }
    DescribeCopies { raft_groups accept_loss }
    CheckStore { url marker checks_rights }
    RunTierTask { number task raft_groups }
    TaskResult { intact bad lost problem }
    TierReport { local_start remote_end totals problem }
    TierTotals { local_bytes remote_bytes upload_lag_bytes upload_lag_ms partitions_failing_uploads
        partitions_failing_reads }
    CopyReport { log_start end source_end source_epoch age_ms quiet_ms lag_ms has_open_transaction problem
        is_stopped promoted }
    DriveReport { directory free_bytes low_bytes full_bytes }
    DefaultsRequest { announcement digest }
    DefaultsResponse { time announcements holds }
    Announcement { node version retention offsets_retention_ms grace_ms settings }
    Retention { ms bytes }
    Hold { previous next_partition until }
    FetchId { node core number }
    Records { runs end }
    CompactedRecords { raft_group range is_backup }
    HoldRecords { run partitions }
    CompactedChunk { records cleaned horizon up_to stored_bytes }
    NodeLeaderships { version partitions }
    OutOfSyncReport { version replicas }
    HealthReport { status isr }
    ReassignmentProgress { moving waiting bytes_left leaders_astray is_balancing leaving obstacles }
    ReplicaReport { group replica bytes bytes_per_second serves is_whole is_damaged applied last end
        missing is_full fence voters }
    Acquire { fetch_id raft_groups holder records_max bytes_max wait }
    AcquiredRecords { raft_group acquired records }
    Acknowledge { raft_group member acknowledgements }
    LeaveQueue { raft_group connection }
    CloseShareSession { raft_group connection is_buffering }
    ExtendLocks { raft_group connection by_ms held_ms_max expected_ms contact reserved_ms is_buffering }
    AnnounceRenewal { share member raft_groups age_ms valid_ms }
    QuarantineWorker { share member id raft_groups valid_ms }
    QuarantineStatus { holds_jobs has_suspect partitions intact_partitions }
    MarkUnconfirmed { raft_group member }
    ReportRenewalLag { lag_ms }
    MarkStarted { raft_group member offset is_alone }
    DescribeDelivery { raft_group offset }
    ReleaseUnreachable { raft_group with_departed }
    Holder { member connection }
    QueueStatus { counts first end since }
    Counts { ready acquired waiting dead }
    HeldJobs { blocked scheduled }
    ScanJobs { raft_group query }
    ReadFinishedJobs { raft_group before }
    StoreFinishedJobs { raft_group page }
    FinishedPage { total start ranges }
    JobQuery { from end key includes_ready cancels }
    JobPage { jobs next }
    JobRow { offset state deliveries due key }
    Acquired { first end deliveries }
    Appended { base_offset append_time log_start }
    Fetch { fetch_id parts bytes_max bytes_min is_multi_shard wait was_refused isolation }
    FetchPart { raft_group leader_epoch offset bytes_max source }
    ProducerEpoch { id epoch }
    OpenTransaction { producer number first_offset }
    InitTransactions { id timeout_ms current }
    AddToTransaction { id producer partitions verify_only }
    StageOffsets { id producer begins offsets }
    EndTransaction { id producer decision bumps_epoch offsets }
    WriteMarkers { producer number decision partitions }
    BatchMetadata { first_sequence last_offset_delta base_offset timestamp }
    ProducerState { producer epoch newest }
    PartitionDescription { log_start high_watermark log_end bytes leader_epoch is_full corrupt_from }
    CreateTopic { name partitions replicas settings validate_only }
    GrowTopic { name partitions validate_only }
    ReaderHeartbeat { subscription reader is_active }
    AlterTopic { name changes replace validate_only }
    Protocol { name metadata }
    JoinGroup {
        group member instance client_id client_host session_timeout_ms rebalance_timeout_ms protocol_type
        protocols
        requires_member_id may_skip_assignment
    }
    Joined { generation protocol_type protocol leader member skip_assignment members }
    JoinedMember { member instance metadata }
    SyncGroup { group generation member instance protocol_type protocol assignments }
    SyncResponse { protocol_type protocol assignment }
    Heartbeat { group generation member instance }
    LeavingMember { member instance }
    LeaveGroup { group members }
    Entry { topic partition offset leader_epoch metadata }
    CommitOffsets { group generation member instance is_native offsets }
    FetchOffsets { group partitions }
    OffsetAndMetadata { offset leader_epoch metadata time }
    CommittedOffset { topic partition committed }
    GroupListing { group protocol_type status }
    DescribeGroups { groups }
    GroupDescription { status protocol_type protocol members }
    MemberDescription { member instance client_id client_host metadata assignment }
    DeleteGroups { groups }
    DeleteOffsets { group topics }
    TopicOffsets { topic name partitions }
    ConsumerHeartbeat {
        group member epoch instance client_id client_host rebalance_timeout_ms topics pattern assignor owned
    }
    HeartbeatResponse { member epoch heartbeat_interval_ms assigned }
    DescribeConsumerGroups { groups }
    ConsumerGroupDescription { status epoch assignment_epoch assignor members }
    ConsumerDescription { member instance epoch client_id client_host topics pattern assigned target
        is_classic }
    Share { name terms }
    TransactionSummary { id status producer timeout_ms started age_ms }
    TransactionReport { summary partitions groups unmarked }
    AcquireShared { share acquire whole_batches suspects }
    AcquireOutcome { acquired refused }
    AcknowledgeShared { share acknowledge }
    CountShared { share raft_groups }
    ResetShared { share starts }
    ShareHeartbeat { group member epoch client_id client_host topics }
    DescribeShareGroups { groups }
    ShareMemberLiveness { group member needs_ms departure }
    ShareMemberStatus { alive_ms silent_ms needs_ms state }
    ListLiveShareMembers { group }
    HeartbeatOutage { rejoin_ms began_ms_ago }
    ShareGroupDescription { stored live is_partial }
    ShareGroup { settings topics }
    AlterShareGroup { group change }
    ClearOffsets { commit cleared }
    AlterGroupSettings { group updates }
    ListGroupSettings { group }
    AuthenticatedHeartbeat { heartbeat principal host }
    SecurityChanged { deleted_acls }
    Error { code message }
}
one_of! {
    JobState: rng => JobState::Ready, JobState::Scheduled, JobState::Dead,;
    Task: rng => Task::Flush, Task::Verify(Sample::draw(rng)), Task::Compare(Sample::draw(rng)),;
    bool: rng => false, true,;
    Decision: rng => Decision::Abort, Decision::Commit,;
    TransactionStatus: rng => TransactionStatus::Empty, TransactionStatus::Ongoing,
        TransactionStatus::CompleteAbort,;
    AbortTransaction: rng => AbortTransaction::Id(Sample::draw(rng)),
        AbortTransaction::Number(Sample::draw(rng)),;
    ReplicaReportScope: rng => ReplicaReportScope::Moving, ReplicaReportScope::Led, ReplicaReportScope::All,;
    OutOfSync: rng => OutOfSync::Shard, OutOfSync::Node(Sample::draw(rng)),;
    AdminOperation: rng =>
        AdminOperation::Look, AdminOperation::Remove(Sample::draw(rng), true),
        AdminOperation::Move(Sample::draw(rng), Sample::draw(rng)),
        AdminOperation::Replicate(Sample::draw(rng), 3),;
    Acks: rng => Acks::None, Acks::Leader, Acks::Quorum,;
    Change: rng =>
        Change::Set(Sample::draw(rng)), Change::Unset, Change::Append(Sample::draw(rng)),
        Change::Subtract(Sample::draw(rng)),;
    AcknowledgeType: rng =>
        AcknowledgeType::Accept, AcknowledgeType::Release(Sample::draw(rng)), AcknowledgeType::Reject,
        AcknowledgeType::Renew, AcknowledgeType::Return,;
    Start: rng => Start::Latest, Start::Earliest, Start::Ago(Sample::draw(rng)),;
    Departure: rng => Departure::Connected, Departure::Exited,;
    Contact: rng => Contact::InGroup, Contact::Departed, Contact::Unreachable, Contact::Exited,;
    ShareMemberState: rng =>
        ShareMemberState::Unknown, ShareMemberState::Left, ShareMemberState::LeftButConnected,
        ShareMemberState::HasAll, ShareMemberState::HasOnly(Sample::draw(rng)),;
    ShareChange: rng =>
        ShareChange::AddTopics(Sample::draw(rng)), ShareChange::RemoveTopics(Sample::draw(rng)),
        ShareChange::Settings(Sample::draw(rng)),;
    JoinResponse: rng => JoinResponse::Joined(Sample::draw(rng)),
        JoinResponse::MemberIdRequired(Sample::draw(rng)),;
    GroupStatus: rng =>
        GroupStatus::Empty, GroupStatus::PreparingRebalance, GroupStatus::CompletingRebalance,
        GroupStatus::Stable,
        GroupStatus::Dead,;
    ConsumerStatus: rng =>
        ConsumerStatus::Empty, ConsumerStatus::Assigning, ConsumerStatus::Reconciling,
        ConsumerStatus::Stable,;
    Command: rng =>
        Command::DeleteTopic { topic: Sample::draw(rng) },
        Command::AllocateProducers { count: Sample::draw(rng) },
        Command::FinalizeFeatures { features: Sample::draw(rng) },;
    SecurityChange: rng =>
        SecurityChange::CreateAcls(Sample::draw(rng)),
        SecurityChange::DeleteUser { name: Sample::draw(rng) },;
    Acl: rng => Acl::allow(&String::draw(rng), Operation::Read, ResourceType::Topic, &String::draw(rng)),;
    IpAddr: rng => u32::draw(rng).to_le_bytes().into(), [u16::draw(rng); 8].into(),;
    AnyGroupRequest: rng =>
        AnyGroupRequest::JoinGroup(Sample::draw(rng)), AnyGroupRequest::SyncGroup(Sample::draw(rng)),
        AnyGroupRequest::Heartbeat(Sample::draw(rng)), AnyGroupRequest::LeaveGroup(Sample::draw(rng)),
        AnyGroupRequest::CommitOffsets(Sample::draw(rng)), AnyGroupRequest::FetchOffsets(Sample::draw(rng)),
        AnyGroupRequest::ListGroups(ListGroups), AnyGroupRequest::DescribeGroups(Sample::draw(rng)),
        AnyGroupRequest::DeleteGroups(Sample::draw(rng)), AnyGroupRequest::DeleteOffsets(Sample::draw(rng)),
        AnyGroupRequest::ConsumerHeartbeat(Sample::draw(rng)),
        AnyGroupRequest::ListConsumerGroups(ListConsumerGroups),
        AnyGroupRequest::DescribeConsumerGroups(Sample::draw(rng)),
        AnyGroupRequest::ShareHeartbeat(Sample::draw(rng)),
        AnyGroupRequest::DescribeShareGroups(Sample::draw(rng)),
        AnyGroupRequest::AlterShareGroup(Sample::draw(rng)), AnyGroupRequest::ClearOffsets(Sample::draw(rng)),
        AnyGroupRequest::AlterGroupSettings(Sample::draw(rng)),
        AnyGroupRequest::ListGroupSettings(Sample::draw(rng)),
        AnyGroupRequest::ShareMemberLiveness(Sample::draw(rng)),
        AnyGroupRequest::ListLiveShareMembers(Sample::draw(rng)),;
    AnyGroupResponse: rng =>
        AnyGroupResponse::JoinGroup(Sample::draw(rng)), AnyGroupResponse::SyncGroup(Sample::draw(rng)),
        AnyGroupResponse::Heartbeat(()),
        AnyGroupResponse::LeaveGroup(Sample::draw(rng)), AnyGroupResponse::CommitOffsets(()),
        AnyGroupResponse::FetchOffsets(Sample::draw(rng)), AnyGroupResponse::ListGroups(Sample::draw(rng)),
        AnyGroupResponse::DescribeGroups(Sample::draw(rng)),
        AnyGroupResponse::DeleteGroups(Sample::draw(rng)),
        AnyGroupResponse::DeleteOffsets(Sample::draw(rng)),
        AnyGroupResponse::ConsumerHeartbeat(Sample::draw(rng)),
        AnyGroupResponse::ListConsumerGroups(Sample::draw(rng)),
        AnyGroupResponse::DescribeConsumerGroups(Sample::draw(rng)),
        AnyGroupResponse::ShareHeartbeat(Sample::draw(rng)),
        AnyGroupResponse::DescribeShareGroups(Sample::draw(rng)),
        AnyGroupResponse::AlterShareGroup(Sample::draw(rng)), AnyGroupResponse::ClearOffsets(()),
        AnyGroupResponse::AlterGroupSettings(()), AnyGroupResponse::ListGroupSettings(Sample::draw(rng)),
        AnyGroupResponse::ShareMemberLiveness(Sample::draw(rng)),
        AnyGroupResponse::ListLiveShareMembers(Sample::draw(rng)),;
}

impl Sample for () {
    fn draw(_: &mut Rng) {}
}

/// Like other fields that are not sent between nodes, it has the value that the receiver assumes.
impl Sample for Isolation {
    fn draw(_: &mut Rng) -> Isolation {
        Isolation::default()
    }
}

impl Sample for FetchSource {
    fn draw(_: &mut Rng) -> FetchSource {
        FetchSource::default()
    }
}

impl Sample for OffsetsByTime {
    fn draw(rng: &mut Rng) -> OffsetsByTime {
        OffsetsByTime(Sample::draw(rng), Sample::draw(rng))
    }
}

impl Sample for FetchedPart {
    fn draw(rng: &mut Rng) -> FetchedPart {
        let ((high_watermark, log_start), (records, is_truncated)) = Sample::draw(rng);
        FetchedPart {
            high_watermark,
            log_start,
            records,
            is_truncated,
            last_stable: high_watermark,
            aborted: Vec::new(),
        }
    }
}

impl Sample for Terms {
    fn draw(rng: &mut Rng) -> Terms {
        let ((start, lock_ms), (deliveries_max, window)) = Sample::draw(rng);
        Terms { start, lock_ms, deliveries_max, window, reads_committed: false }
    }
}

impl Sample for MetadataVersion {
    fn draw(_: &mut Rng) -> MetadataVersion {
        MetadataVersion
    }
}

impl Sample for TransferLeadership {
    fn draw(_: &mut Rng) -> TransferLeadership {
        TransferLeadership
    }
}

impl Sample for MissingRecords {
    fn draw(rng: &mut Rng) -> MissingRecords {
        MissingRecords(Sample::draw(rng), Sample::draw(rng))
    }
}

impl Sample for DescribeDrive {
    fn draw(_: &mut Rng) -> DescribeDrive {
        DescribeDrive
    }
}

impl Sample for NewProducer {
    fn draw(_: &mut Rng) -> NewProducer {
        NewProducer
    }
}

/// A byte count within the fetch limit. Also used for core numbers and other counts.
impl Sample for usize {
    fn draw(rng: &mut Rng) -> usize {
        below(rng, PEER_FETCH_BYTES_MAX as u64) as usize
    }
}

impl Sample for Duration {
    fn draw(rng: &mut Rng) -> Duration {
        Duration::from_nanos(rng.next_u64())
    }
}

impl Sample for Append {
    fn draw(rng: &mut Rng) -> Append {
        Append { batches: Sample::draw(rng), acks: Sample::draw(rng), received: None }
    }
}

impl Sample for AppendsDone {
    fn draw(rng: &mut Rng) -> AppendsDone {
        let accepted = Mono(below(rng, NOW.0));
        AppendsDone { results: Sample::draw(rng), accepted, durable: NOW }
    }
}

impl Sample for TopicId {
    fn draw(rng: &mut Rng) -> TopicId {
        TopicId::from_random(u128::from(rng.next_u64()) << 64 | u128::from(rng.next_u64()))
    }
}

impl Sample for Code {
    fn draw(rng: &mut Rng) -> Code {
        let archivable: Vec<Code> = Code::ALL.iter().copied().filter(|code| code.is_archivable()).collect();
        archivable[below(rng, archivable.len() as u64) as usize]
    }
}

/// Short, and with multi-byte characters.
impl Sample for String {
    fn draw(rng: &mut Rng) -> String {
        (0..below(rng, 12)).map(|_| ['a', 'b', '-', 'ß', '流'][below(rng, 5) as usize]).collect()
    }
}

impl Sample for Box<Command> {
    fn draw(rng: &mut Rng) -> Box<Command> {
        Box::new(Command::draw(rng))
    }
}

impl Sample for Box<str> {
    fn draw(rng: &mut Rng) -> Box<str> {
        String::draw(rng).into()
    }
}

impl Sample for Bytes {
    fn draw(rng: &mut Rng) -> Bytes {
        (0..below(rng, 40)).map(|_| rng.next_u64() as u8).collect()
    }
}

impl Sample for BytesMut {
    fn draw(rng: &mut Rng) -> BytesMut {
        BytesMut::from(&Bytes::draw(rng)[..])
    }
}

impl<T: Sample> Sample for Option<T> {
    fn draw(rng: &mut Rng) -> Option<T> {
        bool::draw(rng).then(|| T::draw(rng))
    }
}

impl<T: Sample> Sample for Vec<T> {
    fn draw(rng: &mut Rng) -> Vec<T> {
        (0..below(rng, 4)).map(|_| T::draw(rng)).collect()
    }
}

impl<T: Sample> Sample for Result<T> {
    fn draw(rng: &mut Rng) -> Result<T> {
        if bool::draw(rng) { Ok(T::draw(rng)) } else { Err(Error::draw(rng)) }
    }
}
