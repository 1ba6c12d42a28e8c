//! The Fetch handler. Each shard reads its partitions, and the request waits until they have `min_bytes`
//! between them. The response references the log's buffers without copying. In a fetch session, requests and
//! responses list only the partitions that changed. A client that fetched from the wrong node receives the
//! current leader.

use crate::context::RequestContext;
use crate::fetch_session::{FetchSession, PartitionResponse};
use crate::handlers::{known_epoch, partition, signed};
use crate::kafka_code;
use crate::replica_selector::ReplicaSelector;
use crate::sessions::Sessions;
use bytes::Bytes;
use flumen_engine::activity::Traffic;
use flumen_io::IoBackend;
use flumen_kafka::fetch::{FetchPartitionResult, FetchReply, FetchRequest, FetchTopic, SessionMode};
use flumen_kafka::{Api, CurrentLeader, Header, TopicRef, codes};
use flumen_model::security::QuotaKind;
use flumen_model::{Code, Offset, Result, ShardId};
use flumen_rpc::{FetchBounds, FetchPart, FetchSource, FetchedPart, REFUSED_WAIT, WatchedFetches};
use smallvec::{SmallVec, smallvec};
use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The upper bound on a fetch's wait time.
pub(super) const WAIT_MS_MAX: i32 = 60_000;
/// The response size limit while the core holds too many responses that clients have not read.
const CONGESTED_BYTES_MAX: usize = 64 * 1024;

/// A partition to read, with its shard and its index in the request.
type Route = (ShardId, usize, FetchPart);

/// A fetch request after its session has been applied.
struct FetchPlan {
    request: FetchRequest,
    /// The session id, or 0.
    session: i32,
    /// The rank of each partition in the session's fetch order. Empty if the request's order applies.
    fetch_order: Vec<u64>,
}

/// Responds once enough bytes are available or the wait time has passed.
///
/// # Errors
/// The request is malformed, or the client's login ended during the wait.
pub(crate) async fn fetch<B: IoBackend>(
    context: &RequestContext<B>,
    sessions: &Sessions<B>,
    header: Header,
    body: &[u8],
) -> Result<Vec<Bytes>> {
    let request = FetchRequest::read_over(header, body, context.server.spare_fetches.take())?;
    let plan = match enter_session(context, sessions, header.version, request) {
        Ok(plan) => plan,
        Err(code) => return Ok(FetchReply::new(header, code, 0, 0, 0).finish(&[])),
    };
    if let Some(throttle_ms) = context.throttle_before_fetch() {
        // Clients take an empty response to a full fetch to mean that no session was created.
        let is_created = plan.request.session == SessionMode::Create && sessions.fetch.take().is_some();
        let session = if is_created { 0 } else { plan.session };
        return Ok(FetchReply::new(header, codes::NONE, session, 0, throttle_ms).finish(&[]));
    }
    let (topics, rights) = (&plan.request.topics, context.access.version());
    let count = topics.iter().map(|topic| topic.partitions.len()).sum();
    let mut fetched: SmallVec<[_; 1]> = smallvec![PartitionResponse::default(); count];
    let routes = group_by_shard(context, &plan, &mut fetched);
    fetch_from_shards(context, sessions, &plan, &routes, &mut fetched).await;
    if context.access.version() != rights {
        context.access.check_session()?;
        drop_revoked_records(context, topics, &mut fetched);
    }
    let bytes = fetched.iter().map(PartitionResponse::bytes).sum();
    sessions.last_fetch_failed.set(bytes == 0 && fetched.iter().any(|part| part.error != codes::NONE));
    if !plan.request.rack.is_empty() {
        redirect_to_leaders(context, &plan.request, &mut fetched);
    }
    context.record_owners(routes.iter().map(|(shard, ..)| *shard), bytes);
    if let Some((session, _)) = &mut *sessions.fetch.borrow_mut() {
        session.record_response(topics, &mut fetched);
    }
    let leaders: Vec<CurrentLeader> = fetched.iter().filter_map(|part| part.leader).collect();
    let reply = reply(header, &plan, &mut fetched, context.charge(QuotaKind::Fetch, bytes));
    let entries = topics.iter().map(|topic| 1 + topic.partitions.capacity()).sum();
    context.server.spare_fetches.put(plan.request.topics, entries);
    Ok(match leaders.is_empty() {
        true => reply.finish(&[]),
        false => reply.finish(&context.brokers().endpoints(leaders)),
    })
}

