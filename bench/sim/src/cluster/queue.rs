//! A queue beside the topic: somebody feeds it, workers of its share group compete for its records, and when all troubles are over
//! it must become empty, on every disk, with each record done or among the dead letters.

mod worker;

use super::checks::Acquisitions;
use super::guide::Guide;
use super::reader::{EARLIEST, LATEST, offset_of};
use super::scene::Scene;
use super::{HEALS_WITHIN, verify};
use crate::chance::Chance;
use crate::oracle::{Invariant, Violation};
use flumen_io::IoBackend;
use flumen_kafka::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use flumen_kafka::messages::fetch_request::{FetchPartition, FetchTopic};
use flumen_kafka::messages::produce_request::{PartitionProduceData, TopicProduceData};
use flumen_kafka::messages::{
    CreateTopicsRequest, CreateTopicsResponse, FetchRequest, FetchResponse, ProduceRequest, ProduceResponse,
};
use flumen_kafka::{Api, StrBytes, codes};
use flumen_model::batch::{BatchBuilder, Batches, Compression};
use flumen_model::{TopicId, UnixMillis, records};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;
use worker::Worker;

const QUEUE: &str = "jobs";
const DEAD_LETTERS: &str = "dlq.jobs";
/// The oracle knows nothing of them.
pub(super) const TOPICS: [&str; 2] = [QUEUE, DEAD_LETTERS];
const LOCK: Duration = Duration::from_secs(1);
const DELIVERIES_MAX: u8 = 3;

/// See the head of this file.
pub(super) struct Queue {
    scene: Rc<Scene>,
    id: TopicId,
    acquisitions: RefCell<Acquisitions>,
    /// Workers, and whoever feeds them, that have not ended.
    busy: Cell<u32>,
}

fn guide(scene: &Rc<Scene>, topic: &'static str) -> Guide {
    Guide::new(scene, "worker", scene.key(0)).of_topic(topic)
}

/// Asks one node after the other until one has what is wanted.
async fn request_with_retry<T>(
    scene: &Rc<Scene>,
    topic: &'static str,
    (invariant, what): (Invariant, &str),
    mut attempt: impl AsyncFnMut(&mut Guide) -> Option<T>,
) -> Option<T> {
    let (mut guide, until) = (guide(scene, topic), scene.backend.now().plus(HEALS_WITHIN));
    while !scene.book.has_violation() && scene.backend.now() < until {
        match attempt(&mut guide).await {
            None => guide.look_elsewhere().await,
            found => return found,
        }
    }
    scene.report(invariant, format!("{topic} {what} within {HEALS_WITHIN:?}"));
    None
}

impl Queue {
    /// Makes it and sets its workers to work, where the plan has any.
    pub(super) async fn begin(scene: &Rc<Scene>) -> Option<Rc<Queue>> {
        let workers = Some(scene.plan.workers).filter(|workers| *workers > 0)?;
        let delay_ms = [0, 0, 150][Chance::of(scene.plan.seed, 0x7000).below(3) as usize];
        let settings = [
            ("queue", true.to_string()),
            ("queue.lock.ms", LOCK.as_millis().to_string()),
            ("queue.retry.ms", 20.to_string()),
            ("queue.delay.ms", delay_ms.to_string()),
            ("queue.deliveries.max", DELIVERIES_MAX.to_string()),
        ];
        let settings = settings.map(|(key, value)| {
            CreatableTopicConfig::default()
                .with_name(StrBytes::from_static_str(key))
                .with_value(Some(value.into()))
        });
        let create = async |guide: &mut Guide| {
            let topic = CreatableTopic::default()
                .with_name(guide.topic())
                .with_num_partitions(1)
                .with_replication_factor(-1);
            let request =
                CreateTopicsRequest::default().with_topics(vec![topic.with_configs(settings.to_vec())]);
            let _: CreateTopicsResponse = guide.request(Api::CreateTopics, &request).await?;
            verify::topics(scene, guide.node()).await.ok()?.remove(QUEUE)
        };
        let id = request_with_retry(scene, QUEUE, (Invariant::NodeServes, "is not made"), create).await?;
        let acquisitions = RefCell::new(Acquisitions::new(DELIVERIES_MAX, LOCK));
        let queue = Rc::new(Queue { scene: scene.clone(), id, acquisitions, busy: Cell::new(workers + 1) });
        drop(scene.backend.spawn(queue.clone().feed()));
        (0..workers).for_each(|number| drop(scene.backend.spawn(Worker::new(&queue, number).run())));
        Some(queue)
    }

    fn check(&self, verdict: Result<(), Violation>) {
        if let Err(Violation { invariant, detail: what }) = verdict {
            self.scene.report(invariant, format!("{QUEUE}: {what}"));
        }
    }

