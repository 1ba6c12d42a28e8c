//! The offsets and the health of partitions, as `flumen topic` and the console show them.

use crate::groups::offset_gaps;
use crate::node_client::NodeClient;
use flumen_engine::health::PartitionStatus;
use flumen_engine::offset_gaps::OffsetGaps;
use flumen_model::{NodeId, RaftGroupId, Result};
use flumen_wire::node::{DescribeHealthRequest, HEALTH_PARTITIONS_MAX, PartitionHealth};
use flumen_wire::{PartitionDescription, PartitionState, TopicMetadata};
use serde::Serialize;
use std::collections::BTreeMap;

/// The serialized names are those of `flumen topic describe --json`.
#[derive(Serialize)]
pub struct PartitionView {
    /// `None` if the offsets and the size are unknown.
    #[serde(skip)]
    pub description: Option<PartitionDescription>,
    /// The offsets from the log start to the high watermark, without the gaps of data losses.
    #[serde(skip)]
    pub records: u64,
    pub status: PartitionStatus,
    /// `None` if it is unknown.
    pub isr: Option<Vec<u32>>,
    pub offline_replicas: Option<Vec<u32>>,
}

/// The views of the partitions of some topics.
pub struct PartitionViews {
    descriptions: BTreeMap<RaftGroupId, PartitionDescription>,
    gaps: BTreeMap<RaftGroupId, OffsetGaps>,
    reports: BTreeMap<RaftGroupId, PartitionHealth>,
}

impl PartitionViews {
    pub fn fetch(client: &mut NodeClient, topics: &[TopicMetadata]) -> Result<PartitionViews> {
        let partitions = || topics.iter().flat_map(|topic| &topic.partitions);
        let descriptions = client.describe(partitions())?;
        let mut reports = BTreeMap::new();
        for some in Vec::from_iter(partitions().map(|one| one.group)).chunks(HEALTH_PARTITIONS_MAX) {
            let reply = client.call_node(&DescribeHealthRequest { raft_groups: some.to_vec() })?;
            reports.extend(reply.partitions.into_iter().map(|one| (one.raft_group, one)));
        }
        Ok(PartitionViews { gaps: offset_gaps(client, &descriptions)?, descriptions, reports })
    }

    pub fn of(&self, raft_group: RaftGroupId) -> PartitionView {
        let description = self.descriptions.get(&raft_group).filter(|one| one.error.is_none()).cloned();
        let described = match description.as_ref().map(|one| one.state) {
            None => PartitionStatus::Unavailable,
            Some(PartitionState::Damaged) => PartitionStatus::Corrupt,
            Some(PartitionState::Full) => PartitionStatus::Full,
            Some(PartitionState::Healthy) => PartitionStatus::Healthy,
        };
        let report = self.reports.get(&raft_group);
        let numbers = |nodes: &[NodeId]| Vec::from_iter(nodes.iter().map(|node| node.0));
        let gaps = self.gaps.get(&raft_group).cloned().unwrap_or_default();
        PartitionView {
            records: description.as_ref().map_or(0, |one| gaps.count(one.log_start..one.high_watermark)),
            description,
            status: described.max(report.map_or(PartitionStatus::Unknown, |one| one.status.clone().into())),
            isr: report.map(|one| numbers(&one.isr)).filter(|isr| !isr.is_empty()),
            offline_replicas: report.map(|one| numbers(&one.offline)),
        }
    }
}