/// Creates, advances or closes the connection's fetch session. For an incremental request, the session's
/// full partition list replaces the request's.
fn enter_session<B: IoBackend>(
    context: &RequestContext<B>,
    sessions: &Sessions<B>,
    version: i16,
    mut request: FetchRequest,
) -> std::result::Result<FetchPlan, i16> {
    drop_repeats(&mut request.topics);
    let mut current = sessions.fetch.borrow_mut();
    match (request.session, current.take()) {
        (SessionMode::Sessionless, _) => Ok(FetchPlan { request, session: 0, fetch_order: Vec::new() }),
        (SessionMode::Create, _) => {
            *current = context.server.reserve_session(FetchSession::begin(
                context.server.next_session_id(),
                version,
                &request,
            ));
            let session = current.as_ref().map_or(0, |(session, _)| session.id());
            Ok(FetchPlan { request, session, fetch_order: Vec::new() })
        }
        (SessionMode::Incremental { .. }, None) => Err(codes::FETCH_SESSION_ID_NOT_FOUND),
        (SessionMode::Incremental { id, epoch }, Some((mut session, mut reservation))) => {
            session.advance(id, epoch, version, &request)?;
            if !reservation.resize(session.bytes()) {
                return Err(codes::FETCH_SESSION_ID_NOT_FOUND);
            }
            let fetch_order;
            (request.topics, fetch_order) = session.partitions_to_fetch();
            *current = Some((session, reservation));
            Ok(FetchPlan { request, session: id, fetch_order })
        }
    }
}

/// Groups the partitions by shard, in fetch order. Errors that are already known are written to
/// `fetched`.
fn group_by_shard<B: IoBackend>(
    context: &RequestContext<B>,
    plan: &FetchPlan,
    fetched: &mut [PartitionResponse],
) -> SmallVec<[Route; 1]> {
    let mut routes = SmallVec::<[Route; 1]>::with_capacity(fetched.len());
    let (mut indexes, selector) = (0.., ReplicaSelector::new(context, &plan.request.rack));
    for requested in &plan.request.topics {
        let topic = context.authorized_topic(Api::Fetch, &requested.topic);
        for (part, index) in requested.partitions.iter().zip(&mut indexes) {
            let known = topic.as_ref().map_err(|code| *code).and_then(|topic| partition(topic, part.number));
            let here = known.and_then(|partition| Ok((context.shard_of(partition)?, partition.raft_group)));
            match (here, u64::try_from(part.offset)) {
                (Err(code), _) => fetched[index] = PartitionResponse::error(code),
                (_, Err(_)) => fetched[index] = PartitionResponse::error(Code::OffsetOutOfRange.kafka()),
                (Ok((shard, raft_group)), Ok(offset)) => {
                    let part = FetchPart {
                        raft_group,
                        leader_epoch: known_epoch(part.leader_epoch),
                        offset: Offset(offset),
                        bytes_max: usize::try_from(part.bytes_max).unwrap_or(0),
                        source: selector.as_ref().map_or(FetchSource::Leader, |one| one.source(raft_group)),
                    };
                    routes.push((shard, index, part));
                }
            }
        }
    }
    routes.sort_by_key(|(shard, index, _)| (*shard, plan.fetch_order.get(*index)));
    routes
}

