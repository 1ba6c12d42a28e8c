//! The requests that describe topics and partitions: Metadata, Describe and ListOffsets.

use super::distinct;
use crate::context::RequestContext;
use crate::forward::ShardAddress;
use flumen_access::Resource;
use flumen_engine::metadata::Topic;
use flumen_io::IoBackend;
use flumen_model::node::topic::{CLEANUP_POLICY, QUEUE_ORDER, QUEUE_SCHEDULE_ENABLE};
use flumen_model::node::transactions::Isolation;
use flumen_model::security::Operation;
use flumen_model::{Code, Error, Offset, RaftGroupId, Result, ShardId};
use flumen_rpc::{DescribePartitions, OffsetsByTime, single_result};
use flumen_wire::*;
use std::collections::BTreeMap;

/// The maximum number of partitions in one Describe request.
const DESCRIBE_MAX: usize = 20_000;

pub(super) fn metadata<B: IoBackend>(
    context: &RequestContext<B>,
    request: &MetadataRequest,
) -> MetadataReply {
    let view = context.shard.view();
    let topics = match request.topics.is_empty() {
        true => {
            let visible = view.topics().filter(|topic| context.may_describe(topic.name.as_str(), false));
            visible.map(|topic| topic_metadata(context, topic)).collect()
        }
        false => {
            let visible = distinct(&request.topics).filter(|name| context.may_describe(name, true));
            visible.filter_map(|name| view.topic(name)).map(|topic| topic_metadata(context, topic)).collect()
        }
    };
    MetadataReply { metadata_version: view.version(), topics }
}

fn topic_metadata<B: IoBackend>(context: &RequestContext<B>, topic: &Topic) -> TopicMetadata {
    // This node forwards requests for partitions that other nodes lead, so it reports every partition as
    // its own.
    let here = context.shard.node();
    let shards = context.shard.view().node(here).map_or(1, |node| u64::from(node.shards));
    let partition = |partition: &flumen_engine::metadata::Partition| PartitionMetadata {
        group: partition.raft_group,
        shard: partition
            .on(here)
            .map_or(ShardId((partition.raft_group.0 % shards) as u16), |replica| replica.shard),
        leader_epoch: context
            .shard
            .partition(partition.raft_group)
            .map_or(partition.leader_epoch_base, |own| own.leader_epoch().0),
    };
    let settings = context.shard.settings_of(topic);
    // Workers and consumers must be able to tell queues and compacted topics from others.
    let shows_all = context.access.allows(Operation::DescribeConfigs, Resource::Topic(topic.name.as_str()));
    let settings = settings.pairs().filter(|(key, _)| {
        shows_all || ["queue", QUEUE_ORDER, QUEUE_SCHEDULE_ENABLE, CLEANUP_POLICY].contains(key)
    });
    TopicMetadata {
        name: topic.name.as_str().to_string(),
        id: topic.id,
        internal: false,
        settings: settings.map(|(key, value)| (key.to_string(), value)).collect(),
        partitions: topic.partitions.iter().map(partition).collect(),
    }
}

pub(super) async fn describe<B: IoBackend>(
    context: &RequestContext<B>,
    request: &DescribeRequest,
) -> Result<DescribeReply> {
    if request.groups.len() > DESCRIBE_MAX {
        let message =
            format!("a Describe request may name at most {DESCRIBE_MAX} partitions; split the request");
        return Err(Error::new(Code::InvalidRequest, message));
    }
    // One request per leader, for all of its partitions.
    let mut by_leader: BTreeMap<ShardAddress, Vec<RaftGroupId>> = BTreeMap::new();
    let mut described = BTreeMap::new();
    for &raft_group in distinct(&request.groups) {
        let leader =
            || context.remote_leader(raft_group).unwrap_or(Ok((context.shard.node(), context.shard.id())));
        match context.access.authorize_partition(Operation::Describe, raft_group).and_then(|()| leader()) {
            Ok(leader) => by_leader.entry(leader).or_default().push(raft_group),
            Err(error) => drop(described.insert(raft_group, Err(error))),
        }
    }
    for ((node, shard), raft_groups) in by_leader {
        match context.router.call_node(node, shard, DescribePartitions(raft_groups.clone())).await {
            Ok(responses) => described.extend(raft_groups.into_iter().zip(responses)),
            Err(error) => {
                described.extend(raft_groups.into_iter().map(|raft_group| (raft_group, Err(error.clone()))))
            }
        }
    }
    let one = |&raft_group: &RaftGroupId| match described.get(&raft_group) {
        Some(Ok(found)) => description(raft_group, found),
        Some(Err(error)) if error.code != Code::NotLeader || context.follows_leaders() => {
            undescribed(raft_group, error.code)
        }
        _ => undescribed(raft_group, Code::NotReady),
    };
    Ok(DescribeReply { groups: request.groups.iter().map(one).collect() })
}

pub(super) async fn list_offsets<B: IoBackend>(
    context: &RequestContext<B>,
    request: &ListOffsetsRequest,
) -> Result<ListOffsetsReply> {
    let time = match request.of {
        OffsetOf::Latest => -1,
        OffsetOf::Earliest => -2,
        OffsetOf::MaxTimestamp => -3,
        OffsetOf::Time(time) => time.0,
    };
    let lookup = OffsetsByTime(vec![(request.group, None, time)], Isolation::Filtered);
    let (offset, timestamp) = single_result(context.call_leader(request.group, lookup).await?)?;
    Ok(ListOffsetsReply { offset, timestamp: Some(timestamp).filter(|timestamp| timestamp.0 >= 0) })
}

fn description(raft_group: RaftGroupId, found: &flumen_rpc::PartitionDescription) -> PartitionDescription {
    PartitionDescription {
        group: raft_group,
        error: None,
        log_start: found.log_start,
        high_watermark: found.high_watermark,
        log_end: found.log_end,
        bytes: found.bytes,
        leader_epoch: found.leader_epoch,
        state: match (found.corrupt_from, found.is_full) {
            (Some(_), _) => PartitionState::Damaged,
            (None, true) => PartitionState::Full,
            (None, false) => PartitionState::Healthy,
        },
        damaged_from: found.corrupt_from,
    }
}

fn undescribed(raft_group: RaftGroupId, code: Code) -> PartitionDescription {
    let zero = Offset(0);
    PartitionDescription {
        group: raft_group,
        error: Some(code),
        log_start: zero,
        high_watermark: zero,
        log_end: zero,
        bytes: 0,
        leader_epoch: 0,
        state: PartitionState::Healthy,
        damaged_from: None,
    }
}
