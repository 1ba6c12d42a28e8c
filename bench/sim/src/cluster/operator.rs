//! An administrator that works during the faults: it creates, writes to, alters and deletes topics, and
//! deletes records from the main topic. A change that succeeded must hold on every node from then on.

use super::context::ClusterContext;
use super::partition_client::PartitionClient;
use super::producer::Progress;
use super::{REQUEST_TIMEOUT, sim_node};
use crate::oracle::{Invariant, PartitionKey, ProducerKind, TopicConfig, TopicKey};
use crate::rng::{self, Rng};
use crate::transport::{Dialect, KafkaClient};
use flumen_io::IoBackend;
use flumen_kafka::client::{Decodable, Encodable};
use flumen_kafka::messages::create_topics_request::CreatableTopic;
use flumen_kafka::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use flumen_kafka::messages::delete_topics_request::DeleteTopicState;
use flumen_kafka::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use flumen_kafka::messages::produce_request::{PartitionProduceData, TopicProduceData};
use flumen_kafka::messages::*;
use flumen_kafka::{Api, StrBytes, codes};
use flumen_model::batch::{BatchBuilder, Compression};
use flumen_model::{Code, UnixMillis};
use std::rc::Rc;
use std::time::Duration;

/// The names of the short-lived topics.
const NAMES: [&str; 3] = ["side-a", "side-b", "side-c"];
const PARTITIONS_MAX: u64 = 3;
/// The operator's producer number in the oracle.
const PRODUCER: u32 = 900;
/// The number of attempts to write to an existing topic.
const TRIES: usize = 4;
/// The delay before a retry on the next node.
const RETRY_BACKOFF: Duration = Duration::from_millis(50);
/// Kafka's resource type for topics, and its config operation `SET`.
const OF_TOPIC: i8 = 2;
const SET: i8 = 0;

/// The administrator.
pub(super) struct Operator {
    context: Rc<ClusterContext>,
    at: usize,
    rpc: KafkaClient,
    rng: Rng,
    /// The current incarnation of each topic name.
    topics: [Option<TopicKey>; NAMES.len()],
    /// Names that are no longer created or deleted.
    stays: [bool; NAMES.len()],
    progress: Rc<Progress>,
}

impl Operator {
    pub(super) fn new(context: &Rc<ClusterContext>) -> (Operator, Rc<Progress>) {
        let progress = Rc::new(Progress::default());
        let operator = Operator {
            context: context.clone(),
            at: 0,
            rpc: context.kafka_client("operator", Dialect::Java, 0),
            rng: rng::stream(context.plan.seed, 0x5000),
            topics: [None; NAMES.len()],
            stays: [false; NAMES.len()],
            progress: progress.clone(),
        };
        (operator, progress)
    }

    pub(super) async fn run(mut self) {
        while !self.context.is_over() {
            let which = self.rng.below(NAMES.len() as u64) as usize;
            // Faults that are synchronized with the operator need topics that are created and hold data.
            let action = match self.context.plan.sync_with_operator {
                true => [2, 5, 5][self.rng.below(3) as usize],
                false => self.rng.below(8),
            };
            let before = self.topics[which];
            let began = self.context.backend.now();
            match (action, before) {
                (0..=1, _) => self.delete_records().await,
                (_, None) | (2..=3, _) if self.stays[which] => self.delete_records().await,
                (_, None) => self.create(which).await,
                (2..=3, Some(key)) => self.delete(which, key).await,
                (4, Some(_)) => self.alter(which).await,
                (_, Some(key)) => self.write_records(key).await,
            }
            // A request that timed out may still be in flight and take effect later.
            let was_held_up = self.context.backend.now().since(began) >= REQUEST_TIMEOUT;
            self.stays[which] |= was_held_up && self.topics[which] != before;
            let wait = self.rng.skewed(10, 400);
            self.context.backend.sleep(Duration::from_millis(wait)).await;
        }
        self.progress.is_settled.set(true);
    }

    /// Runs an operator that only deletes records.
    pub(super) async fn trim(mut self) {
        while !self.context.is_over() {
            self.delete_records().await;
            let wait = self.rng.skewed(10, 200);
            self.context.backend.sleep(Duration::from_millis(wait)).await;
        }
    }

    fn mark_sync_point(&self) {
        if !self.context.plan.sync_with_first_records {
            self.context.mark_sync_point();
        }
    }

    fn now(&self) -> u64 {
        self.context.backend.now().0
    }

