//! Tests of what partitions and the coordinator remember of producers, and for how long.

use super::error_codes::*;
use super::*;
use crate::common::kafka::produce_of;
use flumen_model::batch::{BatchBuilder, Compression, Sequence};
use flumen_model::{ProducerId, UnixMillis};

fn limits() -> Limits {
    Limits { idle_ms_max: 36_000_000, producers_per_partition_max: 4096, ..Limits::simulation() }
}

impl Fixture {
    /// The ids and epochs that DescribeProducers lists.
    async fn tracked(&self, topic: &str) -> Vec<(i64, i32)> {
        let response = call(&self.kafka, 0, &describe_producers(topic)).await;
        let producers = &response.topics[0].partitions[0].active_producers;
        producers.iter().map(|one| (one.producer_id.0, one.producer_epoch)).collect()
    }

    /// Sends a record from 1970 as an idempotent producer, and returns its offset.
    async fn idempotent(&self, topic: &str, id: i64, base_sequence: i32) -> i64 {
        let mut builder = BatchBuilder::new(1000, Compression::None).unwrap();
        builder.append(UnixMillis(1), None, Some(b""), &[]).unwrap();
        builder.set_sequence(Sequence { producer_id: ProducerId(id), producer_epoch: 0, base_sequence });
        let response = call(&self.kafka, 12, &produce_of(topic, 0, -1, builder.finish())).await;
        response.responses[0].partition_responses[0].base_offset
    }

    async fn use_ids_once(&self, count: usize) {
        for checkpoint in 0..count {
            let producer = self.producer(&format!("job-0-{checkpoint}")).await;
            self.send(&producer, "").await;
            self.end(&producer, true).await;
        }
    }
}

#[test]
fn an_idle_producer_expires_whatever_its_timestamps_and_can_continue() {
    with_limits(Limits { producer_id_retention_ms: 30_000, ..limits() }, &[], async |node| {
        assert_eq!(node.idempotent("t", 900, 0).await, 0);
        node.sleep(29).await;
        assert_eq!(node.idempotent("t", 900, 0).await, 0, "a retry");
        let node = node.restart().await;
        node.sleep(10).await;
        assert_eq!(node.idempotent("t", 900, 0).await, 0, "a retry after a restart");
        node.sleep(30).await;
        assert_eq!(node.tracked("t").await, []);
        assert_eq!([node.idempotent("t", 900, 1).await, node.idempotent("t", 900, 1).await], [1, 1]);
    });
}

#[test]
fn a_producer_expires_only_after_its_transaction_and_continues_with_the_first_protocol() {
    with_limits(Limits { producer_id_retention_ms: 1_000, ..limits() }, &[], async |node| {
        let producer = node.producer("a").await;
        for value in ["one", "two"] {
            let request = producer.produce("t", "k", value);
            assert_eq!([node.code(3, producer.add("t")).await, node.code(11, request.clone()).await], [0, 0]);
            node.sleep(30).await;
            assert_eq!(node.code(11, request).await, 0);
            node.end(&producer, true).await;
            node.sleep(15).await;
            assert_eq!(node.tracked("t").await, []);
        }
        node.producer("a").await;
        assert_eq!(node.code(11, producer.produce("t", "k", "fenced")).await, INVALID_PRODUCER_EPOCH);
        assert_eq!(node.committed(0).await, ["one", "two"]);
    });
}

#[test]
fn a_queue_recognizes_the_retry_of_a_redrive_at_any_time() {
    with_limits(Limits { producer_id_retention_ms: 1_000, ..limits() }, &[("queue", "true")], async |node| {
        node.idempotent("t", 900, 0).await;
        node.sleep(30).await;
        assert_eq!(node.idempotent("t", 900, 0).await, 0);
    });
}

#[test]
fn the_producers_of_expired_transactional_ids_leave_the_partition() {
    with_limits(Limits { transactional_id_retention_ms: 5_000, ..limits() }, &[], async |node| {
        node.idempotent("t", 900, 0).await;
        node.use_ids_once(5).await;
        node.sleep(15).await;
        assert_eq!(node.tracked("t").await, [(900, 0)]);
    });
}

#[test]
fn the_limit_of_a_shard_evicts_ended_transactions_first_and_no_producer_that_may_retry() {
    with_limits(Limits { producers_per_shard_max: 4, ..limits() }, &[], async |node| {
        node.idempotent("t", 900, 0).await;
        node.sleep(310).await;
        node.use_ids_once(10).await;
        node.sleep(20).await;
        let tracked = node.tracked("t").await;
        assert!(tracked.len() == 4 && tracked.contains(&(900, 0)), "{tracked:?}");
        for id in 901..=910 {
            node.idempotent("t", id, 0).await;
        }
        node.sleep(290).await;
        assert_eq!(node.tracked("t").await.len(), 10);
        node.sleep(20).await;
        assert_eq!(node.tracked("t").await, [907, 908, 909, 910].map(|id| (id, 0)));
    });
}

#[test]
fn a_second_batch_cannot_overtake_the_first_of_its_transaction() {
    on_node(&[], async |node| {
        let producer = node.producer("a").await;
        let [first, second] = ["one", "two"].map(|value| producer.produce("t", "k", value));
        assert_eq!(
            (node.code(12, second.clone()).await, node.ends().await),
            (OUT_OF_ORDER_SEQUENCE_NUMBER, [0, 0])
        );
        assert_eq!([node.code(12, first).await, node.code(12, second).await], [0, 0]);
        node.end(&producer, true).await;
        assert_eq!(node.committed(0).await, ["one", "two"]);
    });
}

#[test]
fn the_ids_of_one_application_do_not_expire_those_of_a_quiet_one() {
    with_limits(Limits { transactional_ids_max: 10, ..limits() }, &[], async |node| {
        let quiet = node.producer("billing").await;
        node.use_ids_once(9).await;
        node.sleep(3_700).await;
        let code = async |id| node.code(0, Producer::named(id).describe()).await;
        assert_eq!([code("job-0-0").await, code("job-0-1").await], [TRANSACTIONAL_ID_NOT_FOUND, 0]);
        node.send(&quiet, "late").await;
        node.end(&quiet, true).await;
        node.producer("new").await;
    });
}

#[test]
fn admin_tools_see_the_epoch_of_a_marker_and_the_expiry_settings() {
    on_node(&[], async |node| {
        let producer = node.producer("a").await;
        node.send(&producer, "aborted").await;
        node.producer("a").await;
        assert_eq!(node.tracked("t").await, [(producer.id, 1)]);
        let broker = call(&node.kafka, 12, &metadata("t")).await.brokers[0].node_id.0;
        let mut request = describe_configs(4, &broker.to_string());
        request.resources[0].configuration_keys = None;
        let configs = call(&node.kafka, 4, &request).await.results.remove(0).configs;
        let value =
            |name: &str| configs.iter().find(|one| &*one.name == name).and_then(|one| one.value.as_deref());
        assert_eq!(value("transactional.id.expiration.ms"), Some("100000"));
        assert_eq!(value("producer.id.expiration.ms"), Some("86400000"));
    });
}
