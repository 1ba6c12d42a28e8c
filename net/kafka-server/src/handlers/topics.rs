//! CreateTopics, DeleteTopics and CreatePartitions. The controller makes each change, on whichever node it
//! runs. The response is sent once this core has applied the change.

use super::configs::{settings_of, source_of};
use super::placement::{StaticError, check_new_assignments, follow_assignments, size_of};
use super::{wait_for_topic, wait_for_topic_deletion};
use crate::context::RequestContext;
use crate::handlers::{outcome, text};
use bytes::Bytes;
use flumen_access::Resource;
use flumen_connection::TopicChange;
use flumen_engine::metadata::{Command, topic_exists};
use flumen_io::IoBackend;
use flumen_kafka::messages::create_partitions_request::CreatePartitionsTopic;
use flumen_kafka::messages::create_partitions_response::CreatePartitionsTopicResult;
use flumen_kafka::messages::create_topics_request::CreatableTopic;
use flumen_kafka::messages::create_topics_response::{CreatableTopicConfigs, CreatableTopicResult};
use flumen_kafka::messages::delete_topics_response::DeletableTopicResult;
use flumen_kafka::messages::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreateTopicsRequest, CreateTopicsResponse,
    DeleteTopicsRequest, DeleteTopicsResponse, TopicName,
};
use flumen_kafka::{Api, EncodedList, Header, StrBytes, TopicRef, codes};
use flumen_model::node::topic::TopicSettings;
use flumen_model::security::Operation;
use flumen_model::{Code, Error, Result, TopicId};
use flumen_rpc::{ChangeMetadata, CreateTopic, DeleteTopic, GrowTopic};
use std::collections::BTreeSet;

/// Kafka's error code and message.
type ErrorAndMessage = (i16, Option<StrBytes>);

const REPEATED: StaticError = (codes::INVALID_REQUEST, "the request names the topic more than once");
const UNKNOWN: StaticError = (codes::UNKNOWN_TOPIC_OR_PARTITION, "the topic does not exist");
const NOT_DELETABLE: StaticError =
    (codes::TOPIC_AUTHORIZATION_FAILED, "the ACLs do not allow this client to delete the topic");
const OTHER_NAME: StaticError =
    (codes::INVALID_REQUEST, "the topic with this id has a different name; give either the id or the name");

pub(super) async fn create_topics<B: IoBackend>(
    context: &RequestContext<B>,
    request: CreateTopicsRequest,
    header: Header,
) -> Result<Vec<Bytes>> {
    let mut results = EncodedList::new(header);
    let repeated = repeated(context, request.topics.iter().map(|topic| &topic.name)).await;
    for topic in request.topics.into_iter().filter(|topic| !repeated.contains(&topic.name)) {
        results.push(&create_topic_result(context, topic, request.validate_only, header.version).await);
        // A validate-only request places thousands of partitions without ever yielding.
        context.server.backend().yield_now().await;
    }
    let (code, message) = refused(REPEATED);
    for name in repeated {
        let result = CreatableTopicResult::default().with_name(name).with_error_code(code);
        context.push(&mut results, result.with_error_message(message.clone())).await;
    }
    results.finish(|results| CreateTopicsResponse::default().with_topics(results))
}

/// The names that occur more than once. As in Kafka, all their entries fail.
async fn repeated<B: IoBackend>(
    context: &RequestContext<B>,
    names: impl Iterator<Item = &TopicName>,
) -> BTreeSet<TopicName> {
    let mut seen = BTreeSet::new();
    let mut repeated = BTreeSet::new();
    for (done, name) in names.enumerate() {
        if !seen.insert(name) {
            repeated.insert(name.clone());
        }
        context.pace(done).await;
    }
    repeated
}

