//! Tests of a mirror from a Kafka source that misbehaves.

mod cutover;
mod kafka;
mod standby;
mod verify;

use super::client::{committed, fetch, produce};
use super::each;
use super::nodes::{NATIVE, Nodes, ms};
use crate::common::raw::{RawClient, opening};
use bytes::{Bytes, BytesMut};
use flumen_io::IoBackend;
use flumen_kafka::Api;
use flumen_kafka::messages::{FetchResponse, OffsetFetchResponse, ProduceResponse};
use flumen_mirror::api::{MirrorStatus, NewMirror, Operation, Response, State, to_json};
use flumen_model::batch::Batches;
use flumen_model::records::Records;
use flumen_model::{Code, Result};
use flumen_wire::node::MirrorRequest;
use flumen_wire::{AlterTopicRequest, MetadataRequest};
use flumen_wire::{decode_reply, encode_request};
use kafka::{Kafka, Log, batch};
use std::cell::{RefCell, RefMut};
use std::rc::Rc;

const SOURCE: usize = 5;
const GAP: i64 = 1_000_000_000_000;

struct Sites {
    nodes: Rc<Nodes>,
    kafka: Rc<RefCell<Kafka>>,
}

fn with_kafka<F: Future<Output = ()> + 'static>(script: impl Fn(Sites) -> F + Copy + 'static) {
    each(1, move |nodes| async move {
        let settings =
            [("retention.ms", "-1"), ("retention.bytes", "-1"), ("cleanup.policy", "delete")].into();
        let kafka = Rc::new(RefCell::new(Kafka {
            cluster: "first",
            logs: vec![Log::default()],
            settings,
            committed: -1,
            ..Kafka::default()
        }));
        let shared = kafka.clone();
        let address = nodes.machine(SOURCE).address(kafka::PORT);
        nodes.machine(SOURCE).start(|_| vec![move |backend| kafka::listen(backend, address, shared)]);
        script(Sites { nodes, kafka }).await;
    });
}

fn name() -> String {
    "old".to_owned()
}

fn new_mirror() -> NewMirror {
    let servers = vec![format!("{}:{}", kafka::HOST, kafka::PORT)];
    let all = vec![".*".to_owned()];
    NewMirror { name: name(), servers, topics: all.clone(), groups: all, ..NewMirror::default() }
}

