//! The Produce handler. Batches are sent to their partitions' shards in request order, and the response
//! follows once all of them meet the requested acks. The connection keeps reading in the meantime. A client
//! that produced to the wrong node receives the current leader.

mod pending;
mod transactional;

use crate::budget::Reservation;
use crate::connection::Connection;
use crate::context::RequestContext;
use crate::handlers::{partition, signed};
use crate::kafka_code;
use bytes::BytesMut;
use flumen_engine::activity::Traffic;
use flumen_engine::{Acks, Appended};
use flumen_io::IoBackend;
use flumen_kafka::produce::{
    ProducePartition, ProducePartitionResult, ProduceRequest, ProduceTopic, RECORD_ERROR_BYTES,
};
use flumen_kafka::{Api, Header, TopicRef, codes};
use flumen_model::batch::{BatchView, Compression, check_produced};
use flumen_model::node::keyless::{KEYLESS_INDEXES_MAX, KeylessRecords};
use flumen_model::security::QuotaKind;
use flumen_model::{Error, Offset, RaftGroupId, Result, ShardId};
use pending::PendingProduce;
use std::rc::Rc;

/// The version from which a producer may compress with zstd (KIP-110).
const ZSTD_FROM: i16 = 7;
/// The memory per partition of a request, apart from its batch, until the response is written.
const ENTRY_BYTES: usize = 256;

/// The response under construction: results by topic and partition.
type ProduceResults = Vec<(TopicRef, Vec<ProducePartitionResult>)>;

/// The result for a rejected batch. Boxed, so that the checks of a valid one pass small values.
type Rejection = Box<ProducePartitionResult>;

/// A request from its validation to its response.
#[derive(Default)]
pub(crate) struct ProduceState {
    topics: Vec<ProduceTopic>,
    /// Until a routed batch has its result, an error here is why the coordinator has not confirmed its
    /// transaction.
    results: ProduceResults,
    /// Ordered by shard, and then as in the request. Other cores get their batches first, so that they work
    /// while this one validates its own.
    routes: Vec<Route>,
    encoded: BytesMut,
}

/// The destination of a valid batch, and its indexes in the request and the response.
#[derive(Clone, Copy)]
struct Route {
    /// The shard is on this core.
    is_local: bool,
    shard: ShardId,
    raft_group: RaftGroupId,
    topic: usize,
    partition: usize,
}

impl<B: IoBackend> Connection<B> {
    /// Submits the batches of a request. Their order is fixed when this returns. `received` accounts for a
    /// large request's memory until then.
    ///
    /// # Errors
    /// The request is malformed, or the client's login ended while it waited.
    pub(crate) async fn produce(
        self: &Rc<Self>,
        header: Header,
        body: BytesMut,
        received: Option<Reservation>,
    ) -> Result<()> {
        let since = self.context.server.backend().recent();
        let bytes = body.len();
        let mut state = self.context.server.spare_produces.take();
        let mut request = ProduceRequest::read_over(header, body, state.topics)?;
        let transaction = transactional::transaction_of(&self.context, &mut request);
        let acks = acks_of(request.acks);
        if request.acks == 0 {
            self.context.profile.record_unacknowledged();
        }
        state.topics = request.topics;

        let throttle_ms = self.context.charge(QuotaKind::Produce, bytes);
        let rights = self.context.access.version();
        let refused = transaction.as_ref().err().or(acks.as_ref().err()).map(Box::as_ref);
        route_batches(&self.context, header.version, &mut state, refused).await;
        if let Ok(Some((id, producer))) = transaction {
            Box::pin(transactional::join_transaction(
                &self.context,
                header.version,
                &id,
                producer,
                &mut state,
            ))
            .await;
        }

        // Reserved only now, so that a batch that is slow to validate does not block other appends.
        let reservation =
            self.context.server.budgets().appends.reserve(bytes + overhead(&state.results)).await;
        drop(received);
        if self.context.access.version() != rights {
            drop_revoked_batches(&self.context, &mut state)?;
        }

        // An invalid `acks` has refused every batch, and the client still needs that response.
        let acks = acks.unwrap_or(Acks::Leader);
        // A producer with acks=0 gains no latency from migrating to the owning core.
        if acks != Acks::None {
            self.context.record_owners(state.routes.iter().map(|route| route.shard), bytes);
        }
        PendingProduce::submit(self, (header, throttle_ms), acks, since, state, reservation);
        Ok(())
    }
}

