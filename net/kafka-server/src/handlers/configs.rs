//! DescribeConfigs, AlterConfigs and IncrementalAlterConfigs for topics, brokers and groups. `flumen-model`
//! defines the settings and their valid values.

mod broker;
mod group;
mod live;
mod mirrors;
pub(super) mod resources;
mod security;
mod throttles;

use super::bounded::Repeats;
use crate::context::RequestContext;
use crate::handlers::{outcome, text};
use bytes::Bytes;
use flumen_connection::TopicChange;
use flumen_engine::metadata::Topic;
use flumen_io::IoBackend;
use flumen_kafka::messages::describe_configs_request::DescribeConfigsResource;
use flumen_kafka::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult, DescribeConfigsSynonym,
};
use flumen_kafka::messages::{
    AlterConfigsRequest, AlterConfigsResponse, DescribeConfigsRequest, DescribeConfigsResponse,
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse, alter_configs_response,
    incremental_alter_configs_response,
};
use flumen_kafka::source::MIRROR_ORIGIN;
use flumen_kafka::{Api, EncodedList, Header, StrBytes, TopicRef};
use flumen_model::node::topic::{Change, Effective, SettingType, Source, TopicSettings};
use flumen_model::{Code, Error, Result};
use flumen_rpc::AlterTopic;
use std::collections::{BTreeMap, BTreeSet};

/// The `ConfigResource.Type` of a topic.
const TOPIC: i8 = 2;
/// The `ConfigResource.Type` of a broker.
const BROKER: i8 = 4;
/// The `ConfigResource.Type` of a broker's loggers.
const BROKER_LOGGER: i8 = 8;
/// The `ConfigResource.Type` of a group.
const GROUP: i8 = 32;
/// `AlterConfigOp.OpType`.
const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

/// The `ConfigSource` of a value set on a group.
const GROUP_CONFIG_SOURCE: i8 = 8;
/// The `ConfigSource` of a broker value that was set at run time.
const DYNAMIC_BROKER_CONFIG_SOURCE: i8 = 2;

/// `ConfigSource`: a topic's own value, the node's configuration, or the default.
pub(super) fn source_of(source: Source) -> i8 {
    match source {
        Source::Topic => 1,
        Source::Node => 4,
        Source::Default => 5,
    }
}

/// `ConfigDef.Type`.
fn type_of(setting: SettingType) -> i8 {
    match setting {
        SettingType::Boolean => 1,
        SettingType::String => 2,
        SettingType::Int => 3,
        SettingType::Long => 5,
        SettingType::Double => 6,
        SettingType::List => 7,
    }
}

/// One setting of a topic, broker or group in a DescribeConfigs response.
struct ConfigEntry {
    name: String,
    setting_type: SettingType,
    /// The effective value, followed by those that it overrides. Each has its name at its `ConfigSource`.
    values: Vec<(String, i8, String)>,
    about: &'static str,
    read_only: bool,
}

impl ConfigEntry {
    fn of_topic(setting: Effective) -> ConfigEntry {
        let of_node = broker::name_of(setting.key).unwrap_or_else(|| setting.key.to_owned());
        let values = std::iter::once((setting.source, setting.value)).chain(setting.beneath);
        let named = values.map(|(source, value)| match source {
            Source::Topic => (setting.key.to_owned(), source_of(source), value),
            _ => (of_node.clone(), source_of(source), value),
        });
        ConfigEntry {
            name: setting.key.to_owned(),
            setting_type: setting.setting_type,
            values: named.collect(),
            about: setting.about,
            read_only: false,
        }
    }

    fn result(self, synonyms: bool, documentation: bool) -> DescribeConfigsResourceResult {
        let (_, source, value) = self.values.first().expect("a setting has a value");
        let entry = DescribeConfigsResourceResult::default()
            .with_name(text(self.name))
            .with_value(Some(text(value.as_str())))
            .with_config_source(*source)
            .with_config_type(type_of(self.setting_type))
            .with_read_only(self.read_only)
            .with_documentation(documentation.then(|| StrBytes::from_static_str(self.about)));
        let synonym = |(name, source, value): (String, i8, String)| {
            DescribeConfigsSynonym::default()
                .with_name(text(name))
                .with_value(Some(text(value)))
                .with_source(source)
        };
        match synonyms {
            true => entry.with_synonyms(self.values.into_iter().map(synonym).collect()),
            false => entry,
        }
    }
}

