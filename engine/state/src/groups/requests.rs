//! Requests to the group coordinator and their responses, as plain values that can be sent between cores.
//! Each request type names its response type. A rejected request yields an error whose code maps to Kafka's
//! ([`flumen_model::Code::kafka`]).

use super::consumer::Assigned;
use super::consumer_settings::ConsumerSettings;
use super::share_group::{
    AlterShareGroup, DescribeShareGroups, HeartbeatOutage, ListLiveShareMembers, ShareGroup,
    ShareGroupDescription, ShareHeartbeat, ShareMemberLiveness, ShareMemberStatus,
};
use crate::offsets::{Entry, OffsetAndMetadata, Protocol};
use bytes::Bytes;
use flumen_model::{PartitionNumber, Result, TopicId};
use rkyv::{Archive, Deserialize, Serialize};
use std::net::IpAddr;

/// Joins or rejoins a group. The response comes when all members of the generation have joined, which may
/// take up to the rebalance timeout. It is dropped if the caller has disconnected.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct JoinGroup {
    /// The group's id.
    pub group: String,
    /// The member's id; empty when it has none yet.
    pub member: String,
    /// The `group.instance.id` of a static member, which outlives its member ids.
    pub instance: Option<String>,
    /// The client id, used as the prefix of a new member id.
    pub client_id: String,
    /// The client's address, for display only.
    pub client_host: String,
    /// The coordinator removes the member after this many ms without a heartbeat.
    pub session_timeout_ms: i32,
    /// How long a rebalance waits for the member, in ms. JoinGroup v0 has no such field: pass the session
    /// timeout.
    pub rebalance_timeout_ms: i32,
    /// For example `consumer` or `connect`; the same for all members.
    pub protocol_type: String,
    /// The protocols that the member supports, in order of preference.
    pub protocols: Vec<Protocol>,
    /// Whether a new member first receives its id and then joins again with it (JoinGroup v4 and later).
    pub requires_member_id: bool,
    /// Whether the leader can be asked to skip the assignment (JoinGroup v9 and later).
    pub may_skip_assignment: bool,
}

/// The response to [`JoinGroup`].
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub enum JoinResponse {
    /// The member belongs to a generation.
    Joined(Joined),
    /// The new member must join again with this id (Kafka's error 79, MEMBER_ID_REQUIRED).
    MemberIdRequired(String),
}

/// A generation of a group, as one of its members sees it.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct Joined {
    /// The generation.
    pub generation: i32,
    /// The protocol type, for example `consumer` or `connect`.
    pub protocol_type: Box<str>,
    /// The protocol that all members support and most prefer.
    pub protocol: Box<str>,
    /// The group leader, which computes the assignment.
    pub leader: Box<str>,
    /// The member that joined.
    pub member: Box<str>,
    /// The leader must keep the current assignment, because a static member rejoined unchanged.
    pub skip_assignment: bool,
    /// All members; empty except in the leader's response.
    pub members: Vec<JoinedMember>,
}

/// A member in the leader's join response.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct JoinedMember {
    /// The member's id.
    pub member: Box<str>,
    /// The instance id of a static member.
    pub instance: Option<Box<str>>,
    /// Its metadata for the chosen protocol.
    pub metadata: Bytes,
}

/// Requests the member's assignment. The leader's request carries the assignments of all members. The
/// response comes when the assignment is durable.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct SyncGroup {
    /// The group's id.
    pub group: String,
    /// The generation that the member joined.
    pub generation: i32,
    /// The member's id.
    pub member: String,
    /// The instance id of a static member.
    pub instance: Option<String>,
    /// The protocol type that the member expects; `None` before SyncGroup v5.
    pub protocol_type: Option<String>,
    /// The protocol that the member expects; `None` before SyncGroup v5.
    pub protocol: Option<String>,
    /// From the leader: member ids and their assignments.
    pub assignments: Vec<(String, Bytes)>,
}

/// The response to [`SyncGroup`]: the member's assignment.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct SyncResponse {
    /// The group's protocol type.
    pub protocol_type: Box<str>,
    /// The chosen protocol.
    pub protocol: Box<str>,
    /// The assignment from the leader; empty if it has none for this member.
    pub assignment: Bytes,
}

