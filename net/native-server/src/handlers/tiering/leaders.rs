//! The requests to the leaders of tiered partitions.

use super::refusal;
use crate::context::RequestContext;
use flumen_engine::metadata::{MetadataView, Topic};
use flumen_engine::tiering::api::{PartitionResult, Task, TaskResult, TierReport};
use flumen_io::IoBackend;
use flumen_io::local::timeout;
use flumen_model::{RaftGroupId, Result};
use flumen_rpc::Request;
use flumen_rpc::tiering::{DescribeTiers, RunTierTask};
use std::collections::BTreeMap;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(2);

pub(super) fn tiered_topics(view: &MetadataView) -> Vec<&Topic> {
    view.topics().map(|topic| &**topic).filter(|topic| topic.settings.is_tiered()).collect()
}

/// The responses of the leaders that are known, and respond in time.
async fn call<B: IoBackend, T: 'static, R: Request<Response = Vec<Result<T>>>>(
    context: &RequestContext<B>,
    topics: &[&Topic],
    request: impl Fn(Vec<RaftGroupId>) -> R,
) -> BTreeMap<RaftGroupId, Result<T>> {
    let backend = context.shard.backend();
    let mut by_leader = BTreeMap::<_, Vec<_>>::new();
    let mut responses = BTreeMap::new();
    for partition in topics.iter().flat_map(|topic| &topic.partitions) {
        let own = if context.router.is_alone() {
            partition.replicas[0].place()
        } else {
            (context.shard.node(), context.shard.id())
        };
        if let Ok(leader) = context.remote_leader(partition.raft_group).unwrap_or(Ok(own)) {
            by_leader.entry(leader).or_default().push(partition.raft_group);
        }
    }
    let calls = Vec::from_iter(by_leader.into_iter().map(|((node, shard), all)| {
        (all.clone(), backend.spawn(context.router.call_node(node, shard, request(all))))
    }));
    let until = backend.now().plus(TIMEOUT);
    for (partitions, call) in calls {
        match timeout(backend, until.since(backend.now()), call).await {
            Ok(Ok(found)) => responses.extend(partitions.into_iter().zip(found)),
            Ok(Err(error)) => responses.extend(partitions.into_iter().map(|one| (one, Err(error.clone())))),
            Err(_) => {}
        }
    }
    responses
}

/// The reports of the partitions whose leaders respond.
pub(super) async fn reports<B: IoBackend>(
    context: &RequestContext<B>,
    topics: &[&Topic],
) -> BTreeMap<RaftGroupId, TierReport> {
    let responses = call(context, topics, DescribeTiers).await;
    responses.into_iter().filter_map(|(partition, report)| Some((partition, report.ok()?))).collect()
}

/// Starts or continues a task for some topics, or for all. Fails with [`Code::Unsupported`] if a leader is
/// too old.
pub(super) async fn run<B: IoBackend>(
    context: &RequestContext<B>,
    number: u64,
    task: &Task,
    names: &[String],
) -> Result<Vec<PartitionResult>> {
    let view = context.shard.view();
    let mut topics = tiered_topics(&view);
    topics.retain(|topic| names.is_empty() || names.iter().any(|name| name == topic.name.as_str()));
    if let Some(name) = names.iter().find(|name| topics.iter().all(|topic| topic.name.as_str() != *name)) {
        return Err(refusal(format!("there is no tiered topic {name}; `flumen tiering status` lists them")));
    }
    let mut responses =
        call(context, &topics, |raft_groups| RunTierTask { number, task: task.clone(), raft_groups }).await;
    let all = topics.iter().flat_map(|topic| topic.partitions.iter().map(move |one| (topic, one)));
    all.map(|(topic, partition)| {
        let (done, result) = match responses.remove(&partition.raft_group) {
            Some(Ok(result)) => (result.is_some(), result.unwrap_or_default()),
            _ => (
                false,
                TaskResult {
                    problem: Some("no leader responds; see `flumen cluster status`".to_owned()),
                    ..TaskResult::default()
                },
            ),
        };
        Ok(PartitionResult { topic: topic.name.to_string(), partition: partition.number.0, done, result })
    })
    .collect()
}
