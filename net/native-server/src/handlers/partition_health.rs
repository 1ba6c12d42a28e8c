//! The handlers of DescribeHealth, DescribeGaps and PreviewRetention, which collect the reports of the
//! partitions' leaders.

use super::reply;
use crate::context::RequestContext;
use crate::fan_out::Calls;
use bytes::Bytes;
use flumen_engine::health::{HealthReport, PartitionStatus};
use flumen_engine::metadata::{MetadataView, Partition};
use flumen_io::IoBackend;
use flumen_model::{Code, Error, RaftGroupId, Result};
use flumen_rpc::{DescribeGaps, DescribeHealth, PreviewRetention};
use flumen_wire::node::{
    DescribeGapsReply, DescribeGapsRequest, DescribeHealthReply, DescribeHealthRequest,
    HEALTH_PARTITIONS_MAX, OffsetGap, PartitionGaps, PartitionHealth, PreviewRetentionReply,
    PreviewRetentionRequest,
};
use std::collections::BTreeSet;

/// The partitions that exist, and that the client may describe.
fn visible<'a, B: IoBackend>(
    context: &RequestContext<B>,
    view: &'a MetadataView,
    raft_groups: Vec<RaftGroupId>,
) -> Result<Vec<&'a Partition>> {
    if raft_groups.len() > HEALTH_PARTITIONS_MAX {
        let message = format!("the request may name at most {HEALTH_PARTITIONS_MAX} partitions; split it");
        return Err(Error::new(Code::InvalidRequest, message));
    }
    let known = BTreeSet::from_iter(raft_groups).into_iter().filter_map(|id| view.partition(id));
    Ok(known
        .filter(|(topic, _)| context.may_describe(topic.name.as_str(), false))
        .map(|(_, one)| one)
        .collect())
}

pub(crate) async fn describe_gaps<B: IoBackend>(
    context: &RequestContext<B>,
    correlation: u32,
    request: DescribeGapsRequest,
) -> Result<Vec<Bytes>> {
    let view = context.shard.view();
    let mut calls = Calls::new();
    for partition in visible(context, &view, request.raft_groups)? {
        if let Ok(leader) = context.leader_of(partition) {
            calls.entry(leader).or_default().push((partition.raft_group, partition.raft_group));
        }
    }
    let found =
        context.call_shards(calls, DescribeGaps).await.into_iter().filter_map(|(raft_group, _, gaps)| {
            let gaps = gaps.ok()?.into_iter().map(|(start, end)| OffsetGap { start, end }).collect();
            Some(PartitionGaps { raft_group, gaps })
        });
    Ok(reply::<DescribeGapsRequest>(correlation, &DescribeGapsReply { partitions: found.collect() }))
}

pub(crate) async fn preview_retention<B: IoBackend>(
    context: &RequestContext<B>,
    correlation: u32,
    request: PreviewRetentionRequest,
) -> Result<Vec<Bytes>> {
    let view = context.shard.view();
    let mut calls = Calls::new();
    for partition in visible(context, &view, request.raft_groups)? {
        if let Ok(leader) = context.leader_of(partition) {
            calls.entry(leader).or_default().push((partition.raft_group, partition.raft_group));
        }
    }
    let preview =
        |all: Vec<_>| PreviewRetention(all.into_iter().map(|id| (id, request.retention_bytes)).collect());
    let responses = context.call_shards(calls, preview).await.into_iter();
    let partitions = responses.filter_map(|(raft_group, _, start)| Some((raft_group, start.ok()?))).collect();
    Ok(reply::<PreviewRetentionRequest>(correlation, &PreviewRetentionReply { partitions }))
}

pub(crate) async fn describe_health<B: IoBackend>(
    context: &RequestContext<B>,
    correlation: u32,
    request: DescribeHealthRequest,
) -> Result<Vec<Bytes>> {
    let view = context.shard.view();
    let mut calls = Calls::new();
    let mut partitions = Vec::new();
    for partition in visible(context, &view, request.raft_groups)? {
        match context.leader_of(partition) {
            Ok(leader) => calls.entry(leader).or_default().push((partition, partition.raft_group)),
            Err(error) => partitions.push(health(&view, partition, Err(error))),
        }
    }
    let reports = context.call_shards(calls, DescribeHealth).await;
    partitions.extend(reports.into_iter().map(|(partition, _, report)| health(&view, partition, report)));
    Ok(reply::<DescribeHealthRequest>(correlation, &DescribeHealthReply { partitions }))
}

fn health(view: &MetadataView, partition: &Partition, report: Result<HealthReport>) -> PartitionHealth {
    let (status, isr) = match report {
        Ok(report) if report.status != PartitionStatus::Unavailable.name() => (report.status, report.isr),
        _ => (PartitionStatus::Unavailable.into(), Vec::new()),
    };
    let offline = view.nodes().iter().filter(|node| node.offline && partition.on(node.id).is_some());
    PartitionHealth {
        raft_group: partition.raft_group,
        status,
        isr,
        offline: offline.map(|node| node.id).collect(),
    }
}