/// A heartbeat of the classic protocol.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    /// The group's id.
    pub group: String,
    /// The generation that the member belongs to.
    pub generation: i32,
    /// The member's id.
    pub member: String,
    /// The instance id of a static member.
    pub instance: Option<String>,
}

/// A member to remove, identified by its member id, or by its instance id with an empty member id.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct LeavingMember {
    /// The member's id, or empty.
    pub member: String,
    /// The instance id of a static member.
    pub instance: Option<String>,
}

/// Removes members from a group. The response has one result per member, in request order.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct LeaveGroup {
    /// The group's id.
    pub group: String,
    /// The members to remove.
    pub members: Vec<LeavingMember>,
}

/// Commits offsets atomically, unless the member is fenced. The response comes when they are durable. A
/// commit that names a generation of an unknown group fails with
/// [`UnknownGroup`](flumen_model::Code::UnknownGroup) (69), which OffsetCommit before v9
/// reports as [`IllegalGeneration`](flumen_model::Code::IllegalGeneration) (22).
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct CommitOffsets {
    /// The group's id. An empty id is allowed for committing and fetching offsets only, for old clients.
    pub group: String,
    /// The member's generation, or −1 for a consumer that is not a group member.
    pub generation: i32,
    /// The member's id, or empty.
    pub member: String,
    /// The instance id of a static member.
    pub instance: Option<String>,
    /// Whether this is a native subscription. The name of a new one must be a valid topic name, and its
    /// offsets never expire.
    pub is_native: bool,
    /// The offsets. The caller omits entries that fail [`crate::offsets::check_metadata`], and rejects them
    /// individually.
    pub offsets: Vec<Entry>,
}

/// A commit that also deletes committed offsets, which Kafka's clients request with a negative offset.
/// Members are fenced as in any commit.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct ClearOffsets {
    /// The member, and the offsets that it commits in other partitions.
    pub commit: CommitOffsets,
    /// The partitions whose committed offsets are deleted.
    pub cleared: Vec<(TopicId, PartitionNumber)>,
}

/// Updates the settings of a consumer group, which need not exist.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct AlterGroupSettings {
    /// The group's id.
    pub group: String,
    /// The result of [`ConsumerSettings::updates_for`].
    pub updates: Vec<(String, Option<i32>)>,
}

/// Requests the consumer groups that have settings, with those settings.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct ListGroupSettings {
    /// Only this group; `None` for all.
    pub group: Option<String>,
}

/// Requests committed offsets. An unknown group has none.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct FetchOffsets {
    /// The group's id; may be empty, as in [`CommitOffsets`].
    pub group: String,
    /// The partitions to report; `None` for all.
    pub partitions: Option<Vec<(TopicId, PartitionNumber)>>,
}

/// The committed offset of one partition.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct CommittedOffset {
    /// The topic.
    pub topic: TopicId,
    /// The partition.
    pub partition: PartitionNumber,
    /// Offset, leader epoch, metadata and time.
    pub committed: OffsetAndMetadata,
}

/// Requests a list of all groups.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListGroups;

/// The state of a group, with Kafka's names.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupStatus {
    /// The group has committed offsets and no members.
    Empty,
    /// The coordinator waits for the members to join.
    PreparingRebalance,
    /// The coordinator waits for the leader's assignment.
    CompletingRebalance,
    /// Every member has its assignment.
    Stable,
    /// The group does not exist.
    Dead,
}

impl GroupStatus {
    /// Kafka's name.
    pub fn name(self) -> &'static str {
        match self {
            GroupStatus::Empty => "Empty",
            GroupStatus::PreparingRebalance => "PreparingRebalance",
            GroupStatus::CompletingRebalance => "CompletingRebalance",
            GroupStatus::Stable => "Stable",
            GroupStatus::Dead => "Dead",
        }
    }
}

/// An entry in the response to [`ListGroups`].
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct GroupListing {
    /// The group's id.
    pub group: Box<str>,
    /// For example `consumer` or `connect`; empty if the group never had members.
    pub protocol_type: Box<str>,
    /// The group's state.
    pub status: GroupStatus,
}