async fn create_topic_result<B: IoBackend>(
    context: &RequestContext<B>,
    requested: CreatableTopic,
    validate_only: bool,
    version: i16,
) -> CreatableTopicResult {
    let result = CreatableTopicResult::default()
        .with_name(requested.name.clone())
        .with_error_message(None)
        .with_num_partitions(-1)
        .with_replication_factor(-1);
    let (partitions, replicas) = match create_topic(context, &requested, validate_only).await {
        Ok(created) if version >= 5 => created,
        Ok(_) => return result,
        Err((code, message)) => return result.with_error_code(code).with_error_message(message),
    };
    let topic = context.topic(&TopicRef::Name(requested.name.as_str().to_owned()));
    let result = result.with_topic_id(topic.as_ref().map_or(uuid::Uuid::nil(), |topic| topic.id.0));
    if !context.access.allows(Operation::DescribeConfigs, Resource::Topic(&requested.name)) {
        return result.with_topic_config_error_code(codes::TOPIC_AUTHORIZATION_FAILED);
    }
    let result = result.with_num_partitions(partitions as i32).with_replication_factor(replicas);
    let Ok(topic) = topic else { return result };
    let configs = settings_of(context, &topic).into_iter().map(|setting| {
        CreatableTopicConfigs::default()
            .with_name(StrBytes::from_static_str(setting.key))
            .with_value(Some(text(setting.value)))
            .with_config_source(source_of(setting.source))
    });
    result.with_configs(Some(configs.collect()))
}

/// Creates a topic and returns its partition count and replication factor. An existing topic is reported
/// before any other error except a missing right.
async fn create_topic<B: IoBackend>(
    context: &RequestContext<B>,
    requested: &CreatableTopic,
    validate_only: bool,
) -> std::result::Result<(u32, i16), ErrorAndMessage> {
    let to_kafka = |error: Error| outcome(Api::CreateTopics, &Err::<(), _>(error));
    let name = requested.name.as_str().to_owned();
    let pairs =
        requested.configs.iter().map(|pair| (pair.name.as_str(), pair.value.as_deref().unwrap_or("")));
    // The controller rejects invalid settings.
    let own_settings = TopicSettings::default().altered(pairs).unwrap_or_default();
    context.authorize_creation(&name, &own_settings).map_err(to_kafka)?;
    if context.topic(&TopicRef::Name(name.clone())).is_ok() {
        // Check with the controller: the topic may just have been deleted through another node.
        let settings = Vec::new();
        let probe =
            CreateTopic { name: name.clone(), partitions: 1, replicas: -1, settings, validate_only: true };
        match context.router().call_controller(probe).await {
            Err(error) if error.code != Code::TopicExists => return Err(to_kafka(error)),
            Err(_) => return Err(to_kafka(topic_exists(&name))),
            Ok(()) => {}
        }
    }
    let view = context.view();
    let (partitions, replicas) = size_of(requested, &context.setup, &view).map_err(refused)?;
    let factor = view
        .replication_factor(view.factor_or_default(replicas, context.shard().limits()))
        .map_err(to_kafka)?;
    let mut settings = Vec::with_capacity(requested.configs.len());
    for pair in &requested.configs {
        let value = pair.value.as_ref().map_or("", |value| value.as_str());
        if pair.value.is_some() && value.is_empty() {
            // In Kafka the empty string is a value, and only null selects the default. An empty
            // `cleanup.policy` keeps records forever.
            TopicSettings::default().set(pair.name.as_str(), value).map_err(to_kafka)?;
        }
        settings.push((pair.name.as_str().to_owned(), value.to_owned()));
    }
    let create = CreateTopic { name, partitions, replicas, settings: settings.clone(), validate_only };
    context.router().call_controller(create).await.map_err(to_kafka)?;
    if !validate_only {
        context.log_topic_change(&requested.name, TopicChange::Created { partitions, settings: &settings });
        wait_for_topic(context, requested.name.as_str(), 1).await;
        let assignments = requested.assignments.iter().map(|one| (one.partition_index, &one.broker_ids[..]));
        follow_assignments(context, &requested.name, assignments).await.map_err(misplaced)?;
    }
    let replicas_max =
        if replicas == -1 { context.shard().limits().default_replicas } else { replicas as usize };
    Ok((partitions, factor.replicas(view.size()).min(replicas_max) as i16))
}

