//! The requests of idempotent and transactional producers, apart from Produce. Any node accepts them, and
//! passes them to the coordinator. Nothing is tied to a connection, so another process may end a transaction.

use super::offset_commit::entry;
use super::partition;
use crate::context::RequestContext;
use crate::{KafkaResult, kafka_code};
use bytes::Bytes;
use flumen_engine::groups::CommitOffsets;
use flumen_io::IoBackend;
use flumen_kafka::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnTopicResult,
};
use flumen_kafka::messages::offset_commit_request::OffsetCommitRequestPartition;
use flumen_kafka::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use flumen_kafka::messages::{
    self, AddOffsetsToTxnRequest, AddOffsetsToTxnResponse, AddPartitionsToTxnRequest,
    AddPartitionsToTxnResponse, EndTxnRequest, EndTxnResponse, InitProducerIdRequest, InitProducerIdResponse,
    TxnOffsetCommitRequest, TxnOffsetCommitResponse,
};
use flumen_kafka::{Api, Header, TopicRef, codes, decode, encode_reply};
use flumen_model::node::transactions::{Decision, ProducerEpoch};
use flumen_model::{Code, Error, ProducerId, Result};
use flumen_rpc::transactions::{AddToTransaction, EndTransaction, InitTransactions, StageOffsets};
use flumen_rpc::{NewProducer, Request};
use std::collections::{BTreeMap, BTreeSet};

/// The version of EndTxn and TxnOffsetCommit that belongs to the second transaction protocol (KIP-890).
const SECOND_PROTOCOL_FROM: i16 = 5;
const NO_PRODUCER: ProducerEpoch = ProducerEpoch { id: ProducerId(-1), epoch: -1 };

pub(super) async fn dispatch_producer<B: IoBackend>(
    context: &RequestContext<B>,
    header: Header,
    body: Bytes,
) -> Result<Bytes> {
    match header.api {
        Api::InitProducerId => {
            let (code, id, epoch) = split(init_producer(context, decode(header, body)?, header).await);
            encode_reply(
                header,
                &InitProducerIdResponse::default()
                    .with_error_code(code)
                    .with_producer_id(id)
                    .with_producer_epoch(epoch),
            )
        }
        Api::AddPartitionsToTxn => {
            encode_reply(header, &add_partitions(context, decode(header, body)?, header).await)
        }
        Api::AddOffsetsToTxn => {
            let code = add_group(context, decode(header, body)?, header).await.err().unwrap_or(codes::NONE);
            encode_reply(header, &AddOffsetsToTxnResponse::default().with_error_code(code))
        }
        Api::TxnOffsetCommit => {
            encode_reply(header, &stage_offsets(context, decode(header, body)?, header).await)
        }
        Api::EndTxn => {
            let (code, id, epoch) = split(end_transaction(context, decode(header, body)?, header).await);
            encode_reply(
                header,
                &EndTxnResponse::default()
                    .with_error_code(code)
                    .with_producer_id(id)
                    .with_producer_epoch(epoch),
            )
        }
        other => unreachable!("{other:?} is no request of a producer"),
    }
}

async fn call_coordinator<B: IoBackend, R: Request>(
    context: &RequestContext<B>,
    header: Header,
    request: R,
) -> KafkaResult<R::Response> {
    context.router().call_transaction_coordinator(request).await.map_err(|error| {
        context.metrics().error_sent(&error);
        coordinator_code(header, &error)
    })
}

async fn init_producer<B: IoBackend>(
    context: &RequestContext<B>,
    request: InitProducerIdRequest,
    header: Header,
) -> KafkaResult<ProducerEpoch> {
    let Some(id) = request.transactional_id else {
        // As in Kafka, an idempotent producer always gets a new id. Its previous one needs no fencing.
        context.authorize_producer_id().map_err(|error| error.code.kafka())?;
        let id = context
            .router()
            .call_controller(NewProducer)
            .await
            .map_err(|error| kafka_code(header.api, &error))?;
        return Ok(ProducerEpoch { id, epoch: 0 });
    };
    context.check_transactional_id(header.api, &id)?;
    let current = match producer_of(request.producer_id, request.producer_epoch) {
        NO_PRODUCER => None,
        current if current.id.0 >= 0 && current.epoch >= 0 => Some(current),
        _ => return Err(codes::INVALID_REQUEST),
    };
    let timeout_ms = request.transaction_timeout_ms.max(0) as u32;
    call_coordinator(context, header, InitTransactions { id: id.as_str().to_owned(), timeout_ms, current })
        .await
}

