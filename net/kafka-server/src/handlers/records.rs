//! DeleteRecords, DescribeLogDirs and DescribeProducers.

use super::bounded::{Repeats, SLICE};
use crate::context::RequestContext;
use crate::handlers::{name_of, signed, text};
use crate::kafka_code;
use bytes::Bytes;
use flumen_engine::open_transactions::OpenTransaction;
use flumen_io::IoBackend;
use flumen_kafka::messages::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsTopicResult,
};
use flumen_kafka::messages::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use flumen_kafka::messages::describe_producers_response::{PartitionResponse, ProducerState, TopicResponse};
use flumen_kafka::messages::{
    DeleteRecordsRequest, DeleteRecordsResponse, DescribeLogDirsRequest, DescribeLogDirsResponse,
    DescribeProducersRequest, DescribeProducersResponse, ProducerId,
};
use flumen_kafka::{Api, EncodedList, Header, codes};
use flumen_model::{Code, Offset, RaftGroupId, Result};
use flumen_rpc::transactions::OpenTransactions;
use flumen_rpc::{DeleteRecords, DescribeDrive, DiskBytes, Producers};
use std::collections::{BTreeMap, BTreeSet};

/// The special offset that deletes all records below the high watermark.
const HIGH_WATERMARK: i64 = -1;
/// Kafka's error for a topic that is only compacted, whose old records are the current values of their keys.
const POLICY_VIOLATION: i16 = 44;

pub(super) async fn delete_records<B: IoBackend>(
    context: &RequestContext<B>,
    request: DeleteRecordsRequest,
    _version: i16,
) -> DeleteRecordsResponse {
    let mut requested = Vec::new();
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let is_only_compacted = context
            .view()
            .topic(topic.name.as_str())
            .is_some_and(|topic| topic.settings.is_compacted() && !topic.settings.deletes_by_retention());
        let authorized = context.check_topic(Api::DeleteRecords, &topic.name);
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for part in topic.partitions {
            let mut response = DeleteRecordsPartitionResult::default()
                .with_partition_index(part.partition_index)
                .with_low_watermark(-1);
            let before = match part.offset {
                HIGH_WATERMARK => Ok(None),
                before => u64::try_from(before).map(|before| Some(Offset(before))),
            };
            match (authorized.and_then(|()| context.locate(&topic.name, part.partition_index)), before) {
                (Ok(_), _) if is_only_compacted => response.error_code = POLICY_VIOLATION,
                (Ok((shard, raft_group)), Ok(before)) => requested.push((shard, (raft_group, before))),
                (Ok(_), Err(_)) => response.error_code = Code::OffsetOutOfRange.kafka(),
                (Err(code), _) => response.error_code = code,
            }
            partitions.push(response);
        }
        topics.push(DeleteRecordsTopicResult::default().with_name(topic.name).with_partitions(partitions));
    }
    let mut trimmed = context.call_shards(requested, DeleteRecords).await.into_iter();
    for part in topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
        if part.error_code != codes::NONE {
            continue;
        }
        match trimmed.next().expect("every known partition was queried") {
            Ok(log_start) => part.low_watermark = signed(log_start.0),
            Err(error) => part.error_code = kafka_code(Api::DeleteRecords, &error),
        }
    }
    for topic in &topics {
        if topic.partitions.iter().any(|part| part.error_code == codes::NONE) {
            context.access.audit("delete records", &topic.name);
        }
    }
    DeleteRecordsResponse::default().with_topics(topics)
}

pub(super) async fn describe_log_dirs<B: IoBackend>(
    context: &RequestContext<B>,
    request: DescribeLogDirsRequest,
    version: i16,
) -> DescribeLogDirsResponse {
    let view = context.view();
    let wanted = request.topics.map(|topics| {
        let mut wanted = BTreeSet::<RaftGroupId>::new();
        for named in topics {
            let Some(topic) = view.topic(named.topic.as_str()) else { continue };
            let found = named.partitions.iter().filter_map(|number| super::partition(topic, *number).ok());
            wanted.extend(found.map(|partition| partition.raft_group));
        }
        wanted
    });
    let is_wanted = |raft_group| wanted.as_ref().is_none_or(|wanted| wanted.contains(&raft_group));
    let mut results = Vec::new();
    for (path, shards) in &context.setup.data {
        if let Some(shard) = shards.first()
            && let Err(flumen_model::Error { code: code @ flumen_model::Code::ReadFailed, .. }) =
                context.router().call(*shard, DescribeDrive).await
        {
            results.push(
                DescribeLogDirsResult::default()
                    .with_log_dir(text(path.as_str()))
                    .with_error_code(code.kafka()),
            );
            continue;
        }
        let topics =
            stored_topics(context, |shard, raft_group| shards.contains(&shard) && is_wanted(raft_group))
                .await;
        let mut result =
            DescribeLogDirsResult::default().with_log_dir(text(path.as_str())).with_topics(topics);
        if version >= 4
            && let Ok(space) = context.server.backend().space(path.as_ref()).await
        {
            result.total_bytes = signed(space.total);
            result.usable_bytes = signed(space.free);
        }
        results.push(result);
    }
    DescribeLogDirsResponse::default().with_results(results)
}

