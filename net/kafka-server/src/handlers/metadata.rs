//! Metadata: brokers, topics and partitions, from the memory of the accepting core. Only a topic that is created by
//! being asked for makes an answer wait.

use crate::brokers::Brokers;
use crate::connection::Connection;
use crate::handlers::{name_of, text};
use crate::{KafkaResult, kafka_code};
use flumen_cores::CreateTopic;
use flumen_engine::metadata::Topic;
use flumen_io::IoBackend;
use flumen_kafka::messages::describe_topic_partitions_request::DescribeTopicPartitionsRequest;
use flumen_kafka::messages::describe_topic_partitions_response::{
    Cursor, DescribeTopicPartitionsResponse, DescribeTopicPartitionsResponsePartition,
    DescribeTopicPartitionsResponseTopic,
};
use flumen_kafka::messages::metadata_request::MetadataRequestTopic;
use flumen_kafka::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use flumen_kafka::messages::{BrokerId, MetadataRequest, MetadataResponse, TopicName};
use flumen_kafka::{Api, TopicRef, codes};
use flumen_model::node::topic::{check_name, check_not_reserved};
use flumen_model::{Code, TopicId};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

/// The answer to whoever does not ask what it may do.
pub(super) const OPERATIONS_OMITTED: i32 = i32::MIN;
/// All that can be done with a topic, a bit for each of `AclOperation`: nobody is kept from anything yet.
const TOPIC_OPERATIONS: i32 = 0b1101_1111_1000;
/// All that can be done with a cluster.
pub(super) const CLUSTER_OPERATIONS: i32 = 0b1_1111_1010_0000;
/// So many are described before others have a turn on this core.
const PARTITIONS_AT_ONCE: usize = 500;
/// The memory that a topic or a partition takes in a response before that is encoded.
const ENTRY_BYTES: usize = 256;
/// Partitions in one answer of `DescribeTopicPartitions`, Kafka's default.
const PAGE_PARTITIONS_MAX: i32 = 2000;

/// A topic that a request names, or the entry that refuses it.
type Lookup = Result<Arc<Topic>, MetadataResponseTopic>;

impl<B: IoBackend> Connection<B> {
    pub(super) async fn metadata(
        self: &Rc<Self>,
        request: MetadataRequest,
        version: i16,
    ) -> MetadataResponse {
        let with_operations = request.include_topic_authorized_operations;
        let create = request.allow_auto_topic_creation && self.setup.config.auto_create_topics;
        // An empty list asked for everything before there was a null.
        let wanted = request.topics.filter(|topics| version > 0 || !topics.is_empty());
        let found = match wanted {
            None => self.view().topics().cloned().map(Ok).collect(),
            Some(wanted) => self.find_all(wanted, create, version).await,
        };
        let entries = |topic: &Lookup| 1 + topic.as_ref().map_or(0, |topic| topic.partitions.len());
        let bytes = found.iter().map(entries).sum::<usize>() * ENTRY_BYTES;
        // Responses are built in turns with other tasks: without a limit, all of them would be in memory at once.
        let _memory = self.server.budgets().metadata.reserve(bytes).await;
        // One picture of the brokers for all: no leader is named that is not among them.
        let known = self.brokers();
        let (mut topics, mut partitions) = (Vec::with_capacity(found.len()), 0);
        for topic in found {
            partitions += entries(&topic);
            topics.push(
                topic.map_or_else(|refused| refused, |topic| describe(&known, &topic, with_operations)),
            );
            if partitions >= PARTITIONS_AT_ONCE {
                partitions = 0;
                self.server.backend().yield_now().await;
            }
        }
        let brokers = known.all().iter().map(|broker| {
            MetadataResponseBroker::default()
                .with_node_id(BrokerId(broker.id))
                .with_rack(known.rack(broker).filter(|_| version > 0))
                .with_host(text(broker.host.as_str()))
                .with_port(i32::from(broker.port))
        });
        let operations = match request.include_cluster_authorized_operations && version <= 10 {
            true => CLUSTER_OPERATIONS,
            false => OPERATIONS_OMITTED,
        };
        MetadataResponse::default()
            .with_brokers(brokers.collect())
            .with_cluster_id(Some(text(self.setup.cluster.as_str())))
            .with_controller_id(known.admin_broker())
            .with_topics(topics)
            .with_cluster_authorized_operations(operations)
    }

    /// The topics that a request names, each once.
    async fn find_all(
        &self,
        wanted: Vec<MetadataRequestTopic>,
        mut create: bool,
        version: i16,
    ) -> Vec<Lookup> {
        let (mut found, mut named, mut described) = (Vec::new(), BTreeSet::new(), BTreeSet::new());
        for (count, requested) in (1..).zip(wanted) {
            if count % PARTITIONS_AT_ONCE == 0 {
                self.server.backend().yield_now().await;
            }
            if !named.insert((requested_name(&requested).cloned(), requested.topic_id)) {
                continue;
            }
            let topic = self.find(&requested, create).await;
            // Without a controller each would wait for one.
            create &= !matches!(topic, Err(codes::LEADER_NOT_AVAILABLE));
            // A topic may be named once by name and once by id.
            if topic.as_ref().map_or(true, |topic| described.insert(topic.id)) {
                found.push(topic.map_err(|code| refused(requested, code, version)));
            }
        }
        found
    }

