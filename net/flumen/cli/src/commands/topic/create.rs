//! The creation of a topic: `flumen topic create`.

use super::{settings, warnings};
use crate::args::topic::CreateTopic;
use crate::commands::rights::Rights;
use crate::print::{self, OutputFormat, units};
use flumen_access::Resource;
use flumen_admin::node_client::NodeClient;
use flumen_model::node::topic::{CLEANUP_POLICY, includes_compact};
use flumen_model::security::Operation;
use flumen_model::{Code, Error, Result};
use flumen_wire::{CreateTopicRequest, TopicMetadata};
use serde::Serialize;

#[derive(Serialize)]
struct CreateResult {
    name: String,
    /// `None` for an existing topic that the user may not describe.
    id: Option<String>,
    /// `None` for the node's default, if the user may not describe the topic.
    partitions: Option<u32>,
    /// Only with `--if-not-exists`.
    #[serde(skip_serializing_if = "Option::is_none")]
    created: Option<bool>,
}

pub(super) fn run(node_client: &mut NodeClient, args: &CreateTopic, output: OutputFormat) -> Result<()> {
    let request = request(args)?;
    let result = match create(node_client, args, &request) {
        Err(error) if error.code == Code::TopicExists && args.if_not_exists => {
            existing(node_client, args, &request)?
        }
        result => result.map_err(|error| settings::with_unit_hint(error, &args.set))?,
    };
    output.print(&result, |topic| {
        let partitions =
            topic.partitions.map(|count| format!(" with {}", units::counted(count.into(), "partition")));
        let partitions = partitions.unwrap_or_default();
        match topic.created {
            Some(false) => format!("{} already exists{partitions}\n", topic.name),
            _ => format!("created {}{partitions}\n", topic.name),
        }
    });
    Ok(())
}

fn request(args: &CreateTopic) -> Result<CreateTopicRequest> {
    let queue = args.queue.then(|| ("queue".to_owned(), "true".to_owned()));
    let set = args.set.iter().map(|pair| (pair.key.clone(), pair.value.clone()));
    let replicas = args.replicas.map(|replicas| ("replication.factor".to_owned(), replicas.to_string()));
    let policy = args.set.iter().rfind(|pair| pair.key == CLEANUP_POLICY);
    if args.compact && policy.is_some_and(|policy| !includes_compact(&policy.value)) {
        let message = "--compact contradicts a cleanup.policy without compact; omit one of them";
        return Err(Error::new(Code::InvalidRequest, message));
    }
    let compact =
        (args.compact && policy.is_none()).then(|| (CLEANUP_POLICY.to_owned(), "compact".to_owned()));
    let settings = queue.into_iter().chain(compact).chain(replicas).chain(set).collect();
    Ok(CreateTopicRequest { name: args.name.clone(), partitions: args.partitions.unwrap_or(1), settings })
}

fn create(
    node_client: &mut NodeClient,
    args: &CreateTopic,
    request: &CreateTopicRequest,
) -> Result<CreateResult> {
    let (id, partitions) = match args.partitions {
        Some(_) => (node_client.call(request)?.id, Some(request.partitions)),
        None => {
            let id = node_client.call_node(&CreateTopicRequest { partitions: 0, ..request.clone() })?.id;
            (id, visible(node_client, &args.name)?.map(|topic| topic.partitions.len() as u32))
        }
    };
    let queue = request.settings.iter().rfind(|(key, _)| key == "queue");
    if queue.is_none_or(|(_, value)| value != "true") {
        warnings::warn(warnings::of_queue_settings(&args.name, &args.set));
    }
    for pair in args.set.iter().filter(|pair| pair.value.is_empty()) {
        print::note(&format!("note: the value of {} is empty, so its default applies", pair.key));
    }
    let created = args.if_not_exists.then_some(true);
    Ok(CreateResult { name: args.name.clone(), id: Some(id.to_string()), partitions, created })
}

/// Describes the topic that has the name, and notes where it differs from the request.
fn existing(
    node_client: &mut NodeClient,
    args: &CreateTopic,
    request: &CreateTopicRequest,
) -> Result<CreateResult> {
    let mut result =
        CreateResult { name: args.name.clone(), id: None, partitions: None, created: Some(false) };
    let topic = match visible(node_client, &args.name) {
        // This node may not have applied another client's creation yet.
        Err(error) if error.code == Code::UnknownTopic => None,
        topic => topic?,
    };
    let Some(topic) = topic else { return Ok(result) };
    result.id = Some(topic.id.to_string());
    result.partitions = Some(topic.partitions.len() as u32);

    let mut differences = Vec::new();
    if args.partitions.is_some() && args.partitions != result.partitions {
        differences.push(units::counted(topic.partitions.len() as u64, "partition"));
    }
    if Rights(node_client).has(Operation::DescribeConfigs, Resource::Topic(&args.name))? {
        for setting in settings::effective(&topic.settings) {
            if let Some((key, requested)) = request.settings.iter().rfind(|(key, _)| key == setting.key)
                && let Some(value) = setting.value.filter(|value| !requested.is_empty() && value != requested)
            {
                differences.push(format!("{key}={value}"));
            }
        }
    }
    if !differences.is_empty() {
        let kept = differences.join(", ");
        print::note(&format!("note: {} keeps {kept}; change it with `flumen topic alter`", args.name));
    }
    Ok(result)
}

/// The topic, if the user may describe it.
fn visible(node_client: &mut NodeClient, name: &str) -> Result<Option<TopicMetadata>> {
    let may_describe = Rights(node_client).has(Operation::Describe, Resource::Topic(name))?;
    may_describe.then(|| node_client.topic(name)).transpose()
}
