//! A fixture for share group tests: a node with two shards, an admin client, and minimal members.

use crate::common::kafka::{KAFKA, KafkaClient, listening, name, produce_of, text};
use crate::common::{MemHost, NativeClient, config, run_node};
use flumen_io::IoBackend;
use flumen_io::mem::MemWorld;
use flumen_kafka::Api;
use flumen_kafka::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use flumen_kafka::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use flumen_kafka::messages::share_fetch_request::{AcknowledgementBatch, FetchPartition, FetchTopic};
use flumen_kafka::messages::*;
use flumen_model::batch::{BatchBuilder, Compression};
use flumen_model::{TopicId, UnixMillis};
use flumen_node::NodeConfig;
use flumen_wire::CreateTopicRequest;
use std::future::Future;
use std::ops::Range;
use std::time::Duration;

pub(crate) const TOPIC: &str = "jobs";
pub(crate) const QUEUE: [(&str, &str); 2] = [("queue", "true"), ("queue.retry.ms", "0")];
pub(crate) const EARLIEST: (&str, &str) = ("share.auto.offset.reset", "earliest");
pub(crate) const ACCEPT: i8 = 1;
pub(crate) const RELEASE: i8 = 2;
pub(crate) const REJECT: i8 = 3;
pub(crate) const RENEW: i8 = 4;
pub(crate) const INVALID_RECORD_STATE: i16 = 121;

pub(crate) fn in_world<F: Future<Output = ()> + 'static>(
    world: &MemWorld,
    test: impl FnOnce(Fixture) -> F + Send + 'static,
) {
    let config = NodeConfig { kafka: Some(listening(KAFKA.parse().unwrap(), 1)), ..config(2) };
    let client = |backend: MemHost| async move {
        test(Fixture { admin: KafkaClient::connect(&backend).await, backend }).await
    };
    assert_eq!(run_node(world, 1, 2, config, |machine| machine, client).failed.get(), None);
}

pub(crate) fn on_a_node<F: Future<Output = ()> + 'static>(test: impl FnOnce(Fixture) -> F + Send + 'static) {
    in_world(&MemWorld::new(), test);
}

pub(crate) struct Fixture {
    pub(crate) backend: MemHost,
    pub(crate) admin: KafkaClient,
}

impl Fixture {
    pub(crate) async fn create(&self, partitions: u32, settings: &[(&str, &str)]) {
        let settings = settings.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect();
        let create = CreateTopicRequest { name: TOPIC.to_owned(), partitions, settings };
        NativeClient::connect(&self.backend, 0).await.call(&create).await.unwrap();
    }

    /// One batch of so many records.
    pub(crate) async fn produce(&self, partition: i32, records: usize) {
        let mut batch = BatchBuilder::new(1 << 20, Compression::None).unwrap();
        (0..records).for_each(|_| {
            _ = batch.append(UnixMillis(self.backend.wall_ms()), None, Some(b"job"), &[]).unwrap()
        });
        let response: ProduceResponse = self
            .admin
            .call_version(Api::Produce, 12, &produce_of(TOPIC, partition, -1, batch.finish()))
            .await;
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    }

    pub(crate) async fn set_group(&self, group: &str, setting: (&str, &str)) -> i16 {
        self.set(32, group, setting).await
    }

    pub(crate) async fn unset_group(&self, group: &str, key: &str) -> i16 {
        self.alter(32, group, AlterableConfig::default().with_name(text(key)).with_config_operation(1)).await
    }

    /// The value of a group's setting, unless it is the default.
    pub(crate) async fn own_setting(&self, group: &str, key: &str) -> Option<String> {
        let resource = describe_configs_request::DescribeConfigsResource::default()
            .with_resource_type(32)
            .with_resource_name(text(group))
            .with_configuration_keys(Some(vec![text(key)]));
        let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
        let response: DescribeConfigsResponse = self.admin.call(Api::DescribeConfigs, &request).await;
        let entry = &response.results[0].configs[0];
        entry.value.as_ref().filter(|_| entry.config_source != 5).map(|value| value.to_string())
    }

    pub(crate) async fn set_topic(&self, setting: (&str, &str)) {
        assert_eq!(self.set(2, TOPIC, setting).await, 0);
    }

    async fn set(&self, kind: i8, of: &str, (key, value): (&str, &str)) -> i16 {
        let config = AlterableConfig::default().with_name(text(key)).with_value(Some(text(value)));
        self.alter(kind, of, config).await
    }

    async fn alter(&self, kind: i8, of: &str, config: AlterableConfig) -> i16 {
        let resource = AlterConfigsResource::default().with_resource_type(kind).with_resource_name(text(of));
        let request = IncrementalAlterConfigsRequest::default()
            .with_resources(vec![resource.with_configs(vec![config])]);
        let response: IncrementalAlterConfigsResponse =
            self.admin.call(Api::IncrementalAlterConfigs, &request).await;
        response.responses[0].error_code
    }

    pub(crate) async fn sleep_ms(&self, ms: u64) {
        self.backend.sleep(Duration::from_millis(ms)).await;
    }

    /// The log start offset of the first partition, after giving it time to advance.
    pub(crate) async fn log_start(&self) -> i64 {
        self.sleep_ms(1_000).await;
        let first = vec![ListOffsetsPartition::default().with_timestamp(-2)];
        let topic = ListOffsetsTopic::default().with_name(name(TOPIC)).with_partitions(first);
        let response: ListOffsetsResponse =
            self.admin.call(Api::ListOffsets, &ListOffsetsRequest::default().with_topics(vec![topic])).await;
        response.topics[0].partitions[0].offset
    }