pub(super) async fn describe_configs<B: IoBackend>(
    context: &RequestContext<B>,
    request: DescribeConfigsRequest,
    header: Header,
) -> Result<Vec<Bytes>> {
    let synonyms = request.include_synonyms;
    let documentation = request.include_documentation;
    let mut results = EncodedList::new(header);
    let mut repeats = Repeats::new();
    // Every group name has settings, so only this limit bounds the response. It allows all groups, and as
    // many again that have only settings.
    let mut groups_left = 2 * context.shard().limits().consumer_groups_max;
    for (done, resource) in request.resources.into_iter().enumerate() {
        context.pace(done).await;
        let kind = resource.resource_type;
        // Normalize the broker id, which has many spellings.
        let number =
            resource.resource_name.parse::<i32>().ok().filter(|_| [BROKER, BROKER_LOGGER].contains(&kind));
        let key = (kind, number.map_or_else(|| resource.resource_name.clone(), |id| text(id.to_string())));
        if !repeats.allows(&key) {
            continue;
        }
        let found = match kind {
            GROUP if groups_left == 0 => {
                Err(Error::new(Code::InvalidRequest, "too many groups in one request"))
            }
            _ => requested_settings(context, &resource).await,
        };
        groups_left = groups_left.saturating_sub(usize::from(kind == GROUP));
        let exists = found.is_ok();
        let (code, message) = outcome(Api::DescribeConfigs, &found);
        let settings = selected(found.unwrap_or_default(), &resource.configuration_keys.unwrap_or_default());
        let configs = settings.map(|setting| setting.result(synonyms, documentation && header.version >= 3));
        let result = DescribeConfigsResult::default()
            .with_error_code(code)
            .with_error_message(message)
            .with_resource_type(kind)
            .with_resource_name(resource.resource_name)
            .with_configs(configs.collect());
        let bytes = results.push(&result);
        if exists {
            repeats.record(key, bytes);
        }
    }
    results.finish(|results| DescribeConfigsResponse::default().with_results(results))
}

async fn requested_settings<B: IoBackend>(
    context: &RequestContext<B>,
    resource: &DescribeConfigsResource,
) -> Result<Vec<ConfigEntry>> {
    let name = resource.resource_name.as_str();
    authorize_resource(context, Api::DescribeConfigs, resource.resource_type, name)?;
    match resource.resource_type {
        TOPIC => {
            let topic = context.topic(&TopicRef::Name(name.to_owned())).map_err(|_| unknown_topic(name))?;
            if matches!(resource.configuration_keys.as_deref(), Some([key]) if key.as_str() == MIRROR_ORIGIN)
            {
                return Ok(topic.link.as_deref().map_or_else(Vec::new, mirrors::origin));
            }
            if let Some([key]) = resource.configuration_keys.as_deref()
                && let Some(request) = mirrors::finished_jobs_request(&topic, key)
            {
                return Box::pin(mirrors::finished_jobs(context, key, request)).await;
            }
            Ok(settings_of(context, &topic).into_iter().map(ConfigEntry::of_topic).collect())
        }
        BROKER
            if let Some([key]) = resource.configuration_keys.as_deref()
                && let Some(known) = mirrors::known_version(key) =>
        {
            mirrors::users(context, known)
        }
        BROKER => {
            let view = context.view();
            let defaults = context.shard().topic_defaults();
            let limits = context.shard().limits();
            let mut settings = broker::settings(name, &context.setup, view.size(), defaults, limits)?;
            settings.extend(
                view.node(context.setup.node)
                    .filter(|_| !name.is_empty())
                    .into_iter()
                    .flat_map(throttles::settings),
            );
            if !name.is_empty() {
                settings.extend(security::security_settings(context));
            }
            settings.extend(live::live_settings(context, !name.is_empty()));
            Ok(settings)
        }
        BROKER_LOGGER => live::loggers(context, name),
        GROUP => group::group_settings(context, name).await,
        other => Err(unsupported(other)),
    }
}

/// Brokers, and resources of unsupported types, belong to the cluster.
fn authorize_resource<B: IoBackend>(
    context: &RequestContext<B>,
    api: Api,
    kind: i8,
    name: &str,
) -> Result<()> {
    match kind {
        TOPIC => context.authorize_topic(api, name),
        GROUP => context.authorize_group(api, name),
        _ => context.authorize_cluster(api),
    }
}

/// The effective settings of a topic on this node.
pub(super) fn settings_of<B: IoBackend>(context: &RequestContext<B>, topic: &Topic) -> Vec<Effective> {
    let shard = context.shard();
    topic.settings.effective_over(shard.topic_defaults(), shard.limits())
}

/// Replaces all settings: those that the request omits are reset to their defaults.
pub(super) async fn alter_configs<B: IoBackend>(
    context: &RequestContext<B>,
    request: AlterConfigsRequest,
    header: Header,
) -> Result<Vec<Bytes>> {
    let mut results = EncodedList::new(header);
    for resource in request.resources {
        let changes = resource.configs.iter().map(|config| {
            let value = config.value.as_ref().map(|value| value.as_str().to_owned());
            (config.name.as_str().to_owned(), value.map_or(Change::Unset, Change::Set))
        });
        let requested = ConfigChange {
            kind: resource.resource_type,
            name: resource.resource_name.as_str().to_owned(),
            changes: changes.collect(),
            replace: true,
            validate_only: request.validate_only,
        };
        let (code, message) = outcome(Api::AlterConfigs, &alter(context, header.api, requested).await);
        let result = alter_configs_response::AlterConfigsResourceResponse::default()
            .with_error_code(code)
            .with_error_message(message)
            .with_resource_type(resource.resource_type)
            .with_resource_name(resource.resource_name);
        context.push(&mut results, result).await;
    }
    results.finish(|results| AlterConfigsResponse::default().with_responses(results))
}

