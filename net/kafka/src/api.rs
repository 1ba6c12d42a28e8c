//! The one table of Kafka's APIs that are spoken here: key, versions, and why where Kafka speaks more. Dispatch,
//! `ApiVersions` and the documentation use it; an API that is not in it does not exist.

use crate::shape::Field;
use crate::shapes;
use flumen_model::node::limits::{KAFKA_CONTROL_REQUEST_BYTES_MAX, KAFKA_FRAME_BYTES_MAX};
use std::ops::RangeInclusive;

/// A row of [`APIS`].
pub struct ApiRow {
    /// The API.
    pub api: Api,
    /// Its number in a request's header.
    pub key: i16,
    /// Kafka's name of it.
    pub name: &'static str,
    /// The versions that are answered.
    pub versions: RangeInclusive<i16>,
    /// The newest version of Kafka 4.4.
    pub kafka_last: i16,
    /// Why not all of Kafka's versions are answered; empty when they are.
    pub cap_reason: &'static str,
    /// The first version with compact lengths and tagged fields (KIP-482).
    pub(crate) flexible_from: i16,
    /// The largest request, known before it is read. Decoded, one takes a few times its bytes.
    pub request_bytes_max: usize,
    pub(crate) shape: &'static [Field],
}

/// A version that never comes.
const NEVER: i16 = i16::MAX;