    async fn feed(self: Rc<Self>) {
        let (mut guide, mut rng) = (guide(&self.scene, QUEUE), Chance::of(self.scene.plan.seed, 0x7001));
        while !self.scene.is_over() {
            if self.produce(&mut guide, rng.skewed(1, 8), rng.skewed(1, 20_000)).await.is_none() {
                guide.look_elsewhere().await;
            }
            self.scene.backend.sleep(Duration::from_millis(rng.skewed(10, 200))).await;
        }
        self.busy.update(|busy| busy - 1);
    }

    async fn produce(&self, guide: &mut Guide, count: u64, bytes: u64) -> Option<()> {
        let mut builder = BatchBuilder::new(1 << 20, Compression::None).expect("no codec is asked for");
        let (wall, value) = (UnixMillis(self.scene.backend.wall_ms()), vec![7; bytes as usize]);
        (0..count)
            .for_each(|_| _ = builder.append(wall, None, Some(&value), &[]).expect("small records fit"));
        let data = PartitionProduceData::default().with_records(Some(builder.finish()));
        let topic = TopicProduceData::default().with_name(guide.topic()).with_partition_data(vec![data]);
        let request = ProduceRequest::default().with_acks(-1).with_topic_data(vec![topic]);
        let mut response: ProduceResponse = guide.request(Api::Produce, &request).await?;
        let part = response
            .responses
            .pop()?
            .partition_responses
            .pop()
            .filter(|part| part.error_code == codes::NONE)?;
        self.acquisitions.borrow_mut().acked((part.base_offset as u64..).take(count as usize));
        Some(())
    }

    /// When all troubles are over, and nobody sends anything new.
    pub(super) async fn finish(self: &Rc<Self>) {
        let scene = &self.scene;
        scene.until(HEALS_WITHIN, || self.busy.get() == 0).await;
        let mut last = Worker::new(self, scene.plan.workers);
        let hand_on = async |guide: &mut Guide| {
            self.produce(guide, 1, 1).await?;
            last.redelivers_after_disconnect().await.then_some(())
        };
        request_with_retry(
            scene,
            QUEUE,
            (Invariant::RecoversAfterFaults, "frees nothing at once that a dead worker had"),
            hand_on,
        )
        .await;
        let empty = async |guide: &mut Guide| {
            last.accept_all().await;
            (offset_of(guide, EARLIEST).await? == offset_of(guide, LATEST).await?).then_some(())
        };
        request_with_retry(scene, QUEUE, (Invariant::EmptyQueueFreesDisk, "does not become empty"), empty)
            .await;
        if !scene.until(HEALS_WITHIN, || self.stored().is_empty()).await {
            scene.report(
                Invariant::EmptyQueueFreesDisk,
                format!("{QUEUE} is empty, and {}", self.stored().join(", ")),
            );
        }
        let read = async |guide: &mut Guide| dead_letters(scene, guide).await;
        if let Some(dead_letters) =
            request_with_retry(scene, DEAD_LETTERS, (Invariant::RecoversAfterFaults, "cannot be read"), read)
                .await
        {
            scene.count("queue: dead letters", dead_letters.len() as u64);
            self.check(self.acquisitions.borrow().emptied(&dead_letters));
        }
    }

    /// Its files on all disks, in words.
    fn stored(&self) -> Vec<String> {
        let files = self.scene.used().flat_map(|site| {
            let files = site.machine.world().files().into_iter();
            files.map(|(path, _)| format!("node {} has {}", site.number + 1, path.display()))
        });
        files.filter(|file| file.contains(&self.id.to_string())).collect()
    }
}

/// The offsets that the dead letters name.
async fn dead_letters(scene: &Rc<Scene>, guide: &mut Guide) -> Option<BTreeSet<u64>> {
    let is_there = verify::topics(scene, guide.node()).await.ok()?.contains_key(DEAD_LETTERS);
    let end = if is_there { offset_of(guide, LATEST).await? } else { 0 };
    let (mut named, mut next, mut scratch) = (BTreeSet::new(), 0, Vec::new());
    while next < end {
        let wanted =
            FetchPartition::default().with_fetch_offset(next as i64).with_partition_max_bytes(1 << 20);
        let topic = FetchTopic::default().with_topic(guide.topic()).with_partitions(vec![wanted]);
        let mut response: FetchResponse =
            guide.request(Api::Fetch, &FetchRequest::default().with_topics(vec![topic])).await?;
        let batches =
            response.responses.pop()?.partitions.pop()?.records.filter(|batches| !batches.is_empty())?;
        for batch in Batches::new(&batches) {
            for record in records::open(&batch, &mut scratch, 1 << 20).ok()? {
                let header = record.ok()?.headers.find(|header| header.key == b"__dlq.errors.offset")?;
                named.insert(str::from_utf8(header.value?).ok()?.parse().ok()?);
            }
            next = batch.next_offset().0;
        }
    }
    Some(named)
}
