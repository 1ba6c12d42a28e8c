//! The mapping from error codes to Kafka error codes, per API. Kafka clients act on the number alone, and
//! treat the same number differently in each API: a code that is retried in one is fatal in another, and 35
//! (UNSUPPORTED_VERSION) is generally taken to mean that the broker lacks the API.

use super::Code::{self, *};

/// Errors that go away on a retry, or on another node.
const TRANSIENT: &[Code] = &[NotReady, Busy, Timeout, NotLeader, WrongShard, LogFailed, Closed];

/// APIs that a partition leader serves: Produce, Fetch, ListOffsets, DeleteRecords, OffsetForLeaderEpoch,
/// DescribeProducers, ShareFetch, ShareAcknowledge and WriteTxnMarkers.
const LEADER: &[i16] = &[PRODUCE, FETCH, LIST_OFFSETS, 21, 23, 61, SHARE_FETCH, SHARE_ACKNOWLEDGE, 27];
/// APIs that the transaction coordinator serves: AddPartitionsToTxn, AddOffsetsToTxn, EndTxn, TxnOffsetCommit
/// and DescribeTransactions.
const TRANSACTION: &[i16] = &[24, 25, 26, TXN_OFFSET_COMMIT, 65];
/// APIs that the controller serves: CreateTopics, DeleteTopics, AlterConfigs, CreatePartitions,
/// IncrementalAlterConfigs, and those that change ACLs, quotas and users.
const CONTROLLER: &[i16] = &[19, 20, 33, 37, 44, 30, 31, 49, 51];
/// APIs that the group coordinator serves for existing members: Heartbeat, LeaveGroup, SyncGroup and the
/// newer heartbeats.
const MEMBER: &[i16] = &[12, 13, 14, CONSUMER_HEARTBEAT, SHARE_HEARTBEAT];
/// The group coordinator's other APIs: OffsetCommit, OffsetFetch, FindCoordinator, JoinGroup, DescribeGroups,
/// ListGroups, DeleteGroups, OffsetDelete, ConsumerGroupDescribe, and the admin APIs of share groups.
const COORDINATOR: &[i16] = &[OFFSET_COMMIT, 9, 10, JOIN_GROUP, 15, 16, 42, 47, 69, 77, 90, 91, 92];
/// Metadata and DescribeTopicPartitions.
const METADATA: &[i16] = &[3, 75];
const PRODUCE: i16 = 0;
const FETCH: i16 = 1;
const LIST_OFFSETS: i16 = 2;
const OFFSET_COMMIT: i16 = 8;
const JOIN_GROUP: i16 = 11;
const INIT_PRODUCER_ID: i16 = 22;
const TXN_OFFSET_COMMIT: i16 = 28;
const LIST_TRANSACTIONS: i16 = 66;
const CONSUMER_HEARTBEAT: i16 = 68;
const SHARE_HEARTBEAT: i16 = 76;
const SHARE_FETCH: i16 = 78;
const SHARE_ACKNOWLEDGE: i16 = 79;
const ANY: &[i16] = &[];

