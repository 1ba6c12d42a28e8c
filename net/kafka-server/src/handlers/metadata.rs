//! Metadata and DescribeTopicPartitions, served from the core's own copy of the metadata. Only topic
//! auto-creation waits for the controller.

use super::bounded::SLICE;
use super::wait_for_topic;
use crate::brokers::Brokers;
use crate::context::RequestContext;
use crate::handlers::{name_of, text};
use crate::{KafkaResult, kafka_code};
use bytes::Bytes;
use flumen_access::Resource;
use flumen_connection::TopicChange;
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
use flumen_kafka::{Api, EncodedList, Header, TopicRef, codes};
use flumen_model::node::topic::{TopicSettings, check_name, check_not_reserved};
use flumen_model::{Code, TopicId};
use flumen_rpc::CreateTopic;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The error that makes a client close its connections and start from its bootstrap addresses (KIP-1102).
const REBOOTSTRAP_REQUIRED: i16 = 129;
/// An upper estimate of the memory of one topic or partition in a response.
const ENTRY_BYTES: usize = 256;
/// The maximum number of partitions in one DescribeTopicPartitions response, Kafka's default.
const PAGE_PARTITIONS_MAX: i32 = 2000;

/// A requested topic, or its error entry.
type Lookup = Result<Arc<Topic>, MetadataResponseTopic>;

pub(super) async fn metadata<B: IoBackend>(
    context: &RequestContext<B>,
    request: MetadataRequest,
    header: Header,
) -> flumen_model::Result<Vec<Bytes>> {
    let version = header.version;
    let with_operations = request.include_topic_authorized_operations;
    let create = request.allow_auto_topic_creation && context.setup.config.auto_create_topics;
    // Version 0 has no null list, and an empty one means all topics.
    let wanted = request.topics.filter(|topics| version > 0 || !topics.is_empty());
    let found = match wanted {
        None => visible_topics(context).await.into_iter().map(Ok).collect(),
        Some(wanted) => find_all(context, wanted, create, version).await,
    };
    let leaders = context.router().leaders();
    let raft_groups =
        found.iter().flatten().flat_map(|topic| topic.partitions.iter()).map(|one| one.raft_group);
    let changing = Vec::from_iter(raft_groups.filter(|one| leaders.is_changing(*one)));
    leaders.wait_for_successors(context.server.backend(), &changing, None).await;
    let entries = |topic: &Lookup| 1 + topic.as_ref().map_or(0, |topic| topic.partitions.len());
    let bytes = found.iter().map(entries).sum::<usize>() * ENTRY_BYTES;
    // Building a response yields to other tasks. Without a budget, all concurrent responses would be in
    // memory at once.
    let _memory = context.server.budgets().metadata.reserve(bytes).await;
    // Use one snapshot of the brokers, so that every leader in the response is also in its broker list.
    let known = context.brokers().with_last_leaders(context.server.names_last_leaders());
    let error = if context.on_metadata(version) { REBOOTSTRAP_REQUIRED } else { codes::NONE };
    let mut topics = EncodedList::new(header);
    let mut entries_since_yield = 0;
    for topic in found {
        entries_since_yield += entries(&topic);
        match topic {
            Ok(topic) => push_topic(context, header, &known, &topic, with_operations, &mut topics).await,
            Err(refused) => _ = topics.push(&refused),
        }
        if entries_since_yield >= SLICE {
            entries_since_yield = 0;
            context.server.backend().yield_now().await;
        }
    }
    let brokers = known.all().iter().map(|broker| {
        MetadataResponseBroker::default()
            .with_node_id(BrokerId(broker.id))
            .with_rack(known.rack(broker).filter(|_| version > 0))
            .with_host(text(broker.host.as_str()))
            .with_port(i32::from(broker.port))
    });
    let operations = context
        .operations_on(Resource::Cluster, request.include_cluster_authorized_operations && version <= 10);
    let response = MetadataResponse::default()
        .with_brokers(brokers.collect())
        .with_cluster_id(Some(text(context.setup.cluster.as_str())))
        .with_controller_id(known.admin_broker())
        .with_error_code(error)
        .with_cluster_authorized_operations(operations);
    topics.finish(|topics| response.clone().with_topics(topics))
}

/// The topics that the client may describe.
async fn visible_topics<B: IoBackend>(context: &RequestContext<B>) -> Vec<Arc<Topic>> {
    let view = context.view();
    let mut visible = Vec::new();
    for (done, topic) in view.topics().enumerate() {
        if context.may_describe_topic(topic.name.as_str()) {
            visible.push(topic.clone());
        }
        context.pace(done).await;
    }
    visible
}

/// Looks up the requested topics, without duplicates.
async fn find_all<B: IoBackend>(
    context: &RequestContext<B>,
    wanted: Vec<MetadataRequestTopic>,
    mut create: bool,
    version: i16,
) -> Vec<Lookup> {
    let mut found = Vec::new();
    let mut named = BTreeSet::new();
    let mut described = BTreeSet::new();
    for (done, requested) in wanted.into_iter().enumerate() {
        context.pace(done).await;
        if !named.insert((requested_name(&requested).cloned(), requested.topic_id)) {
            continue;
        }
        let topic = find(context, &requested, create).await;
        // Without a controller, each further creation would wait for its own timeout.
        create &= !matches!(topic, Err(codes::LEADER_NOT_AVAILABLE));
        // A topic may be named once by name and once by id.
        if topic.as_ref().map_or(true, |topic| described.insert(topic.id)) {
            found.push(topic.map_err(|code| refused(requested, code, version)));
        }
    }
    found
}

