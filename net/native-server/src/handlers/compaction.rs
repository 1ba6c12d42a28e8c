//! Handlers that start and observe compaction. They call the leaders or all replicas of a topic's partitions,
//! and report an error for each one that does not respond.

use crate::context::RequestContext;
use crate::fan_out::Calls;
use flumen_engine::metadata::Partition;
use flumen_io::IoBackend;
use flumen_model::node::topic::check_name;
use flumen_model::{Code, Error, PartitionNumber, Result};
use flumen_rpc::{Compact, DescribeCompaction};
use flumen_wire::node::{
    COMPACTION_PARTITIONS_MAX, CompactReply, CompactRequest, CompactionTarget, DescribeCompactionReply,
    DescribeCompactionRequest, ReplicaCompaction,
};
use std::collections::{BTreeMap, BTreeSet};

pub(crate) async fn compact<B: IoBackend>(
    context: &RequestContext<B>,
    request: &CompactRequest,
) -> Result<CompactReply> {
    let mut calls = Calls::new();
    let mut results = BTreeMap::new();
    for partition in compacted_partitions(context, &request.topic, &request.partitions)? {
        match context.leader_of(&partition) {
            Ok(leader) => calls.entry(leader).or_default().push((partition.number, partition.raft_group)),
            Err(error) => drop(results.insert(partition.number, Err(error))),
        }
    }
    context.access.audit("compact topic", &request.topic);
    let responses = context.call_shards(calls, Compact).await;
    results.extend(responses.into_iter().map(|(partition, _, result)| (partition, result)));
    let target = |(partition, result)| {
        let ((up_to, high_watermark), error) = value_or_message(result);
        CompactionTarget { partition, error, up_to, high_watermark }
    };
    Ok(CompactReply { partitions: results.into_iter().map(target).collect() })
}

pub(crate) async fn describe_compaction<B: IoBackend>(
    context: &RequestContext<B>,
    request: &DescribeCompactionRequest,
) -> Result<DescribeCompactionReply> {
    let mut calls = Calls::new();
    for partition in compacted_partitions(context, &request.topic, &request.partitions)? {
        for replica in &partition.replicas {
            calls.entry(replica.place()).or_default().push((partition.number, partition.raft_group));
        }
    }
    let mut responses = context.call_shards(calls, DescribeCompaction).await;
    responses.sort_by_key(|(partition, node, _)| (*partition, *node));
    let replica = |(partition, node, result)| {
        let (report, error) = value_or_message(result);
        ReplicaCompaction { partition, node, error, report }
    };
    Ok(DescribeCompactionReply { replicas: responses.into_iter().map(replica).collect() })
}

/// The named partitions of a compacted topic, each once.
fn compacted_partitions<B: IoBackend>(
    context: &RequestContext<B>,
    name: &str,
    numbers: &[PartitionNumber],
) -> Result<Vec<Partition>> {
    if numbers.len() > COMPACTION_PARTITIONS_MAX {
        let message =
            format!("the request may name at most {COMPACTION_PARTITIONS_MAX} partitions; split it");
        return Err(Error::new(Code::InvalidRequest, message));
    }
    check_name("topic", name)?;
    let view = context.shard.view();
    let topic = view
        .topic(name)
        .ok_or_else(|| Error::new(Code::UnknownTopic, format!("topic {name} does not exist")))?;
    if !topic.settings.is_compacted() {
        let message = format!("topic {name} is not compacted; set cleanup.policy=compact first");
        return Err(Error::new(Code::InvalidRequest, message));
    }
    let partition = |&number: &PartitionNumber| {
        let unknown = || Error::new(Code::UnknownTopic, format!("topic {name} has no partition {number}"));
        topic.partition(number).cloned().ok_or_else(unknown)
    };
    numbers.iter().collect::<BTreeSet<_>>().into_iter().map(partition).collect()
}

fn value_or_message<T: Default>(result: Result<T>) -> (T, String) {
    result.map_or_else(|error| (T::default(), error.message), |value| (value, String::new()))
}
