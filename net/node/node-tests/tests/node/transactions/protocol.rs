//! Tests of Kafka's transaction protocol. Most are modelled on faults that other brokers have had.

use super::error_codes::*;
use super::*;
use crate::common::kafka::text;
use flumen_io::local::join2;
use flumen_io::rng::Rng;
use flumen_kafka::messages::ListTransactionsRequest;

#[test]
fn an_open_transaction_at_offset_zero_is_hidden_across_a_restart_and_another_connection_commits_it() {
    on_node(&[], async |node| {
        let producer = node.producer("a").await;
        node.send(&producer, "open").await;
        let node = node.restart().await;
        assert_eq!((node.ends().await, node.fetch(1, 0, 1).await.records.unwrap().len()), ([0, 1], 0));
        assert_eq!(values(&node.fetch(0, 0, 1).await.records.unwrap()), ["open"]);
        let waiting = fetch(&["t"], 0).with_isolation_level(1).with_max_wait_ms(20_000);
        let consumer = node.nodes.kafka_anonymous(1).await;
        let began = node.nodes.backend.now();
        let commit = async {
            node.sleep(1).await;
            node.end(&producer, true).await
        };
        let (response, ()) = join2(call(&consumer, 12, &waiting), commit).await;
        assert_eq!(values(response.responses[0].partitions[0].records.as_ref().unwrap()), ["open"]);
        assert!(node.nodes.backend.now().since(began) < Duration::from_secs(2), "the marker ends the wait");
        assert_eq!(node.restart().await.ends().await, [2, 2]);
    });
}

#[test]
fn a_batch_outside_its_transaction_opens_nothing() {
    on_node(&[], async |node| {
        let producer = node.producer("a").await;
        let batch = producer.produce("t", "k", "late");
        assert_eq!(node.code(9, batch.clone()).await, INVALID_TXN_STATE);
        assert_eq!(node.code(3, producer.add("t")).await, 0);
        node.end(&producer, false).await;
        assert_eq!(node.code(11, batch.clone()).await, TRANSACTION_ABORTABLE);
        node.producer("a").await;
        assert_eq!((node.code(12, batch).await, node.ends().await), (INVALID_PRODUCER_EPOCH, [0, 0]));
        assert_eq!(
            [node.code(1, producer.end(true)).await, node.code(2, producer.end(true)).await],
            [INVALID_PRODUCER_EPOCH, PRODUCER_FENCED]
        );
    });
}

#[test]
fn an_abandoned_transaction_releases_its_partition_and_its_group_after_a_restart() {
    on_node(&[], async |node| {
        let producer = node.producer("a").await;
        node.send(&producer, "abandoned").await;
        assert_eq!(node.code(5, producer.commit_offset("g", "t", 1)).await, 0);
        node.sleep(TIMEOUT_SECONDS / 2).await;
        let node = node.restart().await;
        let stable = || committed("g", Some("t")).with_require_stable(true);
        assert_eq!(
            [node.code(9, stable()).await, node.code(9, committed("g", Some("t"))).await],
            [UNSTABLE_OFFSET_COMMIT, 0]
        );
        node.sleep(TIMEOUT_SECONDS / 2 + 1).await;
        assert_eq!((node.code(9, stable()).await, node.ends().await), (0, [2, 2]));
        assert_eq!(probe(9, stable()).reading("committed_offset").outcome(&node.kafka).await, [-1]);
        assert!(node.committed(0).await.is_empty());
    });
}

#[test]
fn a_former_member_cannot_add_offsets() {
    on_node(&[], async |node| {
        let producer = node.producer("a").await;
        let joined = call(&node.kafka, 3, &join("g")).await;
        let current = producer
            .commit_offset("g", "t", 1)
            .with_member_id(joined.member_id)
            .with_generation_id_or_member_epoch(joined.generation_id);
        assert_eq!(node.code(5, current.clone().with_member_id(text("gone"))).await, UNKNOWN_MEMBER_ID);
        assert_eq!(
            node.code(5, current.clone().with_generation_id_or_member_epoch(joined.generation_id - 1)).await,
            ILLEGAL_GENERATION
        );
        assert_eq!(node.code(5, current).await, 0);
    });
}