    /// The topic that is asked for by name or id, created when that is allowed.
    async fn find(&self, requested: &MetadataRequestTopic, create: bool) -> KafkaResult<Arc<Topic>> {
        let Some(name) = requested_name(requested) else {
            return self.topic(&TopicRef::Id(TopicId(requested.topic_id)));
        };
        let named = TopicRef::Name(name.as_str().to_owned());
        match self.topic(&named) {
            Err(_) if create && check_not_reserved(name.as_str()).is_ok() => {
                self.auto_create_topic(name.as_str()).await?;
                // It is there, and its clients come again.
                self.topic(&named).map_err(|_| codes::LEADER_NOT_AVAILABLE)
            }
            // A name that no topic can have is told apart from one that none has yet.
            Err(code) => Err(check_name("topic", name.as_str())
                .map_or_else(|error| kafka_code(Api::Metadata, &error), |()| code)),
            found => found,
        }
    }

    /// Creates a topic because somebody asked for it. This core knows it when this returns.
    async fn auto_create_topic(&self, name: &str) -> KafkaResult<()> {
        let partitions = self.setup.config.default_partitions;
        let wanted = CreateTopic {
            name: name.to_owned(),
            partitions,
            replicas: -1,
            settings: Vec::new(),
            validate_only: false,
        };
        match self.router().call_controller(wanted).await {
            // Somebody else was faster.
            Err(error) if error.code == Code::TopicExists => {}
            Err(error) => return Err(kafka_code(Api::Metadata, &error)),
            Ok(()) => {}
        }
        self.wait_for_topic(name, 1).await;
        Ok(())
    }

    /// Topics in the order of their names, a page of partitions at a time.
    pub(super) async fn describe_topic_partitions(
        &self,
        request: DescribeTopicPartitionsRequest,
        _version: i16,
    ) -> DescribeTopicPartitionsResponse {
        let mut names: Vec<_> = match request.topics.is_empty() {
            true => self.view().topics().map(|topic| name_of(topic)).collect(),
            false => request.topics.into_iter().map(|topic| topic.name).collect(),
        };
        names.sort();
        names.dedup();
        let (from_topic, mut from) = match request.cursor {
            Some(cursor) => (Some(cursor.topic_name), cursor.partition_index.max(0) as usize),
            None => (None, 0),
        };
        let mut remaining = request.response_partition_limit.clamp(1, PAGE_PARTITIONS_MAX) as usize;
        let mut response = DescribeTopicPartitionsResponse::default();
        for name in names.into_iter().filter(|name| from_topic.as_ref().is_none_or(|from| name >= from)) {
            if from_topic.as_ref() != Some(&name) {
                from = 0;
            }
            // Unknown topics have no partitions, and fill a page too.
            if remaining == 0 || response.topics.len() >= PAGE_PARTITIONS_MAX as usize {
                response.next_cursor = Some(Cursor::default().with_topic_name(name));
                break;
            }
            let mut page = DescribeTopicPartitionsResponseTopic::default().with_name(Some(name.clone()));
            match self.topic(&TopicRef::Name(name.as_str().to_owned())) {
                Err(code) => page.error_code = code,
                Ok(topic) => {
                    page = page.with_topic_id(topic.id.0).with_topic_authorized_operations(TOPIC_OPERATIONS);
                    page.partitions = page_of(&self.brokers(), &topic, from, remaining);
                    remaining -= page.partitions.len();
                    let end = from + page.partitions.len();
                    if end < topic.partitions.len() {
                        let cursor = Cursor::default().with_topic_name(name).with_partition_index(end as i32);
                        response.next_cursor = Some(cursor);
                    }
                }
            }
            response.topics.push(page);
            if response.next_cursor.is_some() {
                break;
            }
        }
        response
    }
}

/// Clients that ask by id send any name with it, and look for the id in the answer.
fn requested_name(requested: &MetadataRequestTopic) -> Option<&TopicName> {
    requested.name.as_ref().filter(|_| requested.topic_id.is_nil())
}

fn refused(requested: MetadataRequestTopic, code: i16, version: i16) -> MetadataResponseTopic {
    let response = MetadataResponseTopic::default().with_error_code(code);
    match requested_name(&requested) {
        Some(_) => response.with_name(requested.name),
        // Before version 12 an answer cannot be without a name.
        None => response.with_topic_id(requested.topic_id).with_name((version < 12).then(TopicName::default)),
    }
}

fn describe(brokers: &Brokers<'_>, topic: &Topic, with_operations: bool) -> MetadataResponseTopic {
    let partitions = topic.partitions.iter().map(|partition| {
        let placed = brokers.listed(topic, partition);
        MetadataResponsePartition::default()
            .with_error_code(placed.error)
            .with_partition_index(partition.number.0 as i32)
            .with_leader_id(placed.leader)
            .with_leader_epoch(placed.epoch)
            .with_replica_nodes(placed.replicas)
            .with_isr_nodes(placed.in_sync)
            .with_offline_replicas(placed.offline)
    });
    MetadataResponseTopic::default()
        .with_name(Some(name_of(topic)))
        .with_topic_id(topic.id.0)
        .with_partitions(partitions.collect())
        .with_topic_authorized_operations(if with_operations { TOPIC_OPERATIONS } else { OPERATIONS_OMITTED })
}

fn page_of(
    brokers: &Brokers<'_>,
    topic: &Topic,
    from: usize,
    remaining: usize,
) -> Vec<DescribeTopicPartitionsResponsePartition> {
    let described = topic.partitions.iter().skip(from).take(remaining).map(|partition| {
        let placed = brokers.listed(topic, partition);
        DescribeTopicPartitionsResponsePartition::default()
            .with_error_code(placed.error)
            .with_partition_index(partition.number.0 as i32)
            .with_leader_id(placed.leader)
            .with_leader_epoch(placed.epoch)
            .with_replica_nodes(placed.replicas)
            .with_isr_nodes(placed.in_sync)
            .with_offline_replicas(placed.offline)
            // The Java client takes no null here.
            .with_eligible_leader_replicas(Some(Vec::new()))
            .with_last_known_elr(Some(Vec::new()))
    });
    described.collect()
}
