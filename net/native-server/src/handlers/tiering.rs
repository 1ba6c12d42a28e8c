//! The handler for operations on tiered storage. They run on the client's node.

mod leaders;
mod store;

use crate::context::RequestContext;
use flumen_access::Resource;
use flumen_engine::metadata::{Command, CreateTopic, NodeState, TieringChange, Topic, topic_exists};
use flumen_engine::tiered::ClaimState;
use flumen_engine::tiering::api::{
    NodeStatus, Operation, RestoreProgress, RestoreRequest, Status, TopicStatus,
};
use flumen_engine::tiering::claim_problem;
use flumen_io::IoBackend;
use flumen_io::local::timeout;
use flumen_model::node::topic::{check_name, check_not_reserved};
use flumen_model::security::Operation::Describe;
use flumen_model::{Code, Error, Result, TopicId};
use flumen_rpc::tiering::CheckStore;
use flumen_rpc::{CONTROLLER, ChangeMetadata};
use flumen_wire::node::{TieringReply, TieringRequest};
use leaders::reports;
use serde_json::json;
use std::time::Duration;

const REQUEST_BYTES_MAX: usize = 8 << 10;
/// Longer than a node waits for the store.
const CHECK_TIMEOUT: Duration = Duration::from_secs(12);
const ADOPTION_TIMEOUT: Duration = Duration::from_secs(30);

fn refusal(message: impl Into<String>) -> Error {
    Error::new(Code::InvalidRequest, message)
}

fn parse(json: &str) -> Result<Operation> {
    if json.len() > REQUEST_BYTES_MAX {
        return Err(refusal(format!(
            "the request has over {REQUEST_BYTES_MAX} bytes; shorten the URL or the settings"
        )));
    }
    serde_json::from_str(json).map_err(|error| refusal(format!("failed to read the operation: {error}")))
}

pub(crate) fn authorize<B: IoBackend>(context: &RequestContext<B>, json: &str) -> Result<()> {
    match parse(json)? {
        Operation::Status => context.access.authorize(Describe, Resource::Cluster),
        Operation::Topic(name) => context.access.authorize(Describe, Resource::Topic(&name)),
        // They make the nodes use their credentials and files at any URL, or act on all topics.
        _ => context.access.authorize_super_user(),
    }
}

pub(super) async fn handle<B: IoBackend>(
    context: &RequestContext<B>,
    request: TieringRequest,
) -> Result<TieringReply> {
    let status_after = async |change: Result<()>| {
        change?;
        Result::Ok(json!(status(context).await))
    };
    let result = match parse(&request.json)? {
        Operation::Status => json!(status(context).await),
        Operation::Set(url) => status_after(store::set(context, url, false).await).await?,
        Operation::SetAcceptingLoss(url) => status_after(store::set(context, url, true).await).await?,
        Operation::Detach => status_after(store::detach(context).await).await?,
        Operation::Attach { accept_loss } => status_after(store::attach(context, accept_loss).await).await?,
        Operation::Run { number, task, topics } => {
            json!(leaders::run(context, number, &task, &topics).await?)
        }
        Operation::List(url) => {
            let url = url.or_else(|| Some(context.shard.view().tiering()?.url.clone()));
            let url = url.ok_or_else(|| refusal("this cluster has no object store; pass --from URL"))?;
            json!(context.shard.jobs().tiering.list(&url).await.map_err(|error| refusal(error.message))?)
        }
        Operation::Restore(request) => json!(restore(context, &request).await?),
        Operation::Topic(name) => {
            let topic = context.shard.require_controller()?.topic(&name)?;
            let mut reports = reports(context, &[&topic]).await;
            json!(Vec::from_iter(
                topic.partitions.iter().map(|partition| reports.remove(&partition.raft_group))
            ))
        }
    };
    Ok(TieringReply { json: result.to_string() })
}

async fn commit<B: IoBackend>(context: &RequestContext<B>, command: Command) -> Result<()> {
    context.router.call_controller(ChangeMetadata(Box::new(command))).await?;
    context.router.catch_up(&context.shard).await;
    Ok(())
}

