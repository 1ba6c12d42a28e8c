//! Tests of readers that hold an offset of lost records: they receive every record acknowledged after the
//! loss.

use crate::cluster::client::{describe, fetch, produce, text};
use crate::cluster::nodes::{MACHINES, NATIVE, Nodes, ms};
use crate::cluster::{codes, each};
use crate::common::{NativeClient, values_of};
use flumen_io::IoBackend;
use flumen_kafka::Api;
use flumen_kafka::messages::share_fetch_request::{FetchPartition, FetchTopic};
use flumen_kafka::messages::{
    FetchResponse, MetadataResponse, ProduceResponse, ShareFetchRequest, ShareFetchResponse,
};
use flumen_model::batch::{BatchBuilder, Compression};
use flumen_model::cluster::AdminOperation;
use flumen_model::{Offset, RaftGroupId, UnixMillis};
use flumen_wire::*;
use std::rc::Rc;

/// Records written before the loss, and read by every reader.
const OLD: u64 = 10;
/// Records written after it: enough to pass the old offsets.
const NEW: usize = 15;
const OFFSET_OUT_OF_RANGE: i16 = 1;
const TOPICS: [&str; 2] = ["events", "jobs"];

fn new_values() -> Vec<String> {
    (0..NEW).map(|number| format!("new {number}")).collect()
}

impl Nodes {
    /// Creates a topic and a queue with their replicas on some nodes.
    async fn create_both(&self, on: &[u32]) {
        for topic in TOPICS {
            self.create(topic, 1, on.len() as i16).await;
            self.run_operation(self.reassignment_of(topic, on).await).await;
        }
        let settings = vec![("queue".to_owned(), "true".to_owned())];
        self.call_with_retry(&AlterTopicRequest { name: "jobs".to_owned(), settings }).await.unwrap();
    }

    async fn write_both(&self, values: impl IntoIterator<Item = String>) {
        for value in values {
            for topic in TOPICS {
                let mut batch = BatchBuilder::new(1 << 10, Compression::None).unwrap();
                batch.append(UnixMillis(self.backend.wall_ms()), None, Some(value.as_bytes()), &[]).unwrap();
                let mut request = produce(topic, 0, "");
                request.topic_data[0].partition_data[0].records = Some(batch.finish());
                self.call((Api::Produce, 9), &request, |response: ProduceResponse| {
                    (response.responses[0].partition_responses[0].error_code == codes::NONE).then_some(())
                })
                .await;
            }
        }
    }

    pub async fn partition_of(&self, topic: &str) -> PartitionMetadata {
        let request = MetadataRequest { topics: vec![topic.to_owned()] };
        self.call_with_retry(&request).await.unwrap().topics.remove(0).partitions.remove(0)
    }

    /// Commits the old log end as the queue's owner, which deletes the records below it.
    async fn commit_old_offset(&self) {
        let raft_group = self.partition_of("jobs").await.group;
        let positions = vec![OffsetCommit {
            group: raft_group,
            offset: Offset(OLD),
            leader_epoch: 0,
            metadata: String::new(),
        }];
        self.call_with_retry(&CommitOffsetsRequest { subscription: "jobs".to_owned(), positions })
            .await
            .unwrap();
        self.backend.sleep(ms(2_000)).await;
    }

    /// What a Kafka consumer reads from an offset on. It must never have to reset its offset: by default it
    /// would skip to the end.
    async fn consume(&self, topic: &str, mut next: u64) -> Vec<String> {
        let mut values = Vec::new();
        loop {
            let records = |mut response: FetchResponse| {
                let part = response.responses.pop()?.partitions.pop()?;
                assert_ne!(part.error_code, OFFSET_OUT_OF_RANGE, "{topic} at {next}");
                (part.error_code == codes::NONE).then(|| values_of(&part.records.unwrap_or_default()))
            };
            let records = self.call((Api::Fetch, 11), &fetch(topic, 0, next as i64), records).await;
            let Some((last, _)) = records.last() else { return values };
            next = last + 1;
            values.extend(records.into_iter().map(|(_, value)| value));
            // A batch whose acknowledgement was lost is written twice.
            values.dedup();
        }
    }

