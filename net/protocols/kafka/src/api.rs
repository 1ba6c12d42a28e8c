//! The table of supported Kafka APIs: key, versions, and the reason wherever Kafka supports newer versions.
//! Dispatch, `ApiVersions` and the documentation all derive from it; an API that is not listed is
//! unsupported.

use crate::OldVersion;
use crate::shape::Field;
use crate::shapes;
use flumen_model::node::limits::{KAFKA_CONTROL_REQUEST_BYTES_MAX, KAFKA_FRAME_BYTES_MAX};
use std::ops::RangeInclusive;

/// A row of [`APIS`].
pub struct ApiRow {
    /// The API.
    pub api: Api,
    /// The API key in a request header.
    pub key: i16,
    /// Kafka's name for the API.
    pub name: &'static str,
    /// The versions that the handlers know. An [`OldVersion`] is rewritten into the first.
    pub versions: RangeInclusive<i16>,
    /// The newest version in Kafka 4.4.
    pub kafka_last: i16,
    /// Why some of Kafka's versions are unsupported; empty if all are supported.
    pub cap_reason: &'static str,
    /// The first version with compact lengths and tagged fields (KIP-482).
    pub(crate) flexible_from: i16,
    /// The maximum request size, checked before the request is read. Decoding takes a few times as much
    /// memory.
    pub request_bytes_max: usize,
    pub(crate) shape: &'static [Field],
}

/// The `flexible_from` of an API without flexible versions.
const NEVER: i16 = i16::MAX;

