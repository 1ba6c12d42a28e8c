//! The rights that each API needs, as in Kafka. The handlers take their operations from here, so an API
//! cannot be added without a rule.

use crate::Api;
use flumen_model::security::Operation;

/// The rights that the requests of one API need.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// No right.
    Open,
    /// The operation on the cluster.
    Cluster(Operation),
    /// The operation on the cluster, in every security mode.
    SecurityAdmin(Operation),
    /// The operation on each topic.
    Topic(Operation),
    /// The operation on each group.
    Group(Operation),
    /// The first operation on the group, and the second on each topic.
    GroupAndTopic(Operation, Operation),
    /// The first operation on the cluster, or else the second on the topics.
    ClusterOrTopic(Operation, Operation),
    /// The operation on the cluster, or else on each group.
    ClusterOrGroup(Operation),
    /// The operation on each topic or group, and on the cluster for a broker.
    EachResource(Operation),
    /// Only [`Api::on_transactional_id`].
    TransactionalId,
}

impl Rule {
    /// The operation on the cluster, if the rule has one.
    pub const fn on_cluster(self) -> Option<Operation> {
        match self {
            Rule::Cluster(operation)
            | Rule::SecurityAdmin(operation)
            | Rule::ClusterOrTopic(operation, _)
            | Rule::ClusterOrGroup(operation)
            | Rule::EachResource(operation) => Some(operation),
            Rule::Open
            | Rule::TransactionalId
            | Rule::Topic(_)
            | Rule::Group(_)
            | Rule::GroupAndTopic(..) => None,
        }
    }

    /// The operation on a group, if the rule has one.
    pub const fn on_group(self) -> Option<Operation> {
        match self {
            Rule::Group(operation)
            | Rule::GroupAndTopic(operation, _)
            | Rule::ClusterOrGroup(operation)
            | Rule::EachResource(operation) => Some(operation),
            Rule::Open
            | Rule::TransactionalId
            | Rule::Cluster(_)
            | Rule::SecurityAdmin(_)
            | Rule::Topic(_)
            | Rule::ClusterOrTopic(..) => None,
        }
    }

    /// The operation on a topic, if the rule has one.
    pub const fn on_topic(self) -> Option<Operation> {
        match self {
            Rule::Topic(operation)
            | Rule::GroupAndTopic(_, operation)
            | Rule::ClusterOrTopic(_, operation)
            | Rule::EachResource(operation) => Some(operation),
            Rule::Open
            | Rule::TransactionalId
            | Rule::Cluster(_)
            | Rule::SecurityAdmin(_)
            | Rule::Group(_)
            | Rule::ClusterOrGroup(_) => None,
        }
    }
}

impl Api {
    /// The operation on the transactional id that a request names, in addition to [`Api::rule`]. For
    /// FindCoordinator and InitProducerId it takes the place of that rule.
    pub const fn on_transactional_id(self) -> Operation {
        match self {
            Api::FindCoordinator | Api::DescribeTransactions | Api::ListTransactions => Operation::Describe,
            _ => Operation::Write,
        }
    }

    /// The rights that the API needs.
    #[inline]
    pub const fn rule(self) -> Rule {
        use Operation::*;
        match self {
            Api::ApiVersions | Api::SaslHandshake | Api::SaslAuthenticate | Api::DescribeCluster => {
                Rule::Open
            }
            Api::Produce | Api::AddPartitionsToTxn => Rule::Topic(Write),
            Api::EndTxn | Api::DescribeTransactions | Api::ListTransactions => Rule::TransactionalId,
            Api::AddOffsetsToTxn => Rule::Group(Read),
            Api::Fetch | Api::DescribeProducers => Rule::Topic(Read),
            Api::ListOffsets | Api::Metadata | Api::OffsetForLeaderEpoch | Api::DescribeTopicPartitions => {
                Rule::Topic(Describe)
            }
            Api::DeleteRecords => Rule::Topic(Delete),
            Api::CreatePartitions => Rule::Topic(Alter),
            Api::CreateTopics => Rule::ClusterOrTopic(Create, Create),
            Api::DeleteTopics => Rule::ClusterOrTopic(Delete, Delete),
            Api::InitProducerId => Rule::ClusterOrTopic(IdempotentWrite, Write),
            Api::JoinGroup | Api::SyncGroup | Api::Heartbeat | Api::LeaveGroup => Rule::Group(Read),
            Api::FindCoordinator | Api::DescribeGroups => Rule::Group(Describe),
            Api::DeleteGroups => Rule::Group(Delete),
            Api::ListGroups => Rule::ClusterOrGroup(Describe),
            Api::OffsetCommit
            | Api::TxnOffsetCommit
            | Api::ShareFetch
            | Api::ShareAcknowledge
            | Api::AlterShareGroupOffsets => Rule::GroupAndTopic(Read, Read),
            Api::ConsumerGroupHeartbeat | Api::ShareGroupHeartbeat => Rule::GroupAndTopic(Read, Describe),
            Api::OffsetFetch
            | Api::ConsumerGroupDescribe
            | Api::ShareGroupDescribe
            | Api::DescribeShareGroupOffsets => Rule::GroupAndTopic(Describe, Describe),
            Api::OffsetDelete | Api::DeleteShareGroupOffsets => Rule::GroupAndTopic(Delete, Read),
            Api::DescribeConfigs => Rule::EachResource(DescribeConfigs),
            Api::AlterConfigs | Api::IncrementalAlterConfigs => Rule::EachResource(AlterConfigs),
            Api::DescribeLogDirs | Api::ListPartitionReassignments | Api::DescribeQuorum => {
                Rule::Cluster(Describe)
            }
            Api::ElectLeaders | Api::WriteTxnMarkers | Api::AlterPartitionReassignments => {
                Rule::Cluster(Alter)
            }
            Api::ListConfigResources => Rule::Cluster(DescribeConfigs),
            Api::DescribeAcls | Api::DescribeUserScramCredentials => Rule::SecurityAdmin(Describe),
            Api::CreateAcls | Api::DeleteAcls | Api::AlterUserScramCredentials => Rule::SecurityAdmin(Alter),
            Api::DescribeClientQuotas => Rule::SecurityAdmin(DescribeConfigs),
            Api::AlterClientQuotas => Rule::SecurityAdmin(AlterConfigs),
        }
    }
}
