//! The Fetch handler. Each shard reads its partitions, and the request waits until they have `min_bytes`
//! between them. The response references the log's buffers without copying. In a fetch session, requests and
//! responses list only the partitions that changed. A client that fetched from the wrong node receives the
//! current leader.

mod aborted;
mod routes;

use crate::budget::Reservation;
use crate::context::RequestContext;
use crate::fetch_session::{FetchSession, PartitionResponse};
use crate::handlers::{partition, signed};
use crate::kafka_code;
use crate::replica_selector::ReplicaSelector;
use crate::sessions::Sessions;
use bytes::{Bytes, BytesMut};
use flumen_engine::activity::Traffic;
use flumen_fetch::{FetchBounds, PartitionRead, REFUSED_WAIT};
use flumen_io::IoBackend;
use flumen_kafka::fetch::{FetchPartitionResult, FetchReply, FetchRequest, SessionMode};
use flumen_kafka::{Api, Header, codes};
use flumen_model::security::QuotaKind;
use flumen_model::{Code, Result};
use flumen_rpc::{FetchSource, FetchedPart};
pub(crate) use routes::FetchRoutes;
use smallvec::SmallVec;
use std::cell::OnceCell;
use std::sync::Arc;
use std::time::Duration;

/// The upper bound on a fetch's wait time.
pub(super) const WAIT_MS_MAX: i32 = 60_000;

/// The partitions that a request has read or refused.
type Responses = SmallVec<PartitionResponse, 1>;

/// Responds once enough bytes are available or the wait time has passed.
///
/// # Errors
/// The request is malformed, or the client's login ended during the wait.
pub(crate) async fn fetch<B: IoBackend>(
    context: &RequestContext<B>,
    sessions: &Sessions<B>,
    header: Header,
    body: &[u8],
) -> Result<SmallVec<Bytes, 1>> {
    let mut request = FetchRequest::read_over(header, body, context.server.spare_fetches.take())?;
    let (mut session, mut memory) =
        sessions.fetch.take().unwrap_or_else(|| (Box::default(), context.server.session_reservation()));
    let mut routes = sessions.fetch_routes.take().unwrap_or_else(|| FetchRoutes::new(context));
    // After an error, the session and its routes are dropped, and the client starts again with a full fetch.
    if let Err(code) = enter_session(context, &mut session, &mut memory, header.version, &request) {
        return Ok(empty_reply(header, code, 0, 0));
    }
    // The session has the partitions now, so the next request can use their memory while this one waits.
    let entries = request.topics.iter().map(|topic| 1 + topic.partitions.capacity()).sum();
    context.server.spare_fetches.put(std::mem::take(&mut request.topics), entries);

    // A client over its quota gets an empty response at once.
    let response = if let Some(throttle_ms) = context.throttle_before_fetch() {
        // Clients take an empty response to a full fetch to mean that no session was created.
        if request.session == SessionMode::Create {
            session.set_id(0);
        }
        empty_reply(header, codes::NONE, session.id(), throttle_ms)
    } else {
        let mut fetched = Responses::new();
        let limit = sessions.fetch_size.reserve(context, &session, request.bytes_max);
        let was_refused = sessions.last_fetch_failed.get();
        read(context, &request, was_refused, limit.bytes_max, &mut session, &mut routes, &mut fetched)
            .await?;

        // If the next request only repeats these errors, it is delayed.
        let bytes = fetched.iter().map(PartitionResponse::bytes).sum();
        sessions.fetch_size.record(limit, bytes);
        sessions.last_fetch_failed.set(bytes == 0 && fetched.iter().any(|part| part.error != codes::NONE));
        if !request.rack.is_empty() {
            redirect_to_leaders(context, &request.rack, &session, &mut fetched);
        }

        routes.record_owners(context, bytes);
        session.record_response(&mut fetched);
        reply(
            context,
            header,
            request.session,
            &session,
            &mut fetched,
            context.charge(QuotaKind::Fetch, bytes),
        )
    };

    // A session without an id is only a cache, and must not take the memory of a real one.
    let are_kept = routes.reserve(context, if session.id() == 0 { session.bytes() } else { 0 });
    sessions.fetch_routes.set(are_kept.then_some(routes));
    sessions.fetch.set((are_kept || session.id() != 0).then_some((session, memory)));
    Ok(response)
}