/// Describes groups, in request order. An unknown group yields [`flumen_model::Code::UnknownGroup`],
/// which DescribeGroups before v6 reports as *Dead* without an error.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct DescribeGroups {
    /// The groups' ids.
    pub groups: Vec<String>,
}

/// The description of a group.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct GroupDescription {
    /// The group's state.
    pub status: GroupStatus,
    /// For example `consumer` or `connect`; empty if the group never had members.
    pub protocol_type: Box<str>,
    /// The chosen protocol; empty unless the group is stable.
    pub protocol: Box<str>,
    /// The members.
    pub members: Vec<MemberDescription>,
}

/// The description of a member.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct MemberDescription {
    /// The member's id.
    pub member: Box<str>,
    /// The instance id of a static member.
    pub instance: Option<Box<str>>,
    /// The client id.
    pub client_id: Box<str>,
    /// The client's address.
    pub client_host: Box<str>,
    /// Its metadata for the chosen protocol; empty unless the group is stable.
    pub metadata: Bytes,
    /// Its assignment; empty unless the group is stable.
    pub assignment: Bytes,
}

/// Deletes empty groups and their committed offsets. The response has one result per group, in request order.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct DeleteGroups {
    /// The groups' ids.
    pub groups: Vec<String>,
}

/// Deletes committed offsets of a group. The response has one result per topic, in request order. It fails
/// for a topic that a member is subscribed to.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct DeleteOffsets {
    /// The group's id.
    pub group: String,
    /// The offsets to delete.
    pub topics: Vec<TopicOffsets>,
}

/// The partitions of one topic whose committed offsets are to be deleted.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct TopicOffsets {
    /// The topic.
    pub topic: TopicId,
    /// The topic's name, which is what members subscribe to.
    pub name: String,
    /// The partitions; if empty, nothing is deleted.
    pub partitions: Vec<PartitionNumber>,
}

/// A heartbeat of the consumer protocol (KIP-848). `None` means unchanged since the last heartbeat. The
/// response comes when the target assignment that it needs is durable.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct ConsumerHeartbeat {
    /// The group's id.
    pub group: String,
    /// The member's id; empty to join and have the coordinator generate one.
    pub member: String,
    /// The last epoch that the member received. 0 joins, −1 leaves, and −2 leaves temporarily (static members
    /// only).
    pub epoch: i32,
    /// The instance id of a static member.
    pub instance: Option<String>,
    /// The client id.
    pub client_id: String,
    /// The client's address, for display only.
    pub client_host: String,
    /// How long the member may take to revoke partitions, in ms.
    pub rebalance_timeout_ms: Option<i32>,
    /// The subscribed topics.
    pub topics: Option<Vec<String>>,
    /// A regular expression that subscribes to further topics by matching their whole name; empty for none.
    pub pattern: Option<String>,
    /// The member's preferred assignor.
    pub assignor: Option<String>,
    /// The partitions that the member owns.
    pub owned: Option<Assigned>,
}

/// A [`ConsumerHeartbeat`] with the client's identity, which limits the topics that its pattern matches. It
/// may be sent once security is initialized. While ACLs are enforced, a pattern without an identity matches
/// nothing.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct AuthenticatedHeartbeat {
    /// The heartbeat.
    pub heartbeat: ConsumerHeartbeat,
    /// The client's [principals](crate::security::principals).
    pub principal: String,
    /// The client's address.
    pub host: IpAddr,
}

/// The response to a heartbeat of a consumer group (KIP-848) or share group member.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct HeartbeatResponse {
    /// The member's id.
    pub member: Box<str>,
    /// The member's new epoch.
    pub epoch: i32,
    /// When to send the next heartbeat, in ms.
    pub heartbeat_interval_ms: i32,
    /// The member's complete new assignment; `None` if it is unchanged.
    pub assigned: Option<Assigned>,
}

/// The state of a consumer-protocol group, with Kafka's names.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConsumerStatus {
    /// The group has no members.
    Empty,
    /// A new target assignment is needed.
    Assigning,
    /// Some members have not reached their target assignment yet.
    Reconciling,
    /// All members have reached their target assignment.
    Stable,
}

impl ConsumerStatus {
    /// Kafka's name.
    pub fn name(self) -> &'static str {
        match self {
            ConsumerStatus::Empty => "Empty",
            ConsumerStatus::Assigning => "Assigning",
            ConsumerStatus::Reconciling => "Reconciling",
            ConsumerStatus::Stable => "Stable",
        }
    }
}

