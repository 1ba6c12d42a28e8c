//! The messages that describe a group's members, with [`crate::node::FEATURE_MEMBERS`].

use crate::message::message;

message! {
    /// Requests a group's state and members.
    struct DescribeMembersRequest {
        /// A consumer group, a share group or a subscription.
        group: String,
    }

    /// A group's state and members.
    struct DescribeMembersReply {
        /// Its state, as Kafka names it.
        state: String,
        /// `classic`, `consumer` or `share`.
        protocol: String,
        /// Its assignor, if it has chosen one.
        assignor: String,
        /// The number of its members.
        count: u32,
        /// As many of the members as fit the reply.
        members: Vec<GroupMember>,
    }

    /// One member of a group.
    struct GroupMember {
        /// Its member id.
        id: String,
        /// Its `group.instance.id`, or nothing.
        instance: String,
        /// Its client id.
        client_id: String,
        /// Its address.
        host: String,
        /// Each topic, with its partitions as text such as `0-3, 7`.
        assignment: Vec<(String, String)>,
    }
}
