//! ListOffsets and OffsetForLeaderEpoch.

use crate::context::RequestContext;
use crate::handlers::{known_epoch, signed};
use crate::{KafkaResult, kafka_code};
use flumen_io::IoBackend;
use flumen_kafka::fetch::isolation_of;
use flumen_kafka::messages::list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse};
use flumen_kafka::messages::offset_for_leader_epoch_response::{EpochEndOffset, OffsetForLeaderTopicResult};
use flumen_kafka::messages::{
    ListOffsetsRequest, ListOffsetsResponse, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse,
};
use flumen_kafka::{Api, codes};
use flumen_model::{RaftGroupId, ShardId};
use flumen_rpc::{EpochEnds, EpochsAt, OffsetsByTime};
use std::collections::BTreeMap;

/// The earliest local offset (KIP-405). Without tiered storage it is the log start offset.
const EARLIEST_LOCAL: i64 = -4;
/// The record with the highest timestamp (KIP-734).
const MAX_TIMESTAMP: i64 = -3;
const EARLIEST: i64 = -2;
const LATEST: i64 = -1;
/// The latest offset in tiered storage (KIP-1005). There is never one.
const LATEST_TIERED: i64 = -5;
/// The version from which an offset carries its leader epoch.
const EPOCHS_FROM: i16 = 4;
/// The version from which clients understand `OFFSET_NOT_AVAILABLE`.
const OFFSET_NOT_AVAILABLE_FROM: i16 = 5;
/// How often one request may name a partition. Each lookup may read from disk; Kafka rejects the second one.
const LOOKUPS_MAX: usize = 16;

/// The lookups of one request, counted by partition.
#[derive(Default)]
struct Lookups(BTreeMap<RaftGroupId, usize>);

impl Lookups {
    fn admit(&mut self, (shard, raft_group): (ShardId, RaftGroupId)) -> KafkaResult<(ShardId, RaftGroupId)> {
        let count = self.0.entry(raft_group).or_default();
        *count += 1;
        if *count <= LOOKUPS_MAX { Ok((shard, raft_group)) } else { Err(codes::INVALID_REQUEST) }
    }
}

pub(super) async fn list_offsets<B: IoBackend>(
    context: &RequestContext<B>,
    request: ListOffsetsRequest,
    version: i16,
) -> ListOffsetsResponse {
    let mut requested = Vec::new();
    let mut times = Vec::new();
    let mut lookups = Lookups::default();
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let authorized = context.check_topic(Api::ListOffsets, &topic.name);
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for part in topic.partitions {
            let mut response = ListOffsetsPartitionResponse::default()
                .with_partition_index(part.partition_index)
                .with_timestamp(-1)
                .with_offset(-1);
            let location = authorized.and_then(|()| context.locate(&topic.name, part.partition_index));
            match location.and_then(|at| lookups.admit(at)) {
                Ok(_) if !is_valid_timestamp(part.timestamp, version) => {
                    response.error_code = codes::UNSUPPORTED_VERSION;
                }
                Ok((shard, raft_group)) => {
                    let known = known_epoch(part.current_leader_epoch);
                    let is_tiered = context.shard().with_view(|view| view.tiering().is_some());
                    let time = if is_tiered { part.timestamp } else { without_tiering(part.timestamp) };
                    requested.push((shard, (raft_group, known, time)));
                    times.push((part.timestamp == LATEST_TIERED && !is_tiered, shard, raft_group));
                }
                Err(code) => response.error_code = code,
            }
            partitions.push(response);
        }
        topics.push(ListOffsetsTopicResponse::default().with_name(topic.name).with_partitions(partitions));
    }
    let lookup = |queries| OffsetsByTime(queries, isolation_of(request.isolation_level));
    let mut found = times.into_iter().zip(context.call_shards(requested, lookup).await);
    let mut offsets = Vec::new();
    let mut epochs = Vec::new();
    for part in topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
        if part.error_code != codes::NONE {
            continue;
        }
        match found.next().expect("every known partition was queried") {
            ((true, ..), Ok(_)) => {}
            ((_, shard, raft_group), Ok((offset, timestamp))) => {
                part.offset = offset.map_or(-1, |offset| signed(offset.0));
                part.timestamp = timestamp.0;
                if let Some(offset) = offset.filter(|_| version >= EPOCHS_FROM) {
                    offsets.push((shard, (raft_group, offset)));
                    epochs.push(&mut part.leader_epoch);
                }
            }
            (_, Err(error)) => {
                part.error_code = match kafka_code(Api::ListOffsets, &error) {
                    codes::OFFSET_NOT_AVAILABLE if version < OFFSET_NOT_AVAILABLE_FROM => {
                        codes::LEADER_NOT_AVAILABLE
                    }
                    code => code,
                }
            }
        }
    }
    for (epoch, found) in epochs.into_iter().zip(context.call_shards(offsets, EpochsAt).await) {
        // The offset is valid even without an epoch.
        *epoch = found.ok().flatten().map_or(-1, |found| found as i32);
    }
    ListOffsetsResponse::default().with_topics(topics)
}

pub(super) async fn epoch_ends<B: IoBackend>(
    context: &RequestContext<B>,
    request: OffsetForLeaderEpochRequest,
    _version: i16,
) -> OffsetForLeaderEpochResponse {
    let mut requested = Vec::new();
    let mut lookups = Lookups::default();
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let authorized = context.check_topic(Api::OffsetForLeaderEpoch, &topic.topic);
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for part in topic.partitions {
            let mut response = EpochEndOffset::default().with_partition(part.partition);
            let location = authorized.and_then(|()| context.locate(&topic.topic, part.partition));
            match location.and_then(|at| lookups.admit(at)) {
                Ok((shard, raft_group)) => {
                    // A negative epoch wraps around to one that no leader has had.
                    let epoch = part.leader_epoch as u32;
                    requested.push((shard, (raft_group, known_epoch(part.current_leader_epoch), epoch)));
                }
                Err(code) => response.error_code = code,
            }
            partitions.push(response);
        }
        let result = OffsetForLeaderTopicResult::default().with_topic(topic.topic);
        topics.push(result.with_partitions(partitions));
    }
    let mut found = context.call_shards(requested, EpochEnds).await.into_iter();
    for part in topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
        if part.error_code != codes::NONE {
            continue;
        }
        match found.next().expect("every known partition was queried") {
            Ok(end) => {
                let end = end.map_or((-1, -1), |(epoch, offset)| (epoch as i32, signed(offset.0)));
                (part.leader_epoch, part.end_offset) = end;
            }
            Err(error) => part.error_code = kafka_code(Api::OffsetForLeaderEpoch, &error),
        }
    }
    OffsetForLeaderEpochResponse::default().with_topics(topics)
}

/// Maps the special timestamps of tiered storage to their local equivalents.
fn without_tiering(time: i64) -> i64 {
    match time {
        EARLIEST_LOCAL => EARLIEST,
        LATEST_TIERED => LATEST,
        time => time,
    }
}

/// Whether this version allows the timestamp. The special values were added in different versions.
fn is_valid_timestamp(time: i64, version: i16) -> bool {
    match time {
        MAX_TIMESTAMP => version >= 7,
        EARLIEST_LOCAL => version >= 8,
        LATEST_TIERED => version >= 9,
        time => time >= EARLIEST,
    }
}
