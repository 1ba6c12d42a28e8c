//! OffsetCommit, OffsetDelete and DeleteGroups. A consumer group shares its committed offsets with the native
//! subscription of the same name.

use super::bounded::SLICE;
use crate::context::RequestContext;
use crate::handlers::code_of;
use crate::{KafkaResult, kafka_code};
use bytes::Bytes;
use flumen_engine::groups::{
    ClearOffsets, CommitOffsets, DeleteGroups, DeleteOffsets, ListGroups, TopicOffsets, unknown_group,
};
use flumen_engine::metadata::{MetadataView, Topic};
use flumen_engine::offsets::{EARLIEST_EPOCH, Entry, check_metadata};
use flumen_io::IoBackend;
use flumen_kafka::messages::delete_groups_response::DeletableGroupResult;
use flumen_kafka::messages::offset_commit_request::OffsetCommitRequestPartition;
use flumen_kafka::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use flumen_kafka::messages::offset_delete_response::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use flumen_kafka::messages::{
    DeleteGroupsRequest, DeleteGroupsResponse, OffsetCommitRequest, OffsetCommitResponse,
    OffsetDeleteRequest, OffsetDeleteResponse,
};
use flumen_kafka::{Api, EncodedList, Header, codes};
use flumen_model::node::limits::TOPIC_PARTITIONS_MAX;
use flumen_model::{Code, Error, Offset, PartitionNumber, Result, TopicId};
use flumen_rpc::{DescribePartitions, single_result};
use std::collections::{BTreeMap, BTreeSet};

type Partition = (TopicId, PartitionNumber);

/// KafkaJS commits this to reset a group to the start. Kafka stores it like any offset.
pub(super) const EARLIEST: i64 = -2;

pub(super) async fn commit_offsets<B: IoBackend>(
    context: &RequestContext<B>,
    request: OffsetCommitRequest,
    version: i16,
) -> OffsetCommitResponse {
    // If a partition is listed twice, the last entry wins.
    let view = context.view();
    let mut latest = BTreeMap::new();
    let mut topics = Vec::with_capacity(request.topics.len());
    let authorized =
        context.authorize_group(Api::OffsetCommit, &request.group_id).map_err(|error| error.code.kafka());
    for topic in request.topics {
        let known = authorized.and_then(|()| context.check_topic(Api::OffsetCommit, &topic.name));
        let known =
            known.and_then(|()| view.topic(topic.name.as_str()).ok_or(codes::UNKNOWN_TOPIC_OR_PARTITION));
        let partitions = topic.partitions.into_iter().map(|part| {
            let taken = known.and_then(|topic| entry(topic, &request.group_id, &part));
            let taken = taken.map(|(partition, entry)| latest.insert(partition, entry));
            OffsetCommitResponsePartition::default()
                .with_partition_index(part.partition_index)
                .with_error_code(taken.err().unwrap_or(codes::NONE))
        });
        let partitions = partitions.collect();
        topics.push(OffsetCommitResponseTopic::default().with_name(topic.name).with_partitions(partitions));
    }
    if authorized.is_err() {
        return OffsetCommitResponse::default().with_topics(topics);
    }
    let mut offsets = Vec::new();
    let mut cleared = Vec::new();
    for (partition, entry) in latest {
        match entry {
            Some(entry) => offsets.push(entry),
            None => cleared.push(partition),
        }
    }
    let commit = CommitOffsets {
        group: request.group_id.as_str().to_owned(),
        generation: request.generation_id_or_member_epoch,
        member: request.member_id.as_str().to_owned(),
        instance: request.group_instance_id.map(|instance| instance.as_str().to_owned()),
        is_native: false,
        offsets,
    };
    let committed = if cleared.is_empty() {
        context.router().call_coordinator(commit).await
    } else {
        Box::pin(commit_and_clear(context, &view, commit, cleared)).await
    };
    if let Err(error) = committed {
        let code = match error.code {
            // Older clients do not understand `GROUP_ID_NOT_FOUND` here.
            Code::UnknownGroup if version < 9 => Code::IllegalGeneration.kafka(),
            _ => kafka_code(Api::OffsetCommit, &error),
        };
        let taken = topics.iter_mut().flat_map(|topic| &mut topic.partitions);
        taken.filter(|part| part.error_code == codes::NONE).for_each(|part| part.error_code = code);
    }
    OffsetCommitResponse::default().with_topics(topics)
}

