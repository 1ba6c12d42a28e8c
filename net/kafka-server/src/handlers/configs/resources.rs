//! ListConfigResources: the topics, brokers and groups whose settings DescribeConfigs shows.

use super::group::consumer_settings;
use super::{BROKER, BROKER_LOGGER, GROUP, TOPIC};
use crate::context::RequestContext;
use crate::handlers::text;
use crate::kafka_code;
use flumen_engine::groups::ListGroups;
use flumen_io::IoBackend;
use flumen_kafka::messages::list_config_resources_response::ConfigResource;
use flumen_kafka::messages::{ListConfigResourcesRequest, ListConfigResourcesResponse};
use flumen_kafka::{Api, codes};
use flumen_model::Result;
use std::collections::BTreeSet;

/// Flumen has no resources of this type.
const CLIENT_METRICS: i8 = 16;

pub(in crate::handlers) async fn list_config_resources<B: IoBackend>(
    context: &RequestContext<B>,
    request: ListConfigResourcesRequest,
    version: i16,
) -> ListConfigResourcesResponse {
    let response = ListConfigResourcesResponse::default();
    let types = request.resource_types;
    if let Err(error) = context.authorize_cluster(Api::ListConfigResources) {
        return response.with_error_code(error.code.kafka());
    }
    if !types.iter().all(|kind| [TOPIC, BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP].contains(kind)) {
        return response.with_error_code(codes::UNSUPPORTED_VERSION);
    }
    // Version 0 lists only client metrics.
    let is_wanted = |kind| version >= 1 && (types.is_empty() || types.contains(&kind));
    let resource =
        |kind, name: &str| ConfigResource::default().with_resource_type(kind).with_resource_name(text(name));
    let mut resources = Vec::new();
    if is_wanted(GROUP) {
        match configurable_groups(context).await {
            Ok(groups) => resources.extend(groups.iter().map(|group| resource(GROUP, group))),
            Err(error) => return response.with_error_code(kafka_code(Api::ListGroups, &error)),
        }
    }
    if is_wanted(BROKER) {
        resources
            .extend(context.brokers().all().iter().map(|broker| resource(BROKER, &broker.id.to_string())));
    }
    if is_wanted(TOPIC) {
        resources.extend(context.view().topics().map(|topic| resource(TOPIC, topic.name.as_str())));
    }
    response.with_config_resources(resources)
}

/// The groups that exist, and those that only have settings.
async fn configurable_groups<B: IoBackend>(context: &RequestContext<B>) -> Result<BTreeSet<String>> {
    let existing =
        context.router().call_coordinator(ListGroups).await?.into_iter().map(|group| group.group.into());
    Ok(existing.chain(consumer_settings(context, None).await?.into_iter().map(|(group, _)| group)).collect())
}