/// Validates the batches and groups them by shard. Errors that are already known go into the results;
/// `all` rejects every batch.
async fn route_batches<B: IoBackend>(
    context: &RequestContext<B>,
    version: i16,
    state: &mut ProduceState,
    all: Option<&ProducePartitionResult>,
) {
    let ProduceState { topics, results, routes, .. } = state;
    results.resize_with(topics.len(), Default::default);
    routes.clear();
    // One limit for the whole request bounds the response. A batch beyond it fails without per-record errors.
    let mut record_errors_left = KEYLESS_INDEXES_MAX;
    for (at, (requested, (named, parts))) in topics.iter_mut().zip(results).enumerate() {
        let topic = context.authorized_topic(Api::Produce, &requested.topic);
        let needs_keys = topic.as_ref().is_ok_and(|topic| topic.settings.is_compacted());
        std::mem::swap(named, &mut requested.topic);
        parts.clear();
        parts.reserve_exact(requested.partitions.len());
        for &mut ProducePartition { number, ref mut records } in &mut requested.partitions {
            let known = topic.as_ref().map_err(|code| *code).and_then(|topic| partition(topic, number));
            let here = known.and_then(|to| Ok((context.shard_of(to)?, to.raft_group)));
            let mut rejection = match (all, here) {
                (None, Ok((shard, raft_group))) => {
                    context.traffic.received(context.shard(), raft_group, records);
                    let validated = match prepare(context, version, needs_keys, records) {
                        Ok(true) => validate(context, raft_group, needs_keys, records).await.err(),
                        prepared => prepared.err(),
                    };
                    let Some(rejection) = validated else {
                        let client = || (context.client_id.borrow().clone(), context.peer);
                        let retention = &context.shard().jobs().retention;
                        retention.warn_of_future_timestamp(raft_group, records, client);
                        let is_local = context.router().core_of(shard) == context.router().core();
                        routes.push(Route { is_local, shard, raft_group, topic: at, partition: parts.len() });
                        parts.push(without_offsets(number, codes::NONE));
                        continue;
                    };
                    context.traffic.sent(context.shard(), raft_group, Traffic::ERROR);
                    *rejection
                }
                (Some(denied), _) if denied.error == codes::TRANSACTIONAL_ID_AUTHORIZATION_FAILED => {
                    denied.clone()
                }
                (None, Err(code)) | (_, Err(code @ codes::TOPIC_AUTHORIZATION_FAILED)) => unavailable(code),
                (Some(refused), _) => refused.clone(),
            };
            rejection.keyless_records.truncate(record_errors_left);
            rejection.keyless_records.shrink_to_fit();
            record_errors_left -= rejection.keyless_records.len();
            parts.push(ProducePartitionResult { number, ..rejection });
        }
    }
    routes.sort_by_key(|route| (route.is_local, route.shard));
}

/// Rejects the batches whose right was revoked while the request waited for validation or memory.
fn drop_revoked_batches<B: IoBackend>(context: &RequestContext<B>, state: &mut ProduceState) -> Result<()> {
    context.access.check_session()?;
    state.routes.retain(|route| {
        let (topic, parts) = &mut state.results[route.topic];
        let Err(code) = context.authorized_topic(Api::Produce, topic) else { return true };
        let part = &mut parts[route.partition];
        *part = ProducePartitionResult { number: part.number, ..unavailable(code) };
        false
    });
    Ok(())
}

/// Applies Kafka's own rules to a batch, and returns whether it also needs [`validate`]. Resets the base
/// offset, which some clients do not start at 0 and which the checksum does not cover.
fn prepare<B: IoBackend>(
    context: &RequestContext<B>,
    version: i16,
    needs_keys: bool,
    records: &mut [u8],
) -> std::result::Result<bool, Rejection> {
    // The leader rejects a malformed batch, with the error that names its fault.
    let Ok(batch) = BatchView::parse(records) else { return Ok(false) };
    context.profile.record_batch(batch.producer_id().is_some() && !batch.is_transactional());

    if batch.compression() == Compression::Zstd && version < ZSTD_FROM {
        let message = format!(
            "zstd requires Produce version {ZSTD_FROM} or later; use a newer client or another codec"
        );
        return Err(refusal(codes::UNSUPPORTED_COMPRESSION_TYPE, message).into());
    }

    // The leader checks uncompressed records itself, but never decompresses. Its error also cannot name the
    // records without a key.
    let is_left_to_leader = batch.compression() == Compression::None && !needs_keys;
    flumen_model::batch::assign(records, Offset(0), 0);
    Ok(!is_left_to_leader)
}