    pub(crate) async fn member(&self, group: &str) -> Member {
        self.member_on(KafkaClient::connect(&self.backend).await, group).await
    }

    pub(crate) async fn member_on(&self, client: KafkaClient, group: &str) -> Member {
        let topic = self.admin.topic(TOPIC).await.topics.remove(0);
        Member {
            client,
            group: group.to_owned(),
            id: self.backend.entropy().to_string(),
            topic: TopicId(topic.topic_id),
            partitions: 0..topic.partitions.len() as i32,
            epoch: 0,
        }
    }
}

pub(crate) struct Member {
    pub(crate) client: KafkaClient,
    group: String,
    pub(crate) id: String,
    pub(crate) topic: TopicId,
    partitions: Range<i32>,
    /// The epoch of the session's next request.
    pub(crate) epoch: i32,
}

impl Member {
    /// Makes the node take the member for Java's share consumer.
    pub(crate) async fn name_java(&self) {
        let request = ApiVersionsRequest::default()
            .with_client_software_name(text("apache-kafka-java"))
            .with_client_software_version(text("4.3.1"));
        let _: ApiVersionsResponse = self.client.call_version(Api::ApiVersions, 3, &request).await;
    }

    /// The same member's session for another partition, on that partition's leader.
    pub(crate) fn session_for(&self, client: KafkaClient, partition: i32) -> Member {
        let (group, id) = (self.group.clone(), self.id.clone());
        Member { client, group, id, topic: self.topic, partitions: partition..partition + 1, epoch: 0 }
    }

    /// The session's next request; the first one names all partitions.
    pub(crate) fn next(&mut self) -> ShareFetchRequest {
        let all = self.partitions.clone().filter(|_| self.epoch == 0);
        let all = all.map(|number| FetchPartition::default().with_partition_index(number)).collect();
        self.epoch += 1;
        ShareFetchRequest::default()
            .with_group_id(Some(GroupId(text(&self.group))))
            .with_member_id(Some(text(&self.id)))
            .with_share_session_epoch(self.epoch - 1)
            .with_topics(vec![FetchTopic::default().with_topic_id(self.topic.0).with_partitions(all)])
    }

    pub(crate) async fn call(&self, request: ShareFetchRequest) -> ShareFetchResponse {
        self.client.call_version(Api::ShareFetch, 1, &request).await
    }

    /// Acquires records. Returns the partition, first and last offset, and delivery count of each range.
    pub(crate) async fn acquire(&mut self, records_max: i32, wait_ms: i32) -> Vec<(i32, i64, i64, i16)> {
        let request = self.next().with_max_records(records_max).with_max_wait_ms(wait_ms);
        self.acquired_by(request).await
    }

    /// Accepts a record of the first partition, and acquires one in the same request without waiting.
    pub(crate) async fn accept_and_acquire(&mut self, offset: i64) -> Vec<(i32, i64, i64, i16)> {
        let request = self.next_acknowledging(offset, offset, &[ACCEPT]).with_max_records(1);
        self.acquired_by(request).await
    }

    async fn acquired_by(&self, request: ShareFetchRequest) -> Vec<(i32, i64, i64, i16)> {
        let response = self.call(request).await;
        let mut acquired = Vec::new();
        assert_eq!(response.error_code, 0);
        for part in response.responses.iter().flat_map(|topic| &topic.partitions) {
            assert_eq!(part.error_code, 0, "{:?}", part.error_message);
            let runs = part.acquired_records.iter();
            acquired.extend(
                runs.map(|run| (part.partition_index, run.first_offset, run.last_offset, run.delivery_count)),
            );
        }
        acquired
    }

    fn next_acknowledging(&mut self, first: i64, last: i64, types: &[i8]) -> ShareFetchRequest {
        let batch = AcknowledgementBatch::default().with_first_offset(first).with_last_offset(last);
        let mut request = self.next();
        request.topics[0].partitions = vec![
            FetchPartition::default()
                .with_partition_index(self.partitions.start)
                .with_acknowledgement_batches(vec![batch.with_acknowledge_types(types.to_vec())]),
        ];
        request
    }

    /// Acknowledges records of the first partition.
    pub(crate) async fn acknowledge(&mut self, first: i64, last: i64, types: &[i8]) -> i16 {
        let request = self.next_acknowledging(first, last, types);
        let response = self.call(request).await;
        response
            .responses
            .first()
            .map_or(response.error_code, |topic| topic.partitions[0].acknowledge_error_code)
    }

    /// Finishes the first five jobs of an ordered queue so quickly that it gets the offsets 5 to 20 at once.
    pub(crate) async fn take_sixteen_jobs(&mut self) {
        for (first, last) in [(0, 0), (1, 4)] {
            assert_eq!(self.acquire(500, 100).await, [(0, first, last, 1)]);
            assert_eq!(self.acknowledge(first, last, &[ACCEPT]).await, 0);
        }
        assert_eq!(self.acquire(500, 100).await, [(0, 5, 20, 1)]);
    }

    pub(crate) async fn heartbeat(&self, epoch: i32) -> ShareGroupHeartbeatResponse {
        self.send_heartbeat(epoch, TOPIC).await
    }

    pub(crate) async fn join(&self, topic: &str) {
        self.send_heartbeat(0, topic).await;
    }

    async fn send_heartbeat(&self, epoch: i32, topic: &str) -> ShareGroupHeartbeatResponse {
        let request = ShareGroupHeartbeatRequest::default()
            .with_group_id(GroupId(text(&self.group)))
            .with_member_id(text(&self.id))
            .with_member_epoch(epoch)
            .with_subscribed_topic_names((epoch == 0).then(|| vec![name(topic)]));
        self.client.call(Api::ShareGroupHeartbeat, &request).await
    }
}
