//! Values by chance, of everything that travels between nodes.

use super::NOW;
use crate::NoteReader;
use crate::Ticket;
use crate::isr::{OutOfSync, OutOfSyncReport};
use crate::queue::{Acknowledge, Acquire, AcquiredRecords, CountQueues, LeaveQueue, QueueStatus};
use crate::reassignment::{Elect, ForceReconfigure, Leaderships, LedThere, Reassign};
use crate::request::{
    AlterTopic, Append, AppendsDone, ChangeMetadata, CompleteFetch, CreateTopic, DeleteRecords, DeleteTopic,
    Describe, Described, DiskBytes, EpochEnds, EpochsAt, Fetch, FetchPart, FetchedPart, GroupImage,
    GrowTopic, HandOver, LeaderEpochs, MetadataVersion, MissingRecords, NewProducer, OffsetsByTime,
    Producers,
};
use crate::share::{AcknowledgeShared, AcquireOutcome, AcquireShared, CountShared, ResetShared};
use bytes::{Bytes, BytesMut};
use flumen_engine::groups::{
    AlterGroupSettings, AlterShareGroup, Answer, Ask, ClearOffsets, CommitOffsets, CommittedOffset,
    ConsumerDescription, ConsumerGroupDescription, ConsumerHeartbeat, ConsumerSettings, ConsumerStatus,
    DeleteGroups, DeleteOffsets, DescribeConsumerGroups, DescribeGroups, DescribeShareGroups, FetchOffsets,
    GroupDescription, GroupListing, GroupStatus, Heartbeat, HeartbeatResponse, Join, JoinGroup, Joined,
    JoinedMember, Leave, LeaveGroup, ListConsumerGroups, ListGroupSettings, ListGroups, MemberDescription,
    Protocol, ShareChange, ShareGroup, ShareGroupDescription, ShareHeartbeat, SyncGroup, Synced,
    TopicOffsets,
};
use flumen_engine::metadata::Command;
use flumen_engine::offsets::{Entry, OffsetAndMetadata};
use flumen_engine::producers::{KeptBatch, ProducerState};
use flumen_engine::retention::{Announcement, DefaultsRequest, DefaultsResponse, Hold, Retention};
use flumen_engine::shares::{AcknowledgeType, Acquired, Counts, Holder, Member, Share, Start, Terms};
use flumen_engine::{Acks, Appended, Records};
use flumen_io::Mono;
use flumen_model::cluster::{Holding, Order, Progress, Survey};
use flumen_model::node::limits::PEER_FETCH_BYTES_MAX;
use flumen_model::node::topic::Change;
use flumen_model::{
    Code, Error, NodeId, Offset, PartitionNumber, ProducerId, RaftGroupId, Result, ShardId, TopicId,
    UnixMillis,
};
use std::time::Duration;

/// Numbers that look drawn; the same ones for a seed.
pub(super) struct Chance(pub(super) u64);

impl Chance {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    fn below(&mut self, end: u64) -> u64 {
        self.next() % end
    }
}

/// Something that can be drawn.
pub(super) trait Sample {
    fn draw(chance: &mut Chance) -> Self;
}

macro_rules! numbers {
    ($($type:ty)*) => { $(
        impl Sample for $type {
            fn draw(chance: &mut Chance) -> $type {
                chance.next() as $type
            }
        }
    )* };
}

macro_rules! tuples {
    ($(($($type:ident)*))*) => { $(
        impl<$($type: Sample),*> Sample for ($($type,)*) {
            fn draw(chance: &mut Chance) -> Self {
                ($($type::draw(chance),)*)
            }
        }
    )* };
}

macro_rules! wrappers {
    ($($name:ident)*) => { $(
        impl Sample for $name {
            fn draw(chance: &mut Chance) -> $name {
                $name(Sample::draw(chance))
            }
        }
    )* };
}