#[test]
fn a_deleted_topic_does_not_block_its_transaction_or_the_next_producer() {
    on_node(&[], async |node| {
        let producer = node.producer("a").await;
        node.native.create("gone", 1).await;
        node.send(&producer, "kept").await;
        assert_eq!(
            [
                node.code(12, producer.produce("gone", "k", "v")).await,
                node.code(6, delete_topic("gone")).await
            ],
            [0, 0]
        );
        node.end(&producer, true).await;
        node.producer("a").await;
        assert_eq!(node.committed(0).await, ["kept"]);
    });
}

#[test]
fn a_flood_of_other_producers_does_not_evict_an_open_transaction() {
    on_node(&[], async |node| {
        let producer = node.producer("a").await;
        let request = producer.produce("t", "k", "once");
        assert_eq!(node.code(12, request.clone()).await, 0);
        for id in 1..=Limits::simulation().producers_per_partition_max as i64 + 1 {
            use flumen_model::batch::{BatchBuilder, Compression, Sequence};
            let mut builder = BatchBuilder::new(1000, Compression::None).unwrap();
            builder.append(flumen_model::UnixMillis(2_000), None, Some(b""), &[]).unwrap();
            builder.set_sequence(Sequence {
                producer_id: flumen_model::ProducerId(producer.id + id),
                producer_epoch: 0,
                base_sequence: 0,
            });
            node.native.produce_batch(node.partition, builder.finish()).await.unwrap();
        }
        assert_eq!(node.code(12, request).await, 0);
        node.end(&producer, true).await;
        assert_eq!(node.committed(0).await.concat(), "once");
    });
}

#[test]
fn an_operator_finds_a_transaction_by_one_partition_and_aborts_it_in_all() {
    on_node(&[], async |node| {
        let producer = node.producer("billing").await;
        node.native.create("other", 1).await;
        node.native.produce(node.partition, &["plain"]).await.unwrap();
        node.send(&producer, "aborted").await;
        assert_eq!(node.code(12, producer.produce("other", "k", "v")).await, 0);
        assert_eq!(
            probe(0, describe_producers("t")).reading("current_txn_start_offset").outcome(&node.kafka).await,
            [1]
        );
        let list = ListTransactionsRequest::default;
        for (request, count) in [
            (list().with_state_filters(vec![text("Ongoing")]), 1),
            (list().with_state_filters(vec![text("Empty")]), 0),
            (list().with_duration_filter(10_000), 0),
            (list().with_transactional_id_pattern(Some(text("bill.*"))), 1),
            (list().with_transactional_id_pattern(Some(text("bill"))), 0),
        ] {
            assert_eq!(call(&node.kafka, 2, &request).await.transaction_states.len(), count, "{request:?}");
        }
        assert_eq!(node.code(1, producer.abort_as_operator("other")).await, 0);
        assert_eq!((node.code(3, producer.end(true)).await, node.ends().await), (PRODUCER_FENCED, [3, 3]));
        assert_eq!(node.committed(0).await, ["plain"]);
    });
}

#[test]
fn ids_and_timeouts_past_their_limits_are_refused_and_unused_ids_expire() {
    on_node(&[], async |node| {
        let init = |id: &str| Producer::named(id).init();
        assert_eq!([node.code(4, init("")).await, node.code(4, init(&"x".repeat(1025))).await], [42, 42]);
        assert_eq!(
            node.code(4, init("a").with_transaction_timeout_ms(3_600_000)).await,
            INVALID_TRANSACTION_TIMEOUT
        );
        for id in ["a", "b", "c", "d", "e"] {
            node.producer(id).await;
        }
        assert_eq!(node.code(4, init("f")).await, 44);
        node.sleep(200).await;
        assert_eq!(
            [node.code(0, Producer::named("a").describe()).await, node.code(4, init("f")).await],
            [TRANSACTIONAL_ID_NOT_FOUND, 0]
        );
    });
}

