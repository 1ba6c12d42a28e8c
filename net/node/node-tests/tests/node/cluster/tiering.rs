//! Tests of tiered storage on three nodes and a simulated store.

mod copies;
mod losses;
mod reads;
mod repairs;
mod retention;

use super::client::{fetch, produce, text};
use super::each_unstarted;
use super::nodes::{MACHINES, NATIVE, Nodes, ms};
use crate::common::raw::{RawClient, opening};
use bytes::BytesMut;
use flumen_engine::tiering::api::{Operation, TierReport};
use flumen_io::IoBackend;
use flumen_kafka::Api;
use flumen_kafka::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use flumen_kafka::messages::{FetchResponse, ListOffsetsRequest, ListOffsetsResponse, ProduceResponse};
use flumen_model::batch::{BatchBuilder, Batches, Compression};
use flumen_model::records::Records;
use flumen_model::{Offset, Result, UnixMillis};
use flumen_simulated_node::{SimulatedStore, StoreFault};
use flumen_wire::node::TieringRequest;
use flumen_wire::{AlterTopicRequest, DeleteTopicRequest};
use flumen_wire::{Request, decode_reply, encode_request};
use serde_json::{Value, json};
use std::ops::Range;
use std::rc::Rc;

const URL: &str = "s3://simulated";
const TIERED: &str = "remote.storage.enable=true local.retention.ms=0";
const RECORD_BYTES: usize = 5000;
/// A started cluster deletes older objects after this many seconds.
const PROBATION: u64 = 25;
const EARLIEST: i64 = -2;

/// A cluster with the tiered topic `t`, whose record N has the value N and the timestamp 1000 + N.
struct Tiered {
    nodes: Rc<Nodes>,
    store: Rc<SimulatedStore>,
}

fn with_store<F: Future<Output = ()> + 'static>(seeds: u64, script: impl Fn(Tiered) -> F + Copy + 'static) {
    with_store_on(3, seeds, script);
}

fn with_store_on<F: Future<Output = ()> + 'static>(
    size: usize,
    seeds: u64,
    script: impl Fn(Tiered) -> F + Copy + 'static,
) {
    each_unstarted(seeds, move |nodes| async move {
        (0..size)
            .for_each(|node| nodes.start_with(node, |config| drop(config.cluster.take_if(|_| size == 1))));
        nodes.wait_ready().await;
        let t = Tiered { store: SimulatedStore::install(&nodes.backend), nodes };
        t.nodes.within.set(ms(15_000));
        t.nodes.create("t", 1, -1).await;
        assert!(t.alter("t", TIERED).await.unwrap_err().message.contains("flumen tiering set"));
        t.nodes.tiering(Operation::Set(URL.into())).await.unwrap();
        t.alter("t", TIERED).await.unwrap();
        script(t).await;
    });
}

fn all(numbers: Range<u64>) -> Vec<u64> {
    numbers.collect()
}

impl Nodes {
    pub async fn tiering(&self, operation: Operation) -> Result<Value> {
        let reply = self.call_native(&TieringRequest { json: json!(operation).to_string() }).await?;
        Ok(serde_json::from_str(&reply.json).unwrap())
    }

    pub async fn call_native<R: Request>(&self, request: &R) -> Result<R::Reply> {
        let node = self.machine(
            (0..MACHINES).find(|node| self.runs(*node) && self.avoided.get() != Some(*node)).unwrap(),
        );
        let raw = RawClient::connect_to(&self.backend, node.address(NATIVE)).await.unwrap();
        let mut frames = BytesMut::from(opening(0));
        encode_request(1, request, &mut frames).unwrap();
        raw.send(frames).await.unwrap();
        raw.frame().await.unwrap();
        decode_reply::<R>(&raw.frame().await.unwrap().unwrap().body)
    }
}

impl Tiered {
    async fn wait(&self, seconds: u64) {
        self.nodes.backend.sleep(ms(1000 * seconds)).await;
    }

    fn fail(&self, fault: impl Into<Option<StoreFault>>) {
        self.store.fault.set(fault.into().map(|fault| (fault, 100)));
    }

    fn keys(&self, part: &str) -> Vec<String> {
        self.store.objects.borrow().keys().filter(|key| key.contains(part)).cloned().collect()
    }

    async fn report(&self) -> TierReport {
        serde_json::from_value(self.nodes.tiering(Operation::Topic("t".into())).await.unwrap()[0].take())
            .unwrap()
    }