/// Lists the consumer-protocol groups with their states.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListConsumerGroups;

/// Describes consumer-protocol groups, in request order. Any other group yields
/// [`flumen_model::Code::UnknownGroup`].
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct DescribeConsumerGroups {
    /// The groups' ids.
    pub groups: Vec<String>,
}

/// The description of a consumer-protocol group.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct ConsumerGroupDescription {
    /// The group's state.
    pub status: ConsumerStatus,
    /// The group epoch, which grows with each change that needs a new target assignment.
    pub epoch: i32,
    /// The epoch of the current target assignment.
    pub assignment_epoch: i32,
    /// The assignor that computed it.
    pub assignor: Box<str>,
    /// The members.
    pub members: Vec<ConsumerDescription>,
}

/// The description of a member of a consumer-protocol group.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct ConsumerDescription {
    /// The member's id.
    pub member: Box<str>,
    /// The instance id of a static member.
    pub instance: Option<Box<str>>,
    /// The member epoch.
    pub epoch: i32,
    /// The client id.
    pub client_id: Box<str>,
    /// The client's address.
    pub client_host: Box<str>,
    /// The topics that it subscribes to by name.
    pub topics: Vec<Box<str>>,
    /// Its subscription pattern.
    pub pattern: Option<Box<str>>,
    /// Its current assignment.
    pub assigned: Assigned,
    /// Its target assignment.
    pub target: Assigned,
    /// Whether it uses the classic protocol.
    pub is_classic: bool,
}

/// A request to the group coordinator, with its response type.
pub trait GroupRequest: Into<AnyGroupRequest> {
    /// The response if the request succeeds.
    type Response;

    /// Extracts this request's response.
    ///
    /// # Panics
    /// If the response belongs to another request type.
    fn from_response(response: AnyGroupResponse) -> Self::Response;
}

macro_rules! requests {
    ($($request:ident -> $response:ty;)*) => {
        /// Any group request, for sending between cores.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub enum AnyGroupRequest {
            $(#[doc = concat!("See [`", stringify!($request), "`].")] $request($request),)*
        }

        /// Any group response, for sending between cores.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub enum AnyGroupResponse {
            $(#[doc = concat!("The response to [`", stringify!($request), "`].")] $request($response),)*
        }

        $(
            impl From<$request> for AnyGroupRequest {
                fn from(request: $request) -> AnyGroupRequest {
                    AnyGroupRequest::$request(request)
                }
            }

            impl GroupRequest for $request {
                type Response = $response;

                fn from_response(response: AnyGroupResponse) -> $response {
                    match response {
                        AnyGroupResponse::$request(response) => response,
                        other => unreachable!("response does not match the request type: {other:?}"),
                    }
                }
            }
        )*
    };
}

requests! {
    JoinGroup -> JoinResponse;
    SyncGroup -> SyncResponse;
    Heartbeat -> ();
    LeaveGroup -> Vec<Result<()>>;
    CommitOffsets -> ();
    FetchOffsets -> Vec<CommittedOffset>;
    ListGroups -> Vec<GroupListing>;
    DescribeGroups -> Vec<Result<GroupDescription>>;
    DeleteGroups -> Vec<Result<()>>;
    DeleteOffsets -> Vec<Result<()>>;
    ConsumerHeartbeat -> HeartbeatResponse;
    AuthenticatedHeartbeat -> HeartbeatResponse;
    ListConsumerGroups -> Vec<(Box<str>, ConsumerStatus)>;
    DescribeConsumerGroups -> Vec<Result<ConsumerGroupDescription>>;
    ShareHeartbeat -> HeartbeatResponse;
    DescribeShareGroups -> Vec<Result<ShareGroupDescription>>;
    AlterShareGroup -> ShareGroup;
    ShareMemberLiveness -> (ShareMemberStatus, HeartbeatOutage);
    ListLiveShareMembers -> (Vec<(String, ShareMemberStatus)>, HeartbeatOutage);
    ClearOffsets -> ();
    AlterGroupSettings -> ();
    ListGroupSettings -> Vec<(String, ConsumerSettings)>;
}
