//! Members of a group, who share its partitions; readers of a subscription, who do not; and copies for a backup. From version 4 on.

use crate::Position;
use crate::message::message;
use bytes::Bytes;
use flumen_model::{Offset, PartitionNumber, RaftGroupId, TopicId};

message! {
    /// All that a member has to say of itself.
    struct HeartbeatRequest {
        /// The group's name.
        subscription: String,
        /// Its id, which it has drawn.
        member: String,
        /// The one that it was told last. With 0 it joins, with −1 it leaves.
        epoch: i32,
        /// What the client calls itself.
        client_id: String,
        /// What it wants to read.
        topics: Vec<String>,
        /// What it has. Nobody else gets a partition before that is missing here.
        owned: Vec<(TopicId, PartitionNumber)>,
    }
    /// What it is told.
    struct HeartbeatReply {
        /// Its epoch from now on.
        epoch: i32,
        /// When it shall be heard of again.
        again_ms: u32,
        /// All that it shall have.
        assigned: Vec<AssignedTopic>,
    }
    /// A member's part of a topic.
    struct AssignedTopic {
        /// The topic's name.
        name: String,
        /// Its id.
        id: TopicId,
        /// The partitions.
        partitions: Vec<PartitionNumber>,
    }
    /// Keeps positions of a group, unless the member has lost these partitions.
    struct CommitAsMemberRequest {
        /// The group's name.
        subscription: String,
        /// The member's id.
        member: String,
        /// Its epoch.
        epoch: i32,
        /// The positions.
        positions: Vec<Position>,
    }
    /// Asks who reads under a name.
    struct ReadersRequest {
        /// The name.
        subscription: String,
        /// Whether this connection counts as a reader of it from now on, for as long as it stands.
        is_reader: bool,
    }
    /// Who does.
    struct ReadersReply {
        /// The members of its group, in either protocol: client id and host.
        members: Vec<(String, String)>,
        /// Other connections that read under it, and are no members.
        readers: u32,
        /// Whether members have read under the name: they read all partitions of their topics.
        is_group: bool,
    }
    /// Asks for a piece of a group's state or of its records.
    struct CopyRequest {
        /// A partition, or one of the two state groups.
        group: RaftGroupId,
        /// Records from here on; none for the state.
        from: Option<Offset>,
        /// No record from here on.
        to: Offset,
        /// With 0 a new copy is taken; else this goes on in the connection's last one.
        position: u64,
    }
    /// The piece.
    struct CopyReply {
        /// The size of a journal of this node: one that takes all that it stores.
        journal_bytes: u64,
        /// Where the records end.
        end: Offset,
        /// The size of the whole copy.
        bytes: u64,
        /// A part of it.
        piece: Bytes,
    }
}