/// Creates, advances or closes the connection's fetch session. Without memory for one, the client continues
/// with full fetches.
fn enter_session<B: IoBackend>(
    context: &RequestContext<B>,
    session: &mut FetchSession,
    memory: &mut Reservation,
    version: i16,
    request: &FetchRequest,
) -> std::result::Result<(), i16> {
    if let SessionMode::Incremental { id, epoch } = request.session {
        session.advance(id, epoch, version, request)?;
        return memory.resize(session.bytes()).then_some(()).ok_or(codes::FETCH_SESSION_ID_NOT_FOUND);
    }

    // A full request replaces the session, also if the client wants no new one.
    session.replace(version, request);
    memory.set(0);
    let is_created = request.session == SessionMode::Create && memory.resize(session.bytes());
    session.set_id(if is_created { context.server.next_session_id() } else { 0 });
    Ok(())
}

/// Collects the results of the partitions that may have changed, in fetch order.
async fn read<B: IoBackend>(
    context: &RequestContext<B>,
    request: &FetchRequest,
    was_refused: bool,
    bytes_max: usize,
    session: &mut FetchSession,
    routes: &mut FetchRoutes<B>,
    fetched: &mut Responses,
) -> Result<()> {
    let rights = context.access.version();
    routes.update(context, session, &request.rack, fetched);
    let bounds = bounds(request, was_refused, bytes_max, session, fetched);

    if routes.watched.shards().next().is_some() {
        let brokers = OnceCell::new();
        for read in routes.watched.fetch(bounds, |key| session.partition(key).rank).await {
            let raft_group = read.part.raft_group;
            let mut response = partition_response(context, read);
            if response.error != codes::NONE {
                context.traffic.sent(context.shard(), raft_group, Traffic::ERROR);
                response.leader =
                    brokers.get_or_init(|| context.brokers()).new_leader(raft_group, response.error);
            }
            fetched.push(response);
        }
    } else if was_refused {
        // No shard delays this request, and some clients never back off by themselves.
        context.server.backend().sleep(bounds.wait.min(REFUSED_WAIT)).await;
    }

    // The client may have lost its login or a right during the wait.
    if context.access.version() != rights {
        context.access.check_session()?;
        drop_revoked_records(context, session, fetched);
    }

    // The shards have applied the size limit each to its own share.
    fetched.sort_unstable_by_key(|part| session.partition(part.key).rank);
    fit(fetched, bounds.bytes_max);
    for part in fetched.iter().filter(|part| !part.records.is_empty()) {
        let raft_group = session.partition(part.key).route.expect("its records came by a route");
        context.traffic.sent(context.shard(), raft_group, Traffic::fetched(&part.records));
    }
    Ok(())
}

/// The limits for the shards. `refused` has the partitions that none of them will read.
fn bounds(
    request: &FetchRequest,
    was_refused: bool,
    bytes_max: usize,
    session: &FetchSession,
    refused: &[PartitionResponse],
) -> FetchBounds {
    // As in Kafka, unknown partitions do not end the wait. An invalid offset or a wrong node does, so
    // that the client can correct it at once.
    let client_errors = [Code::OffsetOutOfRange.kafka(), codes::NOT_LEADER_OR_FOLLOWER];
    let is_urgent = !was_refused && refused.iter().any(|part| client_errors.contains(&part.error));

    // Some clients apply their size limit to the whole response, headers included. Round the header size
    // up to a coarse step: each request names slightly different partitions, and data that was read ahead
    // for one limit is read again for a smaller one.
    let heads_bytes = session.heads_bytes().next_multiple_of((bytes_max / 256).max(1));
    let bytes_max = bytes_max - heads_bytes.min(bytes_max / 2);

    FetchBounds {
        bytes_max,
        bytes_min: usize::try_from(request.bytes_min).unwrap_or(0).min(bytes_max),
        wait: Duration::from_millis(if is_urgent { 0 } else { request.wait_ms.clamp(0, WAIT_MS_MAX) as u64 }),
        was_refused,
        isolation: request.isolation,
    }
}

/// Replaces a follower's refusals with redirects.
fn redirect_to_leaders<B: IoBackend>(
    context: &RequestContext<B>,
    rack: &str,
    session: &FetchSession,
    fetched: &mut [PartitionResponse],
) {
    let selector = OnceCell::new();
    for part in fetched.iter_mut().filter(|part| part.error == codes::NOT_LEADER_OR_FOLLOWER) {
        let known = session.partition(part.key);
        if let Some(selector) = selector.get_or_init(|| ReplicaSelector::new(context, rack))
            && let Ok(topic) = context.authorized_topic(Api::Fetch, &known.topic)
            && let Ok(partition) = partition(&topic, known.requested.number)
        {
            part.read_replica = selector.way_back(partition.raft_group, known.requested.leader_epoch);
            part.leader = part.leader.filter(|_| part.read_replica.is_none());
        }
    }
}

