//! The committed offsets, members and lag of consumer groups and named subscriptions.

use crate::node_client::NodeClient;
use flumen_engine::metrics::{is_lag_complete, unread};
use flumen_engine::offset_gaps::OffsetGaps;
use flumen_model::node::topic::check_name;
use flumen_model::{Code, RaftGroupId, Result, TopicId};
use flumen_wire::node::{AssignedTopicsRequest, DescribeGapsRequest, HEALTH_PARTITIONS_MAX};
use flumen_wire::{
    CommittedOffset, FetchOffsetsRequest, PartitionDescription, PartitionMetadata, ReadersReply,
    ReadersRequest, TopicMetadata,
};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

const SLOWEST_PARTITIONS_MAX: usize = 100;

#[derive(Serialize)]
pub struct GroupSummary {
    pub name: String,
    pub members: usize,
    pub readers: u32,
    pub lag_records: u64,
    /// False if a partition is unavailable or has an unknown gap, or if the group has no offset and no
    /// assignment.
    pub lag_known: bool,
    /// Partitions that the lag leaves out.
    pub partitions_unavailable: usize,
    pub topics: BTreeSet<String>,
    #[serde(skip)]
    pub lag_by_topic: BTreeMap<String, u64>,
    /// The partitions that lag most.
    #[serde(skip)]
    pub slowest: Vec<PartitionProgress>,
}

/// A group's progress in one partition.
#[derive(Clone, Serialize)]
pub struct PartitionProgress {
    pub topic: String,
    pub partition: usize,
    pub committed_offset: Option<u64>,
    pub end_offset: u64,
    pub lag: u64,
}

/// The members and the lag of some groups.
pub fn summaries(node_client: &mut NodeClient, names: &[String]) -> Result<Vec<GroupSummary>> {
    let topics = node_client.topics()?;
    let mut states = BTreeMap::new();
    let mut all = Vec::new();
    let mut gaps = BTreeMap::new();
    for name in names {
        let committed_offsets = committed_offsets(node_client, name)?.unwrap_or_default();
        let ReadersReply { members, readers, is_group } = readers(node_client, name)?;
        let assigned = assigned_topics(node_client, name, members.len())?;
        let read = consumed_partitions(&topics, &committed_offsets, &assigned, is_group);
        let mut new = node_client
            .describe(read.iter().map(|(_, _, one)| *one).filter(|one| !states.contains_key(&one.group)))?;
        gaps.append(&mut offset_gaps(node_client, &new)?);
        states.append(&mut new);
        let mut is_complete = true;
        let mut lags = Vec::from_iter(read.iter().filter_map(|(topic, number, one)| {
            let state: &PartitionDescription =
                states.get(&one.group).filter(|state| state.error.is_none())?;
            let offset = committed_offsets.get(&one.group).map(|at| at.offset);
            let gaps = gaps.get(&one.group);
            let (next, lag) = unread(offset.unwrap_or_default(), state.log_start..state.high_watermark, gaps);
            is_complete &= is_lag_complete(next..state.high_watermark, gaps);
            Some(PartitionProgress {
                topic: topic.name.clone(),
                partition: *number,
                committed_offset: offset.map(|offset| offset.0),
                end_offset: state.high_watermark.0,
                lag,
            })
        }));
        lags.sort_by_key(|one| std::cmp::Reverse(one.lag));
        let mut lag_by_topic = BTreeMap::new();
        for one in &lags {
            *lag_by_topic.entry(one.topic.clone()).or_default() += one.lag;
        }
        all.push(GroupSummary {
            lag_by_topic,
            name: name.clone(),
            members: members.len(),
            readers,
            lag_records: lags.iter().map(|one| one.lag).sum(),
            lag_known: is_complete && !read.is_empty() && read.len() == lags.len(),
            partitions_unavailable: read.len() - lags.len(),
            topics: read.iter().map(|(topic, _, _)| topic.name.clone()).collect(),
            slowest: lags.iter().take(SLOWEST_PARTITIONS_MAX).cloned().collect(),
        });
    }
    Ok(all)
}