/// Applies the log's validation to the records of a batch.
async fn validate<B: IoBackend>(
    context: &RequestContext<B>,
    raft_group: RaftGroupId,
    needs_keys: bool,
    records: &mut [u8],
) -> std::result::Result<(), Rejection> {
    let refuse = |error: Error| {
        context.metrics().error_sent(&error);
        produced(0, Err(error))
    };
    let keyless = match context.router().validate_batch(context.shard(), raft_group, records).await {
        Ok(keyless) if needs_keys && keyless.is_empty() => uncompressed_keyless(records),
        validated => validated.map_err(refuse)?,
    };
    keyless.check().map_err(|error| {
        let refused = refuse(context.shard().partition_name(raft_group).error(error.code, &error.message));
        Box::new(ProducePartitionResult { keyless_records: keyless.into_indexes(), ..refused })
    })
}

/// The leader refuses these records too, but its error cannot name them. A batch with another fault is left
/// to the leader, so that corruption in transit stays a checksum error.
fn uncompressed_keyless(records: &[u8]) -> KeylessRecords {
    let keyless = BatchView::parse(records).map(|batch| KeylessRecords::of_uncompressed(&batch)).ok();
    keyless
        .filter(|keyless| keyless.is_empty() || check_produced(records, usize::MAX).is_ok())
        .unwrap_or_default()
}

#[inline]
fn acks_of(acks: i16) -> std::result::Result<Acks, Rejection> {
    match acks {
        0 => Ok(Acks::None),
        1 => Ok(Acks::Leader),
        -1 => Ok(Acks::Quorum),
        other => {
            Err(refusal(codes::INVALID_REQUIRED_ACKS, format!("acks must be 0, 1 or -1, not {other}")).into())
        }
    }
}

/// The memory that a request needs in addition to its own bytes.
fn overhead(response: &ProduceResults) -> usize {
    let of_topic = |parts: &[ProducePartitionResult]| {
        let record_errors: usize = parts.iter().map(|part| part.keyless_records.len()).sum();
        parts.len().max(1) * ENTRY_BYTES + record_errors * RECORD_ERROR_BYTES
    };
    response.iter().map(|(_, parts)| of_topic(parts)).sum()
}

/// The result for a partition that is unknown or not on this node, or that the client may not write to.
fn unavailable(code: i16) -> ProducePartitionResult {
    let message = match code {
        codes::TOPIC_AUTHORIZATION_FAILED => "the ACLs do not allow this client to write to the topic",
        codes::NOT_LEADER_OR_FOLLOWER => {
            "this node has no replica of the partition; refresh metadata and retry"
        }
        _ => "the partition does not exist",
    };
    refusal(code, message.to_owned())
}

#[cold]
fn refusal(error: i16, message: String) -> ProducePartitionResult {
    let message = Some(message).filter(|message| !message.is_empty());
    ProducePartitionResult { message, ..without_offsets(0, error) }
}

#[inline]
fn without_offsets(number: i32, error: i16) -> ProducePartitionResult {
    ProducePartitionResult {
        number,
        error,
        base_offset: -1,
        append_time_ms: -1,
        log_start: -1,
        message: None,
        keyless_records: Vec::new(),
        leader: None,
    }
}

#[inline]
fn produced(number: i32, result: Result<Appended>) -> ProducePartitionResult {
    match result {
        Err(error) => {
            ProducePartitionResult { number, ..refusal(kafka_code(Api::Produce, &error), error.message) }
        }
        Ok(appended) => ProducePartitionResult {
            number,
            error: codes::NONE,
            base_offset: signed(appended.base_offset.0),
            append_time_ms: appended.append_time.map_or(-1, |time| time.0),
            log_start: signed(appended.log_start.0),
            message: None,
            keyless_records: Vec::new(),
            leader: None,
        },
    }
}