    /// How many records of the topic a new member of a share group acquires. The group starts at the latest
    /// offset.
    async fn acquire(&self) -> i64 {
        let id = |response: MetadataResponse| response.topics.first().map(|topic| topic.topic_id);
        let topic = FetchTopic::default()
            .with_topic_id(self.call((Api::Metadata, 12), &describe("events"), id).await)
            .with_partitions(vec![FetchPartition::default()]);
        let request = ShareFetchRequest::default()
            .with_group_id(Some(text("auditors").into()))
            .with_member_id(Some(text(&self.backend.entropy().to_string())))
            .with_max_records(100)
            .with_max_bytes(1 << 20)
            .with_topics(vec![topic]);
        self.call((Api::ShareFetch, 1), &request, |mut response: ShareFetchResponse| {
            let part =
                response.responses.pop().and_then(|mut topic| topic.partitions.pop()).unwrap_or_default();
            let counts = part.acquired_records.iter().map(|run| run.last_offset - run.first_offset + 1);
            (response.error_code == codes::NONE && part.error_code == codes::NONE).then(|| counts.sum())
        })
        .await
    }

    /// A connection to the shard that leads a queue's partition, and the first records that a worker acquires
    /// there.
    async fn begin_work(&self, take: &AcquireRequest) -> (Rc<NativeClient>, AcquireReply) {
        let places = (0..MACHINES).filter(|node| self.runs(*node)).flat_map(|node| [(node, 0), (node, 1)]);
        for (node, shard) in places.cycle().take(200) {
            let connection =
                NativeClient::connect_newest_to(&self.backend, self.machine(node).address(NATIVE), shard)
                    .await;
            if let Ok(taken) = connection.call(take).await {
                return (connection, taken);
            }
            self.backend.sleep(ms(50)).await;
        }
        panic!("the queue has no leader");
    }

    /// What a worker gets from the queue; it accepts everything.
    async fn work_off(&self, raft_group: RaftGroupId) -> Vec<String> {
        let take = AcquireRequest {
            groups: vec![raft_group],
            worker: 1,
            records_max: 100,
            bytes_max: 1 << 16,
            wait_ms: 500,
        };
        let (leader, mut taken) = self.begin_work(&take).await;
        let mut values = Vec::new();
        while !taken.lent.is_empty() {
            let is_acquired =
                |offset: u64| taken.lent.iter().any(|run| (run.first.0..run.end.0).contains(&offset));
            let records = values_of(&taken.batches).into_iter().filter(|(offset, _)| is_acquired(*offset));
            values.extend(records.map(|(_, value)| value));
            values.dedup();
            let accepted = taken.lent.iter().map(|run| Acknowledgement {
                first: run.first,
                end: run.end,
                verdict: AcknowledgeType::Accept,
            });
            leader
                .call(&AcknowledgeRequest { group: raft_group, worker: 1, settlements: accepted.collect() })
                .await
                .unwrap();
            taken = leader.call(&take).await.unwrap();
        }
        values
    }

    /// After a loss: writes new records while the readers stay at the old log end, and checks that they get
    /// all of them.
    async fn assert_nothing_is_skipped(&self) {
        self.within.set(ms(20_000));
        for topic in TOPICS {
            assert_eq!(self.consume(topic, OLD).await, [""; 0]);
        }
        self.write_both(new_values()).await;
        self.commit_old_offset().await;
        for topic in TOPICS {
            assert_eq!(self.consume(topic, OLD).await, new_values(), "{topic}");
        }
        let running: Vec<usize> = (0..MACHINES).filter(|node| self.runs(*node)).collect();
        running.iter().for_each(|node| self.kill(*node));
        running.iter().for_each(|node| self.start(*node));
        self.wait_ready().await;
        assert_eq!(self.consume("events", OLD).await, new_values(), "after a restart");
        assert_eq!(self.work_off(self.partition_of("jobs").await.group).await, new_values());
    }
}

