//! Tests of transactions together with queues, share groups, compaction, retention and a full disk.

use super::error_codes::*;
use super::*;
use crate::common::kafka::text;
use flumen_model::TopicId;
use flumen_wire::{
    AcknowledgeRequest, AcknowledgeType, AcquireRequest, ListOffsetsRequest, OffsetOf, TrimRequest,
};

impl Fixture {
    /// Writes an aborted transaction, a committed one and an open one, at the offsets 0, 2 and 4.
    pub(super) async fn three_transactions(&self) -> Producer {
        let producer = self.producer("a").await;
        for (value, commits) in [("aborted", false), ("committed", true)] {
            self.send(&producer, value).await;
            self.end(&producer, commits).await;
        }
        self.send(&producer, "open").await;
        producer
    }

    pub(super) async fn log_start(&self) -> u64 {
        self.native
            .call(&ListOffsetsRequest { group: self.partition, of: OffsetOf::Earliest })
            .await
            .unwrap()
            .offset
            .unwrap()
            .0
    }

    /// All values that a share group acquires.
    pub(super) async fn shared(&self, group: &str) -> Vec<String> {
        let topic = TopicId(self.kafka.topic("t").await.topics[0].topic_id);
        let mut all = Vec::new();
        for member in ["a", "b", "c", "d"] {
            let request = share_fetch(group, topic).with_member_id(Some(text(member))).with_max_wait_ms(100);
            for part in
                call(&self.kafka, 1, &request).await.responses.iter().flat_map(|topic| &topic.partitions)
            {
                let is_acquired = |offset: u64| {
                    part.acquired_records
                        .iter()
                        .any(|run| (run.first_offset..=run.last_offset).contains(&(offset as i64)))
                };
                let batches = Batches::new(part.records.as_deref().unwrap_or_default())
                    .filter(|batch| is_acquired(batch.base_offset().0));
                all.extend(batches.flat_map(|batch| values(batch.bytes())));
            }
        }
        all.sort();
        all.dedup();
        all
    }
}

#[test]
fn an_aborted_job_never_runs_and_leaves_the_queue_empty() {
    on_node(&[("queue", "true")], async |node| {
        let producer = node.three_transactions().await;
        assert_eq!(
            values(&node.fetch(0, node.log_start().await, 1 << 20).await.records.unwrap()),
            ["committed"]
        );
        let worker =
            NativeClient::connect_newest_to(&node.nodes.backend, node.nodes.native_address(1), 0).await;
        let acquire = AcquireRequest {
            groups: vec![node.partition],
            worker: 1,
            records_max: 100,
            bytes_max: 1 << 16,
            wait_ms: 500,
        };
        let jobs = worker.call(&acquire).await.unwrap();
        assert_eq!(Vec::from_iter(jobs.lent.iter().map(|run| (run.first.0, run.end.0))), [(2, 3)]);
        let settlements = vec![flumen_wire::Acknowledgement {
            first: Offset(2),
            end: Offset(3),
            verdict: AcknowledgeType::Accept,
        }];
        worker.call(&AcknowledgeRequest { group: node.partition, worker: 1, settlements }).await.unwrap();
        node.end(&producer, false).await;
        assert!(worker.call(&acquire).await.unwrap().lent.is_empty());
        node.sleep(10).await;
        assert_eq!(node.log_start().await, 6);
    });
}

#[test]
fn a_share_group_on_a_queue_gets_only_committed_jobs() {
    on_node(&[("queue", "true")], async |node| {
        node.three_transactions().await;
        assert_eq!(node.shared("t").await, ["committed"]);
    });
}

#[test]
fn a_share_group_follows_its_isolation_level() {
    on_node(&[], async |node| {
        node.three_transactions().await;
        for (level, expected) in
            [("read_committed", &["committed"][..]), ("read_uncommitted", &["aborted", "committed", "open"])]
        {
            for (key, value) in [("share.isolation.level", level), ("share.auto.offset.reset", "earliest")] {
                assert_eq!(node.code(1, set_config(GROUP, level, key, value)).await, 0);
            }
            assert_eq!(node.shared(level).await, expected);
        }
    });
}

#[test]
fn compaction_lets_no_open_or_aborted_value_replace_a_committed_one_and_removes_markers() {
    on_node(
        &[("cleanup.policy", "compact"), ("max.compaction.lag.ms", "200"), ("delete.retention.ms", "500")],
        async |node| {
            let producer = node.three_transactions().await;
            node.sleep(5).await;
            assert_eq!(node.committed(0).await, ["committed"]);
            node.end(&producer, false).await;
            node.sleep(5).await;
            let stored = node.fetch(0, 0, 1 << 20).await.records.unwrap();
            assert_eq!(Vec::from_iter(Batches::new(&stored).map(|batch| batch.base_offset().0)), [2, 5]);
            assert_eq!(node.restart().await.committed(0).await, ["committed"]);
        },
    );
}

#[test]
fn an_open_transaction_blocks_neither_checkpoints_nor_retention_and_its_rest_stays_hidden() {
    on_node(&[("retention.bytes", "1000000")], async |node| {
        let producer = node.producer("a").await;
        for _ in 0..2 * Limits::simulation().journal_bytes / 20_000 {
            node.send(&producer, &"x".repeat(20_000)).await;
        }
        node.sleep(5).await;
        let node = node.restart().await;
        let start = node.log_start().await + 1;
        node.native.call(&TrimRequest { group: node.partition, before_offset: Offset(start) }).await.unwrap();
        assert!(start > 1 && node.ends().await[0] == start as i64);
        node.native.produce(node.partition, &["plain"]).await.unwrap();
        node.end(&producer, false).await;
        assert_eq!(node.committed(start).await, ["plain"]);
    });
}

#[test]
fn a_transaction_ends_on_a_full_disk() {
    on_node(&[], async |node| {
        let producer = node.three_transactions().await;
        node.nodes.machine(1).world().set_free_space(Some(0));
        let value = "x".repeat(100_000);
        node.nodes
            .wait("the disk is full", async || node.native.produce(node.partition, &[&value]).await.err())
            .await;
        node.end(&producer, true).await;
        assert_eq!(node.committed(0).await[..2], ["committed", "open"]);
    });
}

#[test]
fn requests_before_the_first_transactional_producer_get_their_usual_responses() {
    on_node(&[], async |node| {
        let absent = Producer { id: 1, epoch: 0, ..Producer::named("a") };
        assert_eq!(
            [node.code(5, absent.end(false)).await, node.code(12, absent.produce("t", "k", "v")).await],
            [INVALID_PRODUCER_ID_MAPPING, INVALID_PRODUCER_ID_MAPPING]
        );
        assert_eq!(
            [node.code(1, absent.abort_as_operator("t")).await, node.code(4, init_producer()).await],
            [0, 0]
        );
    });
}
