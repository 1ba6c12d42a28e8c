//! ListTransactions, DescribeTransactions and WriteTxnMarkers, which Kafka's `kafka-transactions` tool uses.

use super::bounded::Repeats;
use super::{name_of, text};
use crate::context::RequestContext;
use crate::{KafkaResult, kafka_code};
use bytes::Bytes;
use flumen_access::Resource;
use flumen_engine::groups::compile_pattern;
use flumen_io::IoBackend;
use flumen_kafka::messages::describe_transactions_response::{TopicData, TransactionState};
use flumen_kafka::messages::list_transactions_response::TransactionState as ListedTransaction;
use flumen_kafka::messages::write_txn_markers_request::WritableTxnMarker;
use flumen_kafka::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use flumen_kafka::messages::{
    DescribeTransactionsRequest, DescribeTransactionsResponse, ListTransactionsRequest,
    ListTransactionsResponse, ProducerId, TopicName, TransactionalId, WriteTxnMarkersRequest,
    WriteTxnMarkersResponse,
};
use flumen_kafka::{Api, EncodedList, Header, StrBytes, codes};
use flumen_model::node::limits::TRANSACTIONAL_ID_BYTES_MAX;
use flumen_model::node::transaction_report::{TransactionReport, TransactionStatus, TransactionSummary};
use flumen_model::node::transactions::Decision;
use flumen_model::security::Operation;
use flumen_model::{Code, Error, Result};
use flumen_rpc::single_result;
use flumen_rpc::transactions::{
    AbortTransaction, DescribeTransaction, ListTransactions, OpenTransactions, WriteMarkers,
};
use std::collections::{BTreeMap, BTreeSet};

/// Kafka's states that no id has here.
const UNUSED_STATES: [&str; 2] = ["Dead", "PrepareEpochFence"];

pub(super) async fn list_transactions<B: IoBackend>(
    context: &RequestContext<B>,
    mut request: ListTransactionsRequest,
    header: Header,
) -> Result<Vec<Bytes>> {
    let mut listed = EncodedList::new(header);
    let code = list_matching(context, &request, &mut listed)
        .await
        .err()
        .map_or(codes::NONE, |error| kafka_code(header.api, &error));
    let is_known = |name: &str| {
        UNUSED_STATES.contains(&name) || TransactionStatus::ALL.iter().any(|status| status.name() == name)
    };
    request.state_filters.retain(|name| !is_known(name));
    request.state_filters.dedup();
    let response = ListTransactionsResponse::default()
        .with_error_code(code)
        .with_unknown_state_filters(request.state_filters);
    listed.finish(|states| response.clone().with_transaction_states(states))
}

async fn list_matching<B: IoBackend>(
    context: &RequestContext<B>,
    request: &ListTransactionsRequest,
    listed: &mut EncodedList<ListedTransaction>,
) -> Result<()> {
    let pattern = match request.transactional_id_pattern.as_deref() {
        None | Some("") => None,
        Some(pattern) if pattern.len() <= TRANSACTIONAL_ID_BYTES_MAX => Some(compile_pattern(pattern)?),
        Some(_) => {
            return Err(Error::new(Code::InvalidPattern, "the pattern is longer than any transactional id"));
        }
    };
    // Clients ask every broker for the ids that it coordinates.
    if context.brokers().coordinator().is_some_and(|broker| broker.id != context.setup.own().id) {
        return Ok(());
    }
    let states = &request.state_filters;
    let states = TransactionStatus::ALL
        .map(|status| states.is_empty() || states.iter().any(|name| name.as_str() == status.name()));
    let producers = BTreeSet::from_iter(request.producer_id_filters.iter().map(|id| id.0));
    let matches = |one: &TransactionSummary| {
        states[one.status as usize]
            && (producers.is_empty() || producers.contains(&one.producer.id.0))
            && u64::try_from(request.duration_filter).ok().is_none_or(|ms| one.age_ms > ms)
            && context
                .access
                .allows(Api::ListTransactions.on_transactional_id(), Resource::TransactionalId(&one.id))
            && pattern.as_ref().is_none_or(|pattern| pattern.is_match(one.id.as_bytes()))
    };
    let mut after = String::new();
    loop {
        let page = context.router().call_transaction_coordinator(ListTransactions(after)).await?;
        let Some(last) = page.last() else { return Ok(()) };
        after = last.id.clone();
        for (done, one) in page.into_iter().enumerate() {
            if matches(&one) {
                let entry = ListedTransaction::default()
                    .with_producer_id(ProducerId(one.producer.id.0))
                    .with_transaction_state(StrBytes::from_static_str(one.status.name()));
                listed.push(&entry.with_transactional_id(TransactionalId(text(one.id))));
            }
            context.pace(done).await;
        }
    }
}