/// Adds all partitions or none.
async fn add_partitions<B: IoBackend>(
    context: &RequestContext<B>,
    request: AddPartitionsToTxnRequest,
    header: Header,
) -> AddPartitionsToTxnResponse {
    let id = request.v3_and_below_transactional_id.as_str();
    let authorized = context.check_transactional_id(header.api, id);
    let mut partitions = BTreeSet::new();
    let mut topics = Vec::new();
    let mut checked = authorized;
    for named in request.v3_and_below_topics {
        let topic = authorized.and_then(|()| {
            context.authorized_topic(header.api, &TopicRef::Name(named.name.as_str().to_owned()))
        });
        let results = named.partitions.iter().map(|&number| {
            let found = topic.as_ref().map_err(|code| *code).and_then(|topic| partition(topic, number));
            match found {
                Ok(found) => _ = partitions.insert(found.raft_group),
                Err(_) => checked = Err(codes::OPERATION_NOT_ATTEMPTED),
            }
            AddPartitionsToTxnPartitionResult::default()
                .with_partition_index(number)
                .with_partition_error_code(found.err().unwrap_or(codes::NONE))
        });
        topics.push(
            AddPartitionsToTxnTopicResult::default()
                .with_results_by_partition(results.collect())
                .with_name(named.name),
        );
    }
    if checked.is_ok() && !partitions.is_empty() {
        let producer = producer_of(request.v3_and_below_producer_id, request.v3_and_below_producer_epoch);
        let add = AddToTransaction {
            id: Some(id.to_owned()),
            producer,
            partitions: Vec::from_iter(partitions),
            verify_only: false,
        };
        checked = call_coordinator(context, header, add).await.map(drop);
    }
    let results = topics.iter_mut().flat_map(|topic| &mut topic.results_by_partition);
    fail_remaining(results.map(|result| &mut result.partition_error_code), checked);
    AddPartitionsToTxnResponse::default().with_results_by_topic_v3_and_below(topics)
}

/// The offsets share the coordinator's log, so this writes nothing in an ongoing transaction.
async fn add_group<B: IoBackend>(
    context: &RequestContext<B>,
    request: AddOffsetsToTxnRequest,
    header: Header,
) -> KafkaResult<()> {
    check_id_and_group(context, header.api, &request.transactional_id, &request.group_id)?;
    let id = Some(request.transactional_id.as_str().to_owned());
    let producer = producer_of(request.producer_id, request.producer_epoch);
    call_coordinator(
        context,
        header,
        AddToTransaction { id, producer, partitions: Vec::new(), verify_only: false },
    )
    .await
    .map(drop)
}

fn check_id_and_group<B: IoBackend>(
    context: &RequestContext<B>,
    api: Api,
    id: &str,
    group: &str,
) -> KafkaResult<()> {
    context.check_transactional_id(api, id)?;
    context.authorize_group(api, group).map_err(|error| error.code.kafka())
}

