//! The final checks after all faults have ended: producers get acks again, all replicas have caught up,
//! journals have free files, and every partition can be read from start to end.

use super::context::ClusterContext;
use super::partition_client::PartitionClient;
use super::producer::Progress;
use super::reader::{EARLIEST, LATEST, fetch, offset_of};
use super::sim_node::{self, SimNode};
use super::{
    RECOVERY_TIMEOUT, compaction, crashing_workers, healthy_workers, native_workers, queue, security,
    sequenced, transactions,
};
use crate::oracle::{FullRead, Health, Invariant, Memory, PartitionKey};
use crate::payload::FetchedBatches;
use flumen_io::IoBackend;
use flumen_kafka::Api;
use flumen_kafka::messages::{MetadataRequest, MetadataResponse};
use flumen_model::TopicId;
use flumen_model::node::limits::JOURNAL_FILES;
use flumen_node::{PartitionEnd, ShardReport};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

/// The minimum number of free journal files of an idle shard.
const FREE_FILES_MIN: usize = JOURNAL_FILES / 2;

/// Checks that every producer and consumer group client gets a new ack.
pub(super) async fn all_clients_served(
    context: &Rc<ClusterContext>,
    clients: &[Rc<Progress>],
    timeout: Duration,
) {
    let healed_at = context.backend.now().0;
    let is_served = || clients.iter().all(|client| client.acked_at.get() > healed_at);
    if !context.until(timeout, is_served).await {
        let waiting = clients.iter().filter(|client| client.acked_at.get() <= healed_at);
        let why: Vec<_> = waiting.map(|client| client.refusal.borrow().clone()).collect();
        context.report(
            Invariant::RecoversAfterFaults,
            format!("{timeout:?} after the last fault, {} clients are not served: {why:?}", why.len()),
        );
    }
    let took = Duration::from_nanos(context.backend.now().0 - healed_at).as_millis() as u64;
    context.observed.stats.borrow_mut().max("milliseconds until all clients were served again", took);
}

/// Checks that every producer gets a result for everything that it sent.
pub(super) async fn all_requests_resolved(context: &Rc<ClusterContext>, clients: &[Rc<Progress>]) {
    if !context.until(RECOVERY_TIMEOUT, || clients.iter().all(|client| client.is_settled.get())).await {
        let waiting = clients.iter().filter(|client| !client.is_settled.get());
        let why: Vec<_> = waiting.map(|client| client.refusal.borrow().clone()).collect();
        context.report(
            Invariant::RecoversAfterFaults,
            format!("clients get no result for their pending requests: {why:?}"),
        );
    }
}

/// The work that the nodes have not finished after the last fault.
#[derive(Default)]
struct Outstanding {
    /// The number of nodes that may lack a replica of any given partition.
    spare: usize,
    /// The number of nodes without a replica, for each partition that has such nodes.
    without: BTreeMap<PartitionKey, usize>,
    /// Missing records, partitions and topics.
    behind: Vec<String>,
    /// Journals with too few free files.
    full_journals: Vec<String>,
    /// Replicas and files that should have been deleted.
    left: Vec<String>,
}

/// Checks that all replicas have caught up, that no leftovers remain, and that journals have free files.
pub(super) async fn all_replicas_caught_up(context: &Rc<ClusterContext>) {
    let until = context.backend.now().plus(RECOVERY_TIMEOUT);
    let has_new_disk = context.sim_nodes.iter().any(|sim_node| sim_node.has_new_disk());
    // The cluster first has to accept the new disk under the old node id, which it deliberately delays by ten
    // seconds.
    let until = if has_new_disk { until.plus(RECOVERY_TIMEOUT) } else { until };
    loop {
        let outstanding = look(context).await;
        let found = [
            (Invariant::CatchesUp, outstanding.behind),
            (Invariant::JournalsReclaimed, outstanding.full_journals),
            (Invariant::RecoversAfterFaults, outstanding.left),
        ];
        if found.iter().all(|(_, what)| what.is_empty()) || context.observed.has_violation() {
            return;
        }
        if context.backend.now() >= until {
            for (invariant, what) in found.into_iter().filter(|(_, what)| !what.is_empty()) {
                context.report(
                    invariant,
                    format!("{RECOVERY_TIMEOUT:?} after the last fault, {}", what.join(", ")),
                );
            }
            return;
        }
        context.backend.sleep(Duration::from_millis(200)).await;
    }
}