/// Commits some offsets and clears others.
///
/// A queue's own group reports a missing offset as 0. A member that clears its offset because it is out
/// of range would do so forever, so its offset is set to the log start offset instead.
async fn commit_and_clear<B: IoBackend>(
    context: &RequestContext<B>,
    view: &MetadataView,
    mut commit: CommitOffsets,
    mut cleared: Vec<Partition>,
) -> Result<()> {
    let queue = view.topic(&commit.group).filter(|topic| topic.settings.is_queue());
    if let Some(queue) = queue.filter(|_| !commit.member.is_empty()) {
        for (topic, partition) in Vec::from_iter(cleared.extract_if(.., |(topic, _)| *topic == queue.id)) {
            let offset = log_start(context, view, queue, partition).await?;
            commit.offsets.push(Entry { topic, partition, offset, leader_epoch: -1, metadata: "".into() });
        }
    }
    if cleared.is_empty() {
        return context.router().call_coordinator(commit).await;
    }
    context.router().call_coordinator(ClearOffsets { commit, cleared }).await
}

async fn log_start<B: IoBackend>(
    context: &RequestContext<B>,
    view: &MetadataView,
    topic: &Topic,
    number: PartitionNumber,
) -> Result<Offset> {
    let retry = || Error::new(Code::NotReady, "the partition has no leader at the moment: retry");
    let group = topic.partitions[number.0 as usize].raft_group;
    let (node, shard) = context.router().leader_of(view, group).ok_or_else(retry)?;
    let described = context
        .router()
        .call_node(node, shard, DescribePartitions(vec![group]))
        .await
        .and_then(single_result);
    described.map(|partition| partition.log_start).map_err(|_| retry())
}

pub(super) async fn delete_groups<B: IoBackend>(
    context: &RequestContext<B>,
    request: DeleteGroupsRequest,
    header: Header,
) -> Result<Vec<Bytes>> {
    // Each deletion is an entry in the coordinator's log, so a long list is reduced to the groups that exist.
    let mut existing: Option<BTreeSet<Box<str>>> = None;
    if request.groups_names.len() > SLICE {
        let listed = context.router().call_coordinator(ListGroups).await.ok();
        existing = listed.map(|listed| listed.into_iter().map(|group| group.group).collect());
    }
    let mut results = EncodedList::new(header);
    for names in request.groups_names.chunks(SLICE) {
        let may_exist = |name: &str| existing.as_ref().is_none_or(|existing| existing.contains(name));
        let check = |name: &str| {
            context.authorize_group(Api::DeleteGroups, name)?;
            if may_exist(name) { Ok(()) } else { Err(unknown_group("")) }
        };
        let checked: Vec<Result<()>> = names.iter().map(|name| check(name)).collect();
        let sent = names.iter().zip(&checked).filter(|(_, checked)| checked.is_ok());
        let groups: Vec<String> = sent.map(|(name, _)| name.as_str().to_owned()).collect();
        let mut deleted = match groups.len() {
            0 => Vec::new(),
            count => (context.router().call_coordinator(DeleteGroups { groups }).await)
                .unwrap_or_else(|error| vec![Err(error); count]),
        }
        .into_iter();
        for (name, checked) in names.iter().zip(checked) {
            let result = checked.and_then(|()| deleted.next().unwrap_or_else(|| Err(unknown_group(""))));
            if result.is_ok() {
                context.access.audit("delete group", name);
            }
            if let (Ok(()), Some(existing)) = (&result, &mut existing) {
                existing.remove(name.as_str());
            }
            let entry = DeletableGroupResult::default().with_group_id(name.clone());
            context.push(&mut results, entry.with_error_code(code_of(Api::DeleteGroups, &result))).await;
        }
    }
    results.finish(|results| DeleteGroupsResponse::default().with_results(results))
}