#[test]
fn a_fetch_of_any_batch_knows_its_fate_from_the_cache_the_index_and_a_rebuilt_index() {
    on_node(&[], async |mut node| {
        let producers = [node.producer("a").await, node.producer("b").await, node.producer("long").await];
        let mut rng = Rng::new(7);
        let mut open = [const { Vec::new() }; 3];
        let mut fates = Vec::new();
        for step in 0..603 {
            let index = if step % 200 < 3 { step % 200 } else { rng.index(2) };
            open[index].push(node.ends().await[1] as u64);
            node.send(&producers[index], &"x".repeat(rng.skewed(1, 100_000) as usize)).await;
            if step >= 600 || (index < 2 && rng.one_in(6)) {
                let commits = index < 2 && rng.coin();
                node.end(&producers[index], commits).await;
                fates.extend(open[index].drain(..).map(|offset| (offset, producers[index].id, commits)));
            }
        }
        for round in 0..3 {
            for &(offset, id, is_committed) in &fates {
                let aborted = node.fetch(1, offset, 1).await.aborted_transactions.unwrap();
                let is_aborted =
                    aborted.iter().any(|one| one.producer_id.0 == id && one.first_offset as u64 <= offset);
                assert_ne!(is_aborted, is_committed, "round {round}, offset {offset}");
            }
            let disk = node.nodes.machine(1).world();
            let indexes = Vec::from_iter(
                disk.files()
                    .into_iter()
                    .filter(|(path, bytes)| *bytes > 0 && path.extension().is_some_and(|end| end == "idx")),
            );
            assert!(indexes.len() > 2, "{:?}", disk.files());
            for (path, bytes) in indexes.iter().filter(|_| round == 1) {
                (4096 + 56..*bytes)
                    .step_by(64)
                    .for_each(|position| disk.corrupt(path, position, 0x10).unwrap());
            }
            node = node.restart().await;
        }
    });
}

#[test]
fn restarts_do_not_extend_a_transactions_timeout() {
    on_node(&[], async |mut node| {
        node.send(&node.producer("a").await, "abandoned").await;
        for _ in 0..6 {
            node = node.restart().await;
            node.sleep(TIMEOUT_SECONDS / 6).await;
        }
        assert_eq!(node.ends().await, [2, 2]);
    });
}

#[test]
fn a_marker_completes_a_fetch_that_waits_for_more_bytes_than_it_has_itself() {
    on_node(&[], async |node| {
        let producer = node.producer("a").await;
        node.send(&producer, &"x".repeat(2_000)).await;
        let reader = node.nodes.kafka_anonymous(1).await;
        let request = fetch(&["t"], 0).with_isolation_level(1).with_min_bytes(1_500).with_max_wait_ms(30_000);
        let began = node.nodes.backend.now();
        let commit = async {
            node.sleep(1).await;
            node.end(&producer, true).await;
        };
        let (mut response, ()) = flumen_io::local::join2(call(&reader, 12, &request), commit).await;
        assert_eq!(values(&response.responses[0].partitions.remove(0).records.unwrap()).len(), 1);
        assert_eq!(node.nodes.backend.now().since(began).as_secs(), 1);
    });
}

/// The values that a client keeps if it takes at most one entry of the aborted list per record, as KafkaJS does.
fn read_with_one_entry_per_record(response: PartitionData) -> Vec<String> {
    let mut listed = response.aborted_transactions.unwrap().into_iter().peekable();
    let mut aborted = std::collections::BTreeSet::new();
    let mut kept = Vec::new();
    for batch in Batches::new(&response.records.unwrap()) {
        let begun = listed.next_if(|one| one.first_offset as u64 <= batch.base_offset().0);
        aborted.extend(begun.map(|one| one.producer_id.0));
        let producer = batch.producer_id().unwrap().0;
        if batch.is_control() {
            aborted.remove(&producer);
        } else if !aborted.contains(&producer) {
            kept.extend(values(batch.bytes()));
        }
    }
    kept
}

#[test]
fn a_client_that_takes_one_aborted_transaction_per_record_reads_just_the_committed_records() {
    on_node(&[], async |node| {
        let [a, b, c] = [node.producer("a").await, node.producer("b").await, node.producer("c").await];
        for producer in [&a, &b, &c, &c] {
            node.send(producer, "aborted").await;
        }
        for producer in [&c, &b, &a] {
            node.end(producer, false).await;
        }
        for producer in [&b, &c] {
            node.send(producer, "committed").await;
            node.end(producer, true).await;
        }
        // A later start leaves markers without their records, as compaction does.
        for offset in 0..=7 {
            let kept = read_with_one_entry_per_record(node.fetch(1, offset, 1 << 20).await);
            assert_eq!(kept, ["committed"; 2], "from offset {offset}");
        }
    });
}
