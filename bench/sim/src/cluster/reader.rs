//! Readers of one partition. One reads on from the start, over every change of leader; another asks now and then, any node, where
//! the partition ends. Neither may ever be sent back.

use super::SERVES_ON_WITHIN;
use super::guide::Guide;
use super::scene::Scene;
use crate::chance::Chance;
use crate::oracle::{Invariant, PartKey};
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
pub(super) async fn follow(scene: Rc<Scene>, part: u32) {
    let mut guide = Guide::new(&scene, "reader", scene.key(part));
    let mut rng = Chance::of(scene.plan.seed, 0x2000 + u64::from(part));
    let mut next = 0;
    while !scene.is_over() {
        if rng.one_in(1, if scene.plan.are_restless { 2 } else { 10 }) {
            // Metadata may be old: whoever is asked must know whether it leads.
            guide.connect_to(rng.below(scene.plan.nodes as u64) as usize);
        }
        // What an operator deletes is passed by.
        next = next.max(scene.start_of(guide.key()));
        match fetch(&scene, &mut guide, next, rng.skewed(1, 1 << 18) as i32).await {
            Some((reached, _)) => next = reached,
            None => guide.look_elsewhere().await,
        }
        let wait = rng.skewed(1, if scene.plan.are_restless { 30 } else { 250 });
        scene.backend.sleep(Duration::from_millis(wait)).await;
    }
}

/// Reads everything from the start, again and again: what lies on disks for long is looked at, too. Whatever one disk has lost,
/// others have, and a reader gets it from them in time.
pub(super) async fn reread(scene: Rc<Scene>, part: u32) {
    let key = scene.key(part);
    let mut guide = Guide::new(&scene, "rereader", key);
    while !scene.is_over() {
        let (mut next, mut since) = (scene.start_of(key), scene.backend.now());
        while next < scene.end_of(key) && !scene.is_over() {
            match fetch(&scene, &mut guide, next.max(scene.start_of(key)), 1 << 18).await {
                Some((reached, _)) if reached > next => (next, since) = (reached, scene.backend.now()),
                Some(_) => {}
                None => guide.look_elsewhere().await,
            }
            let waited = scene.backend.now().since(since);
            if waited > SERVES_ON_WITHIN && next < scene.end_of(key) {
                let words = scene.describe(key);
                let what = format!(
                    "nobody has given {words} from {next} on for {waited:?}, and one disk has rotted"
                );
                return scene.report(Invariant::AvailableDuringFault, what);
            }
        }
        scene.backend.sleep(Duration::from_millis(100)).await;
    }
}

/// Reads once from an offset on, and gives the next one with what was read; none when this node does not serve the partition.
pub(super) async fn fetch(
    scene: &Scene,
    guide: &mut Guide,
    next: u64,
    bytes_max: i32,
) -> Option<(u64, FetchedBatches)> {
    let key = guide.key();
    let known = scene.end_of(key);
    let wanted = FetchPartition::default()
        .with_partition(key.number as i32)
        .with_fetch_offset(next as i64)
        .with_partition_max_bytes(bytes_max);
    let topic = FetchTopic::default().with_topic(guide.topic()).with_partitions(vec![wanted]);
    let request = FetchRequest::default()
        .with_max_wait_ms(100)
        .with_min_bytes(1)
        .with_max_bytes(1 << 20)
        .with_topics(vec![topic]);
    let response: Option<FetchResponse> = guide.request(Api::Fetch, &request).await;
    let response: PartitionData = response?.responses.pop()?.partitions.pop()?;
    let node = guide.node();
    match response.error_code {
        codes::NONE => {
            check_end(scene, key, node, "a fetch", known, response.high_watermark as u64);
            Some(take(
                scene,
                key,
                node,
                next,
                response.high_watermark as u64,
                &response.records.unwrap_or_default(),
            ))
        }
        code => {
            scene.count(&format!("fetches refused: {code}"), 1);
            let trimmed = scene.book.oracle.borrow().topics.part(key).trim_requested;
            if code == Code::OffsetOutOfRange.kafka() && next >= trimmed {
                let (node, words) = (node + 1, scene.describe(key));
                let what = format!(
                    "node {node} sends a reader of {words} away, who is at {next}, and all below {known} is acked or read"
                );
                scene.report(Invariant::NoOffsetReset, what);
            }
            None
        }
    }
}