/// Overrides for cases where the usual code misleads clients. Each row has the errors, the API keys and the
/// Kafka code. The first matching row applies.
const BY_API: &[(&[Code], &[i16], i16)] = &[
    // OFFSET_NOT_AVAILABLE: a new leader does not know its high watermark yet (KIP-207). All clients retry.
    (&[NotReady], &[LIST_OFFSETS], 78),
    // REQUEST_TIMED_OUT: the batch may be stored. Producers read 6 and 56 as "not written", and resend even
    // with `retries=0`.
    (&[Timeout, Closed, LogFailed], &[PRODUCE], 7),
    // NOT_ENOUGH_REPLICAS: the batch was not written, and the leader is unchanged. librdkafka does not retry
    // 89.
    (&[Busy, ConcurrentTransactions], &[PRODUCE], 19),
    // NOT_LEADER_OR_FOLLOWER: all clients refresh their metadata and retry. For the Java consumer, 5, 7 and 8
    // are fatal in a fetch.
    (TRANSIENT, LEADER, 6),
    // NOT_CONTROLLER: the only code on which the Java and Go admin clients retry these APIs.
    (TRANSIENT, CONTROLLER, 41),
    // NOT_COORDINATOR: the only code that Java group members handle for an unavailable coordinator. They
    // rediscover it.
    (TRANSIENT, MEMBER, 16),
    // COORDINATOR_LOAD_IN_PROGRESS: all clients retry. After 15 or 16, some clients give up, or rediscover
    // the coordinator and never resend the request.
    (TRANSIENT, COORDINATOR, 14),
    // GROUP_MAX_SIZE_REACHED and INVALID_COMMIT_OFFSET_SIZE: clients report these to the application and do
    // not retry.
    (&[LimitReached], &[JOIN_GROUP, 12, 13, 14, CONSUMER_HEARTBEAT, SHARE_HEARTBEAT], 81),
    // NOT_COORDINATOR: any code that is not specified for this API is fatal for a consumer.
    (&[DiskFull, Corrupt, RebalanceInProgress], &[CONSUMER_HEARTBEAT, SHARE_HEARTBEAT], 16),
    (&[LimitReached], &[OFFSET_COMMIT, TXN_OFFSET_COMMIT], 28),
    // NOT_COORDINATOR: every transactional producer finds the coordinator again, and resends the request.
    (TRANSIENT, TRANSACTION, 16),
    (TRANSIENT, &[LIST_TRANSACTIONS], 14),
    // For the Java producer, any code that is not specified for this API is fatal.
    (&[StaleMemberEpoch, Code::UnknownGroup], &[TXN_OFFSET_COMMIT], 22),
    (&[ConcurrentTransactions], &[TXN_OFFSET_COMMIT], 15),
    // TRANSACTIONAL_ID_NOT_FOUND.
    (&[UnknownTransactionalId], &[65], 105),
    // COORDINATOR_LOAD_IN_PROGRESS: after 15 or 16, an idempotent producer would look for a transaction
    // coordinator.
    (TRANSIENT, &[INIT_PRODUCER_ID], 14),
    // LEADER_NOT_AVAILABLE.
    (TRANSIENT, METADATA, 5),
    // CORRUPT_MESSAGE reaches the application, whereas a consumer silently retries 56 forever.
    (&[Corrupt], &[FETCH, SHARE_FETCH], 2),
    (&[ReadFailed, DiskFull], &[FETCH, SHARE_FETCH], 6),
    // UNKNOWN_SERVER_ERROR is logged and retried. Any other code is fatal for the Java consumer.
    (&[InvalidRequest, Unsupported], &[FETCH, SHARE_FETCH], -1),
    (&[LimitReached, Code::UnknownGroup], &[SHARE_FETCH], -1),
    // INVALID_RECORD_STATE: a share group that has never fetched has no acquired records.
    (&[Code::UnknownGroup], &[SHARE_ACKNOWLEDGE], 121),
    // UNSUPPORTED_COMPRESSION_TYPE: the batch has an unknown codec.
    (&[Unsupported], &[PRODUCE], 76),
    // UNSUPPORTED_VERSION is correct for an unknown special timestamp, and for a coordinator that does not
    // support server-side assignment yet. Elsewhere clients would conclude that the API is missing.
    (&[Unsupported], &[LIST_OFFSETS, CONSUMER_HEARTBEAT, 69, SHARE_HEARTBEAT, 77], 35),
    // The quota and user APIs, on a node without security and for an unknown type of quota entity.
    (&[Unsupported], &[48, 49, 50, 51], 35),
    (&[Unsupported], ANY, 42),
];

