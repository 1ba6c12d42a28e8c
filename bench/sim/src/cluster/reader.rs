//! Readers of one partition. One consumes from the start across leader changes; another polls random nodes
//! for the start and end offsets. Neither may ever see an offset move back.

use super::context::ClusterContext;
use super::partition_client::PartitionClient;
use super::{FAILOVER_TIMEOUT, sim_node};
use crate::oracle::{Invariant, PartitionKey};
use crate::payload::{FetchedBatches, open};
use crate::rng;
use bytes::Bytes;
use flumen_io::IoBackend;
use flumen_kafka::messages::fetch_request::{FetchPartition, FetchTopic};
use flumen_kafka::messages::fetch_response::PartitionData;
use flumen_kafka::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use flumen_kafka::messages::{
    BrokerId, FetchRequest, FetchResponse, ListOffsetsRequest, ListOffsetsResponse,
};
use flumen_kafka::{Api, codes};
use flumen_model::Code;
use flumen_model::batch::Batches;
use std::rc::Rc;
use std::time::Duration;

/// Kafka's special timestamps for ListOffsets.
pub(super) const LATEST: i64 = -1;
pub(super) const EARLIEST: i64 = -2;

/// Consumes until the workload ends.
pub(super) async fn follow(context: Rc<ClusterContext>, part: u32) {
    let mut partition_client = PartitionClient::new(&context, "reader", context.key(part));
    let mut rng = rng::stream(context.plan.seed, 0x2000 + u64::from(part));
    let mut next = 0;
    while !context.is_over() {
        if rng.one_in(if context.plan.has_aggressive_clients { 2 } else { 10 }) {
            // A client's metadata may be stale, so every node must know whether it is the leader.
            partition_client.connect_to(rng.below(context.plan.nodes as u64) as usize);
        }
        // Skip records that the operator has deleted.
        next = next.max(context.start_of(partition_client.key()));
        match fetch(&context, &mut partition_client, next, rng.skewed(1, 1 << 18) as i32).await {
            Some((reached, _)) => next = reached,
            None => partition_client.find_leader().await,
        }
        let wait = rng.skewed(1, if context.plan.has_aggressive_clients { 30 } else { 250 });
        context.backend.sleep(Duration::from_millis(wait)).await;
    }
}

/// Consumes from random replicas, each time as a client in that node's rack.
pub(super) async fn follow_any_replica(context: Rc<ClusterContext>, part: u32) {
    let mut partition_client = PartitionClient::new(&context, "rack reader", context.key(part));
    let mut rng = rng::stream(context.plan.seed, 0x2800 + u64::from(part));
    let mut next = 0;
    while !context.is_over() {
        let node = rng.index(context.plan.nodes);
        partition_client.connect_to(node);
        next = next.max(context.start_of(partition_client.key()));
        let bytes_max = rng.skewed(1 << 10, 1 << 18) as i32;
        if let Some((reached, _)) =
            fetch_in(sim_node::rack(node), &context, &mut partition_client, next, bytes_max).await
        {
            context.count("hardware: records read in a rack", reached - next);
            next = reached;
        }
        context.backend.sleep(Duration::from_millis(rng.skewed(1, 100))).await;
    }
}

/// Repeatedly reads everything from the start, so that old data on disk is read too. If one disk has lost
/// data, the other replicas must serve it in time.
pub(super) async fn reread(context: Rc<ClusterContext>, part: u32) {
    let key = context.key(part);
    let mut partition_client = PartitionClient::new(&context, "rereader", key);
    while !context.is_over() {
        let mut next = context.start_of(key);
        let mut since = context.backend.now();
        while next < context.end_of(key) && !context.is_over() {
            match fetch(&context, &mut partition_client, next.max(context.start_of(key)), 1 << 18).await {
                Some((reached, _)) if reached > next => (next, since) = (reached, context.backend.now()),
                Some(_) => {}
                None => partition_client.find_leader().await,
            }
            let waited = context.backend.now().since(since);
            if waited > FAILOVER_TIMEOUT && next < context.end_of(key) {
                let words = context.describe(key);
                let what = format!(
                    "no node has served {words} from offset {next} for {waited:?}, although only one \
                     disk has bit rot"
                );
                return context.report(Invariant::AvailableDuringFault, what);
            }
        }
        context.backend.sleep(Duration::from_millis(100)).await;
    }
}

/// Fetches once. Returns the next offset and the batches, or `None` if this node does not serve the
/// partition.
pub(super) async fn fetch(
    context: &ClusterContext,
    partition_client: &mut PartitionClient,
    next: u64,
    bytes_max: i32,
) -> Option<(u64, FetchedBatches)> {
    fetch_in("", context, partition_client, next, bytes_max).await
}