pub(super) async fn delete_topics<B: IoBackend>(
    context: &RequestContext<B>,
    request: DeleteTopicsRequest,
    header: Header,
) -> Result<Vec<Bytes>> {
    let by_name = request.topic_names.into_iter().map(|name| (Some(name), uuid::Uuid::nil()));
    let by_either = request.topics.into_iter().map(|topic| (topic.name, topic.topic_id));
    let mut results = EncodedList::new(header);
    for (name, id) in by_name.chain(by_either) {
        let result = match name {
            Some(name) if id.is_nil() => delete_by_name(context, name).await,
            name => delete_by_id(context, TopicId(id), name).await,
        };
        context.push(&mut results, result).await;
    }
    results.finish(|results| DeleteTopicsResponse::default().with_responses(results))
}

/// Asks the controller even if this node does not know the topic, which may just have been created
/// through another node.
async fn delete_by_name<B: IoBackend>(context: &RequestContext<B>, name: TopicName) -> DeletableTopicResult {
    let no_id = TopicId(uuid::Uuid::nil());
    let id = context.view().topic(name.as_str()).map_or(no_id, |topic| topic.id);
    if !context.has_cluster_right(Api::DeleteTopics) {
        let authorized = context.authorize_topic(Api::DeleteTopics, &name);
        // As in Kafka, deleting by name reveals whether the topic exists, and so needs the right to describe
        // it.
        let described = authorized.clone().and_then(|()| context.authorize_topic(Api::Metadata, &name));
        if authorized.is_err() && id == no_id && context.may_describe_topic(&name) {
            return deletion(Some(name), no_id, refused(UNKNOWN));
        } else if described.is_err() {
            return deletion(Some(name), no_id, outcome(Api::DeleteTopics, &described));
        }
    }
    let deleted = context.router().call_controller(DeleteTopic(name.as_str().to_owned())).await;
    if deleted.is_ok() {
        context.log_topic_change(&name, TopicChange::Deleted);
        wait_for_topic_deletion(context, id).await;
    }
    deletion(Some(name), id, outcome(Api::DeleteTopics, &deleted))
}

/// Sends the id to the controller, because the name may by now belong to a newer topic.
async fn delete_by_id<B: IoBackend>(
    context: &RequestContext<B>,
    id: TopicId,
    given_name: Option<TopicName>,
) -> DeletableTopicResult {
    let may_delete_any = context.has_cluster_right(Api::DeleteTopics);
    if !may_delete_any && context.view().topic_by_id(id).is_none() {
        // ACLs refer to names, so the controller must not delete a topic whose name is unknown here.
        context.router().catch_up(context.shard()).await;
    }
    let name = context.view().topic_by_id(id).map(|topic| super::name_of(topic));
    match &name {
        _ if may_delete_any => {}
        None => return deletion(given_name, id, (codes::UNKNOWN_TOPIC_ID, None)),
        Some(name) if context.authorize_topic(Api::DeleteTopics, name).is_err() => {
            let visible = context.may_describe_topic(name).then(|| name.clone());
            return deletion(visible, id, refused(NOT_DELETABLE));
        }
        Some(_) => {}
    }
    // Clients that delete by id may send an empty name with it.
    if name.is_some() && given_name.as_ref().is_some_and(|given| !given.is_empty()) && given_name != name {
        return deletion(given_name, id, refused(OTHER_NAME));
    }
    let command = ChangeMetadata(Box::new(Command::DeleteTopic { topic: id }));
    let result = match context.router().call_controller(command).await {
        Err(error) if error.code == Code::UnknownTopic => (codes::UNKNOWN_TOPIC_ID, None),
        Err(error) => outcome(Api::DeleteTopics, &Err::<(), _>(error)),
        Ok(()) => {
            // This node may never have learned the name of a topic that was created a moment ago.
            let topic = name.as_ref().map_or_else(|| id.0.to_string(), |name| name.as_str().to_owned());
            context.log_topic_change(&topic, TopicChange::Deleted);
            wait_for_topic_deletion(context, id).await;
            (codes::NONE, None)
        }
    };
    deletion(name.or(given_name), id, result)
}