pub(super) async fn alter_configs_incrementally<B: IoBackend>(
    context: &RequestContext<B>,
    request: IncrementalAlterConfigsRequest,
    header: Header,
) -> Result<Vec<Bytes>> {
    let mut results = EncodedList::new(header);
    for resource in request.resources {
        let changes = resource.configs.iter().map(|config| {
            let (key, value) = (config.name.as_str().to_owned(), config.value.as_ref());
            let change = change(config.config_operation, value.map(|value| value.as_str().to_owned()));
            change.map(|change| (key.clone(), change)).ok_or_else(|| {
                let message = format!("{key} needs a value and an operation from {SET} to {SUBTRACT}");
                Error::new(Code::InvalidRequest, message)
            })
        });
        let altered = match changes.collect::<Result<Vec<_>>>() {
            Err(error) => Err(error),
            Ok(changes) => {
                let requested = ConfigChange {
                    kind: resource.resource_type,
                    name: resource.resource_name.as_str().to_owned(),
                    changes,
                    replace: false,
                    validate_only: request.validate_only,
                };
                alter(context, header.api, requested).await
            }
        };
        let (code, message) = outcome(Api::IncrementalAlterConfigs, &altered);
        let result = incremental_alter_configs_response::AlterConfigsResourceResponse::default()
            .with_error_code(code)
            .with_error_message(message)
            .with_resource_type(resource.resource_type)
            .with_resource_name(resource.resource_name);
        context.push(&mut results, result).await;
    }
    results.finish(|results| IncrementalAlterConfigsResponse::default().with_responses(results))
}

/// Changes the settings of one resource. A topic's settings change atomically.
async fn alter<B: IoBackend>(context: &RequestContext<B>, api: Api, requested: ConfigChange) -> Result<()> {
    authorize_resource(context, api, requested.kind, &requested.name)?;
    if requested.kind == BROKER {
        return live::alter_broker(context, requested).await;
    }
    if requested.kind == BROKER_LOGGER {
        return live::alter_loggers(context, requested).await;
    }
    let ConfigChange { kind, name, changes, replace, validate_only } = requested;
    if kind == GROUP {
        group::alter_group(context, &name, changes, replace, validate_only).await?;
        if !validate_only {
            context.access.audit("alter group settings", &name);
        }
        return Ok(());
    }
    if kind != TOPIC {
        return Err(unsupported(kind));
    }
    let mut keys = BTreeSet::new();
    if !changes.iter().all(|(key, _)| keys.insert(key)) {
        return Err(Error::new(Code::InvalidRequest, "the request names a topic setting more than once"));
    }
    if !context.view().topic(&name).is_some_and(|topic| context.shard().settings_of(topic).is_queue()) {
        // The controller rejects invalid changes.
        let settings = TopicSettings::default().changed(context.shard().topic_defaults(), &changes);
        context.authorize_dead_letters(&name, &settings.unwrap_or_default())?;
    }
    let alter = AlterTopic { name: name.clone(), changes: changes.clone(), replace, validate_only };
    context.router().call_controller(alter).await?;
    if !validate_only {
        context.log_topic_change(&name, TopicChange::Altered { changes: &changes, resets_others: replace });
    }
    Ok(())
}

/// The requested changes to one topic, broker or group.
struct ConfigChange {
    kind: i8,
    name: String,
    changes: Vec<(String, Change)>,
    /// Whether omitted settings are reset to their defaults.
    replace: bool,
    validate_only: bool,
}

/// Filters settings by key. An empty list selects all.
fn selected(settings: Vec<ConfigEntry>, keys: &[StrBytes]) -> impl Iterator<Item = ConfigEntry> + use<> {
    let mut named: BTreeMap<String, bool> =
        settings.iter().map(|one| (one.name.clone(), keys.is_empty())).collect();
    for key in keys {
        if let Some(is_named) = named.get_mut(key.as_str()) {
            *is_named = true;
        }
    }
    settings.into_iter().filter(move |setting| named[&setting.name])
}

fn change(operation: i8, value: Option<String>) -> Option<Change> {
    match (operation, value) {
        (SET, Some(value)) => Some(Change::Set(value)),
        (DELETE, _) => Some(Change::Unset),
        (APPEND, Some(value)) => Some(Change::Append(value)),
        (SUBTRACT, Some(value)) => Some(Change::Subtract(value)),
        _ => None,
    }
}

fn unknown_topic(name: &str) -> Error {
    let name: String = name.chars().take(flumen_model::node::limits::NAME_BYTES_MAX).collect();
    Error::new(Code::UnknownTopic, format!("topic {name} does not exist"))
}

fn unsupported(kind: i8) -> Error {
    let message = format!(
        "resource type {kind} is not supported; only topics ({TOPIC}), brokers ({BROKER}) and groups \
         ({GROUP}) have settings"
    );
    Error::new(Code::InvalidRequest, message)
}