/// Collects the outstanding work of all nodes.
async fn look(context: &Rc<ClusterContext>) -> Outstanding {
    let mut outstanding = Outstanding {
        spare: context.used().count().saturating_sub(context.plan.replicas),
        ..Outstanding::default()
    };
    for sim_node in context.used() {
        // This disk has lost data permanently; the other replicas must make up for it.
        if sim_node.has_bit_rot() {
            continue;
        }
        check_node(context, sim_node, &mut outstanding).await;
    }
    let keys: Vec<PartitionKey> =
        context.observed.oracle.borrow().topics.live().flat_map(|run| run.keys()).collect();
    let unchecked = context.used().filter(|sim_node| sim_node.has_bit_rot()).count();
    let too_many = keys
        .into_iter()
        .filter(|key| outstanding.without.get(key).copied().unwrap_or(0) + unchecked < outstanding.spare);
    outstanding.left.extend(too_many.map(|key| format!("{} has too many replicas", context.describe(key))));
    outstanding
}

async fn check_node(context: &Rc<ClusterContext>, sim_node: &SimNode, outstanding: &mut Outstanding) {
    let node = sim_node.number + 1;
    let topics = match topics(context, sim_node.number).await {
        Ok(topics) => topics,
        Err(why) => return outstanding.behind.push(format!("node {node} {why}")),
    };
    let reports = sim_node.reports().await;
    let shards: Vec<_> = reports.iter().flat_map(|report| &report.shards).collect();
    let ends: Vec<PartitionEnd> = shards.iter().flat_map(|shard| shard.partitions.clone()).collect();
    let wanted: Vec<PartitionKey> =
        context.observed.oracle.borrow().topics.live().flat_map(|run| run.keys()).collect();
    for key in wanted {
        let name = context.name_of(key);
        let end = context.observed.oracle.borrow().topics.part(key).end;
        let is_it = |found: &&PartitionEnd| {
            found.number.0 == key.number && topics.get(&name).is_some_and(|topic| *topic == found.topic)
        };
        let found = ends.iter().find(is_it);
        if found.is_none() && outstanding.spare > 0 {
            let without = outstanding.without.entry(key).or_default();
            *without += 1;
            if *without <= outstanding.spare {
                continue;
            }
        }
        if found.is_none_or(|found| found.high_watermark.0 < end) {
            let words = context.describe(key);
            let found = found.map(|found| found.high_watermark.0);
            outstanding.behind.push(format!("node {node} has {words} up to {found:?} of {end}"));
        }
        let start = context.start_of(key);
        if found.is_some_and(|found| found.log_start.0 < start) {
            outstanding
                .behind
                .push(format!("node {node} still has {} from before {start}", context.describe(key)));
        }
    }
    for shard in &shards {
        check_memory(context, shard);
        if shard.records_missing > 0 {
            outstanding
                .behind
                .push(format!("node {node} has {} records left to backfill", shard.records_missing));
        }
        if shard.journal_files_free < FREE_FILES_MIN {
            let free = shard.journal_files_free;
            let live = shard.journal_files_live;
            let shard = shard.shard;
            outstanding
                .full_journals
                .push(format!("shard {shard} of node {node} has {free} free journal files, {live} live"));
        }
    }
    let is_left = |path: &str| match path.split_once("/t/") {
        Some((at, topic)) => {
            let here = shards
                .iter()
                .filter(|shard| at.ends_with(&format!("-{:02}", shard.shard.0)))
                .flat_map(|shard| &shard.partitions);
            let mut known = here.filter(|end| topics.values().any(|id| *id == end.topic));
            !known.any(|end| topic.starts_with(&format!("{}/{}/", end.topic, end.number)))
        }
        None => path.contains("/trash/"),
    };
    let files = sim_node.machine.world().files();
    let files = files.iter().map(|(path, _)| path.to_string_lossy());
    outstanding.left.extend(files.filter(|path| is_left(path)).map(|path| format!("node {node} has {path}")));
}