async fn fetch_in(
    rack: &'static str,
    context: &ClusterContext,
    partition_client: &mut PartitionClient,
    next: u64,
    bytes_max: i32,
) -> Option<(u64, FetchedBatches)> {
    let key = partition_client.key();
    let known = context.end_of(key);
    let wanted = FetchPartition::default()
        .with_partition(key.number as i32)
        .with_fetch_offset(next as i64)
        .with_partition_max_bytes(bytes_max);
    let topic = FetchTopic::default().with_topic(partition_client.topic()).with_partitions(vec![wanted]);
    let request = FetchRequest::default()
        .with_rack_id(rack.into())
        .with_max_wait_ms(100)
        .with_min_bytes(1)
        .with_max_bytes(1 << 20)
        .with_topics(vec![topic]);
    let response: Option<FetchResponse> = partition_client.request(Api::Fetch, &request).await;
    let response: PartitionData = response?.responses.pop()?.partitions.pop()?;
    let node = partition_client.node();
    match response.error_code {
        codes::NONE if !rack.is_empty() && response.records.as_ref().is_none_or(Bytes::is_empty) => None,
        codes::NONE => {
            // A follower's high watermark may lag.
            let known = if rack.is_empty() { known } else { 0 };
            check_end(context, key, node, "a fetch", known, response.high_watermark as u64);
            Some(take(
                context,
                key,
                node,
                next,
                response.high_watermark as u64,
                &response.records.unwrap_or_default(),
            ))
        }
        code => {
            context.count(&format!("fetches refused: {code}"), 1);
            let trimmed = context.observed.oracle.borrow().topics.part(key).trim_requested;
            if code == Code::OffsetOutOfRange.kafka() && next >= trimmed {
                let node = node + 1;
                let words = context.describe(key);
                let what = format!(
                    "node {node} returns OFFSET_OUT_OF_RANGE for {words} at {next}, but all offsets \
                     below {known} were acked or read"
                );
                context.report(Invariant::NoOffsetReset, what);
            }
            None
        }
    }
}

fn take(
    context: &ClusterContext,
    key: PartitionKey,
    node: usize,
    next: u64,
    high_watermark: u64,
    records: &Bytes,
) -> (u64, FetchedBatches) {
    let reading = open(records);
    context.count("records read", reading.records.len() as u64);
    context.log_verbose(|| {
        let ends = reading.batches.last().map(|batch| batch.1);
        let node = node + 1;
        let words = context.describe(key);
        format!("node {node} returns {words} from {next} to {ends:?}, high watermark {high_watermark}")
    });
    for batch in Batches::new(records) {
        let acker = context.observed.terms.borrow().acker(key, batch.base_offset().0);
        if let Some(acker) = acker {
            context.leads(key, batch.leader_epoch(), acker);
        }
    }
    let now = context.backend.now().0;
    context.observed.oracle.borrow_mut().fetched(key, next, high_watermark, &reading, now);
    (reading.batches.last().map_or(next, |batch| batch.1), reading)
}

/// The end offset from any node must cover all records that were acked or read.
fn check_end(context: &ClusterContext, key: PartitionKey, node: usize, what: &str, known: u64, end: u64) {
    if end < known {
        let node = node + 1;
        let words = context.describe(key);
        let what =
            format!("{what} on node {node} says that {words} ends at {end}, but it ended at {known} before");
        context.report(Invariant::EndOffsetMonotonic, what);
    }
    context.note_end(key, end);
}

/// Polls random nodes for the partition's start and end offsets until the workload ends.
pub(super) async fn watch_ends(context: Rc<ClusterContext>, part: u32) {
    let key = context.key(part);
    let mut partition_client = PartitionClient::new(&context, "watcher", key);
    let mut rng = rng::stream(context.plan.seed, 0x3000 + u64::from(part));
    while !context.is_over() {
        partition_client.connect_to(rng.below(context.plan.nodes as u64) as usize);
        if rng.one_in(3) {
            let known = context.start_of(key);
            if let Some(start) = offset_of(&mut partition_client, EARLIEST).await {
                check_start(&context, key, partition_client.node(), known, start);
            }
        } else {
            let known = context.end_of(key);
            if let Some(end) = offset_of(&mut partition_client, LATEST).await {
                context.count("end offsets listed", 1);
                check_end(&context, key, partition_client.node(), "ListOffsets", known, end);
            }
        }
        let wait = rng.skewed(5, if context.plan.has_aggressive_clients { 30 } else { 400 });
        context.backend.sleep(Duration::from_millis(wait)).await;
    }
}

/// The start offset from any node must not be below an earlier deletion.
fn check_start(context: &ClusterContext, key: PartitionKey, node: usize, known: u64, start: u64) {
    context.count("start offsets listed", 1);
    if start < known {
        let node = node + 1;
        let words = context.describe(key);
        let what = format!(
            "node {node} says that {words} starts at {start}, but all offsets below {known} were \
             deleted before"
        );
        context.report(Invariant::NoOffsetReset, what);
    }
    context.note_start(key, start);
}

/// Sends ListOffsets for a special timestamp to the current node.
pub(super) async fn offset_of(partition_client: &mut PartitionClient, time: i64) -> Option<u64> {
    let number = partition_client.key().number as i32;
    let wanted = ListOffsetsPartition::default().with_partition_index(number).with_timestamp(time);
    let topic = ListOffsetsTopic::default().with_name(partition_client.topic()).with_partitions(vec![wanted]);
    let request = ListOffsetsRequest::default().with_replica_id(BrokerId(-1)).with_topics(vec![topic]);
    let response: Option<ListOffsetsResponse> = partition_client.request(Api::ListOffsets, &request).await;
    let response = response?.topics.pop()?.partitions.pop()?;
    (response.error_code == codes::NONE).then_some(response.offset as u64)
}
