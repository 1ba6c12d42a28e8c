//! Consumer groups by both of Kafka's protocols: who belongs to a group, who reads what, and which commits still
//! count. In the classic one a member shares the partitions, in the newer one (KIP-848) the coordinator (`consumer`). Their
//! positions are those of the native subscriptions of the same names. No codec of any wire lives here, but for what consumers
//! tell one another through the node.
//!
//! Positions are forgotten as in Kafka: when nobody has used the group for long, or its members have left a topic for as
//! long ([`flumen_model::node::limits::Limits::group_retention_ms`]). Where this is not Kafka: none goes soon after the node's
//! start, and of a group without members all positions go together, so one partition without records costs nobody his
//! place. A group id has at most 249 bytes. What a group's members say and are assigned is bounded, and so are the members
//! themselves ([`Settings`]).

mod classic_group;
mod consumer;
mod consumer_settings;
mod coordinator;
mod member;
mod requests;
mod share_group;
mod subscribed;
#[cfg(test)]
mod tests;

pub use crate::offsets::Protocol;
pub use consumer::Assigned;
pub use consumer_settings::{CONSUMER_SETTINGS, CONSUMER_SETTINGS_PREFIX, ConsumerSetting, ConsumerSettings};
pub use coordinator::{Coordinator, Effect, Now, Settings, StoreReason, check_named, unknown_group};
pub use member::CallId;
pub use requests::{
    AlterGroupSettings, Answer, Ask, ClearOffsets, CommitOffsets, CommittedOffset, ConsumerDescription,
    ConsumerGroupDescription, ConsumerHeartbeat, ConsumerStatus, DeleteGroups, DeleteOffsets,
    DescribeConsumerGroups, DescribeGroups, FetchOffsets, GroupDescription, GroupListing, GroupRequest,
    GroupStatus, Heartbeat, HeartbeatResponse, JoinGroup, JoinResponse, Joined, JoinedMember, LeaveGroup,
    LeavingMember, ListConsumerGroups, ListGroupSettings, ListGroups, MemberDescription, SyncGroup,
    SyncResponse, TopicOffsets,
};
pub use share_group::{
    AlterShareGroup, DescribeShareGroups, SHARE, SHARE_SETTINGS, ShareChange, ShareGroup,
    ShareGroupDescription, ShareHeartbeat, ShareMembers, ShareSetting,
};
