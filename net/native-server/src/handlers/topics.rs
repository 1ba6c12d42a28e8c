//! Handlers that create, alter, grow and delete topics. The controller makes each change, and the response is
//! sent once this shard has applied it.

use crate::context::RequestContext;
use flumen_connection::{TopicChange, log_topic_change};
use flumen_engine::metadata;
use flumen_io::IoBackend;
use flumen_model::node::topic::Change;
use flumen_model::{Code, Error, Offset, Result, TopicId};
use flumen_rpc::{AlterTopic, CreateTopic, DeleteTopic, GrowTopic, Request};
use flumen_rpc::{DeleteRecords, single_result};
use flumen_wire::{
    AlterTopicRequest, CreateTopicReply, CreateTopicRequest, DeleteTopicRequest, GrowTopicRequest,
    MetadataVersion, TrimRequest, VERSION_ADMIN_OPERATIONS,
};

pub(crate) async fn create_topic<B: IoBackend>(
    context: &RequestContext<B>,
    request: CreateTopicRequest,
) -> Result<CreateTopicReply> {
    let CreateTopicRequest { name, partitions, mut settings } = request;
    let replicas = take_replication_factor(&mut settings)?;
    let partitions = match partitions {
        0 if context.version >= VERSION_ADMIN_OPERATIONS => context.shard.limits().default_partitions,
        requested => requested,
    };
    let create = CreateTopic {
        name: name.clone(),
        partitions,
        replicas,
        settings: settings.clone(),
        validate_only: false,
    };
    let created = TopicChange::Created { partitions, settings: &settings };
    let MetadataVersion { metadata_version } = change_topic(context, &name, create, created).await?;
    let deleted =
        || Error::new(Code::UnknownTopic, format!("topic {name} was deleted right after its creation"));
    let id = context.shard.view().topic(&name).ok_or_else(deleted)?.id;
    Ok(CreateTopicReply { id, metadata_version })
}

pub(crate) async fn alter_topic<B: IoBackend>(
    context: &RequestContext<B>,
    request: AlterTopicRequest,
) -> Result<MetadataVersion> {
    let name = request.name;
    let changes = changes(request.settings)?;
    let alter =
        AlterTopic { name: name.clone(), changes: changes.clone(), replace: false, validate_only: false };
    change_topic(context, &name, alter, TopicChange::Altered { changes: &changes, resets_others: false })
        .await
}

pub(crate) async fn grow_topic<B: IoBackend>(
    context: &RequestContext<B>,
    request: GrowTopicRequest,
) -> Result<MetadataVersion> {
    let GrowTopicRequest { name, partitions } = request;
    let grow = GrowTopic { name: name.clone(), partitions, validate_only: false };
    change_topic(context, &name, grow, TopicChange::PartitionsAdded { partitions }).await
}

pub(crate) async fn delete_topic<B: IoBackend>(
    context: &RequestContext<B>,
    request: DeleteTopicRequest,
) -> Result<MetadataVersion> {
    change_topic(context, &request.name, DeleteTopic(request.name.clone()), TopicChange::Deleted).await
}

/// Sends a change to the controller, logs it once it is committed, and waits until this shard has applied it.
async fn change_topic<B: IoBackend>(
    context: &RequestContext<B>,
    topic: &str,
    request: impl Request,
    change: TopicChange<'_>,
) -> Result<MetadataVersion> {
    context.shard.require_controller()?;
    context.router.call_controller(request).await?;
    let principal = context.access.is_enabled().then(|| context.access.principal());
    log_topic_change(topic, change, principal.as_deref(), &context.access.client_id(), context.peer);
    context.router.catch_up(&context.shard).await;
    Ok(MetadataVersion { metadata_version: context.shard.view().version() })
}

/// Removes `replication.factor`, which is not a topic setting, from the settings of a new topic. Without it
/// the topic uses the cluster's default.
fn take_replication_factor(settings: &mut Vec<(String, String)>) -> Result<i16> {
    let Some(at) = settings.iter().position(|(key, _)| key == "replication.factor") else { return Ok(-1) };
    let message = "replication.factor must be 1 to 5, or -1 for the cluster's default";
    settings.remove(at).1.parse().map_err(|_| Error::new(Code::InvalidReplication, message))
}

/// Parses setting changes. An empty value resets a setting to its default.
fn changes(settings: Vec<(String, String)>) -> Result<Vec<(String, Change)>> {
    // Rejects unknown and duplicate keys.
    let pairs = settings.iter().map(|(key, value)| (key.as_str(), value.as_str()));
    metadata::AlterTopic::from_pairs(TopicId::INTERNAL, pairs)?;
    let change = |value: String| if value.is_empty() { Change::Unset } else { Change::Set(value) };
    Ok(settings.into_iter().map(|(key, value)| (key, change(value))).collect())
}

/// Returns the new log start offset.
pub(super) async fn delete_records<B: IoBackend>(
    context: &RequestContext<B>,
    request: &TrimRequest,
) -> Result<Offset> {
    let trim = DeleteRecords(vec![(request.group, Some(request.before_offset))]);
    let log_start = single_result(context.call_leader(request.group, trim).await?)?;
    let partition = context.shard.partition_name(request.group);
    context.access.audit("delete records", &format!("{partition} before offset {log_start}"));
    Ok(log_start)
}
