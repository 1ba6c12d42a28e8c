//! Topics created, deleted and grown. The controller makes each change, wherever it is, and it is answered when this core knows
//! of it.

use crate::connection::Connection;
use crate::handlers::{outcome, text};
use flumen_cores::{CreateTopic, DeleteTopic, GrowTopic};
use flumen_engine::metadata::topic_exists;
use flumen_io::Host;
use flumen_kafka::messages::create_partitions_request::CreatePartitionsTopic;
use flumen_kafka::messages::create_partitions_response::CreatePartitionsTopicResult;
use flumen_kafka::messages::create_topics_request::CreatableTopic;
use flumen_kafka::messages::create_topics_response::{CreatableTopicConfigs, CreatableTopicResult};
use flumen_kafka::messages::delete_topics_response::DeletableTopicResult;
use flumen_kafka::messages::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreateTopicsRequest, CreateTopicsResponse,
    DeleteTopicsRequest, DeleteTopicsResponse, TopicName,
};
use flumen_kafka::{Api, StrBytes, TopicRef, codes};
use flumen_model::node::topic::TopicSettings;
use flumen_model::{Code, Error, TopicId};
use std::collections::BTreeSet;
use std::rc::Rc;

use super::configs::source_of;
use super::placement::{Refusal, refuse_growth, size_of};

/// Kafka's code and sentence in an answer.
type Told = (i16, Option<StrBytes>);

const REPEATED: Refusal = (codes::INVALID_REQUEST, "name each topic once in a request");

impl<H: Host> Connection<H> {
    pub(super) async fn create_topics(
        self: &Rc<Self>,
        request: CreateTopicsRequest,
        version: i16,
    ) -> CreateTopicsResponse {
        let mut response = CreateTopicsResponse::default();
        let repeated = repeated(request.topics.iter().map(|topic| &topic.name));
        for topic in request.topics {
            if !repeated.contains(&topic.name) {
                response.topics.push(self.create(topic, request.validate_only, version).await);
            }
        }
        let (code, message) = refused(REPEATED);
        response.topics.extend(repeated.into_iter().map(|name| {
            CreatableTopicResult::default()
                .with_name(name)
                .with_error_code(code)
                .with_error_message(message.clone())
        }));
        response
    }

    async fn create(&self, asked: CreatableTopic, rehearse: bool, version: i16) -> CreatableTopicResult {
        let result = CreatableTopicResult::default()
            .with_name(asked.name.clone())
            .with_num_partitions(-1)
            .with_replication_factor(-1);
        let (partitions, replicas) = match self.make(&asked, rehearse).await {
            Ok(made) if version >= 5 => made,
            Ok(_) => return result,
            Err((code, message)) => return result.with_error_code(code).with_error_message(message),
        };
        let result = result.with_num_partitions(partitions as i32).with_replication_factor(replicas);
        let Ok(topic) = self.topic(&TopicRef::Name(asked.name.as_str().to_owned())) else { return result };
        let configs = self.settings_of(&topic).into_iter().map(|setting| {
            CreatableTopicConfigs::default()
                .with_name(StrBytes::from_static_str(setting.key))
                .with_value(Some(text(setting.value)))
                .with_config_source(source_of(setting.source))
        });
        result.with_topic_id(topic.id.0).with_configs(Some(configs.collect()))
    }

    /// Creates a topic and returns how many partitions it has and how many replicas these have, or Kafka's code and why not.
    /// Whoever asks for one that is there is told so before anything else is looked at.
    async fn make(&self, asked: &CreatableTopic, rehearse: bool) -> std::result::Result<(u32, i16), Told> {
        let told = |error: Error| outcome(Api::CreateTopics, &Err::<(), _>(error));
        let name = asked.name.as_str().to_owned();
        if self.topic(&TopicRef::Name(name.clone())).is_ok() {
            // It may have been deleted on another node a moment ago.
            let settings = Vec::new();
            let again =
                CreateTopic { name: name.clone(), partitions: 1, replicas: -1, settings, rehearse: true };
            match self.router().ask_controller(again).await {
                Err(error) if error.code != Code::TopicExists => return Err(told(error)),
                Err(_) => return Err(told(topic_exists(&name))),
                Ok(()) => {}
            }
        }
        let view = self.view();
        let (partitions, replicas) = size_of(asked, &self.setup, &view).map_err(refused)?;
        let factor = view.replication_factor(replicas).map_err(told)?;
        let mut settings = Vec::with_capacity(asked.configs.len());
        for pair in &asked.configs {
            let value = pair.value.as_ref().map_or("", |value| value.as_str());
            if pair.value.is_some() && value.is_empty() {
                // In Kafka that is a value, and of `cleanup.policy` one that keeps records for ever; none is the default.
                TopicSettings::default().set(pair.name.as_str(), value).map_err(told)?;
            }
            settings.push((pair.name.as_str().to_owned(), value.to_owned()));
        }
        let create = CreateTopic { name, partitions, replicas, settings, rehearse };
        self.router().ask_controller(create).await.map_err(told)?;
        if !rehearse {
            self.hear_of(asked.name.as_str(), 1).await;
        }
        let most = if replicas == -1 { self.shard().limits().default_replicas } else { usize::MAX };
        Ok((partitions, factor.replicas(view.size()).min(most) as i16))
    }