pub(super) async fn delete_offsets<B: IoBackend>(
    context: &RequestContext<B>,
    request: OffsetDeleteRequest,
    _version: i16,
) -> OffsetDeleteResponse {
    if let Err(error) = context.authorize_group(Api::OffsetDelete, &request.group_id) {
        return OffsetDeleteResponse::default().with_error_code(error.code.kafka());
    }
    let mut denied = BTreeSet::new();
    let view = context.view();
    let mut known = BTreeMap::<&str, (TopicId, BTreeSet<u32>)>::new();
    for (done, named) in request.topics.iter().enumerate() {
        context.pace(done).await;
        if context.authorize_topic(Api::OffsetDelete, &named.name).is_err() {
            denied.insert(named.name.clone());
            continue;
        }
        let Some(topic) = view.topic(named.name.as_str()) else { continue };
        let numbers = named.partitions.iter().filter_map(|part| u32::try_from(part.partition_index).ok());
        let (_, all) = known.entry(topic.name.as_str()).or_insert((topic.id, BTreeSet::new()));
        all.extend(numbers.filter(|number| *number < TOPIC_PARTITIONS_MAX));
    }
    let topics = known.iter().map(|(name, (topic, numbers))| TopicOffsets {
        topic: *topic,
        name: (*name).to_owned(),
        partitions: numbers.iter().copied().map(PartitionNumber).collect(),
    });
    let coordinator_request =
        DeleteOffsets { group: request.group_id.as_str().to_owned(), topics: topics.collect() };
    let deleted: BTreeMap<&str, Result<()>> =
        match context.router().call_coordinator(coordinator_request).await {
            Ok(deleted) => known.into_keys().zip(deleted).collect(),
            Err(error) => {
                return OffsetDeleteResponse::default()
                    .with_error_code(kafka_code(Api::OffsetDelete, &error));
            }
        };
    if deleted.values().any(Result::is_ok) {
        context.access.audit("delete committed offsets", &request.group_id);
    }
    let topics = request.topics.into_iter().map(|topic| {
        let code = match deleted.get(topic.name.as_str()) {
            Some(result) => code_of(Api::OffsetDelete, result),
            None if denied.contains(&topic.name) => codes::TOPIC_AUTHORIZATION_FAILED,
            None => codes::UNKNOWN_TOPIC_OR_PARTITION,
        };
        let partitions = topic.partitions.iter().map(|part| {
            OffsetDeleteResponsePartition::default()
                .with_partition_index(part.partition_index)
                .with_error_code(code)
        });
        OffsetDeleteResponseTopic::default().with_name(topic.name).with_partitions(partitions.collect())
    });
    OffsetDeleteResponse::default().with_topics(topics.collect())
}

/// The partition and what a group commits there. `None` clears the committed offset.
pub(super) fn entry(
    topic: &Topic,
    group: &str,
    part: &OffsetCommitRequestPartition,
) -> KafkaResult<(Partition, Option<Entry>)> {
    let partition = super::partition(topic, part.partition_index)?.number;
    let metadata = part.committed_metadata.as_ref().map_or("", |metadata| metadata.as_str());
    check_metadata(metadata).map_err(|error| error.code.kafka())?;
    // For a queue's own group, a missing offset already means the first job.
    let owns_queue = topic.settings.is_queue() && topic.name.as_str() == group;
    let position = match u64::try_from(part.committed_offset) {
        Ok(offset) => Some((Offset(offset), part.committed_leader_epoch.max(-1))),
        Err(_) if part.committed_offset == EARLIEST && !owns_queue => Some((Offset(0), EARLIEST_EPOCH)),
        Err(_) => None,
    };
    let entry = position.map(|(offset, leader_epoch)| Entry {
        topic: topic.id,
        partition,
        offset,
        leader_epoch,
        metadata: metadata.into(),
    });
    Ok(((topic.id, partition), entry))
}