impl Sites {
    fn log(&self, partition: usize) -> RefMut<'_, Log> {
        RefMut::map(self.kafka.borrow_mut(), |kafka| {
            kafka.logs.resize(kafka.logs.len().max(partition + 1), Log::default());
            &mut kafka.logs[partition]
        })
    }

    async fn wait(&self, seconds: u64) {
        self.nodes.backend.sleep(ms(1000 * seconds)).await;
    }

    async fn run(&self, operation: Operation) -> Result<Response> {
        let node = (0..3).find(|node| self.nodes.runs(*node)).unwrap();
        let raw = RawClient::connect_to(&self.nodes.backend, self.nodes.machine(node).address(NATIVE))
            .await
            .unwrap();
        let mut frames = BytesMut::from(opening(0));
        encode_request(1, &MirrorRequest { json: to_json(&operation) }, &mut frames).unwrap();
        raw.send(frames).await.unwrap();
        raw.frame().await.unwrap();
        Ok(serde_json::from_str(
            &decode_reply::<MirrorRequest>(&raw.frame().await.unwrap().unwrap().body)?.json,
        )
        .unwrap())
    }

    async fn create(&self) {
        self.run(Operation::Create(new_mirror())).await.unwrap();
        self.wait(3).await;
    }

    async fn status(&self) -> MirrorStatus {
        self.run(Operation::Status { name: name() }).await.unwrap().mirrors.remove(0)
    }

    async fn promote(&self, accept_loss: bool) -> Result<Response> {
        self.run(Operation::Promote { name: name(), topics: Vec::new(), accept_loss }).await
    }

    async fn assert_blocked(&self, cause: &str) {
        let refusal = self.promote(false).await.unwrap_err().message;
        let status = self.status().await;
        assert!(
            refusal.contains(cause) && status.blockers.concat().contains(cause),
            "{cause}: {refusal}\n{status:?}"
        );
    }

    /// Changes the source while all nodes are down.
    async fn restart(&self, meanwhile: impl FnOnce()) {
        (0..3).for_each(|node| self.nodes.kill(node));
        meanwhile();
        (0..3).for_each(|node| self.nodes.start(node));
        self.nodes.wait_ready().await;
        self.wait(4).await;
    }

    /// What a `read_committed` consumer gets from an offset on, and the log start offset and high watermark.
    async fn read(&self, partition: i32, mut from: i64) -> (String, i64, i64) {
        let mut values = Vec::new();
        loop {
            let request =
                fetch("t", partition, from).with_isolation_level(1).with_min_bytes(1).with_max_wait_ms(100);
            let first = |mut response: FetchResponse| {
                response.responses[0].partitions.pop().filter(|part| part.error_code == 0)
            };
            let part = self.nodes.call((Api::Fetch, 11), &request, first).await;
            let records = part.records.unwrap_or_default();
            let mut aborted = part.aborted_transactions.unwrap_or_default();
            if records.is_empty() {
                return (values.join(" "), part.log_start_offset, part.high_watermark);
            }
            for batch in Batches::new(&records) {
                assert!(batch.record_count() > 0 && batch.leader_epoch() != 77);
                let producer = batch.producer_id().map(|id| id.0);
                let next = batch.next_offset().0 as i64;
                match aborted
                    .iter()
                    .position(|one| Some(one.producer_id.0) == producer && one.first_offset < next)
                {
                    Some(at) if batch.is_control() => drop(aborted.remove(at)),
                    None if !batch.is_control() => {
                        let new = Records::new(&batch, batch.payload())
                            .flatten()
                            .filter(|record| record.offset.0 as i64 >= from);
                        values.extend(new.map(|record| {
                            format!("{}={}", record.offset, record.value.unwrap().escape_ascii())
                        }));
                    }
                    _ => {}
                }
                from = next;
            }
        }
    }

    /// The offset, or the permanent error.
    async fn produce(&self, batch: Bytes) -> std::result::Result<i64, i16> {
        let mut request = produce("t", 0, "");
        request.topic_data[0].partition_data[0].records = Some(batch);
        let result = |response: ProduceResponse| match &response.responses[0].partition_responses[0] {
            part if part.error_code == 0 => Some(Ok(part.base_offset)),
            part => (part.error_code == Code::InvalidRequest.kafka()).then_some(Err(part.error_code)),
        };
        self.nodes.call((Api::Produce, 9), &request, result).await
    }

    async fn committed(&self) -> (i64, i32, String) {
        self.committed_by("billing").await
    }

    async fn committed_by(&self, group: &str) -> (i64, i32, String) {
        let first = |response: OffsetFetchResponse| {
            (response.error_code == 0).then(|| response.topics[0].partitions[0].clone())
        };
        let one = self.nodes.call((Api::OffsetFetch, 7), &committed(group, "t"), first).await;
        (one.committed_offset, one.committed_leader_epoch, one.metadata.unwrap().to_string())
    }

    async fn alter(&self, key: &str, value: &str) -> Result<()> {
        self.nodes
            .call_with_retry(&AlterTopicRequest {
                name: "t".into(),
                settings: vec![(key.into(), value.into())],
            })
            .await
            .map(drop)
    }
}

#[test]
fn a_mirror_can_be_planned_as_soon_as_a_restarted_node_serves() {
    with_kafka(|sites| async move {
        // The outages end at different times in the links' backoff.
        for (node, outage) in [2, 1, 0].into_iter().cycle().zip((1000..4000).step_by(350)) {
            sites.nodes.kill(node);
            sites.nodes.backend.sleep(ms(outage)).await;
            sites.nodes.start(node);
            sites.nodes.wait_ready().await;
            let response = sites.run(Operation::Create(NewMirror { dry_run: true, ..new_mirror() })).await;
            assert_eq!(response.unwrap().plan.unwrap().topic_count, 1);
        }
    });
}

