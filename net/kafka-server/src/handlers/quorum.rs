//! DescribeQuorum: the state of the metadata Raft group, as each node reports it now. Offsets are indexes of
//! the Raft log.

use crate::context::RequestContext;
use crate::handlers::{signed, text};
use flumen_engine::metadata::Node;
use flumen_io::IoBackend;
use flumen_io::local::timeout;
use flumen_kafka::messages::describe_quorum_response::{
    self as response, PartitionData, ReplicaState, TopicData,
};
use flumen_kafka::messages::{BrokerId, DescribeQuorumRequest, DescribeQuorumResponse, TopicName};
use flumen_kafka::{Api, codes};
use flumen_model::RaftGroupId;
use flumen_model::cluster::{ReplicaReport, ReplicaReportScope};
use flumen_rpc::CONTROLLER;
use std::time::Duration;

/// Kafka's name for the metadata log. It has one partition.
const METADATA_TOPIC: &str = "__cluster_metadata";
/// A node that takes longer to respond is shown with an unknown log end offset.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) async fn describe_quorum<B: IoBackend>(
    context: &RequestContext<B>,
    request: DescribeQuorumRequest,
    version: i16,
) -> DescribeQuorumResponse {
    if let Err(error) = context.authorize_cluster(Api::DescribeQuorum) {
        let response = DescribeQuorumResponse::default().with_error_code(error.code.kafka());
        return response.with_error_message(Some(text(error.message)));
    }
    let is_metadata = matches!(&request.topics[..], [topic] if topic.topic_name.as_str() == METADATA_TOPIC
        && matches!(&topic.partitions[..], [partition] if partition.partition_index == 0));
    if !is_metadata {
        return DescribeQuorumResponse::default()
            .with_error_code(codes::UNKNOWN_TOPIC_OR_PARTITION)
            .with_error_message(Some(text(format!(
                "only partition 0 of {METADATA_TOPIC} can be described"
            ))));
    }
    let view = context.view();
    let reports = metadata_replicas(context, view.nodes()).await;
    let partition = quorum(&reports, context.server.backend().wall_ms(), version);
    let topic = TopicData::default().with_topic_name(TopicName(text(METADATA_TOPIC)));
    let voters = view.nodes().iter().filter(|node| node.votes && version >= 2);
    DescribeQuorumResponse::default()
        .with_error_message(None)
        .with_topics(vec![topic.with_partitions(vec![partition])])
        .with_nodes(voters.map(endpoint).collect())
}

/// Each node with the report of its metadata replica, if it responds in time.
async fn metadata_replicas<'a, B: IoBackend>(
    context: &RequestContext<B>,
    nodes: &'a [Node],
) -> Vec<(&'a Node, Option<ReplicaReport>)> {
    let backend = context.server.backend();
    let deadline = backend.now().plus(REPORT_TIMEOUT);
    let request = |node: &Node| {
        backend.spawn(context.router().call_node(node.id, CONTROLLER, ReplicaReportScope::Moving))
    };
    let mut reports = Vec::new();
    for (node, pending) in nodes.iter().zip(nodes.iter().map(request).collect::<Vec<_>>()) {
        let replicas =
            timeout(backend, deadline.since(backend.now()), pending).await.ok().and_then(Result::ok);
        let is_metadata =
            |replica: &ReplicaReport| replica.group == RaftGroupId::METADATA && !replica.is_damaged;
        reports.push((node, replicas.into_iter().flatten().find(is_metadata)));
    }
    reports
}

fn quorum(reports: &[(&Node, Option<ReplicaReport>)], now_ms: i64, version: i16) -> PartitionData {
    let leaders = reports.iter().filter_map(|(node, report)| Some((node, report.as_ref()?)));
    let Some((leader, led)) =
        leaders.filter(|(_, report)| report.serves).max_by_key(|(_, report)| report.last)
    else {
        return PartitionData::default()
            .with_error_code(codes::NOT_LEADER_OR_FOLLOWER)
            .with_error_message(Some(text("no controller can be reached: see `flumen cluster status`")))
            .with_leader_id(BrokerId(-1))
            .with_leader_epoch(-1)
            .with_high_watermark(-1);
    };
    let state = |(node, report): &(&Node, Option<ReplicaReport>)| {
        let end = report.as_ref().map(|report| report.last.1);
        ReplicaState::default()
            .with_replica_id(BrokerId(node.id.0 as i32))
            .with_replica_directory_id(if version >= 2 { node.directory } else { uuid::Uuid::nil() })
            .with_log_end_offset(end.map_or(-1, signed))
            .with_last_fetch_timestamp(end.map_or(-1, |_| now_ms))
            .with_last_caught_up_timestamp(if end >= Some(led.applied) { now_ms } else { -1 })
    };
    PartitionData::default()
        .with_error_message(None)
        .with_leader_id(BrokerId(leader.id.0 as i32))
        .with_leader_epoch(led.last.0 as i32)
        .with_high_watermark(signed(led.applied))
        .with_current_voters(reports.iter().filter(|(node, _)| node.votes).map(state).collect())
        .with_observers(reports.iter().filter(|(node, _)| !node.votes).map(state).collect())
}

/// The address at which the other nodes reach a voter.
fn endpoint(node: &Node) -> response::Node {
    let listener = node.peer_address().map(|address| {
        response::Listener::default()
            .with_name(text("CONTROLLER"))
            .with_host(text(address.host.as_str()))
            .with_port(address.port)
    });
    response::Node::default()
        .with_node_id(BrokerId(node.id.0 as i32))
        .with_listeners(Vec::from_iter(listener))
}