async fn stored_topics<B: IoBackend>(
    context: &RequestContext<B>,
    is_wanted: impl Fn(flumen_model::ShardId, RaftGroupId) -> bool,
) -> Vec<DescribeLogDirsTopic> {
    let view = context.view();
    let mut requested = Vec::new();
    let mut topics = Vec::new();
    for topic in view.topics() {
        let name = name_of(topic);
        let mut partitions = Vec::new();
        for part in &topic.partitions {
            // Each broker reports only its own replicas.
            let Some(shard) = context.shard_of(part).ok().filter(|shard| is_wanted(*shard, part.raft_group))
            else {
                continue;
            };
            requested.push((shard, part.raft_group));
            let number = part.number.0 as i32;
            partitions.push(DescribeLogDirsPartition::default().with_partition_index(number));
        }
        if !partitions.is_empty() {
            topics.push(DescribeLogDirsTopic::default().with_name(name).with_partitions(partitions));
        }
    }
    let mut sizes = context.call_shards(requested, DiskBytes).await.into_iter();
    for part in topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
        part.partition_size = sizes.next().and_then(Result::ok).map_or(0, signed);
    }
    topics
}

pub(super) async fn describe_producers<B: IoBackend>(
    context: &RequestContext<B>,
    request: DescribeProducersRequest,
    header: Header,
) -> Result<Vec<Bytes>> {
    let mut topics = EncodedList::new(header);
    let mut repeats = Repeats::new();
    for topic in request.topics {
        let authorized = context.check_topic(Api::DescribeProducers, &topic.name);
        let mut partitions = EncodedList::new(header);
        for numbers in topic.partition_indexes.chunks(SLICE) {
            let locations: Vec<_> = numbers
                .iter()
                .map(|number| authorized.and_then(|()| context.locate(&topic.name, *number)))
                .collect();
            let distinct: BTreeSet<_> = locations
                .iter()
                .flatten()
                .copied()
                .filter(|(_, raft_group)| repeats.allows(raft_group))
                .collect();
            let found = context.call_shards(distinct.iter().copied().collect(), Producers).await;
            let open = context.call_shards(distinct.iter().copied().collect(), OpenTransactions).await;
            let found = found.into_iter().zip(open).map(|(producers, open)| Ok((producers?, open?)));
            let found: BTreeMap<_, Result<_>> = distinct.into_iter().zip(found).collect();
            for (number, location) in numbers.iter().zip(locations) {
                let entry = PartitionResponse::default().with_partition_index(*number);
                match location.map(|location| (location.1, found.get(&location))) {
                    Err(code) => _ = partitions.push(&entry.with_error_code(code)),
                    Ok((raft_group, Some(Ok((producers, open))))) if repeats.allows(&raft_group) => {
                        let entry = entry.with_active_producers(
                            producers.iter().map(|known| shown(known, open)).collect(),
                        );
                        repeats.record(raft_group, partitions.push(&entry));
                    }
                    Ok((_, Some(Err(error)))) => {
                        partitions.push(&entry.with_error_code(kafka_code(Api::DescribeProducers, error)));
                    }
                    Ok(_) => {}
                }
            }
            context.server.backend().yield_now().await;
        }
        let entry = TopicResponse::default().with_name(topic.name);
        topics.push_nested(partitions, |partitions| entry.clone().with_partitions(partitions));
        context.pace(topics.count()).await;
    }
    topics.finish(|topics| DescribeProducersResponse::default().with_topics(topics))
}

/// Converts a producer's state to Kafka's format.
fn shown(known: &flumen_engine::producers::ProducerState, open: &[OpenTransaction]) -> ProducerState {
    let open = open.binary_search_by_key(&known.producer, |open| open.producer.id).map(|at| open[at]);
    ProducerState::default()
        .with_producer_id(ProducerId(known.producer.0))
        .with_producer_epoch(i32::from(known.epoch))
        .with_last_sequence(known.newest.last_sequence())
        .with_last_timestamp(known.newest.timestamp.0)
        // Transaction numbers take the place of coordinator epochs.
        .with_coordinator_epoch(-1)
        .with_current_txn_start_offset(open.map_or(-1, |open| signed(open.first_offset.0)))
}