#[test]
fn transactions_keep_their_outcome_when_their_markers_come_much_later() {
    with_kafka(|sites| async move {
        sites
            .log(0)
            .transact(1, "kept")
            .transact(2, "aborted")
            .transact(3, "late")
            .commit(1)
            .abort(2, 1)
            .stable = Some(2);
        sites.create().await;
        sites.restart(|| ()).await;
        sites.wait(10).await;
        assert_eq!(sites.read(0, 0).await, (String::new(), 0, 2));
        sites.assert_blocked("a transaction is open").await;
        sites.log(0).commit(3).transact(2, "next").commit(2).stable = None;
        sites.promote(false).await.unwrap();
        assert_eq!(sites.read(0, 0).await, ("0=kept 2=late 6=next".into(), 0, 8));
    });
}

#[test]
fn a_committed_transaction_without_a_marker_is_not_aborted_with_the_next() {
    with_kafka(|sites| async move {
        sites.log(0).transact(1, "kept").end += 1;
        sites.log(0).transact(1, "aborted").abort(1, 2).transact(2, "last");
        sites.create().await;
        assert_eq!(sites.read(0, 0).await.0, "0=kept 4=last");
    });
}

#[test]
fn the_topic_is_read_only_and_then_forgets_the_producers_of_its_source() {
    with_kafka(|sites| async move {
        sites.log(0).push(batch(&["theirs"], Some(0), false));
        sites.create().await;
        assert_eq!(sites.produce(batch(&["early"], None, false)).await, Err(42));
        assert_eq!(sites.alter("queue", "true").await.unwrap_err().code, Code::InvalidSetting);
        assert!(
            sites
                .run(Operation::Delete { name: name(), accept_loss: false })
                .await
                .unwrap_err()
                .message
                .contains("not promoted")
        );
        for accept_loss in [true, false] {
            assert!(sites.promote(accept_loss).await.unwrap().promoted_with_loss.is_empty());
        }
        sites.run(Operation::Delete { name: name(), accept_loss: false }).await.unwrap();
        sites.restart(|| _ = sites.log(0).write(&["unfenced"])).await;
        assert_eq!(sites.produce(batch(&["ours"], Some(0), false)).await, Ok(1));
        assert_eq!(sites.read(0, 0).await.0, "0=theirs 1=ours");
    });
}

#[test]
fn logs_start_and_end_where_those_of_the_source_do() {
    with_kafka(|sites| async move {
        *sites.log(0) = Log { start: 5 << 32, end: 5 << 32, ..Log::default() };
        sites.log(1).write(&["a", "b", "c"]).start = 2;
        sites.log(2).empty_batch().write(&["a"]).empty_batch();
        sites.kafka.borrow_mut().committed = 5 << 32;
        sites.create().await;
        sites.restart(|| sites.log(1).write(&["d"]).start = 3).await;
        sites.promote(false).await.unwrap();
        assert_eq!(sites.read(0, 5 << 32).await, (String::new(), 5 << 32, 5 << 32));
        assert_eq!(sites.read(1, 2).await, ("2=c 3=d".into(), 2, 4));
        assert_eq!(sites.read(2, 0).await, ("2=a".into(), 0, 5));
        assert_eq!(
            (sites.committed().await.0, sites.produce(batch(&["new"], None, false)).await),
            (5 << 32, Ok(5 << 32))
        );
    });
}

#[test]
fn a_source_with_another_history_stops_its_partition_and_truncates_nothing() {
    for (batches, cause) in [
        (0, "ends before offset 1"),
        (1, "ends at offset 1"),
        (2, "other records at offset 1"),
        (9, "other records"),
    ] {
        with_kafka(move |sites| async move {
            sites.log(0).write(&["a"]).write(&["b"]);
            sites.create().await;
            let rewrite = || {
                *sites.log(0) = Log::default();
                (0..batches).for_each(|_| _ = sites.log(0).write(&["z"]));
                sites.log(1).write(&["other"]);
            };
            sites.restart(rewrite).await;
            sites
                .run(Operation::Resume { name: name(), topics: Vec::new(), accept_loss: true })
                .await
                .unwrap();
            sites.assert_blocked(cause).await;
            assert_eq!([sites.read(0, 0).await.0, sites.read(1, 0).await.0], ["0=a 1=b", "0=other"]);
        });
    }
}