/// The gaps in the offsets of those partitions that have any.  
pub fn offset_gaps(
    node_client: &mut NodeClient,
    states: &BTreeMap<RaftGroupId, PartitionDescription>,
) -> Result<BTreeMap<RaftGroupId, OffsetGaps>> {
    let long = states.values().filter(|state| OffsetGaps::may_be_in(state.log_start..state.high_watermark));
    let long = Vec::from_iter(long.map(|state| state.group));
    let mut all = BTreeMap::new();
    for some in long.chunks(HEALTH_PARTITIONS_MAX) {
        for one in node_client.call_node(&DescribeGapsRequest { raft_groups: some.to_vec() })?.partitions {
            all.insert(one.raft_group, OffsetGaps(one.gaps.iter().map(|gap| (gap.start, gap.end)).collect()));
        }
    }
    Ok(all)
}

/// The active consumers of a group or subscription.  
pub fn readers(node_client: &mut NodeClient, name: &str) -> Result<ReadersReply> {
    node_client.call_node(&ReadersRequest { subscription: name.to_owned(), is_reader: false })
}

/// The topics that are assigned to a group's members.  
pub fn assigned_topics(node_client: &mut NodeClient, name: &str, members: usize) -> Result<Vec<TopicId>> {
    if members == 0 {
        return Ok(Vec::new());
    }
    Ok(node_client.call_node(&AssignedTopicsRequest { group: name.to_owned() })?.topics)
}

/// The committed offsets by Raft group; `None` if there is no such group or subscription.
pub fn committed_offsets(
    node_client: &mut NodeClient,
    name: &str,
) -> Result<Option<BTreeMap<RaftGroupId, CommittedOffset>>> {
    match node_client.call(&FetchOffsetsRequest { subscription: name.to_owned() }) {
        Ok(reply) => {
            Ok(Some(reply.positions.into_iter().map(|position| (position.group, position)).collect()))
        }
        Err(error) if error.code == Code::UnknownGroup => Ok(None),
        Err(error) => Err(error),
    }
}

/// The committed offsets, or none for a new subscription. Only a new name is validated, because a Kafka
/// consumer group can have any name.
pub fn committed_offsets_or_new(
    node_client: &mut NodeClient,
    name: &str,
) -> Result<BTreeMap<RaftGroupId, CommittedOffset>> {
    match committed_offsets(node_client, name)? {
        Some(committed_offsets) => Ok(committed_offsets),
        None => check_name("subscription", name).map(|()| BTreeMap::new()),
    }
}

pub fn partitions_of(
    topics: &[TopicMetadata],
) -> impl Iterator<Item = (&TopicMetadata, usize, &PartitionMetadata)> {
    topics.iter().flat_map(|topic| {
        topic.partitions.iter().enumerate().map(move |(number, partition)| (topic, number, partition))
    })
}

/// Whether any partition of a topic has a committed offset.
pub fn reads(committed_offsets: &BTreeMap<RaftGroupId, CommittedOffset>, topic: &TopicMetadata) -> bool {
    topic.partitions.iter().any(|partition| committed_offsets.contains_key(&partition.group))
}

/// The partitions that count towards the lag. A consumer group consumes all partitions of its topics,
/// including those without a commit. A subscription may have selected only some.
pub fn consumed_partitions<'a>(
    topics: &'a [TopicMetadata],
    committed_offsets: &BTreeMap<RaftGroupId, CommittedOffset>,
    assigned: &[TopicId],
    is_group: bool,
) -> Vec<(&'a TopicMetadata, usize, &'a PartitionMetadata)> {
    let all = topics
        .iter()
        .filter(|topic| reads(committed_offsets, topic) || assigned.contains(&topic.id))
        .flat_map(|topic| partitions_of(std::slice::from_ref(topic)));
    all.filter(|(_, _, partition)| is_group || committed_offsets.contains_key(&partition.group)).collect()
}