fn take(
    scene: &Scene,
    key: PartKey,
    node: usize,
    next: u64,
    high_watermark: u64,
    records: &Bytes,
) -> (u64, FetchedBatches) {
    let reading = open(records);
    scene.count("records read", reading.records.len() as u64);
    scene.log_verbose(|| {
        let ends = reading.batches.last().map(|batch| batch.1);
        let (node, words) = (node + 1, scene.describe(key));
        format!("node {node} gives {words} from {next} to {ends:?}, which ends at {high_watermark}")
    });
    for batch in Batches::new(records) {
        let taker = scene.book.terms.borrow().taker(key, batch.base_offset().0);
        if let Some(taker) = taker {
            scene.leads(key, batch.leader_epoch(), taker);
        }
    }
    let now = scene.backend.now().0;
    scene.book.oracle.borrow_mut().fetched(key, next, high_watermark, &reading, now);
    (reading.batches.last().map_or(next, |batch| batch.1), reading)
}

/// What is acked or read lies before the end, whichever node says where that is.
fn check_end(scene: &Scene, key: PartKey, node: usize, what: &str, known: u64, end: u64) {
    if end < known {
        let (node, words) = (node + 1, scene.describe(key));
        let what =
            format!("{what} on node {node} says that {words} ends at {end}, and it ended at {known} before");
        scene.report(Invariant::EndOffsetMonotonic, what);
    }
    scene.note_end(key, end);
}

/// Asks any node where a partition ends, or begins, until nobody sends any more.
pub(super) async fn watch_ends(scene: Rc<Scene>, part: u32) {
    let key = scene.key(part);
    let mut guide = Guide::new(&scene, "watcher", key);
    let mut rng = Chance::of(scene.plan.seed, 0x3000 + u64::from(part));
    while !scene.is_over() {
        guide.connect_to(rng.below(scene.plan.nodes as u64) as usize);
        if rng.one_in(1, 3) {
            let known = scene.start_of(key);
            if let Some(start) = offset_of(&mut guide, EARLIEST).await {
                check_start(&scene, key, guide.node(), known, start);
            }
        } else {
            let known = scene.end_of(key);
            if let Some(end) = offset_of(&mut guide, LATEST).await {
                scene.count("ends told", 1);
                check_end(&scene, key, guide.node(), "a look for the end", known, end);
            }
        }
        let wait = rng.skewed(5, if scene.plan.are_restless { 30 } else { 400 });
        scene.backend.sleep(Duration::from_millis(wait)).await;
    }
}

/// What was deleted stays so, whichever node says where a partition begins.
fn check_start(scene: &Scene, key: PartKey, node: usize, known: u64, start: u64) {
    scene.count("starts told", 1);
    if start < known {
        let (node, words) = (node + 1, scene.describe(key));
        let what = format!(
            "node {node} says that {words} begins at {start}, and all below {known} was deleted before"
        );
        scene.report(Invariant::NoOffsetReset, what);
    }
    scene.note_start(key, start);
}

/// The offset of a special time, if the node that is asked says one.
pub(super) async fn offset_of(guide: &mut Guide, time: i64) -> Option<u64> {
    let number = guide.key().number as i32;
    let wanted = ListOffsetsPartition::default().with_partition_index(number).with_timestamp(time);
    let topic = ListOffsetsTopic::default().with_name(guide.topic()).with_partitions(vec![wanted]);
    let request = ListOffsetsRequest::default().with_replica_id(BrokerId(-1)).with_topics(vec![topic]);
    let response: Option<ListOffsetsResponse> = guide.request(Api::ListOffsets, &request).await;
    let response = response?.topics.pop()?.partitions.pop()?;
    (response.error_code == codes::NONE).then_some(response.offset as u64)
}
