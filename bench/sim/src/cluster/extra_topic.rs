//! The creation of a topic that has its own checks, beside the main topic.

use super::context::ClusterContext;
use super::partition_client::PartitionClient;
use super::{BOOTSTRAP_TIMEOUT, verify};
use crate::oracle::Invariant;
use flumen_io::IoBackend;
use flumen_kafka::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use flumen_kafka::messages::{CreateTopicsRequest, CreateTopicsResponse};
use flumen_kafka::{Api, StrBytes};
use flumen_model::TopicId;
use std::rc::Rc;

pub(super) async fn create(
    context: &Rc<ClusterContext>,
    name: &'static str,
    partitions: u32,
    settings: Vec<(&'static str, String)>,
) -> Option<TopicId> {
    let config = |(key, value): (&'static str, String)| {
        CreatableTopicConfig::default()
            .with_name(StrBytes::from_static_str(key))
            .with_value(Some(value.into()))
    };
    let mut client = PartitionClient::new(context, "operator", context.key(0)).of_topic(name);
    let topic = CreatableTopic::default()
        .with_name(client.topic())
        .with_num_partitions(partitions as i32)
        .with_replication_factor(-1)
        .with_configs(settings.into_iter().map(config).collect());
    let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(5_000);
    let until = context.backend.now().plus(BOOTSTRAP_TIMEOUT);
    let mut error = None;
    while context.backend.now() < until && !context.observed.has_violation() {
        let response: Option<CreateTopicsResponse> = client.request(Api::CreateTopics, &request).await;
        error = response.and_then(|mut response| response.topics.pop()?.error_message).or(error);
        if let Some(id) =
            verify::topics(context, client.node()).await.ok().and_then(|mut all| all.remove(name))
        {
            return Some(id);
        }
        client.find_leader().await;
    }
    context.report(Invariant::NodeServes, format!("failed to create {name}: {error:?}"));
    None
}