/// The topics that a node lists, by name, or a description of how the list is wrong.
pub(super) async fn topics(
    context: &Rc<ClusterContext>,
    node: usize,
) -> Result<BTreeMap<String, TopicId>, String> {
    let mut partition_client = PartitionClient::new(context, "lister", context.key(0));
    partition_client.connect_to(node);
    let request = MetadataRequest::default().with_topics(None).with_allow_auto_topic_creation(false);
    let response: Option<MetadataResponse> = partition_client.request(Api::Metadata, &request).await;
    let response = response.ok_or("does not respond")?;
    let named = response
        .topics
        .into_iter()
        .filter_map(|topic| Some((topic.name?.to_string(), TopicId(topic.topic_id))));
    let known: BTreeMap<String, TopicId> = named.collect();
    let wanted: Vec<String> =
        context.observed.oracle.borrow().topics.live().map(|run| run.name.clone()).collect();
    let is_tracked = |name: &str| {
        !queue::TOPICS.contains(&name)
            && ![
                security::TOPIC,
                compaction::TOPIC,
                transactions::TOPIC,
                transactions::OUTPUT,
                sequenced::TOPIC,
                native_workers::TOPIC,
                healthy_workers::TOPIC,
                crashing_workers::TOPIC,
                crashing_workers::DEAD_LETTERS,
            ]
            .contains(&name)
    };
    let count = known.keys().filter(|name| is_tracked(name)).count();
    match count == wanted.len() && wanted.iter().all(|name| known.contains_key(name)) {
        true => Ok(known),
        false => Err(format!("lists the topics {:?}, expected {wanted:?}", known.keys())),
    }
}

fn check_memory(context: &ClusterContext, shard: &ShardReport) {
    let limits = sim_node::limits();
    let cached_bytes = shard.log.cached_bytes as u64;
    // Data that is in the journal but not yet in segments stays in memory, however slow the disk is.
    let beside = limits.in_flight_bytes_per_shard_max as u64 + limits.journal_bytes;
    let allowed_bytes = limits.cache_bytes as u64 + beside;
    context.observed.stats.borrow_mut().max("bytes of batches in a shard's memory", cached_bytes);
    context.observed.oracle.borrow_mut().memory_reported(&Memory { cached_bytes, allowed_bytes });
}

/// Reads every partition from start to end.
pub(super) async fn all_records_readable(context: &Rc<ClusterContext>) {
    let keys: Vec<PartitionKey> =
        context.observed.oracle.borrow().topics.live().flat_map(|run| run.keys()).collect();
    for key in keys {
        let until = context.backend.now().plus(RECOVERY_TIMEOUT);
        let mut partition_client = PartitionClient::new(context, "verifier", key);
        partition_client.connect_to(context.leader());
        while !read_whole(context, &mut partition_client).await && !context.observed.has_violation() {
            if context.backend.now() >= until {
                let words = context.describe(key);
                context.report(
                    Invariant::RecoversAfterFaults,
                    format!("{words} cannot be read after the last fault"),
                );
                return;
            }
            partition_client.find_leader().await;
        }
    }
}

async fn read_whole(context: &ClusterContext, partition_client: &mut PartitionClient) -> bool {
    let key = partition_client.key();
    let known = context.observed.oracle.borrow().topics.part(key).known(true);
    let Some(log_start) = offset_of(partition_client, EARLIEST).await else { return false };
    let Some(high_watermark) = offset_of(partition_client, LATEST).await else { return false };
    let mut read_to = log_start;
    let mut reading = FetchedBatches::default();
    while read_to < high_watermark {
        match fetch(context, partition_client, read_to, 1 << 20).await {
            Some((reached, mut more)) if reached > read_to => {
                read_to = reached;
                // The first batch may begin before the log start.
                more.records.retain(|seen| seen.offset >= log_start);
                reading.records.append(&mut more.records);
                reading.batches.append(&mut more.batches);
            }
            _ => return false,
        }
    }
    context.count("partitions read from start to end", 1);
    let whole = FullRead { log_start, high_watermark, reading, read_to, health: Health::Intact, known };
    context.observed.oracle.borrow_mut().verified(key, &whole);
    true
}