/// Replaces the results of the topics whose right was revoked while the fetch waited.
fn drop_revoked_records<B: IoBackend>(
    context: &RequestContext<B>,
    session: &FetchSession,
    fetched: &mut [PartitionResponse],
) {
    for parts in fetched.chunk_by_mut(|one, next| is_same_topic(session, one.key, next.key)) {
        if let Err(code) = context.authorized_topic(Api::Fetch, &session.partition(parts[0].key).topic) {
            parts.iter_mut().for_each(|part| *part = PartitionResponse::error(part.key, code));
        }
    }
}

fn is_same_topic(session: &FetchSession, one: usize, other: usize) -> bool {
    Arc::ptr_eq(&session.partition(one).topic, &session.partition(other).topic)
}

fn partition_response<B: IoBackend>(
    context: &RequestContext<B>,
    PartitionRead { key, part, result }: PartitionRead,
) -> PartitionResponse {
    match result {
        Ok(FetchedPart { high_watermark, log_start, last_stable, records, aborted, is_truncated }) => {
            // A shard that agrees to a redirect withholds the records.
            let is_withheld = is_truncated && records.is_empty() && part.offset <= high_watermark;
            let read_replica = match part.source {
                FetchSource::Redirect(node) if is_withheld => Some(node.0 as i32),
                _ => None,
            };
            PartitionResponse {
                key,
                high_watermark,
                log_start,
                last_stable,
                aborted: aborted::within_response(aborted, &records),
                records,
                read_replica,
                ..PartitionResponse::default()
            }
        }
        Err(error) => {
            context.metrics().error_sent(&error);
            PartitionResponse::error(key, kafka_code(Api::Fetch, &error))
        }
    }
}

/// Trims results in fetch order to the response's limit. Each shard may have returned one batch beyond its
/// share. The first always fits (KIP-74), and the client fetches dropped records again.
fn fit(fetched: &mut [PartitionResponse], bytes_max: usize) {
    let mut taken = 0;
    for part in fetched {
        match taken == 0 || taken + part.bytes() <= bytes_max {
            true => taken += part.bytes(),
            false => part.records.clear(),
        }
    }
}

fn empty_reply(header: Header, error: i16, session: i32, throttle_ms: i32) -> SmallVec<Bytes, 1> {
    FetchReply::new(header, error, session, 0, throttle_ms, &mut BytesMut::new()).finish(&[])
}

/// Encodes the changed partitions, or for a full request all in its order.
fn reply<B: IoBackend>(
    context: &RequestContext<B>,
    header: Header,
    mode: SessionMode,
    session: &FetchSession,
    fetched: &mut Responses,
    throttle_ms: i32,
) -> SmallVec<Bytes, 1> {
    let mut leaders = Vec::new();
    let mut changed = SmallVec::<usize, 4>::new();
    let keys = if let SessionMode::Incremental { .. } = mode {
        // Sorted by topic, so that the response names each once.
        fetched.retain(|part| !part.is_unchanged);
        fetched.sort_unstable_by_key(|part| {
            let known = session.partition(part.key);
            (&known.topic, known.requested.number)
        });
        changed.extend(fetched.iter().map(|part| part.key));
        &changed
    } else {
        session.listed()
    };

    let topics = || keys.chunk_by(|one, next| is_same_topic(session, *one, *next));
    let spare = &mut *context.server.spare_fetch_reply.borrow_mut();
    let mut reply = FetchReply::new(header, codes::NONE, session.id(), topics().count(), throttle_ms, spare);
    let mut fetched = fetched.iter_mut().peekable();
    let mut unread = PartitionResponse::default();
    for keys in topics() {
        reply.topic(&session.partition(keys[0]).topic, keys.len());
        for key in keys {
            let known = session.partition(*key);
            // A partition that was not read is as the client last saw it.
            let part = fetched.next_if(|part| part.key == *key).unwrap_or(&mut unread);
            let offsets = known.sent.unwrap_or([part.high_watermark, part.last_stable, part.log_start]);
            let [high_watermark, last_stable, log_start] =
                offsets.map(|offset| if part.error == codes::NONE { signed(offset.0) } else { -1 });
            let head = FetchPartitionResult {
                number: known.requested.number,
                // Clients follow a redirect only in a response without an error.
                error: if part.read_replica.is_some() { codes::NONE } else { part.error },
                read_replica: part.read_replica,
                high_watermark,
                last_stable,
                log_start,
                leader: part.leader,
            };
            leaders.extend(part.leader);
            reply.partition(head, &part.aborted, std::mem::take(&mut part.records));
        }
        reply.end_topic();
    }
    debug_assert!(fetched.next().is_none(), "the results are in the order of the response");
    // The brokers are looked up only if a partition names its new leader (KIP-951).
    if leaders.is_empty() { reply.finish(&[]) } else { reply.finish(&context.brokers().endpoints(leaders)) }
}
