//! The operations that change the cluster's store, or its claim on it.

use super::{check_nodes, commit, leaders, refusal};
use crate::context::RequestContext;
use flumen_engine::metadata::{Command, TieringChange};
use flumen_engine::tiered::{ClaimState, StoreClaim};
use flumen_engine::tiering::api::{NodeStatus, PartitionResult, Task};
use flumen_engine::tiering::claim_problem;
use flumen_io::IoBackend;
use flumen_model::Result;
use flumen_rpc::tiering::CheckStore;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The leaders list all their objects within this time, and respond at all within the second.
const COMPARE_TIMEOUT: Duration = Duration::from_secs(540);
const LEADER_TIMEOUT: Duration = Duration::from_secs(10);
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);
const CLAIM_TIMEOUT: Duration = Duration::from_secs(20);

pub(super) async fn set<B: IoBackend>(
    context: &RequestContext<B>,
    url: String,
    accepts_loss: bool,
) -> Result<()> {
    context.router.catch_up(&context.shard).await;
    let view = context.shard.view();
    // A store in use keeps its marker, also under another name. A new one would hide that the directory is not
    // mounted.
    let used = view.tiering().filter(|old| !old.topics.is_empty());
    let marker = used.map_or_else(|| context.shard.backend().entropy(), |old| old.marker);
    let has_moved = used.is_some_and(|old| !old.is_at(&url));
    let command = Command::Tiering(TieringChange::SetStore(url.clone(), marker));
    context.shard.require_controller()?.metadata.with(|metadata| metadata.validate(&command))?;
    let client = context.shard.jobs().tiering.client(&url, marker);
    let needs_marker = used.is_none() || client.lacks_marker().await;
    if used.is_some_and(|old| needs_marker || old.url != url) && !accepts_loss {
        check_contents(context, &url, needs_marker).await?;
    }
    let checked = async {
        if needs_marker {
            client.write_marker().await.map_err(|error| refusal(error.message))?;
            return check_access(context, &url, marker).await;
        }
        // A copy of the store has the old marker too.
        let probe = context.shard.backend().entropy();
        let client = context.shard.jobs().tiering.client(&url, probe);
        client.write_marker().await.map_err(|error| refusal(error.message))?;
        let checked = check_access(context, &url, probe).await;
        let _ = client.delete_marker().await;
        checked
    };
    if let Err(error) = checked.await {
        if used.is_none() || (has_moved && needs_marker) {
            let _ = client.delete_marker().await;
        }
        return Err(error);
    }
    context.access.audit("set object store", &url);
    commit(context, command).await?;
    if used.is_some() {
        Box::pin(update_status(context)).await;
    }
    Ok(())
}

/// Has the leaders verify the store, so that the status in the response shows a loss. A large store takes
/// longer.
async fn update_status<B: IoBackend>(context: &RequestContext<B>) {
    let backend = context.shard.backend();
    let number = backend.entropy();
    let until = backend.now().plus(STATUS_TIMEOUT);
    while backend.now() < until {
        // The first pause lets them apply the new URL.
        backend.sleep(POLL_INTERVAL).await;
        if leaders::run(context, number, &Task::Verify(false), &[]).await.iter().flatten().all(|one| one.done)
        {
            break;
        }
    }
}

async fn check_access<B: IoBackend>(context: &RequestContext<B>, url: &str, marker: u64) -> Result<()> {
    for NodeStatus { node, problem } in
        check_nodes(context, CheckStore { url: url.to_owned(), marker, checks_rights: true }).await
    {
        if let Some(problem) = problem {
            return Err(refusal(format!(
                "node {node} cannot use the store: {problem}; every node must run, and \
                 reach the same bucket or shared directory"
            )));
        }
    }
    Ok(())
}

/// Checks that a store has all committed records that are not local.
async fn check_contents<B: IoBackend>(
    context: &RequestContext<B>,
    url: &str,
    lacks_marker: bool,
) -> Result<()> {
    let backend = context.shard.backend();
    let task = Task::Compare(url.to_owned());
    let number = backend.entropy();
    let began = backend.now();
    let results = loop {
        let results = leaders::run(context, number, &task, &[]).await?;
        let took = backend.now().since(began);
        let limit = |one: &PartitionResult| {
            if one.result.problem.is_some() { LEADER_TIMEOUT } else { COMPARE_TIMEOUT }
        };
        if results.iter().all(|one| one.done || took > limit(one)) {
            break results;
        }
        backend.sleep(POLL_INTERVAL).await;
    };
    let remedy = "mount the store or complete its copy, and run the command again. If the objects are lost, \
        --accept-loss continues without the missing records of all tiered topics";
    for PartitionResult { topic, partition, done, result } in &results {
        if let Some(problem) = result.problem.as_deref().or((!done).then_some("the listing takes too long")) {
            return Err(refusal(format!("failed to find the objects of {topic}/{partition}: {problem}")));
        } else if let Some((from, to)) = result.lost.first() {
            return Err(refusal(format!(
                "the store lacks offsets {from} to {} of {topic}/{partition}; {remedy}",
                to - 1
            )));
        }
    }
    if lacks_marker && results.iter().all(|one| one.result.intact == 0) {
        return Err(refusal(format!(
            "the store has neither this cluster's marker nor any of its objects; {remedy}"
        )));
    }
    Ok(())
}

/// Commits a change of the latest claim. It has no effect if the controller changes the claim at the same
/// moment.
async fn change_claim<B: IoBackend>(
    context: &RequestContext<B>,
    change: impl Fn(&StoreClaim) -> StoreClaim,
) -> Result<StoreClaim> {
    context.router.catch_up(&context.shard).await;
    context
        .shard
        .view()
        .tiering()
        .ok_or_else(|| refusal("no object store is set; run `flumen tiering set URL`"))?;
    commit(context, Command::Tiering(TieringChange::Claim(change(&claim(context))))).await?;
    Ok(claim(context))
}

fn claim<B: IoBackend>(context: &RequestContext<B>) -> StoreClaim {
    context.shard.view().store_claim().cloned().unwrap_or_default()
}

pub(super) async fn detach<B: IoBackend>(context: &RequestContext<B>) -> Result<()> {
    context.access.audit("detach object store", "");
    while change_claim(context, |old| old.in_state(ClaimState::Detached)).await?.state != ClaimState::Detached
    {
        context.shard.backend().sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

pub(super) async fn attach<B: IoBackend>(context: &RequestContext<B>, accepts_loss: bool) -> Result<()> {
    context.access.audit("attach object store", if accepts_loss { "accepting loss" } else { "" });
    let backend = context.shard.backend();
    let tag = backend.entropy() as u32 | 1;
    let until = backend.now().plus(CLAIM_TIMEOUT);
    let change = |old: &StoreClaim| match old.state {
        _ if accepts_loss && !old.lineage.has(tag) => old.taking_over(tag),
        state if state.is_copy() => old.in_state(ClaimState::Starting),
        _ => old.clone(),
    };
    while !change_claim(context, change).await?.lineage.has(tag) && accepts_loss {
        backend.sleep(POLL_INTERVAL).await;
    }
    while let Some(problem) = claim_problem(claim(context).state) {
        if claim(context).state.is_copy() || backend.now() > until {
            return Err(refusal(problem));
        }
        backend.sleep(POLL_INTERVAL).await;
    }
    Ok(())
}