macro_rules! structs {
    ($($name:ident { $($field:ident)* })*) => { $(
        impl Sample for $name {
            fn draw(chance: &mut Chance) -> $name {
                $name { $($field: Sample::draw(chance)),* }
            }
        }
    )* };
}

/// One of these, each as likely as the others.
macro_rules! one_of {
    ($($type:ty: $chance:ident => $($value:expr,)*;)*) => { $(
        impl Sample for $type {
            fn draw($chance: &mut Chance) -> $type {
                let make: &[fn(&mut Chance) -> $type] = &[$(|$chance| { let _ = &$chance; $value }),*];
                make[$chance.below(make.len() as u64) as usize]($chance)
            }
        }
    )* };
}

numbers! { u8 u16 u32 u64 i16 i32 i64 }
tuples! { (A B) (A B C) }
wrappers! {
    RaftGroupId NodeId Offset PartitionNumber ProducerId ShardId UnixMillis CompleteFetch OffsetsByTime EpochEnds DeleteRecords
    LeaderEpochs DiskBytes Producers Describe DeleteTopic ChangeMetadata GroupImage Member CountQueues
    EpochsAt Elect ForceReconfigure Leaderships Reassign ConsumerSettings
}
structs! {
    DefaultsRequest { announcement digest }
    DefaultsResponse { time announcements holds }
    Announcement { node version retention offsets_retention_ms grace_ms settings }
    Retention { ms bytes }
    Hold { previous next_partition until }
    Ticket { node core number }
    Records { runs end }
    LedThere { version partitions }
    OutOfSyncReport { version replicas }
    Progress { moving waiting bytes_left leaders_astray is_balancing leaving obstacles }
    Holding { group replica bytes bytes_per_second serves is_whole is_damaged applied last end missing is_full fence voters }
    Acquire { ticket raft_groups holder records_max bytes_max wait }
    AcquiredRecords { raft_group acquired records }
    Acknowledge { raft_group member acknowledgements }
    LeaveQueue { raft_group connection }
    Holder { member connection }
    QueueStatus { counts first end since }
    Counts { ready acquired waiting dead }
    Acquired { first end deliveries }
    Append { batches acks }
    Appended { base_offset append_time log_start }
    Fetch { ticket parts bytes_max bytes_min is_shared wait was_refused }
    FetchPart { raft_group leader_epoch offset bytes_max }
    FetchedPart { high_watermark log_start records is_cut }
    KeptBatch { first_sequence last_offset_delta base_offset timestamp }
    ProducerState { producer epoch newest }
    Described { log_start high_watermark log_end bytes leader_epoch is_full corrupt_from }
    CreateTopic { name partitions replicas settings rehearse }
    GrowTopic { name partitions rehearse }
    NoteReader { subscription reader is_there }
    AlterTopic { name changes replace rehearse }
    Protocol { name metadata }
    JoinGroup {
        group member instance client_id client_host session_timeout_ms rebalance_timeout_ms protocol_type protocols
        member_id_first may_skip_assignment
    }
    Joined { generation protocol_type protocol leader member skip_assignment members }
    JoinedMember { member instance metadata }
    SyncGroup { group generation member instance protocol_type protocol assignments }
    Synced { protocol_type protocol assignment }
    Heartbeat { group generation member instance }
    Leave { member instance }
    LeaveGroup { group members }
    Entry { topic partition offset leader_epoch metadata }
    CommitOffsets { group generation member instance is_native offsets }
    FetchOffsets { group of }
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
    ConsumerDescription { member instance epoch client_id client_host topics pattern assigned target is_classic }
    Share { name terms }
    Terms { start lock_ms deliveries_max window }
    AcquireShared { share acquire whole_batches }
    AcquireOutcome { acquired refused }
    AcknowledgeShared { share acknowledge }
    CountShared { share raft_groups }
    ResetShared { share starts }
    ShareHeartbeat { group member epoch client_id client_host topics }
    DescribeShareGroups { groups }
    ShareGroupDescription { stored live is_partial }
    ShareGroup { settings topics }
    AlterShareGroup { group change }
    ClearOffsets { commit cleared }
    AlterGroupSettings { group updates }
    ListGroupSettings { group }
    Error { code message }
}
one_of! {
    bool: chance => false, true,;
    Survey: chance => Survey::Moving, Survey::Led, Survey::All,;
    OutOfSync: chance => OutOfSync::Shard, OutOfSync::Node(Sample::draw(chance)),;
    Order: chance =>
        Order::Look, Order::Remove(Sample::draw(chance), true), Order::Move(Sample::draw(chance), Sample::draw(chance)),
        Order::Replicate(Sample::draw(chance), 3),;
    Acks: chance => Acks::None, Acks::Leader, Acks::Quorum,;
    Change: chance =>
        Change::Set(Sample::draw(chance)), Change::Unset, Change::Append(Sample::draw(chance)),
        Change::Subtract(Sample::draw(chance)),;
    AcknowledgeType: chance =>
        AcknowledgeType::Accept, AcknowledgeType::Release(Sample::draw(chance)), AcknowledgeType::Reject, AcknowledgeType::Renew, AcknowledgeType::Return,;
    Start: chance => Start::Latest, Start::Earliest, Start::Ago(Sample::draw(chance)),;
    ShareChange: chance =>
        ShareChange::Read(Sample::draw(chance)), ShareChange::Forget(Sample::draw(chance)),
        ShareChange::Settings(Sample::draw(chance)),;
    Join: chance => Join::Joined(Sample::draw(chance)), Join::WithId(Sample::draw(chance)),;
    GroupStatus: chance =>
        GroupStatus::Empty, GroupStatus::PreparingRebalance, GroupStatus::CompletingRebalance, GroupStatus::Stable,
        GroupStatus::Dead,;
    ConsumerStatus: chance =>
        ConsumerStatus::Empty, ConsumerStatus::Assigning, ConsumerStatus::Reconciling, ConsumerStatus::Stable,;
    Command: chance =>
        Command::DeleteTopic { topic: Sample::draw(chance) },
        Command::AllocateProducers { count: Sample::draw(chance) },
        Command::FinalizeFeatures { features: Sample::draw(chance) },;
    Ask: chance =>
        Ask::JoinGroup(Sample::draw(chance)), Ask::SyncGroup(Sample::draw(chance)),
        Ask::Heartbeat(Sample::draw(chance)), Ask::LeaveGroup(Sample::draw(chance)),
        Ask::CommitOffsets(Sample::draw(chance)), Ask::FetchOffsets(Sample::draw(chance)),
        Ask::ListGroups(ListGroups), Ask::DescribeGroups(Sample::draw(chance)),
        Ask::DeleteGroups(Sample::draw(chance)), Ask::DeleteOffsets(Sample::draw(chance)),
        Ask::ConsumerHeartbeat(Sample::draw(chance)), Ask::ListConsumerGroups(ListConsumerGroups),
        Ask::DescribeConsumerGroups(Sample::draw(chance)),
        Ask::ShareHeartbeat(Sample::draw(chance)), Ask::DescribeShareGroups(Sample::draw(chance)),
        Ask::AlterShareGroup(Sample::draw(chance)), Ask::ClearOffsets(Sample::draw(chance)),
        Ask::AlterGroupSettings(Sample::draw(chance)), Ask::ListGroupSettings(Sample::draw(chance)),;
    Answer: chance =>
        Answer::JoinGroup(Sample::draw(chance)), Answer::SyncGroup(Sample::draw(chance)), Answer::Heartbeat(()),
        Answer::LeaveGroup(Sample::draw(chance)), Answer::CommitOffsets(()),
        Answer::FetchOffsets(Sample::draw(chance)), Answer::ListGroups(Sample::draw(chance)),
        Answer::DescribeGroups(Sample::draw(chance)), Answer::DeleteGroups(Sample::draw(chance)),
        Answer::DeleteOffsets(Sample::draw(chance)), Answer::ConsumerHeartbeat(Sample::draw(chance)),
        Answer::ListConsumerGroups(Sample::draw(chance)), Answer::DescribeConsumerGroups(Sample::draw(chance)),
        Answer::ShareHeartbeat(Sample::draw(chance)), Answer::DescribeShareGroups(Sample::draw(chance)),
        Answer::AlterShareGroup(Sample::draw(chance)), Answer::ClearOffsets(()),
        Answer::AlterGroupSettings(()), Answer::ListGroupSettings(Sample::draw(chance)),;
}