#[test]
fn another_cluster_at_the_same_address_is_not_copied() {
    with_kafka(|sites| async move {
        sites.create().await;
        sites.restart(|| sites.kafka.borrow_mut().cluster = "second").await;
        sites.log(0).write(&["a"]);
        sites.assert_blocked("belongs to cluster second").await;
        assert_eq!(sites.read(0, 0).await.2, 0);
    });
}

#[test]
fn records_that_the_source_has_deleted_are_skipped_only_on_request_and_only_once() {
    with_kafka(|sites| async move {
        sites
            .log(0)
            .transact(1, "aborted")
            .transact(2, "kept")
            .abort(1, 0)
            .commit(2)
            .transact(1, "next")
            .commit(1)
            .stable = Some(2);
        sites.create().await;
        sites.log(0).start = 4;
        sites.log(0).stable = None;
        sites.assert_blocked("deleted the offsets from 2 to 4").await;
        sites.run(Operation::Resume { name: name(), topics: Vec::new(), accept_loss: true }).await.unwrap();
        sites.wait(2).await;
        assert_eq!(sites.read(0, 0).await.0, "1=kept 4=next");
        sites.log(0).write(&["gone"]).start = 7;
        sites.assert_blocked("deleted the offsets from 6 to 7").await;
    });
}

#[test]
fn a_pause_that_outlasts_the_tombstones_stops_a_partition_only_if_records_were_removed() {
    with_kafka(|sites| async move {
        sites
            .kafka
            .borrow_mut()
            .settings
            .extend([("cleanup.policy", "compact"), ("delete.retention.ms", "5000")]);
        (0..2).for_each(|partition| _ = sites.log(partition).write(&["a"]));
        sites.create().await;
        assert_eq!(
            sites.run(Operation::Pause { name: name() }).await.unwrap().mirrors[0].progress.state,
            State::Paused
        );
        sites.wait(6).await;
        sites.log(0).end += 1;
        (0..2).for_each(|partition| _ = sites.log(partition).write(&["b"]));
        sites.assert_blocked("paused").await;
        sites.restart(|| ()).await;
        assert_eq!(sites.read(1, 0).await.0, "0=a");
        sites.run(Operation::Resume { name: name(), topics: Vec::new(), accept_loss: false }).await.unwrap();
        sites.assert_blocked("delete.retention.ms").await;
        assert_eq!([sites.read(0, 0).await.0, sites.read(1, 0).await.0], ["0=a", "0=a 1=b"]);
    });
}

#[test]
fn compaction_settings_that_changed_during_a_pause_do_not_hide_a_missed_tombstone() {
    for (before, after) in [("delete", "delete"), ("delete", "compact"), ("compact", "compact")] {
        with_kafka(move |sites| async move {
            let set = |policy, ms| {
                sites
                    .kafka
                    .borrow_mut()
                    .settings
                    .extend([("cleanup.policy", policy), ("delete.retention.ms", ms)])
            };
            set(before, "86400000");
            sites.log(0).write(&["a"]);
            sites.create().await;
            sites.run(Operation::Pause { name: name() }).await.unwrap();
            set(after, "5000");
            sites.wait(6).await;
            sites.log(0).end += 1;
            sites.log(0).write(&["b"]);
            sites
                .run(Operation::Resume { name: name(), topics: Vec::new(), accept_loss: false })
                .await
                .unwrap();
            sites.assert_blocked("delete.retention.ms").await;
            assert_eq!(sites.read(0, 0).await.0, "0=a");
        });
    }
}

