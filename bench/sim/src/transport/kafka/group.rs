//! A member's requests in Kafka's classic group protocol. The single-node and the cluster workload both send
//! them.

use super::{Dialect, KafkaClient, by_topic, text, topic_name};
use crate::oracle::{Credentials, PartitionName};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use flumen_kafka::client::{Decodable, Encodable};
use flumen_kafka::messages::consumer_protocol_assignment::TopicPartition;
use flumen_kafka::messages::join_group_request::JoinGroupRequestProtocol;
use flumen_kafka::messages::leave_group_request::MemberIdentity;
use flumen_kafka::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use flumen_kafka::messages::sync_group_request::SyncGroupRequestAssignment;
use flumen_kafka::messages::*;
use flumen_kafka::{Api, StrBytes, codes};
use flumen_model::Code;
use std::time::Duration;

/// A join waits for all members, including dead ones until they time out.
const JOIN_TIMEOUT: Duration = Duration::from_secs(12);
/// The consumer protocol version of all members.
const CONSUMER_VERSION: i16 = 1;

/// A consumer group, and the settings of its members.
pub(crate) struct GroupProtocol {
    pub(crate) group: &'static str,
    pub(crate) session_timeout: Duration,
    pub(crate) rebalance_timeout: Duration,
    pub(crate) request_timeout: Duration,
    pub(crate) commit_metadata: &'static str,
}

impl GroupProtocol {
    pub(crate) fn id(&self) -> GroupId {
        GroupId(StrBytes::from_static_str(self.group))
    }

    /// A new member first receives an id, and joins again with it (KIP-394).
    pub(crate) async fn join(
        &self,
        client: &mut KafkaClient,
        (member, instance): (&str, Option<&str>),
        subscription: &ConsumerProtocolSubscription,
    ) -> Option<JoinGroupResponse> {
        let protocol =
            JoinGroupRequestProtocol::default().with_name(text("range")).with_metadata(encode(subscription));
        let mut request = JoinGroupRequest::default()
            .with_group_id(self.id())
            .with_group_instance_id(instance.map(text))
            .with_session_timeout_ms(self.session_timeout.as_millis() as i32)
            .with_rebalance_timeout_ms(self.rebalance_timeout.as_millis() as i32)
            .with_protocol_type(text("consumer"))
            .with_protocols(vec![protocol])
            .with_member_id(text(member));
        let response: JoinGroupResponse = client.request(Api::JoinGroup, &request, JOIN_TIMEOUT).await?;
        if response.error_code != codes::MEMBER_ID_REQUIRED {
            return Some(response);
        }
        request.member_id = response.member_id;
        client.request(Api::JoinGroup, &request, JOIN_TIMEOUT).await
    }

    /// The group's leader passes one assignment per member, in their order.
    pub(crate) async fn sync(
        &self,
        client: &mut KafkaClient,
        by: &Credentials,
        joined: &JoinGroupResponse,
        assignments: &[ConsumerProtocolAssignment],
    ) -> Option<SyncGroupResponse> {
        let is_newer = client.dialect == Dialect::Java;
        let assignments = joined.members.iter().zip(assignments).map(|(member, assignment)| {
            SyncGroupRequestAssignment::default()
                .with_member_id(member.member_id.clone())
                .with_assignment(encode(assignment))
        });
        let request = SyncGroupRequest::default()
            .with_group_id(self.id())
            .with_generation_id(by.generation)
            .with_member_id(text(&by.member))
            .with_group_instance_id(by.instance.as_deref().map(text))
            .with_protocol_type(joined.protocol_type.clone().filter(|_| is_newer))
            .with_protocol_name(joined.protocol_name.clone().filter(|_| is_newer))
            .with_assignments(assignments.collect());
        client.request(Api::SyncGroup, &request, JOIN_TIMEOUT).await
    }