async fn fetch_from_shards<B: IoBackend>(
    context: &RequestContext<B>,
    sessions: &Sessions<B>,
    plan: &FetchPlan,
    routes: &[Route],
    fetched: &mut [PartitionResponse],
) {
    let FetchPlan { request, fetch_order, .. } = plan;
    let was_refused = sessions.last_fetch_failed.get();
    let wait = Duration::from_millis(request.wait_ms.clamp(0, WAIT_MS_MAX) as u64);
    if routes.is_empty() && was_refused {
        return context.server.backend().sleep(wait.min(REFUSED_WAIT)).await;
    }
    // As in Kafka, unknown partitions do not end the wait. An invalid offset or a wrong node does, so
    // that the client can correct it at once.
    let client_errors = [Code::OffsetOutOfRange.kafka(), codes::NOT_LEADER_OR_FOLLOWER];
    let is_urgent = !was_refused && fetched.iter().any(|part| client_errors.contains(&part.error));
    let mut bytes_max = context.fetch_bytes_max(request.bytes_max);
    if context.server.budgets().unsent.is_exceeded() {
        bytes_max = bytes_max.min(CONGESTED_BYTES_MAX);
    }
    // Some clients apply their size limit to the whole response, headers included. Round the header size
    // up to a coarse step: each request names slightly different partitions, and data that was read ahead
    // for one limit is read again for a smaller one.
    let heads_bytes = request.heads_bytes().next_multiple_of((bytes_max / 256).max(1));
    let bytes_max = bytes_max - heads_bytes.min(bytes_max / 2);
    let bounds = FetchBounds {
        bytes_max,
        bytes_min: usize::try_from(request.bytes_min).unwrap_or(0).min(bytes_max),
        wait: if is_urgent { Duration::ZERO } else { wait },
        was_refused,
        isolation: request.isolation,
    };
    let mut shards = routes
        .chunk_by(|a, b| a.0 == b.0)
        .map(|routes| (routes[0].0, routes.iter().map(|(.., part)| *part).collect()));
    let is_multi_shard = routes.iter().any(|(shard, ..)| *shard != routes[0].0);
    let found = if is_multi_shard {
        Box::pin(fetch_watched(context, sessions, bounds, shards.collect()))
            .await
            .into_iter()
            .flatten()
            .collect()
    } else {
        let Some((shard, parts)) = shards.next() else { return };
        context.router().fetch_from(shard, bounds, parts).await
    };
    let brokers = OnceCell::new();
    for ((_, index, FetchPart { raft_group, offset, source, .. }), part) in routes.iter().zip(found) {
        // A shard that agrees to a redirect withholds the records.
        let is_withheld = part.as_ref().is_ok_and(|part| part.is_truncated && part.records.is_empty());
        let mut response = partition_response(context, part);
        if response.error != codes::NONE {
            context.traffic.sent(context.shard(), *raft_group, Traffic::ERROR);
            let brokers = brokers.get_or_init(|| context.brokers());
            response.leader = brokers.new_leader(*raft_group, response.error);
        } else if let FetchSource::Redirect(node) = source {
            let is_redirected = is_withheld && *offset <= response.high_watermark;
            response.read_replica = is_redirected.then_some(node.0 as i32);
        }
        fetched[*index] = response;
    }
    if is_multi_shard {
        fit(fetched, fetch_order, bytes_max);
    }
    for (_, index, FetchPart { raft_group, .. }) in
        routes.iter().filter(|(_, index, _)| !fetched[*index].records.is_empty())
    {
        context.traffic.sent(context.shard(), *raft_group, Traffic::fetched(&fetched[*index].records));
    }
}

/// Keeps the watches for the next request, unless memory is short or most are of deleted partitions.
async fn fetch_watched<B: IoBackend>(
    context: &RequestContext<B>,
    sessions: &Sessions<B>,
    bounds: FetchBounds,
    plan: Vec<(ShardId, Vec<FetchPart>)>,
) -> Vec<Vec<Result<FetchedPart>>> {
    let new =
        || (WatchedFetches::new(context.router()), context.server.budgets().watches.empty_reservation());
    let (mut watched, mut memory) = sessions.watched_fetches.take().unwrap_or_else(new);
    let found = watched.fetch(bounds, plan).await;
    if watched.partitions() <= 2 * context.view().partition_count()
        && memory.resize(watched.partitions() * WatchedFetches::<B>::PARTITION_BYTES)
    {
        sessions.watched_fetches.set(Some((watched, memory)));
    }
    found
}

/// Replaces a follower's refusals with redirects.
fn redirect_to_leaders<B: IoBackend>(
    context: &RequestContext<B>,
    request: &FetchRequest,
    fetched: &mut [PartitionResponse],
) {
    let requested = request
        .topics
        .iter()
        .flat_map(|one| one.partitions.iter().map(move |part| (&one.topic, part.number)));
    let selector = OnceCell::new();
    for ((topic, number), part) in
        requested.zip(fetched).filter(|(_, part)| part.error == codes::NOT_LEADER_OR_FOLLOWER)
    {
        if let Some(selector) = selector.get_or_init(|| ReplicaSelector::new(context, &request.rack))
            && let Ok(topic) = context.authorized_topic(Api::Fetch, topic)
            && let Ok(partition) = partition(&topic, number)
        {
            part.read_replica = selector.way_back(partition.raft_group);
            part.leader = part.leader.filter(|_| part.read_replica.is_none());
        }
    }
}