macro_rules! apis {
    ($($(#[$doc:meta])* $name:ident = $key:literal, $first:literal to $last:literal of $kafka:literal,
       flexible $flexible:expr, $bytes:expr, $shape:ident, $cap_reason:literal;)*) => {
        /// An API that is spoken here.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Api { $($(#[$doc])* $name,)* }

        /// All of them, by number.
        pub static APIS: &[ApiRow] = &[$(ApiRow {
            api: Api::$name,
            key: $key,
            name: stringify!($name),
            versions: $first..=$last,
            kafka_last: $kafka,
            cap_reason: $cap_reason,
            flexible_from: $flexible,
            request_bytes_max: $bytes,
            shape: shapes::$shape,
        },)*];
    };
}

const WITH_RECORDS: usize = KAFKA_FRAME_BYTES_MAX;
const WITHOUT_RECORDS: usize = KAFKA_CONTROL_REQUEST_BYTES_MAX;

apis! {
    /// Appends record batches.
    Produce = 0, 3 to 13 of 13, flexible 9, WITH_RECORDS, BY_HAND, "";
    /// Reads record batches, waiting for them a while.
    Fetch = 1, 4 to 18 of 18, flexible 12, WITHOUT_RECORDS, BY_HAND, "";
    /// Offsets of times and of the ends of a log.
    ListOffsets = 2, 1 to 10 of 11, flexible 6, WITHOUT_RECORDS, LIST_OFFSETS,
        "11 asks for offsets that wait for tiered storage, which does not exist here";
    /// Brokers, topics and partitions.
    Metadata = 3, 0 to 13 of 13, flexible 9, WITHOUT_RECORDS, METADATA, "";
    /// Commits positions of a group.
    OffsetCommit = 8, 2 to 9 of 10, flexible 8, WITHOUT_RECORDS, OFFSET_COMMIT,
        "10 names topics by id; clients go on with 9";
    /// Positions that a group has committed.
    OffsetFetch = 9, 1 to 9 of 10, flexible 6, WITHOUT_RECORDS, OFFSET_FETCH,
        "10 names topics by id; clients go on with 9";
    /// Which broker coordinates a group.
    FindCoordinator = 10, 0 to 6 of 6, flexible 3, WITHOUT_RECORDS, FIND_COORDINATOR, "";
    /// Joins a group.
    JoinGroup = 11, 0 to 9 of 9, flexible 6, WITHOUT_RECORDS, JOIN_GROUP, "";
    /// Tells that a member lives.
    Heartbeat = 12, 0 to 4 of 4, flexible 4, WITHOUT_RECORDS, HEARTBEAT, "";
    /// Takes members out of a group.
    LeaveGroup = 13, 0 to 5 of 5, flexible 4, WITHOUT_RECORDS, LEAVE_GROUP, "";
    /// Brings and takes the assignment of a group.
    SyncGroup = 14, 0 to 5 of 5, flexible 4, WITHOUT_RECORDS, SYNC_GROUP, "";
    /// Groups with their members.
    DescribeGroups = 15, 0 to 6 of 6, flexible 5, WITHOUT_RECORDS, DESCRIBE_GROUPS, "";
    /// All groups.
    ListGroups = 16, 0 to 5 of 5, flexible 3, WITHOUT_RECORDS, LIST_GROUPS, "";
    /// This table.
    ApiVersions = 18, 0 to 4 of 5, flexible 3, WITHOUT_RECORDS, API_VERSIONS,
        "5 names the cluster that is meant (KIP-1242); clients go on with 4";
    /// Creates topics.
    CreateTopics = 19, 2 to 7 of 7, flexible 5, WITHOUT_RECORDS, CREATE_TOPICS, "";
    /// Deletes topics and their records.
    DeleteTopics = 20, 1 to 6 of 6, flexible 4, WITHOUT_RECORDS, DELETE_TOPICS, "";
    /// Moves log starts forward.
    DeleteRecords = 21, 0 to 2 of 2, flexible 2, WITHOUT_RECORDS, DELETE_RECORDS, "";
    /// An id for an idempotent producer.
    InitProducerId = 22, 0 to 5 of 5, flexible 2, WITHOUT_RECORDS, INIT_PRODUCER_ID, "";
    /// Where a leader's epoch ends.
    OffsetForLeaderEpoch = 23, 2 to 4 of 4, flexible 4, WITHOUT_RECORDS, OFFSET_FOR_LEADER_EPOCH, "";
    /// Says that ACLs are not enabled.
    DescribeAcls = 29, 1 to 3 of 3, flexible 2, WITHOUT_RECORDS, DESCRIBE_ACLS, "";
    /// Says that ACLs are not enabled.
    CreateAcls = 30, 1 to 3 of 3, flexible 2, WITHOUT_RECORDS, LIST_OF_ACLS, "";
    /// Says that ACLs are not enabled.
    DeleteAcls = 31, 1 to 3 of 3, flexible 2, WITHOUT_RECORDS, LIST_OF_ACLS, "";
    /// Settings of topics and brokers.
    DescribeConfigs = 32, 1 to 4 of 4, flexible 4, WITHOUT_RECORDS, DESCRIBE_CONFIGS, "";
    /// Replaces settings of topics.
    AlterConfigs = 33, 0 to 2 of 2, flexible 2, WITHOUT_RECORDS, ALTER_CONFIGS, "";
    /// Bytes of partitions on disk.
    DescribeLogDirs = 35, 1 to 4 of 5, flexible 2, WITHOUT_RECORDS, DESCRIBE_LOG_DIRS,
        "5 tells whether a directory is cordoned (KIP-1066), which none can be here";
    /// Adds partitions to topics.
    CreatePartitions = 37, 0 to 3 of 3, flexible 2, WITHOUT_RECORDS, CREATE_PARTITIONS, "";
    /// Deletes groups without members.
    DeleteGroups = 42, 0 to 2 of 3, flexible 2, WITHOUT_RECORDS, DELETE_GROUPS,
        "3 adds sentences to errors (KIP-1331)";
    /// Has partitions be led by their first replicas.
    ElectLeaders = 43, 0 to 2 of 2, flexible 2, WITHOUT_RECORDS, ELECT_LEADERS, "";
    /// Changes single settings of topics.
    IncrementalAlterConfigs = 44, 0 to 1 of 1, flexible 1, WITHOUT_RECORDS, INCREMENTAL_ALTER_CONFIGS, "";
    /// Moves partitions to other brokers, or takes that back.
    AlterPartitionReassignments = 45, 0 to 1 of 1, flexible 0, WITHOUT_RECORDS, ALTER_PARTITION_REASSIGNMENTS, "";
    /// The partitions that move.
    ListPartitionReassignments = 46, 0 to 0 of 0, flexible 0, WITHOUT_RECORDS, LIST_PARTITION_REASSIGNMENTS, "";
    /// Deletes positions of a group.
    OffsetDelete = 47, 0 to 0 of 0, flexible NEVER, WITHOUT_RECORDS, OFFSET_DELETE, "";
    /// Says that quotas are not enabled.
    DescribeClientQuotas = 48, 0 to 1 of 1, flexible 1, WITHOUT_RECORDS, DESCRIBE_CLIENT_QUOTAS, "";
    /// Says that quotas are not enabled.
    AlterClientQuotas = 49, 0 to 1 of 1, flexible 1, WITHOUT_RECORDS, ALTER_CLIENT_QUOTAS, "";
    /// The leader and the replicas of the metadata log.
    DescribeQuorum = 55, 0 to 2 of 2, flexible 0, WITHOUT_RECORDS, DESCRIBE_QUORUM, "";
    /// The cluster's brokers.
    DescribeCluster = 60, 0 to 2 of 2, flexible 0, WITHOUT_RECORDS, DESCRIBE_CLUSTER, "";
    /// The producers that a partition remembers.
    DescribeProducers = 61, 0 to 0 of 0, flexible 0, WITHOUT_RECORDS, DESCRIBE_PRODUCERS, "";
    /// What a member says of itself whose partitions the coordinator shares (KIP-848).
    ConsumerGroupHeartbeat = 68, 0 to 1 of 1, flexible 0, WITHOUT_RECORDS, CONSUMER_GROUP_HEARTBEAT, "";
    /// Groups of such members.
    ConsumerGroupDescribe = 69, 0 to 1 of 1, flexible 0, WITHOUT_RECORDS, CONSUMER_GROUP_DESCRIBE, "";
    /// The topics, brokers and groups that have settings.
    ListConfigResources = 74, 0 to 1 of 1, flexible 0, WITHOUT_RECORDS, LIST_CONFIG_RESOURCES, "";
    /// Topics with their partitions, a page at a time.
    DescribeTopicPartitions = 75, 0 to 0 of 0, flexible 0, WITHOUT_RECORDS, DESCRIBE_TOPIC_PARTITIONS, "";
    /// What a member of a share group says of itself (KIP-932).
    ShareGroupHeartbeat = 76, 1 to 1 of 1, flexible 0, WITHOUT_RECORDS, SHARE_GROUP_HEARTBEAT, "";
    /// Share groups with their members.
    ShareGroupDescribe = 77, 1 to 1 of 1, flexible 0, WITHOUT_RECORDS, CONSUMER_GROUP_DESCRIBE, "";
    /// Settles records of a share group, and takes more.
    ShareFetch = 78, 1 to 2 of 2, flexible 0, WITHOUT_RECORDS, BY_HAND, "";
    /// Settles records of a share group.
    ShareAcknowledge = 79, 1 to 2 of 2, flexible 0, WITHOUT_RECORDS, BY_HAND, "";
    /// How far share groups have come.
    DescribeShareGroupOffsets = 90, 0 to 1 of 1, flexible 0, WITHOUT_RECORDS, DESCRIBE_SHARE_GROUP_OFFSETS, "";
    /// Has a share group begin elsewhere.
    AlterShareGroupOffsets = 91, 0 to 0 of 0, flexible 0, WITHOUT_RECORDS, ALTER_SHARE_GROUP_OFFSETS, "";
    /// Has topics forget a share group.
    DeleteShareGroupOffsets = 92, 0 to 0 of 0, flexible 0, WITHOUT_RECORDS, DELETE_SHARE_GROUP_OFFSETS, "";
}

impl Api {
    /// The API of a number.
    pub fn of_key(key: i16) -> Option<Api> {
        APIS.iter().find(|row| row.key == key).map(|row| row.api)
    }

    /// Its row in the table.
    pub fn row(self) -> &'static ApiRow {
        &APIS[self as usize]
    }

    /// Whether a version has compact lengths and tagged fields.
    pub fn is_flexible(self, version: i16) -> bool {
        version >= self.row().flexible_from
    }
}

impl ApiRow {
    /// The lowest version to advertise. Older librdkafka turn features off when Produce does not begin at 0, and
    /// never send one below 3 (KAFKA-18659).
    pub fn advertised_first(&self) -> i16 {
        if self.api == Api::Produce { 0 } else { *self.versions.start() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_stand_in_the_order_of_their_apis_and_numbers() {
        assert!(APIS.iter().enumerate().all(|(place, row)| row.api as usize == place));
        assert!(APIS.is_sorted_by(|one, next| one.key < next.key));
    }

    #[test]
    fn whoever_speaks_less_than_kafka_says_why() {
        for row in APIS {
            assert_eq!(row.cap_reason.is_empty(), *row.versions.end() == row.kafka_last, "{}", row.name);
        }
    }
}
