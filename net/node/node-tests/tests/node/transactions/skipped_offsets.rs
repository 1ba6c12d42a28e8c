//! Tests that markers, aborted records and gaps hold back neither consumers nor queues.

use super::*;

impl Fixture {
    async fn trim(&self, before: u64) -> u64 {
        let request = flumen_wire::TrimRequest { group: self.partition, before_offset: Offset(before) };
        self.native.call(&request).await.unwrap().log_start.0
    }

    /// The position of a `read_committed` Kafka consumer after one fetch.
    async fn position_after(&self, offset: u64) -> u64 {
        let batches = self.fetch(1, offset, 1 << 20).await.records.unwrap_or_default();
        assert!(Batches::new(&batches).all(|batch| batch.leader_epoch() > 0));
        Batches::new(&batches).last().map_or(offset, |batch| batch.next_offset().0)
    }
}

#[test]
fn a_consumer_passes_a_gap_before_an_open_transaction() {
    on_node(&[("cleanup.policy", "compact"), ("max.compaction.lag.ms", "200")], async |node| {
        let (one, other) = (node.producer("a").await, node.producer("b").await);
        node.send(&one, "aborted").await;
        node.send(&other, "open").await;
        node.end(&one, false).await;
        node.sleep(5).await;
        assert_eq!(values(&node.fetch(0, 0, 1 << 20).await.records.unwrap()), ["open"]);
        assert_eq!([node.position_after(0).await, node.position_after(1).await], [1, 1]);
        node.end(&other, true).await;
        assert_eq!(node.committed(1).await, ["open"]);
    });
}

#[test]
fn an_aborted_transaction_frees_a_full_queue_without_a_consumer() {
    on_node(&[("queue", "true"), ("retention.bytes", "100000")], async |node| {
        let producer = node.producer("a").await;
        node.send(&producer, &"x".repeat(150_000)).await;
        node.sleep(6).await;
        assert!(node.native.produce(node.partition, &["early"]).await.is_err());
        node.end(&producer, false).await;
        node.sleep(1).await;
        assert_eq!(node.native.produce(node.partition, &["next"]).await, Ok(Offset(2)));
    });
}

#[test]
fn the_start_of_a_queue_stops_at_each_job_and_each_open_transaction_also_after_a_restart() {
    on_node(&[("queue", "true")], async |node| {
        let producer = node.three_transactions().await;
        let node = node.restart().await;
        node.sleep(7).await;
        assert_eq!(node.log_start().await, 2);
        node.trim(3).await;
        node.sleep(1).await;
        assert_eq!((node.log_start().await, node.position_after(3).await), (4, 4));
        node.end(&producer, true).await;
        node.sleep(7).await;
        assert_eq!(node.committed(3).await, ["open"]);
    });
}

#[test]
fn a_queue_skips_a_long_aborted_transaction_up_to_a_job_in_its_middle() {
    on_node(&[("queue", "true")], async |node| {
        let producer = node.producer("a").await;
        for _ in 0..200 {
            node.send(&producer, &"x".repeat(100_000)).await;
        }
        node.native.produce(node.partition, &["job"]).await.unwrap();
        node.send(&producer, "aborted").await;
        node.end(&producer, false).await;
        node.sleep(10).await;
        assert_eq!((node.log_start().await, node.committed(0).await), (200, vec!["job".to_owned()]));
    });
}

#[test]
fn a_trim_of_a_queue_keeps_an_open_transaction_whole() {
    on_node(&[("queue", "true")], async |node| {
        let producer = node.three_transactions().await;
        assert_eq!(node.trim(5).await, 4);
        node.send(&producer, "rest").await;
        node.end(&producer, true).await;
        assert_eq!(node.committed(0).await, ["open", "rest"]);
    });
}