impl Sample for () {
    fn draw(_: &mut Chance) {}
}

impl Sample for MetadataVersion {
    fn draw(_: &mut Chance) -> MetadataVersion {
        MetadataVersion
    }
}

impl Sample for HandOver {
    fn draw(_: &mut Chance) -> HandOver {
        HandOver
    }
}

impl Sample for MissingRecords {
    fn draw(chance: &mut Chance) -> MissingRecords {
        MissingRecords(Sample::draw(chance), Sample::draw(chance))
    }
}

impl Sample for NewProducer {
    fn draw(_: &mut Chance) -> NewProducer {
        NewProducer
    }
}

/// A number of bytes that may be asked for, of a core, or of anything else that is counted.
impl Sample for usize {
    fn draw(chance: &mut Chance) -> usize {
        chance.below(PEER_FETCH_BYTES_MAX as u64) as usize
    }
}

impl Sample for Duration {
    fn draw(chance: &mut Chance) -> Duration {
        Duration::from_nanos(chance.next())
    }
}

impl Sample for AppendsDone {
    fn draw(chance: &mut Chance) -> AppendsDone {
        let accepted = Mono(chance.below(NOW.0));
        AppendsDone { results: Sample::draw(chance), accepted, durable: NOW }
    }
}

impl Sample for TopicId {
    fn draw(chance: &mut Chance) -> TopicId {
        TopicId::from_random(u128::from(chance.next()) << 64 | u128::from(chance.next()))
    }
}