async fn stage_offsets<B: IoBackend>(
    context: &RequestContext<B>,
    request: TxnOffsetCommitRequest,
    header: Header,
) -> TxnOffsetCommitResponse {
    let authorized = check_id_and_group(context, header.api, &request.transactional_id, &request.group_id);
    let mut latest = BTreeMap::new();
    let mut topics = Vec::new();
    for named in request.topics {
        let topic = authorized.and_then(|()| {
            context.authorized_topic(header.api, &TopicRef::Name(named.name.as_str().to_owned()))
        });
        let results = named.partitions.into_iter().map(|part| {
            let part = OffsetCommitRequestPartition::default()
                .with_partition_index(part.partition_index)
                .with_committed_offset(part.committed_offset)
                .with_committed_leader_epoch(part.committed_leader_epoch)
                .with_committed_metadata(part.committed_metadata);
            let found =
                topic.as_ref().map_err(|code| *code).and_then(|topic| entry(topic, &request.group_id, &part));
            let code =
                found.map(|(partition, entry)| latest.insert(partition, entry)).err().unwrap_or(codes::NONE);
            TxnOffsetCommitResponsePartition::default()
                .with_partition_index(part.partition_index)
                .with_error_code(code)
        });
        topics.push(
            TxnOffsetCommitResponseTopic::default().with_partitions(results.collect()).with_name(named.name),
        );
    }
    if !latest.is_empty() {
        let stage = StageOffsets {
            id: request.transactional_id.as_str().to_owned(),
            producer: producer_of(request.producer_id, request.producer_epoch),
            begins: header.version >= SECOND_PROTOCOL_FROM,
            offsets: CommitOffsets {
                group: request.group_id.as_str().to_owned(),
                generation: request.generation_id_or_member_epoch,
                member: request.member_id.as_str().to_owned(),
                instance: request.group_instance_id.map(|instance| instance.as_str().to_owned()),
                is_native: false,
                offsets: latest.into_values().flatten().collect(),
            },
        };
        let staged = call_coordinator(context, header, stage).await;
        fail_remaining(
            topics.iter_mut().flat_map(|topic| &mut topic.partitions).map(|result| &mut result.error_code),
            staged,
        );
    }
    TxnOffsetCommitResponse::default().with_topics(topics)
}

async fn end_transaction<B: IoBackend>(
    context: &RequestContext<B>,
    request: EndTxnRequest,
    header: Header,
) -> KafkaResult<ProducerEpoch> {
    context.check_transactional_id(header.api, &request.transactional_id)?;
    let end = EndTransaction {
        id: request.transactional_id.as_str().to_owned(),
        producer: producer_of(request.producer_id, request.producer_epoch),
        decision: if request.committed { Decision::Commit } else { Decision::Abort },
        bumps_epoch: header.version >= SECOND_PROTOCOL_FROM,
        offsets: None,
    };
    call_coordinator(context, header, end).await
}

fn producer_of(id: messages::ProducerId, epoch: i16) -> ProducerEpoch {
    ProducerEpoch { id: ProducerId(id.0), epoch }
}

/// The error code, producer id and epoch of a response.
fn split(result: KafkaResult<ProducerEpoch>) -> (i16, messages::ProducerId, i16) {
    let producer = result.unwrap_or(NO_PRODUCER);
    (result.err().unwrap_or(codes::NONE), messages::ProducerId(producer.id.0), producer.epoch)
}

/// Gives the error of the whole request to the partitions that have none of their own.
fn fail_remaining<'a>(results: impl Iterator<Item = &'a mut i16>, whole: KafkaResult<()>) {
    results.filter(|code| **code == codes::NONE).for_each(|code| *code = whole.err().unwrap_or(codes::NONE));
}

/// Kafka's code for an error of the coordinator, among those that the request's version knows.
fn coordinator_code(Header { api, version, .. }: Header, error: &Error) -> i16 {
    match (error.code, api, version) {
        (Code::ProducerFenced, Api::InitProducerId, 4..)
        | (Code::ProducerFenced, Api::AddPartitionsToTxn | Api::AddOffsetsToTxn | Api::EndTxn, 2..) => {
            codes::PRODUCER_FENCED
        }
        // A node of 0.1.4 can refuse to enable transactions. With this code, every client fails at once.
        (Code::Unsupported, ..) => codes::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
        // Unlike an idempotent producer, a transactional one must find its coordinator again.
        (_, Api::InitProducerId, _) => kafka_code(Api::EndTxn, error),
        _ => kafka_code(api, error),
    }
}