    /// Retries on one node after another until one gives a definite result. Returns the error code and
    /// whether it was the first attempt; if not, an earlier attempt may have taken effect.
    async fn request_with_retry<A: Decodable>(
        &mut self,
        api: Api,
        request: &impl Encodable,
        code_of: impl Fn(A) -> Option<i16>,
    ) -> Option<(i16, bool)> {
        let certain = [codes::NONE, Code::TopicExists.kafka(), Code::UnknownTopic.kafka()];
        let mut is_first = true;
        while !self.context.observed.has_violation() {
            let response: Option<A> = self.rpc.request(api, request, 2 * REQUEST_TIMEOUT).await;
            let code = response.and_then(&code_of);
            self.context.log_verbose(|| format!("node {}: {api:?} of the operator: {code:?}", self.at + 1));
            if let Some(code) = code.filter(|code| certain.contains(code)) {
                self.progress.acked_at.set(self.now());
                return Some((code, is_first));
            }
            self.context.count(&format!("admin requests refused: {code:?}"), 1);
            *self.progress.refusal.borrow_mut() = format!("node {}: {api:?}: {code:?}", self.at + 1);
            is_first = false;
            self.context.backend.sleep(RETRY_BACKOFF).await;
            self.at = (self.at + 1) % self.context.plan.nodes;
            self.rpc.connect_to(sim_node::kafka(self.at));
        }
        None
    }

    async fn create(&mut self, which: usize) {
        let name = NAMES[which];
        let partitions = self.rng.between(1, PARTITIONS_MAX) as u32;
        let partitions = if self.context.plan.sync_with_first_records { 1 } else { partitions };
        let config = TopicConfig { partitions, ..TopicConfig::default() };
        let key = self.context.observed.oracle.borrow_mut().topics.requested(name, config, self.now());
        let topic = CreatableTopic::default()
            .with_name(topic_name(name))
            .with_num_partitions(partitions as i32)
            .with_replication_factor(-1);
        self.mark_sync_point();
        let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(5_000);
        let code_of = |response: CreateTopicsResponse| Some(response.topics.first()?.error_code);
        // An earlier attempt may have created the topic, and a node may have stale metadata. The topic exists
        // once all nodes say so.
        for tries in 0..self.context.plan.nodes {
            let Some((code, is_first)) = self.request_with_retry(Api::CreateTopics, &request, code_of).await
            else {
                return;
            };
            if code == codes::NONE {
                break;
            }
            if is_first && tries == 0 {
                let what = format!(
                    "node {} refuses to create topic {name}, which does not exist: {code}",
                    self.at + 1
                );
                return self.context.report(Invariant::TopicExistence, what);
            }
            self.context.backend.sleep(RETRY_BACKOFF).await;
            self.at = (self.at + 1) % self.context.plan.nodes;
            self.rpc.connect_to(sim_node::kafka(self.at));
        }
        self.context.log(|| format!("created topic {name} with {partitions} partitions"));
        self.context.count("topics created", 1);
        self.context.observed.oracle.borrow_mut().topics.created(key);
        self.topics[which] = Some(key);
        if self.context.plan.sync_with_first_records {
            self.write_records(key).await;
            self.context.mark_sync_point();
            // Keep the topic, so that its records can be verified at the end.
            self.stays[which] = true;
        }
    }

    async fn delete(&mut self, which: usize, key: TopicKey) {
        let name = NAMES[which];
        self.context.observed.oracle.borrow_mut().topics.delete_requested(key);
        let topic = DeleteTopicState::default().with_name(Some(topic_name(name)));
        self.mark_sync_point();
        let request = DeleteTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(5_000);
        let code_of = |response: DeleteTopicsResponse| Some(response.responses.first()?.error_code);
        let Some((code, is_first)) = self.request_with_retry(Api::DeleteTopics, &request, code_of).await
        else {
            return;
        };
        if code != codes::NONE && is_first {
            let what = format!("node {} does not know the existing topic {name}: {code}", self.at + 1);
            return self.context.report(Invariant::TopicExistence, what);
        }
        self.context.log(|| format!("deleted topic {name}"));
        self.context.count("topics deleted", 1);
        let now = self.now();
        self.context.observed.oracle.borrow_mut().topics.deleted(key, now);
        self.topics[which] = None;
    }

    async fn alter(&mut self, which: usize) {
        let name = NAMES[which];
        let hours = self.rng.between(24, 1_000);
        let config = AlterableConfig::default()
            .with_name(StrBytes::from_static_str("retention.ms"))
            .with_config_operation(SET)
            .with_value(Some(StrBytes::from_string((hours * 3_600_000).to_string())));
        let resource = AlterConfigsResource::default()
            .with_resource_type(OF_TOPIC)
            .with_resource_name(StrBytes::from_static_str(name))
            .with_configs(vec![config]);
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
        let code_of =
            |response: IncrementalAlterConfigsResponse| Some(response.responses.first()?.error_code);
        let response = self.request_with_retry(Api::IncrementalAlterConfigs, &request, code_of).await;
        if let Some((code, _)) = response.filter(|(code, _)| *code != codes::NONE) {
            let what = format!("node {} does not know the existing topic {name}: {code}", self.at + 1);
            return self.context.report(Invariant::TopicExistence, what);
        }
        self.context.count("topics altered", 1);
    }