#[test]
fn a_bad_response_stops_only_its_partition_and_only_while_it_lasts() {
    type Fault = fn(&mut Log);
    let faults: [(&str, Fault); 6] = [
        ("exceeds the limit", |log| log.garbage = Some(&[0x7f; 8])),
        ("malformed", |log| log.garbage = Some(&[0, 0, 0, 1, 0])),
        ("message format 1", |log| log.batches[0].1[16] = 1),
        ("failed to copy offset 0", |log| log.batches[0].1[64] ^= 1),
        ("invalid offset", |log| log.batches[0].1[0] = 0x7f),
        ("journal", |log| log.batches[0].1 = batch(&[&"x".repeat(5 << 20)], None, false).into()),
    ];
    for (cause, fault) in faults {
        with_kafka(move |sites| async move {
            (0..13).for_each(|partition| _ = sites.log(partition).write(&["a"]));
            fault(&mut sites.log(0));
            sites.create().await;
            sites.assert_blocked(cause).await;
            let progress = sites.status().await.progress;
            assert_eq!(
                (progress.state, progress.partitions_stopped, progress.records),
                (State::Stopped, 1, 12),
                "{cause}"
            );
            let intact = sites.log(1).clone();
            *sites.log(0) = intact;
            sites.wait(3).await;
            sites.promote(false).await.unwrap();
        });
    }
}

#[test]
fn committed_offsets_are_capped_follow_a_rewind_and_never_undo_a_local_commit() {
    with_kafka(|sites| async move {
        sites.log(0).write(&["a", "b", "c"]);
        sites.create().await;
        for (source, local) in [(9, 3), (1, 1)] {
            sites.restart(|| sites.kafka.borrow_mut().committed = source).await;
            assert_eq!(sites.committed().await, (local, -1, "note".into()));
        }
        sites.nodes.commit("t", 2, ("", -1)).await;
        sites.promote(false).await.unwrap();
        assert_eq!(sites.committed().await.0, 2);
    });
}

#[test]
fn a_forced_promotion_aborts_what_is_open_and_reuses_no_offset_also_with_a_node_down() {
    with_kafka(|sites| async move {
        sites.log(0).write(&["a"]).transact(1, "torn").transact(1, "lost").commit(1).stable = Some(2);
        sites.create().await;
        assert_eq!(sites.read(0, 4).await.0, "", "a consumer that is ahead waits");
        sites.nodes.cut_off(SOURCE);
        sites.nodes.kill(sites.nodes.leaders().await.0.unwrap());
        sites.wait(5).await;
        sites.assert_blocked("failed to connect").await;
        assert_eq!(
            sites
                .run(Operation::Delete { name: name(), accept_loss: true })
                .await
                .unwrap()
                .promoted_with_loss,
            ["t"]
        );
        assert_eq!(sites.produce(batch(&["new"], None, false)).await, Ok(GAP));
        assert_eq!(
            [sites.read(0, 0).await.0, sites.read(0, 4).await.0],
            [format!("0=a {GAP}=new"), format!("{GAP}=new")]
        );
    });
}

#[test]
fn a_local_topic_with_records_is_left_alone() {
    with_kafka(|sites| async move {
        sites.nodes.create_filled("t", -1, 1).await;
        sites.log(0).write(&["a"]);
        sites.create().await;
        sites.assert_blocked("the local topic has records").await;
        assert_eq!(sites.produce(batch(&["local"], None, false)).await, Ok(1));
        sites.nodes.delete("t").await;
        sites.promote(false).await.unwrap();
        assert_eq!(sites.read(0, 0).await.0, "0=a");
    });
}

#[test]
fn changed_settings_follow_and_local_ones_stay() {
    with_kafka(|sites| async move {
        sites.nodes.create("t", 1, -1).await;
        sites.create().await;
        sites.alter("retention.bytes", "123456789").await.unwrap();
        sites.kafka.borrow_mut().settings.insert("retention.ms", "987654321");
        sites.wait(3).await;
        let topic = sites
            .nodes
            .call_with_retry(&MetadataRequest { topics: vec!["t".into()] })
            .await
            .unwrap()
            .topics
            .remove(0);
        assert_eq!(
            Vec::from_iter(topic.settings.iter().map(|(_, value)| value)),
            ["987654321", "123456789", "delete"]
        );
    });
}