macro_rules! apis {
    ($($(#[$doc:meta])* $name:ident = $key:literal, $first:literal to $last:literal of $kafka:literal,
       flexible $flexible:expr, $bytes:expr, $shape:ident, $cap_reason:literal;)*) => {
        /// A supported API.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Api { $($(#[$doc])* $name,)* }

        /// All supported APIs, ordered by key.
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
    /// Reads record batches, with long polling.
    Fetch = 1, 4 to 18 of 18, flexible 12, WITHOUT_RECORDS, BY_HAND, "";
    /// Looks up offsets by timestamp, and the start and end of a log.
    ListOffsets = 2, 1 to 10 of 11, flexible 6, WITHOUT_RECORDS, LIST_OFFSETS,
        "11 adds a lookup that only Kafka's followers need";
    /// Lists brokers, topics and partitions.
    Metadata = 3, 0 to 13 of 13, flexible 9, WITHOUT_RECORDS, METADATA, "";
    /// Commits a group's offsets.
    OffsetCommit = 8, 2 to 9 of 10, flexible 8, WITHOUT_RECORDS, OFFSET_COMMIT,
        "10 names topics by id; clients go on with 9";
    /// Returns a group's committed offsets.
    OffsetFetch = 9, 1 to 9 of 10, flexible 6, WITHOUT_RECORDS, OFFSET_FETCH,
        "10 names topics by id; clients go on with 9";
    /// Returns the broker that coordinates a group or a transactional id.
    FindCoordinator = 10, 0 to 6 of 6, flexible 3, WITHOUT_RECORDS, FIND_COORDINATOR, "";
    /// Joins a group.
    JoinGroup = 11, 0 to 9 of 9, flexible 6, WITHOUT_RECORDS, JOIN_GROUP, "";
    /// Keeps a member's session alive.
    Heartbeat = 12, 0 to 4 of 4, flexible 4, WITHOUT_RECORDS, HEARTBEAT, "";
    /// Removes members from a group.
    LeaveGroup = 13, 0 to 5 of 5, flexible 4, WITHOUT_RECORDS, LEAVE_GROUP, "";
    /// Distributes a group's assignment.
    SyncGroup = 14, 0 to 5 of 5, flexible 4, WITHOUT_RECORDS, SYNC_GROUP, "";
    /// Describes groups and their members.
    DescribeGroups = 15, 0 to 6 of 6, flexible 5, WITHOUT_RECORDS, DESCRIBE_GROUPS, "";
    /// Lists all groups.
    ListGroups = 16, 0 to 5 of 5, flexible 3, WITHOUT_RECORDS, LIST_GROUPS, "";
    /// Selects the SASL mechanism of a login.
    SaslHandshake = 17, 0 to 1 of 1, flexible NEVER, WITHOUT_RECORDS, SASL_HANDSHAKE, "";
    /// Returns this table.
    ApiVersions = 18, 0 to 4 of 5, flexible 3, WITHOUT_RECORDS, API_VERSIONS,
        "5 names the cluster that is meant (KIP-1242); clients go on with 4";
    /// Creates topics.
    CreateTopics = 19, 2 to 7 of 7, flexible 5, WITHOUT_RECORDS, CREATE_TOPICS, "";
    /// Deletes topics and their records.
    DeleteTopics = 20, 1 to 6 of 6, flexible 4, WITHOUT_RECORDS, DELETE_TOPICS, "";
    /// Advances log start offsets.
    DeleteRecords = 21, 0 to 2 of 2, flexible 2, WITHOUT_RECORDS, DELETE_RECORDS, "";
    /// Assigns an id and an epoch to an idempotent or transactional producer.
    InitProducerId = 22, 0 to 5 of 5, flexible 2, WITHOUT_RECORDS, INIT_PRODUCER_ID, "";
    /// Returns the end offset of a leader epoch.
    OffsetForLeaderEpoch = 23, 2 to 4 of 4, flexible 4, WITHOUT_RECORDS, OFFSET_FOR_LEADER_EPOCH, "";
    /// Adds partitions to a transaction.
    AddPartitionsToTxn = 24, 0 to 3 of 5, flexible 3, WITHOUT_RECORDS, ADD_PARTITIONS_TO_TXN,
        "4 and 5 are only for requests between Kafka's brokers";
    /// Announces offsets for a transaction.
    AddOffsetsToTxn = 25, 0 to 4 of 4, flexible 3, WITHOUT_RECORDS, ADD_OFFSETS_TO_TXN, "";
    /// Commits or aborts a transaction.
    EndTxn = 26, 0 to 5 of 5, flexible 3, WITHOUT_RECORDS, END_TXN, "";
    /// Aborts a transaction for an operator.
    WriteTxnMarkers = 27, 1 to 1 of 2, flexible 1, WITHOUT_RECORDS, WRITE_TXN_MARKERS,
        "2 adds a field that only Kafka's brokers set";
    /// Adds a group's offsets to a transaction.
    TxnOffsetCommit = 28, 0 to 5 of 6, flexible 3, WITHOUT_RECORDS, TXN_OFFSET_COMMIT,
        "6 names topics by id; clients go on with 5";
    /// Lists the ACLs that match a filter.
    DescribeAcls = 29, 1 to 3 of 3, flexible 2, WITHOUT_RECORDS, DESCRIBE_ACLS, "";
    /// Creates ACLs.
    CreateAcls = 30, 1 to 3 of 3, flexible 2, WITHOUT_RECORDS, LIST_OF_ACLS, "";
    /// Deletes the ACLs that match filters.
    DeleteAcls = 31, 1 to 3 of 3, flexible 2, WITHOUT_RECORDS, LIST_OF_ACLS, "";
    /// Describes the settings of topics, brokers and groups.
    DescribeConfigs = 32, 1 to 4 of 4, flexible 4, WITHOUT_RECORDS, DESCRIBE_CONFIGS, "";
    /// Replaces settings of topics.
    AlterConfigs = 33, 0 to 2 of 2, flexible 2, WITHOUT_RECORDS, ALTER_CONFIGS, "";
    /// Returns the disk usage of partitions.
    DescribeLogDirs = 35, 1 to 4 of 5, flexible 2, WITHOUT_RECORDS, DESCRIBE_LOG_DIRS,
        "5 tells whether a directory is cordoned (KIP-1066), which none can be here";
    /// Carries one step of a login.
    SaslAuthenticate = 36, 0 to 2 of 2, flexible 2, WITHOUT_RECORDS, SASL_AUTHENTICATE, "";
    /// Adds partitions to topics.
    CreatePartitions = 37, 0 to 3 of 3, flexible 2, WITHOUT_RECORDS, CREATE_PARTITIONS, "";
    /// Deletes empty groups.
    DeleteGroups = 42, 0 to 2 of 3, flexible 2, WITHOUT_RECORDS, DELETE_GROUPS,
        "3 adds sentences to errors (KIP-1331)";
    /// Runs preferred leader elections.
    ElectLeaders = 43, 0 to 2 of 2, flexible 2, WITHOUT_RECORDS, ELECT_LEADERS, "";
    /// Changes individual settings.
    IncrementalAlterConfigs = 44, 0 to 1 of 1, flexible 1, WITHOUT_RECORDS, INCREMENTAL_ALTER_CONFIGS, "";
    /// Starts or cancels partition reassignments.
    AlterPartitionReassignments = 45, 0 to 1 of 1, flexible 0, WITHOUT_RECORDS, ALTER_PARTITION_REASSIGNMENTS, "";
    /// Lists the reassignments in progress.
    ListPartitionReassignments = 46, 0 to 0 of 0, flexible 0, WITHOUT_RECORDS, LIST_PARTITION_REASSIGNMENTS, "";
    /// Deletes a group's committed offsets.
    OffsetDelete = 47, 0 to 0 of 0, flexible NEVER, WITHOUT_RECORDS, OFFSET_DELETE, "";
    /// Lists the quotas that match a filter.
    DescribeClientQuotas = 48, 0 to 1 of 1, flexible 1, WITHOUT_RECORDS, DESCRIBE_CLIENT_QUOTAS, "";
    /// Sets or removes quotas.
    AlterClientQuotas = 49, 0 to 1 of 1, flexible 1, WITHOUT_RECORDS, ALTER_CLIENT_QUOTAS, "";
    /// Lists users, with the mechanisms and iteration counts of their credentials.
    DescribeUserScramCredentials = 50, 0 to 0 of 0, flexible 0, WITHOUT_RECORDS, DESCRIBE_USER_CREDENTIALS, "";
    /// Sets or deletes the credentials of users.
    AlterUserScramCredentials = 51, 0 to 0 of 0, flexible 0, WITHOUT_RECORDS, ALTER_USER_CREDENTIALS, "";
    /// Describes the leader and replicas of the metadata log.
    DescribeQuorum = 55, 0 to 2 of 2, flexible 0, WITHOUT_RECORDS, DESCRIBE_QUORUM, "";
    /// Lists the cluster's brokers.
    DescribeCluster = 60, 0 to 2 of 2, flexible 0, WITHOUT_RECORDS, DESCRIBE_CLUSTER, "";
    /// Lists the active producers of a partition.
    DescribeProducers = 61, 0 to 0 of 0, flexible 0, WITHOUT_RECORDS, DESCRIBE_PRODUCERS, "";
    /// Describes transactional ids.
    DescribeTransactions = 65, 0 to 0 of 0, flexible 0, WITHOUT_RECORDS, DESCRIBE_TRANSACTIONS, "";
    /// Lists transactional ids.
    ListTransactions = 66, 0 to 2 of 2, flexible 0, WITHOUT_RECORDS, LIST_TRANSACTIONS, "";
    /// The heartbeat of the consumer protocol with server-side assignment (KIP-848).
    ConsumerGroupHeartbeat = 68, 0 to 1 of 1, flexible 0, WITHOUT_RECORDS, CONSUMER_GROUP_HEARTBEAT, "";
    /// Describes groups that use that protocol.
    ConsumerGroupDescribe = 69, 0 to 1 of 1, flexible 0, WITHOUT_RECORDS, CONSUMER_GROUP_DESCRIBE, "";
    /// Lists the topics, brokers and groups that have settings.
    ListConfigResources = 74, 0 to 1 of 1, flexible 0, WITHOUT_RECORDS, LIST_CONFIG_RESOURCES, "";
    /// Lists topics and their partitions, with pagination.
    DescribeTopicPartitions = 75, 0 to 0 of 0, flexible 0, WITHOUT_RECORDS, DESCRIBE_TOPIC_PARTITIONS, "";
    /// The heartbeat of a share group member (KIP-932).
    ShareGroupHeartbeat = 76, 1 to 1 of 1, flexible 0, WITHOUT_RECORDS, SHARE_GROUP_HEARTBEAT, "";
    /// Describes share groups and their members.
    ShareGroupDescribe = 77, 1 to 1 of 1, flexible 0, WITHOUT_RECORDS, CONSUMER_GROUP_DESCRIBE, "";
    /// Acknowledges a share group's records and acquires more.
    ShareFetch = 78, 1 to 2 of 2, flexible 0, WITHOUT_RECORDS, BY_HAND, "";
    /// Acknowledges a share group's records.
    ShareAcknowledge = 79, 1 to 2 of 2, flexible 0, WITHOUT_RECORDS, BY_HAND, "";
    /// Returns the start offsets and lag of share groups.
    DescribeShareGroupOffsets = 90, 0 to 1 of 1, flexible 0, WITHOUT_RECORDS, DESCRIBE_SHARE_GROUP_OFFSETS, "";
    /// Resets the start offsets of a share group.
    AlterShareGroupOffsets = 91, 0 to 0 of 0, flexible 0, WITHOUT_RECORDS, ALTER_SHARE_GROUP_OFFSETS, "";
    /// Deletes a share group's state for some topics.
    DeleteShareGroupOffsets = 92, 0 to 0 of 0, flexible 0, WITHOUT_RECORDS, DELETE_SHARE_GROUP_OFFSETS, "";
}

impl Api {
    /// Looks up an API by key.
    pub fn of_key(key: i16) -> Option<Api> {
        APIS.iter().find(|row| row.key == key).map(|row| row.api)
    }

    /// The API's row in the table.
    pub fn row(self) -> &'static ApiRow {
        &APIS[self as usize]
    }

    /// Whether a version has compact lengths and tagged fields.
    pub fn is_flexible(self, version: i16) -> bool {
        version >= self.row().flexible_from
    }
}

impl ApiRow {
    /// The lowest supported version.
    pub fn first(&self) -> i16 {
        if OldVersion::of(self.api, 0).is_some() { 0 } else { *self.versions.start() }
    }

    /// The lowest version to advertise. Older librdkafka releases disable features unless Produce starts at
    /// version 0, although they never send a version below 3 (KAFKA-18659).
    pub fn advertised_first(&self) -> i16 {
        if self.api == Api::Produce { 0 } else { self.first() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_are_ordered_by_api_and_key() {
        assert!(APIS.iter().enumerate().all(|(index, row)| row.api as usize == index));
        assert!(APIS.is_sorted_by(|one, next| one.key < next.key));
    }

    #[test]
    fn every_version_cap_has_a_reason() {
        for row in APIS {
            assert_eq!(row.cap_reason.is_empty(), *row.versions.end() == row.kafka_last, "{}", row.name);
        }
    }
}