impl Code {
    /// The Kafka error code for a response of the API with this key, chosen so that Kafka clients react as
    /// [`Code::kind`] requires.
    pub fn kafka_on(self, api: i16) -> i16 {
        let fits =
            |codes: &[Code], apis: &[i16]| codes.contains(&self) && (apis.is_empty() || apis.contains(&api));
        let row = BY_API.iter().find(|(codes, apis, _)| fits(codes, apis));
        row.map_or(self.kafka(), |(_, _, number)| *number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    /// Errors that any request can get.
    const ALWAYS: &[Code] = &[
        NotReady,
        Busy,
        Timeout,
        NotLeader,
        WrongShard,
        Closed,
        InvalidRequest,
        Unsupported,
        DiskFull,
        Corrupt,
        LogFailed,
    ];
    const READ: &[Code] = &[ReadFailed, UnknownTopic, OffsetOutOfRange];
    const WRITTEN: &[Code] = &[
        UnknownTopic,
        NotEnoughReplicas,
        InvalidBatch,
        BatchChecksum,
        BatchTooLarge,
        InvalidTimestamp,
        OutOfOrderSequence,
        ProducerFenced,
        DuplicateSequence,
    ];
    const TOPICS: &[Code] =
        &[UnknownTopic, TopicExists, InvalidName, InvalidSetting, InvalidPartitions, LimitReached];
    const CREATED: &[Code] =
        &[TopicExists, InvalidName, InvalidSetting, InvalidPartitions, InvalidReplication, LimitReached];
    const MEMBERS: &[Code] = &[
        UnknownMember,
        IllegalGeneration,
        RebalanceInProgress,
        InconsistentProtocol,
        FencedInstance,
        InvalidGroup,
        InvalidSessionTimeout,
        GroupFull,
        LimitReached,
    ];
    const CONSUMERS: &[Code] = &[
        UnknownMember,
        FencedMemberEpoch,
        RebalanceInProgress,
        UnreleasedInstance,
        FencedInstance,
        UnsupportedAssignor,
        InvalidPattern,
        InvalidGroup,
        GroupFull,
        LimitReached,
        Code::UnknownGroup,
    ];
    const GROUPS: &[Code] = &[Code::UnknownGroup, InvalidGroup, GroupNotEmpty, GroupSubscribed];
    const COMMITS: &[Code] = &[
        UnknownTopic,
        UnknownMember,
        IllegalGeneration,
        StaleMemberEpoch,
        FencedInstance,
        InvalidGroup,
        MetadataTooLarge,
        LimitReached,
    ];
    const OFFSETS: &[Code] =
        &[UnknownTopic, UnknownMember, IllegalGeneration, FencedInstance, InvalidGroup, MetadataTooLarge];

    /// For each API: its key, the errors that its requests can get besides [`ALWAYS`], and the Kafka codes
    /// that it may return.
    const EXPECTED_CODES: &[(i16, &str, &[Code], &[i16])] = &[
        (0, "Produce", WRITTEN, &[2, 3, 6, 7, 10, 19, 32, 42, 45, 46, 47, 56, 76, 87]),
        (1, "Fetch", READ, &[-1, 1, 2, 3, 6]),
        (2, "ListOffsets", READ, &[1, 3, 6, 35, 42, 56, 78]),
        (3, "Metadata", TOPICS, &[3, 5, 17, 36, 37, 40, 42, 44, 56]),
        (8, "OffsetCommit", COMMITS, &[3, 12, 14, 22, 24, 25, 28, 42, 56, 82, 113]),
        (9, "OffsetFetch", OFFSETS, &[3, 12, 14, 22, 24, 25, 42, 56, 82]),
        (10, "FindCoordinator", &[], &[14, 42, 56]),
        (11, "JoinGroup", MEMBERS, &[14, 22, 23, 24, 25, 26, 27, 42, 56, 81, 82]),
        (12, "Heartbeat", MEMBERS, &[16, 22, 23, 24, 25, 26, 27, 42, 56, 81, 82]),
        (13, "LeaveGroup", MEMBERS, &[16, 22, 23, 24, 25, 26, 27, 42, 56, 81, 82]),
        (14, "SyncGroup", MEMBERS, &[16, 22, 23, 24, 25, 26, 27, 42, 56, 81, 82]),
        (15, "DescribeGroups", GROUPS, &[14, 24, 42, 56, 68, 69, 86]),
        (16, "ListGroups", &[], &[14, 42, 56]),
        (19, "CreateTopics", CREATED, &[17, 36, 37, 38, 40, 41, 42, 44, 56]),
        (20, "DeleteTopics", TOPICS, &[3, 17, 36, 37, 40, 41, 42, 44, 56]),
        (21, "DeleteRecords", READ, &[1, 3, 6, 42, 56]),
        (22, "InitProducerId", &[], &[14, 42, 56]),
        (23, "OffsetForLeaderEpoch", READ, &[1, 3, 6, 42, 56]),
        (33, "AlterConfigs", TOPICS, &[3, 17, 36, 37, 40, 41, 42, 44, 56]),
        (37, "CreatePartitions", TOPICS, &[3, 17, 36, 37, 40, 41, 42, 44, 56]),
        (42, "DeleteGroups", GROUPS, &[14, 24, 42, 56, 68, 69, 86]),
        (44, "IncrementalAlterConfigs", TOPICS, &[3, 17, 36, 37, 40, 41, 42, 44, 56]),
        (47, "OffsetDelete", GROUPS, &[14, 24, 42, 56, 68, 69, 86]),
        (61, "DescribeProducers", READ, &[1, 3, 6, 42, 56]),
        (68, "ConsumerGroupHeartbeat", CONSUMERS, &[16, 24, 25, 35, 42, 69, 81, 82, 110, 111, 112, 128]),
        (69, "ConsumerGroupDescribe", &[Code::UnknownGroup, InvalidGroup], &[14, 24, 35, 42, 56, 69]),
        (75, "DescribeTopicPartitions", &[UnknownTopic, InvalidName], &[3, 5, 17, 42, 56]),
        (
            76,
            "ShareGroupHeartbeat",
            &[UnknownMember, FencedMemberEpoch, LimitReached],
            &[16, 25, 35, 42, 81, 110],
        ),
        (78, "ShareFetch", &[ReadFailed, UnknownTopic, LimitReached, Code::UnknownGroup], &[-1, 2, 3, 6]),
        (
            79,
            "ShareAcknowledge",
            &[UnknownTopic, Code::NotAcquired, Code::UnknownGroup],
            &[3, 6, 42, 56, 121],
        ),
    ];

    #[test]
    fn each_api_returns_only_codes_that_its_clients_handle_correctly() {
        for (api, name, met, expected) in EXPECTED_CODES {
            let leaves: BTreeSet<i16> = ALWAYS.iter().chain(*met).map(|code| code.kafka_on(*api)).collect();
            assert_eq!(leaves.into_iter().collect::<Vec<_>>(), *expected, "{name}");
        }
    }

    #[test]
    fn produce_distinguishes_unknown_outcome_backpressure_and_wrong_leader() {
        assert_eq!([Timeout, Closed, LogFailed].map(|code| code.kafka_on(PRODUCE)), [7; 3]);
        assert_eq!([Busy, NotEnoughReplicas].map(|code| code.kafka_on(PRODUCE)), [19; 2]);
        assert_eq!([NotLeader, WrongShard, NotReady].map(|code| code.kafka_on(PRODUCE)), [6; 3]);
    }

    #[test]
    fn transient_errors_map_to_retriable_codes() {
        // The codes that the Java client maps to a `RetriableException`.
        const REPEATED: [i16; 11] = [5, 6, 7, 14, 15, 16, 19, 41, 56, 78, 89];
        for api in 0..=93 {
            for code in TRANSIENT {
                assert!(REPEATED.contains(&code.kafka_on(api)), "{code:?} of API {api}");
            }
        }
    }
}