#[test]
fn a_mirrored_queue_follows_the_log_start_of_an_idle_source() {
    with_kafka(|sites| async move {
        sites.kafka.borrow_mut().settings.insert("queue", "true");
        sites.log(0).write(&["a", "b", "c"]);
        sites.create().await;
        sites.restart(|| sites.log(0).start = 1).await;
        assert_eq!(sites.read(0, 1).await, ("1=b 2=c".into(), 1, 3));
        sites.log(0).write(&["d"]).write(&["e"]).start = 4;
        sites.promote(false).await.unwrap();
        assert_eq!(sites.read(0, 0).await, ("4=e".into(), 4, 5), "only a queue serves a deleted offset");
    });
}

#[test]
fn a_former_leader_that_keeps_responding_does_not_pass_as_a_quiet_source() {
    with_kafka(|sites| async move {
        sites.create().await;
        sites.log(0).write(&["a"]).epoch = 1;
        assert!(sites.promote(false).await.unwrap_err().message.contains("has changed"));
        sites.wait(30).await;
        sites.promote(false).await.unwrap();
        assert_eq!(sites.read(0, 0).await.0, "0=a");
    });
}

#[test]
fn a_group_with_local_members_and_without_its_offsets_blocks_the_promotion() {
    with_kafka(|sites| async move {
        sites.log(0).write(&["a"]);
        sites.create().await;
        sites.nodes.join().await;
        sites.kafka.borrow_mut().committed = 1;
        sites.assert_blocked("has members").await;
    });
}

#[test]
fn a_new_replica_gets_the_gaps_and_the_state_of_a_copy() {
    with_kafka(|sites| async move {
        *sites.log(0) = Log { start: 70, end: 70, ..Log::default() };
        sites.create().await;
        sites.log(0).write(&["a"]).end += 5;
        sites.log(0).transact(1, "aborted").abort(1, 76).stable = Some(77);
        sites.nodes.let_join(3).await;
        sites.nodes.run_operation(sites.nodes.reassignment_of("t", &[4]).await).await;
        sites.log(0).write(&["b"]).stable = None;
        sites.promote(false).await.unwrap();
        assert_eq!(sites.read(0, 70).await, ("70=a 78=b".into(), 70, 79));
    });
}

#[test]
fn retention_passes_the_gap_of_a_forced_promotion() {
    with_kafka(|sites| async move {
        sites.log(0).write(&["a"]).write(&["b"]).stable = Some(1);
        sites.create().await;
        sites.promote(true).await.unwrap();
        sites.alter("retention.ms", "1000").await.unwrap();
        sites.wait(20).await;
        assert_eq!(sites.read(0, GAP).await.1, GAP);
    });
}

#[test]
fn a_tiered_mirror_keeps_what_its_source_and_its_only_replica_have_lost() {
    with_kafka(|sites| async move {
        let nodes = &sites.nodes;
        let _store = flumen_simulated_node::SimulatedStore::install(&nodes.backend);
        nodes.tiering(flumen_engine::tiering::api::Operation::Set("s3://simulated".into())).await.unwrap();
        sites.log(0).write(&["a"]).transact(7, "x").abort(7, 1).write(&["b"]);
        sites.create().await;
        let settings = [("remote.storage.enable", "true"), ("local.retention.ms", "0")]
            .map(|(key, value)| (key.into(), value.into()))
            .into();
        nodes.call_with_retry(&AlterTopicRequest { name: "t".into(), settings }).await.unwrap();
        nodes.run_operation(nodes.reassignment_of("t", &[3]).await).await;
        sites.wait(3).await;
        (1..3).for_each(|node| nodes.kill(node));
        sites.log(0).write(&["c"]).start = 4;
        nodes.recover(&[2, 3], true).await.unwrap();
        sites.wait(10).await;
        sites.promote(false).await.unwrap();
        assert_eq!(sites.read(0, 0).await, ("0=a 3=b 4=c".to_owned(), 0, 5));
    });
}
