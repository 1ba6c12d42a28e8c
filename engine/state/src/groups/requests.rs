//! What is asked of the groups and what they answer, as plain values that may cross cores. Each question names its
//! own answer; a refusal is an error whose code has Kafka's number ([`flumen_model::Code::kafka`]).

use super::consumer::Assigned;
use super::consumer_settings::ConsumerSettings;
use super::share_group::{
    AlterShareGroup, DescribeShareGroups, ShareGroup, ShareGroupDescription, ShareHeartbeat,
};
use crate::offsets::{Entry, OffsetAndMetadata, Protocol};
use bytes::Bytes;
use flumen_model::{PartitionNumber, Result, TopicId};
use rkyv::{Archive, Deserialize, Serialize};

/// Joins a group, or joins it again. Answered when the generation's members are all there, which may take the
/// rebalance timeout; the answer of a caller that went away is dropped.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct JoinGroup {
    /// The group's id.
    pub group: String,
    /// The member's id; empty when it has none yet.
    pub member: String,
    /// The name of a static member, which outlives its member ids.
    pub instance: Option<String>,
    /// What the client calls itself; begins new member ids.
    pub client_id: String,
    /// Where the client is, for people.
    pub client_host: String,
    /// The member is gone when it was not heard of for this long, in ms.
    pub session_timeout_ms: i32,
    /// How long a rebalance waits for the member, in ms. JoinGroup 0 has none: give the session timeout.
    pub rebalance_timeout_ms: i32,
    /// `consumer`, `connect`; all members have the same.
    pub protocol_type: String,
    /// The protocols that the member knows, the best first.
    pub protocols: Vec<Protocol>,
    /// Whether a new member is told its id first and joins with it (JoinGroup 4 and later).
    pub requires_member_id: bool,
    /// Whether the leader understands that it shall not assign (JoinGroup 9 and later).
    pub may_skip_assignment: bool,
}

/// What became of a join.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub enum JoinResponse {
    /// The member belongs to a generation.
    Joined(Joined),
    /// A new member: join again with this id (Kafka's error 79, MEMBER_ID_REQUIRED, with the id).
    MemberIdRequired(String),
}

/// A generation of a group, as one of its members sees it.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct Joined {
    /// The generation.
    pub generation: i32,
    /// `consumer`, `connect`.
    pub protocol_type: Box<str>,
    /// The protocol that all members know and most prefer.
    pub protocol: Box<str>,
    /// The member that assigns.
    pub leader: Box<str>,
    /// The member that joined.
    pub member: Box<str>,
    /// The leader keeps the assignment that there is: a static member came back unchanged.
    pub skip_assignment: bool,
    /// All members, told only to the leader.
    pub members: Vec<JoinedMember>,
}

/// A member, as told to the leader.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct JoinedMember {
    /// The member's id.
    pub member: Box<str>,
    /// The name of a static member.
    pub instance: Option<Box<str>>,
    /// What it said in the chosen protocol.
    pub metadata: Bytes,
}

/// Asks for the member's assignment; the leader brings everybody's. Answered when the assignment is durable.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct SyncGroup {
    /// The group's id.
    pub group: String,
    /// The generation that the member joined.
    pub generation: i32,
    /// The member's id.
    pub member: String,
    /// The name of a static member.
    pub instance: Option<String>,
    /// What the member takes for the group's type; `None` before SyncGroup 5.
    pub protocol_type: Option<String>,
    /// What the member takes for the chosen protocol; `None` before SyncGroup 5.
    pub protocol: Option<String>,
    /// From the leader: member ids and their assignments.
    pub assignments: Vec<(String, Bytes)>,
}

/// A member's assignment.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct SyncResponse {
    /// The group's type.
    pub protocol_type: Box<str>,
    /// The chosen protocol.
    pub protocol: Box<str>,
    /// What the leader assigned; empty for nothing.
    pub assignment: Bytes,
}

/// Tells that a member lives.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    /// The group's id.
    pub group: String,
    /// The generation that the member belongs to.
    pub generation: i32,
    /// The member's id.
    pub member: String,
    /// The name of a static member.
    pub instance: Option<String>,
}

/// A member that leaves: by its id, or a static one by its name with an empty id.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct LeavingMember {
    /// The member's id, or empty.
    pub member: String,
    /// The name of a static member.
    pub instance: Option<String>,
}

/// Takes members out of a group. Answered member by member, in the order of the question.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct LeaveGroup {
    /// The group's id.
    pub group: String,
    /// Who leaves.
    pub members: Vec<LeavingMember>,
}