    /// Writes records, so that the topic has files, and has data that its next incarnation must not return.
    async fn write_records(&mut self, topic: TopicKey) {
        let partitions = self.context.observed.oracle.borrow().topics.run(topic).config.partitions;
        let key = PartitionKey { topic, number: self.rng.below(partitions.into()) as u32 };
        let mut partition_client = PartitionClient::new(&self.context, "filler", key);
        let is_large = self.rng.one_in(2);
        for _ in 0..TRIES {
            let mut builder = BatchBuilder::new(1 << 20, Compression::None).expect("no codec is needed");
            let wall = UnixMillis(self.context.backend.wall_ms());
            let mut ids = Vec::new();
            // Only large records reach segment files quickly.
            let bytes_max = if is_large { 100_000 } else { 4_000 };
            for _ in 0..self.rng.skewed(1, 8) {
                let len = self.rng.skewed(16, bytes_max) as usize;
                let (id, value) = self.context.record(PRODUCER, ProducerKind::Free, key, len);
                builder.append(wall, None, Some(&value), &[]).expect("small records fit");
                ids.push(id);
            }
            let data = PartitionProduceData::default().with_index(key.number as i32);
            let data = data.with_records(Some(builder.finish()));
            let topic = TopicProduceData::default()
                .with_name(partition_client.topic())
                .with_partition_data(vec![data]);
            let request = ProduceRequest::default().with_acks(-1).with_timeout_ms(30_000);
            let response =
                partition_client.request(Api::Produce, &request.with_topic_data(vec![topic])).await;
            let response: Option<ProduceResponse> = response;
            let part = response.and_then(|mut response| response.responses.pop()?.partition_responses.pop());
            let now = self.now();
            let name = self.context.name_of(key);
            let base = part.filter(|part| part.error_code == codes::NONE).map(|part| part.base_offset as u64);
            let oracle = &self.context.observed.oracle;
            let Some(base) = base else {
                ids.iter().for_each(|id| oracle.borrow_mut().failed(*id, now));
                partition_client.find_leader().await;
                continue;
            };
            for (offset, id) in (base..).zip(&ids) {
                oracle.borrow_mut().acked(*id, &name, key.number, Some(offset), now);
            }
            self.progress.acked_at.set(now);
            // The topic now has data to lose.
            self.mark_sync_point();
            return self.context.count("records acked in short-lived topics", ids.len() as u64);
        }
    }

    /// Deletes some of the oldest records of the main topic.
    async fn delete_records(&mut self) {
        let key = self.context.key(self.rng.below(self.context.plan.partitions.into()) as u32);
        let (start, end) =
            (self.context.start_of(key), self.context.observed.oracle.borrow().topics.part(key).end);
        let to = start + self.rng.below(end.saturating_sub(start) / 3 + 1);
        self.context.observed.oracle.borrow_mut().topics.trim_requested(key, to);
        let mut partition_client = PartitionClient::new(&self.context, "trimmer", key);
        partition_client.connect_to(self.rng.below(self.context.plan.nodes as u64) as usize);
        for _ in 0..TRIES {
            let part = DeleteRecordsPartition::default()
                .with_partition_index(key.number as i32)
                .with_offset(to as i64);
            let topic =
                DeleteRecordsTopic::default().with_name(partition_client.topic()).with_partitions(vec![part]);
            let request = DeleteRecordsRequest::default().with_topics(vec![topic]).with_timeout_ms(5_000);
            let response: Option<DeleteRecordsResponse> =
                partition_client.request(Api::DeleteRecords, &request).await;
            let part = response.and_then(|mut response| response.topics.pop()?.partitions.pop());
            let Some(part) = part.filter(|part| part.error_code == codes::NONE) else {
                partition_client.find_leader().await;
                continue;
            };
            let start = part.low_watermark as u64;
            let words = self.context.describe(key);
            self.context.log(|| format!("{words} now starts at {start}"));
            self.context.count("deletions of records", 1);
            if start < to {
                let what = format!("{words} starts at {start} after a deletion up to {to}");
                self.context.report(Invariant::LogStart, what);
            }
            self.progress.acked_at.set(self.now());
            return self.context.note_start(key, start);
        }
    }
}

fn topic_name(name: &'static str) -> TopicName {
    TopicName(StrBytes::from_static_str(name))
}