    pub(super) async fn delete_topics(
        self: &Rc<Self>,
        request: DeleteTopicsRequest,
        _version: i16,
    ) -> DeleteTopicsResponse {
        let by_name = request.topic_names.into_iter().map(|name| (Some(name), TopicId(uuid::Uuid::nil())));
        let by_either = request.topics.into_iter().map(|topic| (topic.name, TopicId(topic.topic_id)));
        let mut response = DeleteTopicsResponse::default();
        for (name, id) in by_name.chain(by_either) {
            response.responses.push(self.delete(name, id).await);
        }
        response
    }

    async fn delete(&self, name: Option<TopicName>, id: TopicId) -> DeletableTopicResult {
        let asked = match &name {
            Some(name) => TopicRef::Name(name.as_str().to_owned()),
            None => TopicRef::Id(id),
        };
        let known = self.topic(&asked);
        let (name, id) = match (&known, name) {
            (Ok(topic), _) => (super::name_of(topic), topic.id),
            // One that was just made elsewhere may not be known here yet.
            (Err(_), Some(name)) => (name, id),
            (Err(code), None) => {
                return DeletableTopicResult::default()
                    .with_name(None)
                    .with_topic_id(id.0)
                    .with_error_code(*code);
            }
        };
        let deleted = self.router().ask_controller(DeleteTopic(name.as_str().to_owned())).await;
        if deleted.is_ok() {
            self.hear_no_more_of(id).await;
        }
        let (code, message) = outcome(Api::DeleteTopics, &deleted);
        DeletableTopicResult::default()
            .with_name(Some(name))
            .with_topic_id(id.0)
            .with_error_code(code)
            .with_error_message(message)
    }

    pub(super) async fn create_partitions(
        self: &Rc<Self>,
        request: CreatePartitionsRequest,
        _version: i16,
    ) -> CreatePartitionsResponse {
        let mut response = CreatePartitionsResponse::default();
        let repeated = repeated(request.topics.iter().map(|topic| &topic.name));
        for topic in request.topics {
            if !repeated.contains(&topic.name) {
                response.results.push(self.grow(topic, request.validate_only).await);
            }
        }
        let (code, message) = refused(REPEATED);
        response.results.extend(repeated.into_iter().map(|name| {
            CreatePartitionsTopicResult::default()
                .with_name(name)
                .with_error_code(code)
                .with_error_message(message.clone())
        }));
        response
    }

    async fn grow(&self, asked: CreatePartitionsTopic, rehearse: bool) -> CreatePartitionsTopicResult {
        let result = CreatePartitionsTopicResult::default().with_name(asked.name.clone());
        // The controller refuses a topic that it does not know.
        let known = self.topic(&TopicRef::Name(asked.name.as_str().to_owned()));
        let refusal = known.ok().and_then(|topic| refuse_growth(&asked, &topic, &self.setup, &self.view()));
        if let Some(refusal) = refusal {
            let (code, message) = refused(refusal);
            return result.with_error_code(code).with_error_message(message);
        }
        let (name, partitions) = (asked.name.as_str().to_owned(), u32::try_from(asked.count).unwrap_or(0));
        let grown = self.router().ask_controller(GrowTopic { name, partitions, rehearse }).await;
        if grown.is_ok() && !rehearse {
            self.hear_of(asked.name.as_str(), partitions as usize).await;
        }
        let (code, message) = outcome(Api::CreatePartitions, &grown);
        result.with_error_code(code).with_error_message(message)
    }
}

fn refused((code, message): Refusal) -> Told {
    (code, Some(StrBytes::from_static_str(message)))
}

/// The names that come more than once. Nothing is done for any of them, as in Kafka.
fn repeated<'a>(names: impl Iterator<Item = &'a TopicName>) -> BTreeSet<TopicName> {
    let mut seen = BTreeSet::new();
    names.filter(|name| !seen.insert(*name)).cloned().collect()
}