pub(super) async fn describe_transactions<B: IoBackend>(
    context: &RequestContext<B>,
    request: DescribeTransactionsRequest,
    header: Header,
) -> Result<Vec<Bytes>> {
    let mut states = EncodedList::new(header);
    let mut repeats = Repeats::new();
    let mut available = Ok(());
    for id in request.transactional_ids {
        if !repeats.allows(&id) {
            continue;
        }
        let described = async {
            context.check_transactional_id(header.api, &id).and(available)?;
            let report = context
                .router()
                .call_transaction_coordinator(DescribeTransaction(id.as_str().to_owned()))
                .await;
            report.map_err(|error| {
                let code = kafka_code(header.api, &error);
                // Each further call would wait for a coordinator again.
                available = if error.code == Code::UnknownTransactionalId { Ok(()) } else { Err(code) };
                code
            })
        };
        match described.await {
            Ok(report) => repeats.record(
                id.clone(),
                context
                    .push(&mut states, transaction_state(context, &report).with_transactional_id(id))
                    .await,
            ),
            Err(code) => {
                _ = context
                    .push(
                        &mut states,
                        TransactionState::default().with_error_code(code).with_transactional_id(id),
                    )
                    .await
            }
        }
    }
    states.finish(|states| DescribeTransactionsResponse::default().with_transaction_states(states))
}

fn transaction_state<B: IoBackend>(
    context: &RequestContext<B>,
    TransactionReport { summary, partitions, unmarked, .. }: &TransactionReport,
) -> TransactionState {
    let view = context.view();
    let mut topics = BTreeMap::<TopicName, BTreeSet<i32>>::new();
    for (topic, partition) in
        partitions.iter().chain(unmarked).filter_map(|raft_group| view.partition(*raft_group))
    {
        topics.entry(name_of(topic)).or_default().insert(partition.number.0 as i32);
    }
    topics.retain(|name, _| context.may_describe_topic(name));
    let topics = topics.into_iter().map(|(name, numbers)| {
        TopicData::default().with_topic(name).with_partitions(Vec::from_iter(numbers))
    });
    TransactionState::default()
        .with_transaction_state(StrBytes::from_static_str(summary.status.name()))
        .with_transaction_timeout_ms(i32::try_from(summary.timeout_ms).unwrap_or(i32::MAX))
        .with_transaction_start_time_ms(summary.started.map_or(-1, |time| time.0))
        .with_producer_id(ProducerId(summary.producer.id.0))
        .with_producer_epoch(summary.producer.epoch)
        .with_topics(topics.collect())
}

/// WriteTxnMarkers. Unlike in Kafka it aborts the whole transaction, and so cannot tear it.
pub(super) async fn abort_transactions<B: IoBackend>(
    context: &RequestContext<B>,
    request: WriteTxnMarkersRequest,
    header: Header,
) -> Result<Vec<Bytes>> {
    let authorized = match context.access.is_granted(Operation::ClusterAction, Resource::Cluster) {
        true => Ok(()),
        false => context.authorize_cluster(header.api).map_err(|error| error.code.kafka()),
    };
    let mut markers = EncodedList::new(header);
    for marker in &request.markers {
        let mut topics = EncodedList::new(header);
        for topic in &marker.topics {
            let mut partitions = EncodedList::new(header);
            for &number in &topic.partition_indexes {
                let aborted = match authorized {
                    Ok(()) => abort_in_partition(context, marker, &topic.name, number).await,
                    denied => denied,
                };
                let result = WritableTxnMarkerPartitionResult::default().with_partition_index(number);
                context
                    .push(&mut partitions, result.with_error_code(aborted.err().unwrap_or(codes::NONE)))
                    .await;
            }
            topics.push_nested(partitions, |partitions| {
                WritableTxnMarkerTopicResult::default()
                    .with_name(topic.name.clone())
                    .with_partitions(partitions)
            });
            context.pace(topics.count()).await;
        }
        markers.push_nested(topics, |topics| {
            WritableTxnMarkerResult::default().with_producer_id(marker.producer_id).with_topics(topics)
        });
        context.pace(markers.count()).await;
    }
    markers.finish(|markers| WriteTxnMarkersResponse::default().with_markers(markers))
}

async fn abort_in_partition<B: IoBackend>(
    context: &RequestContext<B>,
    marker: &WritableTxnMarker,
    topic: &TopicName,
    partition: i32,
) -> KafkaResult<()> {
    let (shard, raft_group) = context.locate(topic, partition)?;
    let router = context.router();
    if marker.transaction_result {
        return Err(codes::INVALID_REQUEST);
    }
    let code = |error| kafka_code(Api::WriteTxnMarkers, &error);
    let open =
        router.call(shard, OpenTransactions(vec![raft_group])).await.and_then(single_result).map_err(code)?;
    let Some(open) = open.into_iter().find(|open| open.producer.id.0 == marker.producer_id.0) else {
        return Ok(());
    };
    if marker.producer_epoch < open.producer.epoch {
        return Err(Code::ProducerFenced.kafka());
    }
    router.call_transaction_coordinator(AbortTransaction::Number(open.number)).await.map_err(code)?;
    context.access.audit(
        "abort transaction",
        &format!("producer {} in {}/{partition}", open.producer.id, topic.as_str()),
    );
    let write = WriteMarkers {
        producer: open.producer,
        number: open.number,
        decision: Decision::Abort,
        partitions: vec![raft_group],
    };
    router.call(shard, write).await.and_then(single_result).map_err(code)
}