impl Sample for Code {
    fn draw(chance: &mut Chance) -> Code {
        Code::ALL[chance.below(Code::ALL.len() as u64) as usize]
    }
}

/// Short, with letters of more than one byte.
impl Sample for String {
    fn draw(chance: &mut Chance) -> String {
        (0..chance.below(12)).map(|_| ['a', 'b', '-', 'ß', '流'][chance.below(5) as usize]).collect()
    }
}

impl Sample for Box<Command> {
    fn draw(chance: &mut Chance) -> Box<Command> {
        Box::new(Command::draw(chance))
    }
}

impl Sample for Box<str> {
    fn draw(chance: &mut Chance) -> Box<str> {
        String::draw(chance).into()
    }
}

impl Sample for Bytes {
    fn draw(chance: &mut Chance) -> Bytes {
        (0..chance.below(40)).map(|_| chance.next() as u8).collect()
    }
}

impl Sample for BytesMut {
    fn draw(chance: &mut Chance) -> BytesMut {
        BytesMut::from(&Bytes::draw(chance)[..])
    }
}

impl<T: Sample> Sample for Option<T> {
    fn draw(chance: &mut Chance) -> Option<T> {
        bool::draw(chance).then(|| T::draw(chance))
    }
}

impl<T: Sample> Sample for Vec<T> {
    fn draw(chance: &mut Chance) -> Vec<T> {
        (0..chance.below(4)).map(|_| T::draw(chance)).collect()
    }
}

impl<T: Sample> Sample for Result<T> {
    fn draw(chance: &mut Chance) -> Result<T> {
        if bool::draw(chance) { Ok(T::draw(chance)) } else { Err(Error::draw(chance)) }
    }
}
