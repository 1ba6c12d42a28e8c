//! The authorization checks of the handlers. Each takes its operation from the API's [`Rule`]. As in Kafka, a
//! right is checked before existence, so that an error does not reveal which topics or groups exist.

use crate::KafkaResult;
use crate::context::RequestContext;
use flumen_access::Resource;
use flumen_engine::metadata::Topic;
use flumen_io::IoBackend;
use flumen_kafka::messages::TopicName;
use flumen_kafka::{Api, Rule, TopicRef, codes};
use flumen_model::node::topic::{DEAD_LETTER_PREFIX, TopicSettings};
use flumen_model::security::{Operation, ResourceType};
use flumen_model::{Code, Error, Result, TopicId};
use std::sync::Arc;

/// The authorized operations of a response whose request did not ask for them.
pub(super) const OPERATIONS_OMITTED: i32 = i32::MIN;
/// The authorized operations on a node without security, as bit masks of `AclOperation`.
const TOPIC_OPERATIONS: i32 = 0b1101_1111_1000;
const GROUP_OPERATIONS: i32 = 0b1_0100_1000;
const CLUSTER_OPERATIONS: i32 = 0b1_1111_1010_0000;

impl<B: IoBackend> RequestContext<B> {
    pub(super) fn authorize_cluster(&self, api: Api) -> Result<()> {
        match api.rule() {
            Rule::SecurityAdmin(operation) => self.access.authorize_security_admin(operation),
            rule => self.access.authorize(required(rule.on_cluster()), Resource::Cluster),
        }
    }

    pub(super) fn authorize_group(&self, api: Api, group: &str) -> Result<()> {
        self.access.authorize(required(api.rule().on_group()), Resource::Group(group))
    }

    pub(super) fn authorize_topic(&self, api: Api, topic: &str) -> Result<()> {
        self.access.authorize(required(api.rule().on_topic()), Resource::Topic(topic))
    }

    pub(super) fn check_transactional_id(&self, api: Api, id: &str) -> KafkaResult<()> {
        self.access
            .authorize(api.on_transactional_id(), Resource::TransactionalId(id))
            .map_err(|error| error.code.kafka())
    }

    /// [`RequestContext::authorize_topic`], for responses without error messages.
    pub(super) fn check_topic(&self, api: Api, topic: &str) -> KafkaResult<()> {
        self.authorize_topic(api, topic).map_err(|error| error.code.kafka())
    }

    /// Whether the client has the right on the cluster that replaces those on topics or groups. A failure is
    /// not audited, since most clients use the other rights.
    pub(super) fn has_cluster_right(&self, api: Api) -> bool {
        self.access.is_granted(required(api.rule().on_cluster()), Resource::Cluster)
    }

    /// Looks up a topic for the data path, where verdicts are cached.
    ///
    /// # Errors
    /// Kafka's error code. Only an unknown id is reported without a right, since ACLs refer to names.
    pub(super) fn authorized_topic(&self, api: Api, named: &TopicRef) -> KafkaResult<Arc<Topic>> {
        let topic = self.topic(named);
        let authorized = match (&topic, named) {
            (Ok(topic), _) => self.access.authorize_topic(required(api.rule().on_topic()), topic),
            (Err(_), TopicRef::Name(name)) => self.authorize_topic(api, name),
            (Err(_), TopicRef::Id(_)) => Ok(()),
        };
        if let Err(error) = authorized {
            self.metrics().error_sent(&error);
            return Err(codes::TOPIC_AUTHORIZATION_FAILED);
        }
        topic
    }

    /// Whether a listing shows a topic. Filtering is not audited.
    pub(super) fn may_describe_topic(&self, topic: &str) -> bool {
        self.access.allows(Operation::Describe, Resource::Topic(topic))
    }

    /// Whether a listing shows a group.
    pub(super) fn may_describe_group(&self, group: &str) -> bool {
        self.access.allows(Operation::Describe, Resource::Group(group))
    }

    /// Authorizes the heartbeat of a consumer group or share group member.
    pub(super) fn authorize_member(&self, api: Api, group: &str, topics: Option<&[TopicName]>) -> Result<()> {
        self.authorize_group(api, group)?;
        topics.into_iter().flatten().try_for_each(|topic| self.authorize_topic(api, topic))
    }

    /// Authorizes a group's description, which names its assigned topics. The error does not name them.
    pub(super) fn authorize_assignments(
        &self,
        api: Api,
        topics: impl Iterator<Item = TopicId>,
    ) -> Result<()> {
        let view = self.view();
        let mut topics = topics.filter_map(|id| view.topic_by_id(id));
        let operation = required(api.rule().on_topic());
        topics.try_for_each(|topic| self.access.authorize_topic(operation, topic)).map_err(|_| {
            let message = "the group is assigned a topic that this client may not describe";
            Error::new(Code::TopicAuthorizationFailed, message)
        })
    }

    /// Authorizes a producer id: the right to write to any topic is enough (KIP-679).
    pub(super) fn authorize_producer_id(&self) -> Result<()> {
        let api = Api::InitProducerId;
        match self.access.allows_any(required(api.rule().on_topic()), ResourceType::Topic) {
            true => Ok(()),
            false => self.authorize_cluster(api),
        }
    }

    /// Authorizes the creation of a topic with `settings`.
    pub(super) fn authorize_creation(&self, topic: &str, settings: &TopicSettings) -> Result<()> {
        if !self.has_cluster_right(Api::CreateTopics) {
            self.authorize_topic(Api::CreateTopics, topic)?;
        }
        self.authorize_dead_letters(topic, settings)
    }

    /// Authorizes a topic's new settings. The node writes a queue's dead-letter records with its own rights,
    /// so a client that makes a topic a queue must be allowed to write there.
    pub(super) fn authorize_dead_letters(&self, topic: &str, settings: &TopicSettings) -> Result<()> {
        if !self.access.is_enabled() || !settings.over(self.shard().topic_defaults()).is_queue() {
            return Ok(());
        }
        self.authorize_topic(Api::Produce, &format!("{DEAD_LETTER_PREFIX}{topic}"))
    }

    /// The authorized operations for a response (KIP-430).
    pub(super) fn operations_on(&self, resource: Resource<'_>, is_requested: bool) -> i32 {
        match resource {
            _ if !is_requested => OPERATIONS_OMITTED,
            Resource::Cluster if !self.access.allows(Operation::Describe, resource) => 0,
            _ if self.access.is_enabled() => self.access.authorized_operations(resource),
            Resource::Topic(_) => TOPIC_OPERATIONS,
            Resource::Cluster => CLUSTER_OPERATIONS,
            _ => GROUP_OPERATIONS,
        }
    }
}

#[inline]
fn required(operation: Option<Operation>) -> Operation {
    operation.expect("a handler checks only the resources that its API's rule names")
}