/// Replaces the results of the topics whose right was revoked while the fetch waited.
fn drop_revoked_records<B: IoBackend>(
    context: &RequestContext<B>,
    topics: &[FetchTopic],
    fetched: &mut [PartitionResponse],
) {
    let mut fetched = fetched.iter_mut();
    for requested in topics {
        let refused = context.authorized_topic(Api::Fetch, &requested.topic).err();
        for part in fetched.by_ref().take(requested.partitions.len()) {
            if let Some(code) = refused {
                *part = PartitionResponse::error(code);
            }
        }
    }
}

fn partition_response<B: IoBackend>(
    context: &RequestContext<B>,
    found: Result<FetchedPart>,
) -> PartitionResponse {
    match found {
        Ok(FetchedPart { high_watermark, log_start, last_stable, records, aborted, .. }) => {
            PartitionResponse {
                high_watermark,
                log_start,
                last_stable,
                records,
                aborted,
                ..PartitionResponse::default()
            }
        }
        Err(error) => {
            context.metrics().error_sent(&error);
            PartitionResponse::error(kafka_code(Api::Fetch, &error))
        }
    }
}

/// Keeps only the last entry of a partition that a request names more than once, as Kafka does.
#[inline]
fn drop_repeats(topics: &mut [FetchTopic]) {
    if matches!(topics, [only] if only.partitions.is_sorted_by(|a, b| a.number < b.number)) {
        return;
    }
    let mut seen: BTreeMap<&TopicRef, BTreeSet<i32>> = BTreeMap::new();
    for FetchTopic { topic, partitions } in topics.iter_mut().rev() {
        let numbers = seen.entry(topic).or_default();
        partitions.reverse();
        partitions.retain(|part| numbers.insert(part.number));
        partitions.reverse();
    }
}

/// Trims a response from several shards to its limit. Each shard may have returned one batch beyond its
/// share. The partition that has waited longest goes first, and the first always fits (KIP-74). The client
/// fetches dropped records again.
fn fit(fetched: &mut [PartitionResponse], fetch_order: &[u64], bytes_max: usize) {
    if fetched.iter().map(PartitionResponse::bytes).sum::<usize>() <= bytes_max {
        return;
    }
    let mut indexes: Vec<usize> = (0..fetched.len()).filter(|index| fetched[*index].bytes() > 0).collect();
    indexes.sort_by_key(|index| fetch_order.get(*index));
    let mut taken = 0;
    for index in indexes {
        let bytes = fetched[index].bytes();
        match taken == 0 || taken + bytes <= bytes_max {
            true => taken += bytes,
            false => fetched[index].records.clear(),
        }
    }
}

fn reply(
    header: Header,
    plan: &FetchPlan,
    mut fetched: &mut [PartitionResponse],
    throttle_ms: i32,
) -> FetchReply {
    let mut changed = SmallVec::<[_; 4]>::new();
    for requested in &plan.request.topics {
        let parts = fetched.split_off_mut(..requested.partitions.len()).expect("each partition has a result");
        if let count @ 1.. = parts.iter().filter(|part| !part.is_unchanged).count() {
            changed.push((requested, parts, count));
        }
    }
    let mut reply = FetchReply::new(header, codes::NONE, plan.session, changed.len(), throttle_ms);
    for (FetchTopic { topic, partitions }, parts, count) in &mut changed {
        reply.topic(topic, *count);
        for (requested, part) in
            partitions.iter().zip(parts.iter_mut()).filter(|(_, part)| !part.is_unchanged)
        {
            let offset = |offset: Offset| if part.error == codes::NONE { signed(offset.0) } else { -1 };
            let head = FetchPartitionResult {
                number: requested.number,
                error: if part.read_replica.is_some() { codes::NONE } else { part.error },
                read_replica: part.read_replica,
                high_watermark: offset(part.high_watermark),
                last_stable: offset(part.last_stable),
                log_start: offset(part.log_start),
                leader: part.leader,
            };
            reply.partition(head, &part.aborted, std::mem::take(&mut part.records));
        }
        reply.end_topic();
    }
    reply
}