#[test]
fn readers_skip_nothing_after_the_only_replica_lost_its_disk() {
    each(1, |nodes| async move {
        nodes.create_both(&[3]).await;
        nodes.write_both((0..OLD).map(|number| format!("old {number}"))).await;
        assert_eq!(nodes.acquire().await, 0);
        nodes.commit_old_offset().await;
        nodes.kill(2);
        nodes.machine(2).replace_disk();
        nodes.start_accepting_loss(2);
        nodes.wait_ready().await;

        let events = nodes.partition_of("events").await;
        let subscriber =
            NativeClient::connect_to(&nodes.backend, nodes.machine(2).address(NATIVE), events.shard.0).await;
        let subscribe =
            SubscribeRequest { group: events.group, handle: 1, offset: Offset(OLD), credit_bytes: 1 << 20 };
        subscriber.call(&subscribe).await.unwrap();
        nodes.assert_nothing_is_skipped().await;
        assert_eq!(nodes.acquire().await, NEW as i64);
        let pushes = subscriber.take_pushes().await;
        let (_, batches) = PushHead::split(&pushes[0].1).unwrap();
        assert_eq!(values_of(&batches.to_vec().into())[0].1, new_values()[0]);

        let described = nodes.call_with_retry(&DescribeRequest { groups: vec![events.group] }).await.unwrap();
        let log = &described.groups[0];
        assert_eq!(log.high_watermark.0 - log.log_start.0, NEW as u64, "counts and lag exclude the gap");
    });
}

#[test]
fn readers_skip_nothing_after_the_only_replica_was_declared_lost_twice() {
    each(1, |nodes| async move {
        nodes.let_join(3).await;
        nodes.let_join(4).await;
        nodes.create_both(&[4]).await;
        nodes.write_both((0..OLD).map(|number| format!("old {number}"))).await;
        nodes.commit_old_offset().await;
        nodes.lose_power(3);
        nodes.recover(&[4], true).await.unwrap();
        nodes.assert_nothing_is_skipped().await;

        nodes.run_operation(nodes.reassignment_of("events", &[5]).await).await;
        let raft_group = nodes.partition_of("events").await.group;
        let end = nodes.call_with_retry(&DescribeRequest { groups: vec![raft_group] }).await.unwrap().groups
            [0]
        .high_watermark;
        nodes.lose_power(4);
        nodes.recover(&[5], true).await.unwrap();
        nodes.produce("events", 0, "third").await;
        assert_eq!(nodes.consume("events", end.0).await, ["third"]);
    });
}

#[test]
fn readers_skip_nothing_after_recovery_from_a_lagging_replica_even_under_a_later_leader() {
    for changes_leader in [false, true] {
        each(1, move |nodes| async move {
            nodes.create_both(&[2, 3, 1]).await;
            nodes.write_both((0..OLD / 2).map(|number| format!("kept {number}"))).await;
            nodes.wait_equal().await;
            nodes.kill(0);
            nodes.write_both((OLD / 2..OLD).map(|number| format!("lost {number}"))).await;
            (1..3).for_each(|node| nodes.lose_power(node));
            nodes.start(0);
            nodes.recover(&[2, 3], true).await.unwrap();
            nodes.run_operation(AdminOperation::Look).await;
            if changes_leader {
                nodes.let_join(3).await;
                nodes.let_join(4).await;
                nodes.kill(0);
            }
            nodes.assert_nothing_is_skipped().await;
            assert_eq!(nodes.consume("events", 0).await.len(), OLD as usize / 2 + NEW);
        });
    }
}