/// Looks up a topic by name or id, and creates it if `create` is set.
async fn find<B: IoBackend>(
    context: &RequestContext<B>,
    requested: &MetadataRequestTopic,
    create: bool,
) -> KafkaResult<Arc<Topic>> {
    let Some(name) = requested_name(requested) else {
        return context.authorized_topic(Api::Metadata, &TopicRef::Id(TopicId(requested.topic_id)));
    };
    let named = TopicRef::Name(name.as_str().to_owned());
    match context.authorized_topic(Api::Metadata, &named) {
        Err(codes::TOPIC_AUTHORIZATION_FAILED) => Err(codes::TOPIC_AUTHORIZATION_FAILED),
        Err(_) if create && check_not_reserved(name.as_str()).is_ok() => {
            auto_create_topic(context, name.as_str()).await?;
            // The topic exists now, and this error makes the client retry.
            context.topic(&named).map_err(|_| codes::LEADER_NOT_AVAILABLE)
        }
        // An invalid name gets a different error than an unknown one.
        Err(code) => Err(check_name("topic", name.as_str())
            .map_or_else(|error| kafka_code(Api::Metadata, &error), |()| code)),
        found => found,
    }
}

/// Auto-creates a topic, and waits until this core knows it.
async fn auto_create_topic<B: IoBackend>(context: &RequestContext<B>, name: &str) -> KafkaResult<()> {
    context.authorize_creation(name, &TopicSettings::default()).map_err(|error| error.code.kafka())?;
    let partitions = context.setup.config.default_partitions;
    let wanted = CreateTopic {
        name: name.to_owned(),
        partitions,
        replicas: -1,
        settings: Vec::new(),
        validate_only: false,
    };
    match context.router().call_controller(wanted).await {
        // Another client has just created it.
        Err(error) if error.code == Code::TopicExists => {}
        Err(error) => return Err(kafka_code(Api::Metadata, &error)),
        Ok(()) => context.log_topic_change(name, TopicChange::AutoCreated { partitions }),
    }
    wait_for_topic(context, name, 1).await;
    Ok(())
}

/// Lists topics in name order, one page of partitions per response.
pub(super) async fn describe_topic_partitions<B: IoBackend>(
    context: &RequestContext<B>,
    request: DescribeTopicPartitionsRequest,
    _version: i16,
) -> DescribeTopicPartitionsResponse {
    let mut names: Vec<_> = match request.topics.is_empty() {
        true => visible_topics(context).await.iter().map(|topic| name_of(topic)).collect(),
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
        // Unknown topics have no partitions, but also count towards the page size.
        if remaining == 0 || response.topics.len() >= PAGE_PARTITIONS_MAX as usize {
            response.next_cursor = Some(Cursor::default().with_topic_name(name));
            break;
        }
        let mut page = DescribeTopicPartitionsResponseTopic::default().with_name(Some(name.clone()));
        match context
            .authorized_topic(Api::DescribeTopicPartitions, &TopicRef::Name(name.as_str().to_owned()))
        {
            Err(code) => page.error_code = code,
            Ok(topic) => {
                let operations = context.operations_on(Resource::Topic(&name), true);
                page = page.with_topic_id(topic.id.0).with_topic_authorized_operations(operations);
                page.partitions = page_of(&context.brokers(), &topic, from, remaining);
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

/// Clients that request a topic by id send an arbitrary name with it, and match the response by id.
fn requested_name(requested: &MetadataRequestTopic) -> Option<&TopicName> {
    requested.name.as_ref().filter(|_| requested.topic_id.is_nil())
}

fn refused(requested: MetadataRequestTopic, code: i16, version: i16) -> MetadataResponseTopic {
    let response = MetadataResponseTopic::default().with_error_code(code);
    match requested_name(&requested) {
        Some(_) => response.with_name(requested.name),
        // Before version 12 the name must not be null.
        None => response.with_topic_id(requested.topic_id).with_name((version < 12).then(TopicName::default)),
    }
}

/// Appends a topic to a response. A wide one is encoded in steps.
async fn push_topic<B: IoBackend>(
    context: &RequestContext<B>,
    header: Header,
    brokers: &Brokers<'_>,
    topic: &Topic,
    with_operations: bool,
    topics: &mut EncodedList<MetadataResponseTopic>,
) {
    let operations = context.operations_on(Resource::Topic(topic.name.as_str()), with_operations);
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
    let entry = |partitions| {
        MetadataResponseTopic::default()
            .with_name(Some(name_of(topic)))
            .with_topic_id(topic.id.0)
            .with_partitions(partitions)
            .with_topic_authorized_operations(operations)
    };
    if topic.partitions.len() <= SLICE {
        topics.push(&entry(partitions.collect()));
        return;
    }
    let mut encoded = EncodedList::new(header);
    for partition in partitions {
        context.push(&mut encoded, partition).await;
    }
    topics.push_nested(encoded, entry);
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
            // The Java client does not accept null here.
            .with_eligible_leader_replicas(Some(Vec::new()))
            .with_last_known_elr(Some(Vec::new()))
    });
    described.collect()
}