#[test]
fn a_time_to_live_waits_for_an_open_transaction() {
    on_node(&[("queue", "true")], async |node| {
        let settings = vec![("retention.ms".into(), "1000".into())];
        node.native.call(&flumen_wire::AlterTopicRequest { name: "t".into(), settings }).await.unwrap();
        let producer = node.three_transactions().await;
        node.sleep(30).await;
        assert_eq!(node.log_start().await, 4);
        node.end(&producer, true).await;
        node.sleep(30).await;
        assert_eq!(node.log_start().await, 6);
    });
}

#[test]
fn a_commit_past_an_open_transaction_deletes_its_records_only_after_it_ends() {
    on_node(&[("queue", "true")], async |node| {
        let open = node.three_transactions().await;
        let owner = node.producer("b").await;
        assert_eq!(node.code(3, owner.add_group("t")).await, 0);
        assert_eq!(node.code(3, owner.commit_offset("t", "t", 5)).await, 0);
        node.end(&owner, true).await;
        node.sleep(3).await;
        assert_eq!(node.log_start().await, 4);
        node.end(&open, true).await;
        node.sleep(3).await;
        assert_eq!(node.log_start().await, 6);
    });
}

#[test]
fn a_queue_with_due_times_passes_markers_and_aborted_jobs() {
    on_node(&[("queue", "true"), ("queue.schedule.enable", "true")], async |node| {
        let producer = node.three_transactions().await;
        node.end(&producer, true).await;
        assert_eq!(node.shared("t").await, ["committed", "open"]);
    });
}

#[test]
fn a_control_batch_does_not_delay_the_jobs_after_it() {
    on_node(&[("queue", "true"), ("queue.delay.ms", "600000")], async |node| {
        // The jobs are dated long ago, and the markers now.
        let producer = node.three_transactions().await;
        node.end(&producer, true).await;
        assert_eq!(node.shared("t").await, ["committed", "open"]);
    });
}

#[test]
fn a_waiting_share_fetch_follows_a_change_to_read_committed() {
    on_node(&[], async |node| {
        let member = node.nodes.kafka_anonymous(1).await;
        let topic = flumen_model::TopicId(node.kafka.topic("t").await.topics[0].topic_id);
        let fetches = node.nodes.backend.spawn(async move {
            let mut ranges = Vec::new();
            for epoch in 0..3 {
                let request = share_fetch("g", topic).with_share_session_epoch(epoch).with_max_wait_ms(5_000);
                let response = call(&member, 1, &request).await;
                let acquired = &response.responses[0].partitions[0].acquired_records;
                ranges.extend(
                    acquired.iter().map(|one| (one.first_offset, one.last_offset, one.delivery_count)),
                );
            }
            ranges
        });
        node.sleep(1).await;
        assert_eq!(node.code(1, set_config(GROUP, "g", "share.isolation.level", "read_committed")).await, 0);
        node.three_transactions().await;
        assert_eq!(fetches.await, [(2, 2, 1)]);
    });
}

#[test]
fn a_waiting_share_fetch_follows_a_change_to_read_uncommitted() {
    on_node(&[], async |node| {
        let set = async |level| node.code(1, set_config(GROUP, "g", "share.isolation.level", level)).await;
        assert_eq!(set("read_committed").await, 0);
        let member = node.nodes.kafka_anonymous(1).await;
        let topic = flumen_model::TopicId(node.kafka.topic("t").await.topics[0].topic_id);
        let first_offset = node.nodes.backend.spawn(async move {
            for epoch in 0..5 {
                let request = share_fetch("g", topic).with_share_session_epoch(epoch).with_max_wait_ms(5_000);
                let response = call(&member, 1, &request).await;
                if let Some(first) = response.responses[0].partitions[0].acquired_records.first() {
                    return Some(first.first_offset);
                }
            }
            None
        });
        node.sleep(1).await;
        assert_eq!(set("read_uncommitted").await, 0);
        node.three_transactions().await;
        assert_eq!(first_offset.await, Some(0), "the aborted record");
    });
}
