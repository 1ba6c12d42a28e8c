//! Readers of one partition. One reads on from the start, over every change of leader; another asks now and then, any node, where
//! the partition ends. Neither may ever be sent back.

use super::FAILOVER_TIMEOUT;
use super::context::ClusterContext;
use super::partition_client::PartitionClient;
use crate::chance::Chance;
use crate::oracle::{Invariant, PartitionKey};
use crate::payload::{FetchedBatches, open};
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

/// Kafka's special times.
pub(super) const LATEST: i64 = -1;
pub(super) const EARLIEST: i64 = -2;

/// Reads on until nobody sends any more.
pub(super) async fn follow(context: Rc<ClusterContext>, part: u32) {
    let mut partition_client = PartitionClient::new(&context, "reader", context.key(part));
    let mut rng = Chance::of(context.plan.seed, 0x2000 + u64::from(part));
    let mut next = 0;
    while !context.is_over() {
        if rng.one_in(1, if context.plan.has_aggressive_clients { 2 } else { 10 }) {
            // Metadata may be old: whoever is asked must know whether it leads.
            partition_client.connect_to(rng.below(context.plan.nodes as u64) as usize);
        }
        // What an operator deletes is passed by.
        next = next.max(context.start_of(partition_client.key()));
        match fetch(&context, &mut partition_client, next, rng.skewed(1, 1 << 18) as i32).await {
            Some((reached, _)) => next = reached,
            None => partition_client.find_leader().await,
        }
        let wait = rng.skewed(1, if context.plan.has_aggressive_clients { 30 } else { 250 });
        context.backend.sleep(Duration::from_millis(wait)).await;
    }
}

/// Reads everything from the start, again and again: what lies on disks for long is looked at, too. Whatever one disk has lost,
/// others have, and a reader gets it from them in time.
pub(super) async fn reread(context: Rc<ClusterContext>, part: u32) {
    let key = context.key(part);
    let mut partition_client = PartitionClient::new(&context, "rereader", key);
    while !context.is_over() {
        let (mut next, mut since) = (context.start_of(key), context.backend.now());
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
                    "nobody has given {words} from {next} on for {waited:?}, and one disk has rotted"
                );
                return context.report(Invariant::AvailableDuringFault, what);
            }
        }
        context.backend.sleep(Duration::from_millis(100)).await;
    }
}

/// Reads once from an offset on, and gives the next one with what was read; none when this node does not serve the partition.
pub(super) async fn fetch(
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
        .with_max_wait_ms(100)
        .with_min_bytes(1)
        .with_max_bytes(1 << 20)
        .with_topics(vec![topic]);
    let response: Option<FetchResponse> = partition_client.request(Api::Fetch, &request).await;
    let response: PartitionData = response?.responses.pop()?.partitions.pop()?;
    let node = partition_client.node();
    match response.error_code {
        codes::NONE => {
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
                let (node, words) = (node + 1, context.describe(key));
                let what = format!(
                    "node {node} sends a reader of {words} away, who is at {next}, and all below {known} is acked or read"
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
        let (node, words) = (node + 1, context.describe(key));
        format!("node {node} gives {words} from {next} to {ends:?}, which ends at {high_watermark}")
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

/// What is acked or read lies before the end, whichever node says where that is.
fn check_end(context: &ClusterContext, key: PartitionKey, node: usize, what: &str, known: u64, end: u64) {
    if end < known {
        let (node, words) = (node + 1, context.describe(key));
        let what =
            format!("{what} on node {node} says that {words} ends at {end}, and it ended at {known} before");
        context.report(Invariant::EndOffsetMonotonic, what);
    }
    context.note_end(key, end);
}

/// Asks any node where a partition ends, or begins, until nobody sends any more.
pub(super) async fn watch_ends(context: Rc<ClusterContext>, part: u32) {
    let key = context.key(part);
    let mut partition_client = PartitionClient::new(&context, "watcher", key);
    let mut rng = Chance::of(context.plan.seed, 0x3000 + u64::from(part));
    while !context.is_over() {
        partition_client.connect_to(rng.below(context.plan.nodes as u64) as usize);
        if rng.one_in(1, 3) {
            let known = context.start_of(key);
            if let Some(start) = offset_of(&mut partition_client, EARLIEST).await {
                check_start(&context, key, partition_client.node(), known, start);
            }
        } else {
            let known = context.end_of(key);
            if let Some(end) = offset_of(&mut partition_client, LATEST).await {
                context.count("ends told", 1);
                check_end(&context, key, partition_client.node(), "a look for the end", known, end);
            }
        }
        let wait = rng.skewed(5, if context.plan.has_aggressive_clients { 30 } else { 400 });
        context.backend.sleep(Duration::from_millis(wait)).await;
    }
}

/// What was deleted stays so, whichever node says where a partition begins.
fn check_start(context: &ClusterContext, key: PartitionKey, node: usize, known: u64, start: u64) {
    context.count("starts told", 1);
    if start < known {
        let (node, words) = (node + 1, context.describe(key));
        let what = format!(
            "node {node} says that {words} begins at {start}, and all below {known} was deleted before"
        );
        context.report(Invariant::NoOffsetReset, what);
    }
    context.note_start(key, start);
}

/// The offset of a special time, if the node that is asked says one.
pub(super) async fn offset_of(partition_client: &mut PartitionClient, time: i64) -> Option<u64> {
    let number = partition_client.key().number as i32;
    let wanted = ListOffsetsPartition::default().with_partition_index(number).with_timestamp(time);
    let topic = ListOffsetsTopic::default().with_name(partition_client.topic()).with_partitions(vec![wanted]);
    let request = ListOffsetsRequest::default().with_replica_id(BrokerId(-1)).with_topics(vec![topic]);
    let response: Option<ListOffsetsResponse> = partition_client.request(Api::ListOffsets, &request).await;
    let response = response?.topics.pop()?.partitions.pop()?;
    (response.error_code == codes::NONE).then_some(response.offset as u64)
}
