//! Consumer groups under both of Kafka's protocols: membership, partition assignment, and fencing of offset
//! commits. In the classic protocol the group leader, a client, assigns the partitions; in the consumer
//! protocol (KIP-848, module `consumer`) the coordinator does. A group's committed offsets are those of the
//! native subscription of the same name. This module has no wire codec, except for the subscriptions and
//! assignments that classic consumers embed in their requests.
//!
//! Committed offsets expire as in Kafka: when the group has been unused, or unsubscribed from a topic, for
//! [`flumen_model::node::limits::Limits::group_retention_ms`]. Differences from Kafka: no offset expires
//! shortly after the node starts, and all offsets of an empty group expire together, so that an idle
//! partition does not lose its offset while others are still committed. A group id has at most 249 bytes.
//! [`Settings`] limits the number of members and the size of their subscriptions and assignments.

mod classic_group;
mod consumer;
mod consumer_settings;
mod coordinator;
mod events;
mod member;
mod requests;
mod share_group;
mod subscribed;
#[cfg(test)]
mod tests;

pub use crate::offsets::Protocol;
pub use consumer::{Assigned, assigned_partitions, assigned_topics, compile_pattern};
pub use consumer_settings::{CONSUMER_SETTINGS, CONSUMER_SETTINGS_PREFIX, ConsumerSetting, ConsumerSettings};
pub use coordinator::{Coordinator, Effect, Now, Settings, StoreReason, check_named, unknown_group};
pub use events::{GroupEvent, MembershipChanges, Rebalance, RebalanceReason, ShareMembership};
pub use member::CallId;
pub use requests::{
    AlterGroupSettings, AnyGroupRequest, AnyGroupResponse, AuthenticatedHeartbeat, ClearOffsets,
    CommitOffsets, CommittedOffset, ConsumerDescription, ConsumerGroupDescription, ConsumerHeartbeat,
    ConsumerStatus, DeleteGroups, DeleteOffsets, DescribeConsumerGroups, DescribeGroups, FetchOffsets,
    GroupDescription, GroupListing, GroupRequest, GroupStatus, Heartbeat, HeartbeatResponse, JoinGroup,
    JoinResponse, Joined, JoinedMember, LeaveGroup, LeavingMember, ListConsumerGroups, ListGroupSettings,
    ListGroups, MemberDescription, SyncGroup, SyncResponse, TopicOffsets,
};
pub use share_group::{
    AlterShareGroup, Departure, DescribeShareGroups, HeartbeatOutage, ListLiveShareMembers, SHARE,
    SHARE_SETTINGS, ShareChange, ShareGroup, ShareGroupDescription, ShareHeartbeat, ShareMemberLiveness,
    ShareMemberState, ShareMemberStatus, ShareMembers, ShareSetting,
};