    /// The local start offset, and the end of the uploaded records.
    async fn tiers(&self) -> (u64, u64) {
        let report = self.report().await;
        (report.local_start, report.remote_end)
    }

    async fn alter(&self, topic: &str, settings: &str) -> Result<()> {
        let settings = settings
            .split(' ')
            .map(|pair| pair.split_once('=').unwrap())
            .map(|(key, value)| (key.into(), value.into()))
            .collect();
        self.nodes.call_with_retry(&AlterTopicRequest { name: topic.into(), settings }).await.map(drop)
    }

    /// Writes batches of two records, and returns the last one's offset.
    async fn write_at(&self, numbers: Range<u64>, time: i64) -> i64 {
        let mut offset = 0;
        for pair in all(numbers).chunks(2) {
            let mut batch = BatchBuilder::new(1 << 20, Compression::None).unwrap();
            let mut request = produce("t", 0, "");
            for number in pair {
                batch
                    .append(
                        UnixMillis(time + *number as i64),
                        None,
                        Some(format!("{number:RECORD_BYTES$}").as_bytes()),
                        &[],
                    )
                    .unwrap();
            }
            request.topic_data[0].partition_data[0].records = Some(batch.finish());
            let acked = |mut response: ProduceResponse| {
                response.responses[0].partition_responses.pop().filter(|part| part.error_code == 0)
            };
            offset = self.nodes.call((Api::Produce, 9), &request, acked).await.base_offset;
        }
        offset
    }

    /// Also leaves time for the upload.
    async fn write(&self, numbers: Range<u64>) -> i64 {
        let offset = self.write_at(numbers, 1000).await;
        self.wait(3).await;
        offset
    }

    async fn offset_at(&self, time: i64) -> i64 {
        let topic = ListOffsetsTopic::default()
            .with_name(text("t").into())
            .with_partitions(vec![ListOffsetsPartition::default().with_timestamp(time)]);
        let request = ListOffsetsRequest::default().with_replica_id((-1).into()).with_topics(vec![topic]);
        self.nodes
            .call((Api::ListOffsets, 9), &request, |mut response: ListOffsetsResponse| {
                response.topics[0].partitions.pop().filter(|part| part.error_code == 0)
            })
            .await
            .offset
    }

    /// All values. No response may reset the offset.
    async fn read(&self) -> Vec<u64> {
        let mut from = self.offset_at(EARLIEST).await;
        let mut values = Vec::new();
        loop {
            let progress = |mut response: FetchResponse| {
                let part = response.responses[0].partitions.pop()?;
                assert_ne!(part.error_code, 1);
                part.records.filter(|records| {
                    part.error_code == 0 && (!records.is_empty() || from >= part.high_watermark)
                })
            };
            let records = self
                .nodes
                .call(
                    (Api::Fetch, 11),
                    &fetch("t", 0, from).with_min_bytes(1).with_max_wait_ms(200),
                    progress,
                )
                .await;
            if records.is_empty() {
                return values;
            }
            for batch in Batches::new(&records) {
                for record in Records::new(&batch, batch.payload())
                    .flatten()
                    .filter(|record| !batch.is_control() && record.offset >= Offset(from as u64))
                {
                    let value = str::from_utf8(record.value.unwrap()).unwrap().trim().parse().unwrap();
                    assert!(record.offset.0 == value || record.offset.0 >= 1_000_000_000_000);
                    values.push(value);
                }
                from = batch.next_offset().0 as i64;
            }
        }
    }

    async fn leader(&self) -> usize {
        self.nodes.partition_leaders("t").await[0].0
    }

    async fn restart(&self) {
        (0..3).for_each(|node| self.nodes.lose_power(node));
        (0..3).for_each(|node| self.nodes.start(node));
        self.nodes.wait_ready().await;
        self.wait(3).await;
    }
}

#[test]
fn no_fault_of_the_store_stops_an_ack_or_deletes_a_local_record() {
    with_store(1, |t| async move {
        use StoreFault::*;
        for (start, fault) in
            (0..).step_by(20).zip([Refused, LostResponse, Hang, WrongBytes, LostWrite, Unmounted])
        {
            t.fail(fault);
            t.write(start..start + 20).await;
            t.wait(42).await;
            let totals = t.report().await.totals;
            assert_eq!(
                (t.tiers().await, totals.partitions_failing_uploads),
                ((start, start), 1),
                "{fault:?}"
            );
            assert!(totals.upload_lag_ms > 40_000 && totals.upload_lag_bytes > 100_000, "{totals:?}");
            t.fail(None);
            t.wait(15).await;
            assert_eq!((t.tiers().await, t.report().await.problem), ((start + 20, start + 20), None));
        }
        assert_eq!(t.read().await, all(0..120));
    });
}