/// Commits positions, all or none, when the member may. Answered when they are durable. Of a generation of a group that
/// is not there it is refused with [`UnknownSubscription`](flumen_model::Code::UnknownSubscription) (69), which
/// OffsetCommit before 9 shows as [`IllegalGeneration`](flumen_model::Code::IllegalGeneration) (22).
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct CommitOffsets {
    /// The group's id; the empty one is allowed here alone, for old clients.
    pub group: String,
    /// The member's generation, or −1 of a consumer that belongs to no group.
    pub generation: i32,
    /// The member's id, or empty.
    pub member: String,
    /// The name of a static member.
    pub instance: Option<String>,
    /// Of a native subscription: when it is new its name follows the rule for topics, and its positions stay until somebody
    /// deletes them.
    pub is_native: bool,
    /// The positions. Leave out, and refuse by themselves, those that [`crate::positions::check_metadata`] refuses.
    pub offsets: Vec<Entry>,
}

/// A commit that also deletes committed offsets, which Kafka's clients request with a negative offset. Members are fenced as in
/// any commit.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct ClearOffsets {
    /// The member, and the offsets that it commits in other partitions.
    pub commit: CommitOffsets,
    /// The partitions whose committed offsets are deleted.
    pub cleared: Vec<(TopicId, PartitionNumber)>,
}

/// Updates the settings of a consumer group, which need not exist. In a cluster, the sender first has the feature finalized.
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

/// Asks for committed positions. A group that is not there has none.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct FetchOffsets {
    /// The group's id; the empty one is allowed as in [`CommitOffsets`].
    pub group: String,
    /// Of these partitions; `None` for all.
    pub partitions: Option<Vec<(TopicId, PartitionNumber)>>,
}

/// A committed position.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct CommittedOffset {
    /// The topic.
    pub topic: TopicId,
    /// The partition.
    pub partition: PartitionNumber,
    /// Offset, leader epoch, metadata and time.
    pub committed: OffsetAndMetadata,
}

/// Asks for all groups.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListGroups;

/// Where a group stands. The text is Kafka's.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupStatus {
    /// It has positions and no members.
    Empty,
    /// Waits until its members have joined.
    PreparingRebalance,
    /// Waits for the leader's assignment.
    CompletingRebalance,
    /// Every member has its assignment.
    Stable,
    /// There is no such group.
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

/// A group in the list.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct GroupListing {
    /// The group's id.
    pub group: Box<str>,
    /// `consumer`, `connect`; empty when it never had members.
    pub protocol_type: Box<str>,
    /// Where it stands.
    pub status: GroupStatus,
}

/// Asks about groups. Answered in the order of the question; of one that is not there with
/// [`flumen_model::Code::UnknownSubscription`], which DescribeGroups before 6 shows as *Dead* without an error.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct DescribeGroups {
    /// The groups' ids.
    pub groups: Vec<String>,
}

/// A group as it stands.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct GroupDescription {
    /// Where it stands.
    pub status: GroupStatus,
    /// `consumer`, `connect`; empty when it never had members.
    pub protocol_type: Box<str>,
    /// The chosen protocol; empty unless the group is stable.
    pub protocol: Box<str>,
    /// The members.
    pub members: Vec<MemberDescription>,
}

/// A member as it stands.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct MemberDescription {
    /// The member's id.
    pub member: Box<str>,
    /// The name of a static member.
    pub instance: Option<Box<str>>,
    /// What the client calls itself.
    pub client_id: Box<str>,
    /// Where the client is.
    pub client_host: Box<str>,
    /// What it said in the chosen protocol; empty unless the group is stable.
    pub metadata: Bytes,
    /// What the leader assigned; empty unless the group is stable.
    pub assignment: Bytes,
}

/// Deletes groups without members, with their positions. Answered in the order of the question.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct DeleteGroups {
    /// The groups' ids.
    pub groups: Vec<String>,
}

/// Forgets positions of a group. Answered topic by topic, in the order of the question: a topic that a member is
/// subscribed to is refused.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct DeleteOffsets {
    /// The group's id.
    pub group: String,
    /// What to forget.
    pub topics: Vec<TopicOffsets>,
}

/// Positions of one topic.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct TopicOffsets {
    /// The topic.
    pub topic: TopicId,
    /// Its name, by which members subscribe.
    pub name: String,
    /// Its partitions; without any, nothing is forgotten.
    pub partitions: Vec<PartitionNumber>,
}