pub(super) async fn create_partitions<B: IoBackend>(
    context: &RequestContext<B>,
    request: CreatePartitionsRequest,
    header: Header,
) -> Result<Vec<Bytes>> {
    let mut results = EncodedList::new(header);
    let repeated = repeated(context, request.topics.iter().map(|topic| &topic.name)).await;
    for topic in request.topics.into_iter().filter(|topic| !repeated.contains(&topic.name)) {
        results.push(&grow(context, topic, request.validate_only).await);
        context.server.backend().yield_now().await;
    }
    let (code, message) = refused(REPEATED);
    for name in repeated {
        let result = CreatePartitionsTopicResult::default().with_name(name).with_error_code(code);
        context.push(&mut results, result.with_error_message(message.clone())).await;
    }
    results.finish(|results| CreatePartitionsResponse::default().with_results(results))
}

async fn grow<B: IoBackend>(
    context: &RequestContext<B>,
    requested: CreatePartitionsTopic,
    validate_only: bool,
) -> CreatePartitionsTopicResult {
    let result =
        CreatePartitionsTopicResult::default().with_name(requested.name.clone()).with_error_message(None);
    if let denied @ Err(_) = context.authorize_topic(Api::CreatePartitions, &requested.name) {
        let (code, message) = outcome(Api::CreatePartitions, &denied);
        return result.with_error_code(code).with_error_message(message);
    }
    if requested.assignments.as_ref().is_some_and(|assignments| !assignments.is_empty()) {
        // Validate the assignments against the topic's current metadata.
        context.router().catch_up(context.shard()).await;
    }
    // The controller rejects an unknown topic.
    let known = context.topic(&TopicRef::Name(requested.name.as_str().to_owned()));
    let refusal = known
        .ok()
        .and_then(|topic| check_new_assignments(&requested, &topic, &context.setup, &context.view()));
    if let Some(refusal) = refusal {
        let (code, message) = refused(refusal);
        return result.with_error_code(code).with_error_message(message);
    }
    let name = requested.name.as_str().to_owned();
    let partitions = u32::try_from(requested.count).unwrap_or(0);
    let grown = context.router().call_controller(GrowTopic { name, partitions, validate_only }).await;
    let (mut code, mut message) = outcome(Api::CreatePartitions, &grown);
    if grown.is_ok() && !validate_only {
        context.log_topic_change(&requested.name, TopicChange::PartitionsAdded { partitions });
        wait_for_topic(context, requested.name.as_str(), partitions as usize).await;
        let assignments = requested.assignments.iter().flatten().rev().map(|one| &one.broker_ids[..]);
        if let Err(error) =
            follow_assignments(context, &requested.name, (0..requested.count).rev().zip(assignments)).await
        {
            (code, message) = misplaced(error);
        }
    }
    result.with_error_code(code).with_error_message(message)
}

fn refused((code, message): StaticError) -> ErrorAndMessage {
    (code, Some(StrBytes::from_static_str(message)))
}

/// The partitions exist, so the code must be one that clients do not retry.
fn misplaced(error: Error) -> ErrorAndMessage {
    (codes::INVALID_REPLICA_ASSIGNMENT, Some(text(error.message)))
}

fn deletion(name: Option<TopicName>, id: TopicId, (code, message): ErrorAndMessage) -> DeletableTopicResult {
    DeletableTopicResult::default()
        .with_name(name)
        .with_topic_id(id.0)
        .with_error_code(code)
        .with_error_message(message)
}