#[test]
fn compaction_queues_and_changes_that_would_lose_records_are_refused() {
    with_store(1, |t| async move {
        for (topic, setting, cause) in
            [("c", "cleanup.policy=compact", "compacted"), ("q", "queue=true", "a queue")]
        {
            t.nodes.create(topic, 1, -1).await;
            t.alter(topic, setting).await.unwrap();
            for refused in [t.alter(topic, TIERED).await, t.alter("t", setting).await] {
                assert!(refused.unwrap_err().message.contains(cause));
            }
        }
        for (settings, cause) in [
            ("remote.storage.enable=false", "delete.on.disable"),
            ("remote.storage.enable=", "delete.on.disable"),
            ("retention.ms=5 local.retention.ms=6", "exceeds"),
        ] {
            assert!(t.alter("t", settings).await.unwrap_err().message.contains(cause));
        }
        t.nodes.tiering(Operation::Set(format!("{URL}?region=b"))).await.unwrap();
        t.nodes.kill(2);
        assert!(
            t.nodes
                .tiering(Operation::Set(URL.into()))
                .await
                .unwrap_err()
                .message
                .contains("node 3 cannot use the store")
        );
    });
}

#[test]
fn a_store_under_another_name_needs_its_objects_or_an_accepted_loss() {
    with_store(1, |t| async move {
        t.write(0..300).await;
        t.wait(PROBATION).await;
        t.nodes.tiering(Operation::Set("s3://complete-copy".into())).await.unwrap();
        assert_eq!(t.read().await, all(0..300));
        t.store.objects.take();
        let refused = t.nodes.tiering(Operation::Set("s3://empty".into())).await.unwrap_err();
        assert!(refused.message.contains("--accept-loss"), "{refused}");
        t.nodes.tiering(Operation::SetAcceptingLoss("s3://empty".into())).await.unwrap();
        t.write(300..600).await;
        t.wait(PROBATION).await;
        assert!(!t.keys("/data/").is_empty());
    });
}

#[test]
fn the_store_can_be_set_as_soon_as_a_restarted_node_serves() {
    with_store(4, |t| async move {
        for node in [2, 1] {
            t.nodes.kill(node);
            t.wait(3).await;
            t.nodes.start(node);
            t.nodes.wait_ready().await;
            t.nodes.tiering(Operation::Set(URL.into())).await.unwrap();
        }
    });
}

#[test]
fn pausing_forgets_nothing_and_disabling_keeps_the_local_records() {
    with_store(1, |t| async move {
        t.write(0..40).await;
        t.alter("t", "remote.log.copy.disable=true").await.unwrap();
        t.write(40..80).await;
        assert_eq!((t.tiers().await, t.read().await), ((40, 40), all(0..80)));
        t.alter("t", "remote.log.copy.disable=false local.retention.ms=-2").await.unwrap();
        t.wait(3).await;
        assert_eq!(t.tiers().await, (40, 80));
        t.fail(StoreFault::Refused);
        t.alter("t", "remote.storage.enable=false remote.log.delete.on.disable=true").await.unwrap();
        t.restart().await;
        assert_eq!(t.read().await, all(40..80));
        t.fail(None);
        t.wait(PROBATION).await;
        assert_eq!(t.keys("/topics/"), [""; 0]);
        t.alter("t", TIERED).await.unwrap();
        t.write(80..100).await;
        assert_eq!((t.tiers().await, t.read().await), ((100, 100), all(40..100)));
    });
}

#[test]
fn a_deleted_topic_leaves_no_object_and_those_of_others_stay() {
    with_store(1, |t| async move {
        t.write(0..100).await;
        let key = t.keys("/data/").remove(0);
        let old = key.split('/').nth(3).unwrap();
        let unknown = key.replace(old, "00000000-0000-4000-8000-000000000001");
        t.store.objects.borrow_mut().insert(unknown.clone(), "x".into());
        t.fail(StoreFault::Refused);
        t.nodes.call_with_retry(&DeleteTopicRequest { name: "t".into() }).await.unwrap();
        t.nodes.create("t", 1, -1).await;
        t.alter("t", TIERED).await.unwrap();
        t.restart().await;
        t.fail(None);
        t.write(0..10).await;
        t.wait(35).await;
        assert_eq!((t.keys(old).len(), t.keys(&unknown).len(), t.read().await), (0, 1, all(0..10)));
    });
}