/// What a member says of itself in the protocol in which the coordinator shares the partitions (KIP-848). `None` means: as last
/// time. Answered when what it asks for is durable.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct ConsumerHeartbeat {
    /// The group's id.
    pub group: String,
    /// The member's id; empty when it joins and shall be given one.
    pub member: String,
    /// The epoch that it was told last. With 0 it joins, with −1 it leaves, and a static one with −2 for a while.
    pub epoch: i32,
    /// The name of a static member.
    pub instance: Option<String>,
    /// What the client calls itself.
    pub client_id: String,
    /// Where the client is, for people.
    pub client_host: String,
    /// How long it may take to give partitions up, in ms.
    pub rebalance_timeout_ms: Option<i32>,
    /// The topics that it reads.
    pub topics: Option<Vec<String>>,
    /// A regular expression that matches whole names of further topics; empty for none.
    pub pattern: Option<String>,
    /// The assignor that it would like.
    pub assignor: Option<String>,
    /// The partitions that it has.
    pub owned: Option<Assigned>,
}

/// What a member is told.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct HeartbeatResponse {
    /// The member's id.
    pub member: Box<str>,
    /// Its epoch from now on.
    pub epoch: i32,
    /// It shall be heard of again after so many ms.
    pub heartbeat_interval_ms: i32,
    /// All partitions that it shall have from now on; `None` when they are the same.
    pub assigned: Option<Assigned>,
}

/// Where a group stands whose partitions the coordinator shares. The text is Kafka's.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConsumerStatus {
    /// It has no members.
    Empty,
    /// Another target is needed.
    Assigning,
    /// Some members do not have yet what they shall have.
    Reconciling,
    /// Everybody has what he shall have.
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

/// Asks which groups are such that the coordinator shares their partitions, and where each stands.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListConsumerGroups;

/// Asks about such groups. Answered in the order of the question; of any other with
/// [`flumen_model::Code::UnknownSubscription`].
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct DescribeConsumerGroups {
    /// The groups' ids.
    pub groups: Vec<String>,
}

/// Such a group as it stands.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct ConsumerGroupDescription {
    /// Where it stands.
    pub status: ConsumerStatus,
    /// Grows with everything that asks for another target.
    pub epoch: i32,
    /// The epoch of the target that there is.
    pub assignment_epoch: i32,
    /// The assignor that made it.
    pub assignor: Box<str>,
    /// The members.
    pub members: Vec<ConsumerDescription>,
}

/// A member of such a group as it stands.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct ConsumerDescription {
    /// The member's id.
    pub member: Box<str>,
    /// The name of a static member.
    pub instance: Option<Box<str>>,
    /// Its epoch.
    pub epoch: i32,
    /// What the client calls itself.
    pub client_id: Box<str>,
    /// Where the client is.
    pub client_host: Box<str>,
    /// The topics that it names.
    pub topics: Vec<Box<str>>,
    /// Its regular expression.
    pub pattern: Option<Box<str>>,
    /// What it has.
    pub assigned: Assigned,
    /// What it shall have.
    pub target: Assigned,
    /// Whether it speaks the classic protocol.
    pub is_classic: bool,
}

/// A question with an answer of its own.
pub trait GroupRequest: Into<Ask> {
    /// What a question that was not refused brings.
    type Response;

    /// The answer of this question.
    ///
    /// # Panics
    /// When it is the answer of another one.
    fn from_response(response: Answer) -> Self::Response;
}

macro_rules! questions {
    ($($question:ident -> $answer:ty;)*) => {
        /// Any question, to carry between cores.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub enum Ask { $(#[doc = concat!("See [`", stringify!($question), "`].")] $question($question),)* }

        /// Any answer, to carry between cores.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub enum Answer { $(#[doc = concat!("Of [`", stringify!($question), "`].")] $question($answer),)* }

        $(
            impl From<$question> for Ask {
                fn from(question: $question) -> Ask {
                    Ask::$question(question)
                }
            }

            impl GroupRequest for $question {
                type Response = $answer;

                fn from_response(answer: Answer) -> $answer {
                    match answer {
                        Answer::$question(answer) => answer,
                        other => unreachable!("a question got the answer of another one: {other:?}"),
                    }
                }
            }
        )*
    };
}

questions! {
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
    ListConsumerGroups -> Vec<(Box<str>, ConsumerStatus)>;
    DescribeConsumerGroups -> Vec<Result<ConsumerGroupDescription>>;
    ShareHeartbeat -> HeartbeatResponse;
    DescribeShareGroups -> Vec<Result<ShareGroupDescription>>;
    AlterShareGroup -> ShareGroup;
    ClearOffsets -> ();
    AlterGroupSettings -> ();
    ListGroupSettings -> Vec<(String, ConsumerSettings)>;
}