async fn check_nodes<B: IoBackend>(context: &RequestContext<B>, request: CheckStore) -> Vec<NodeStatus> {
    let backend = context.shard.backend();
    let view = context.shard.view();
    let mut statuses = Vec::new();
    let nodes = view.nodes().iter().filter(|node| node.state != NodeState::Lost);
    let calls = Vec::from_iter(nodes.map(|node| {
        let router = context.router.clone();
        let node = node.id;
        let request = request.clone();
        let call = async move {
            // Only `tiering set` checks rights. `tiering status` reports an unreachable node at once.
            match request.checks_rights {
                true => router.call_node_with_reconnect(node, CONTROLLER, request).await,
                false => router.call_node(node, CONTROLLER, request).await,
            }
        };
        (node, backend.spawn(call))
    }));
    let until = backend.now().plus(CHECK_TIMEOUT);
    for (node, call) in calls {
        let problem = match timeout(backend, until.since(backend.now()), call).await {
            Ok(result) => result.err().map(|error| error.message),
            Err(_) => Some("it did not respond".to_owned()),
        };
        statuses.push(NodeStatus { node: node.0, problem });
    }
    statuses
}

async fn status<B: IoBackend>(context: &RequestContext<B>) -> Status {
    let view = context.shard.view();
    let Some(tiering) = view.tiering() else { return Status::default() };
    let nodes = check_nodes(
        context,
        CheckStore { url: tiering.url.clone(), marker: tiering.marker, checks_rights: false },
    )
    .await;
    let topics = leaders::tiered_topics(&view);
    let mut reports = reports(context, &topics).await;
    let describe = |topic: &Topic| {
        let mut status = TopicStatus {
            name: topic.name.to_string(),
            paused: !topic.settings.uploads(),
            ..TopicStatus::default()
        };
        for partition in &topic.partitions {
            let report = reports.remove(&partition.raft_group);
            status.partitions_unavailable += u64::from(report.is_none());
            let report = report.unwrap_or_default();
            status.totals.add(&report.totals);
            status.problem = status.problem.or(report.problem);
        }
        status
    };
    let state = view.store_claim().map(|claim| claim.state).filter(|state| state.is_copy());
    Status {
        url: Some(tiering.url.clone()),
        nodes,
        detached: state == Some(ClaimState::Detached),
        notice: state.and_then(claim_problem),
        topics: topics.into_iter().map(describe).collect(),
    }
}

async fn restore<B: IoBackend>(
    context: &RequestContext<B>,
    request: &RestoreRequest,
) -> Result<RestoreProgress> {
    check_name("topic", &request.name).and(check_not_reserved(&request.new_name))?;
    let Command::CreateTopic(create) =
        context.shard.require_controller()?.create_command(&request.new_name, 1, -1, [])?
    else {
        unreachable!("it creates a topic")
    };
    if context.shard.view().topic(&request.new_name).is_some() {
        return Err(topic_exists(&request.new_name));
    }
    let restores = &context.shard.jobs().tiering.restores;
    let (progress, copied) = restores.poll(request)?;
    let Some(topic) = copied else { return Ok(progress) };
    let create = CreateTopic {
        id_bits: topic.id.0.as_u128(),
        partitions: progress.partitions.len() as u32,
        settings: topic.settings.clone(),
        ..create
    };
    context.access.audit("restore topic", &format!("{} from {}", request.new_name, request.from));
    commit(
        context,
        Command::Tiering(TieringChange::Restore(Box::new(create), topic.marker, topic.epoch_base)),
    )
    .await?;
    // A note that stays is ignored, because its id is in use.
    let _ = restores.finish(&topic).await;
    let _ =
        timeout(context.shard.backend(), ADOPTION_TIMEOUT, wait_for_adoption(context, topic.id, &progress))
            .await;
    Ok(RestoreProgress { done: true, ..progress })
}

/// Waits until the leaders of a restored topic serve its records.
async fn wait_for_adoption<B: IoBackend>(
    context: &RequestContext<B>,
    id: TopicId,
    restored: &RestoreProgress,
) {
    while let Some(topic) = context.shard.view().topic_by_id(id) {
        let reports = reports(context, &[topic]).await;
        if topic.partitions.iter().zip(&restored.partitions).all(|(partition, restored)| {
            reports.get(&partition.raft_group).is_some_and(|report| report.remote_end >= restored.end)
        }) {
            return;
        }
        context.shard.backend().sleep(Duration::from_millis(100)).await;
    }
}