    pub(crate) async fn heartbeat(
        &self,
        client: &mut KafkaClient,
        by: &Credentials,
    ) -> Option<HeartbeatResponse> {
        let request = HeartbeatRequest::default()
            .with_group_id(self.id())
            .with_generation_id(by.generation)
            .with_member_id(text(&by.member))
            .with_group_instance_id(by.instance.as_deref().map(text));
        client.request(Api::Heartbeat, &request, self.request_timeout).await
    }

    pub(crate) async fn commit(
        &self,
        client: &mut KafkaClient,
        by: &Credentials,
        offsets: &[(PartitionName, u64)],
    ) -> Option<OffsetCommitResponse> {
        let topics = by_topic(offsets).map(|parts| {
            let part = |((_, number), offset): &(PartitionName, u64)| {
                OffsetCommitRequestPartition::default()
                    .with_partition_index(*number as i32)
                    .with_committed_offset(*offset as i64)
                    .with_committed_metadata(Some(text(self.commit_metadata)))
            };
            let topic = OffsetCommitRequestTopic::default().with_name(topic_name(&parts[0].0.0));
            topic.with_partitions(parts.iter().map(part).collect())
        });
        let request = OffsetCommitRequest::default()
            .with_group_id(self.id())
            .with_generation_id_or_member_epoch(by.generation)
            .with_member_id(text(&by.member))
            .with_group_instance_id(by.instance.as_deref().map(text))
            .with_topics(topics.collect());
        client.request(Api::OffsetCommit, &request, self.request_timeout).await
    }

    pub(crate) async fn leave(&self, client: &mut KafkaClient, member: &str) -> Option<LeaveGroupResponse> {
        let request = LeaveGroupRequest::default().with_group_id(self.id());
        let request = match client.dialect {
            Dialect::Librdkafka => request.with_member_id(text(member)),
            Dialect::Java => {
                request.with_members(vec![MemberIdentity::default().with_member_id(text(member))])
            }
        };
        client.request(Api::LeaveGroup, &request, self.request_timeout).await
    }
}

/// The instance id, or else the member id, of each member of a generation.
pub(crate) fn member_names(joined: &JoinGroupResponse) -> impl Iterator<Item = String> {
    joined
        .members
        .iter()
        .map(|member| member.group_instance_id.as_ref().unwrap_or(&member.member_id).to_string())
}

fn encode(message: &impl Encodable) -> Bytes {
    let mut out = BytesMut::new();
    out.put_i16(CONSUMER_VERSION);
    message.encode(&mut out, CONSUMER_VERSION).expect("the version has these fields");
    out.freeze()
}

/// Whether the code means that the coordinator no longer knows the member id, so that the client needs a new
/// one.
pub(crate) fn is_unknown_member(code: i16) -> bool {
    [Code::UnknownMember, Code::FencedInstance].iter().any(|known| known.kafka() == code)
}

/// Whether the code means that the client is no longer a member or must rejoin.
pub(crate) fn must_rejoin(code: i16) -> bool {
    is_unknown_member(code)
        || [Code::IllegalGeneration, Code::RebalanceInProgress].map(Code::kafka).contains(&code)
}

/// Decodes an assignment: the member's partitions, and all partitions that the leader saw. Empty if the
/// leader left the member out.
pub(crate) fn read_assignment(mut bytes: Bytes) -> (Vec<PartitionName>, Bytes) {
    if bytes.is_empty() {
        return Default::default();
    }
    let version = bytes.get_i16();
    let response = ConsumerProtocolAssignment::decode(&mut bytes, version);
    let response =
        response.unwrap_or_else(|error| panic!("an assignment is not what the leader wrote: {error}"));
    let of = |topic: TopicPartition| {
        let name = topic.topic.to_string();
        topic.partitions.into_iter().map(move |number| (name.clone(), number as u32))
    };
    let mut partitions: Vec<_> = response.assigned_partitions.into_iter().flat_map(of).collect();
    partitions.sort();
    (partitions, response.user_data.unwrap_or_default())
}
