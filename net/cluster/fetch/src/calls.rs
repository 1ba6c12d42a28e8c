//! The calls that start delayed fetches.

use crate::limits::FetchBounds;
use flumen_io::IoBackend;
use flumen_io::local::{Either, Notify, select2};
use flumen_model::{Error, NodeId, Result, ShardId};
use flumen_rpc::{CompleteFetch, Fetch, FetchPart, FetchedPart, Router, single_result};
use std::future::Future;
use std::rc::Rc;

/// A request for one shard, under a new id.
pub(crate) fn request<B: IoBackend>(router: &Router<B>, bounds: FetchBounds, parts: Vec<FetchPart>) -> Fetch {
    let FetchBounds { bytes_max, bytes_min, wait, was_refused, isolation } = bounds;
    Fetch {
        fetch_id: router.next_fetch_id(),
        parts,
        bytes_max,
        bytes_min,
        is_multi_shard: false,
        wait,
        was_refused,
        isolation,
    }
}

/// Fetches one partition from a shard on any node, unless `interruption` completes first.
///
/// # Errors
/// That of the partition or of `interruption`, or see [`Router::call_node`].
pub async fn fetch_one<B: IoBackend>(
    router: &Router<B>,
    (node, shard): (NodeId, ShardId),
    bounds: FetchBounds,
    part: FetchPart,
    interruption: impl Future<Output = Error>,
) -> Result<FetchedPart> {
    let request = request(router, bounds, vec![part]);
    let fetch_id = request.fetch_id;
    let mut response = Box::pin(router.call_node(node, shard, request));
    match select2(&mut response, interruption).await {
        Either::Left(results) => single_result(results?),
        Either::Right(error) => {
            // A fetch on this core runs inside `response`, and must reach its end to unregister itself. One on
            // another node ends with its wait.
            if node == fetch_id.node {
                drop(router.call(shard, CompleteFetch(fetch_id)));
                drop(router.backend().spawn(response));
            }
            Err(error)
        }
    }
}

/// Fetches partitions of one shard of this node. The results are in the order of `parts`.
pub(crate) async fn fetch_from<B: IoBackend>(
    router: &Router<B>,
    shard: ShardId,
    bounds: FetchBounds,
    parts: Vec<FetchPart>,
) -> Vec<Result<FetchedPart>> {
    let count = parts.len();
    router.call(shard, request(router, bounds, parts)).await.unwrap_or_else(|error| vec![Err(error); count])
}

/// Sends a fetch to each of several shards, and completes them all as soon as one has responded. Returns the
/// results of all their partitions, in order.
pub(crate) async fn fetch_until_first<B: IoBackend>(
    router: &Router<B>,
    requests: Vec<(ShardId, Fetch)>,
) -> Vec<Result<FetchedPart>> {
    debug_assert!(!requests.is_empty(), "only a response ends the wait");
    let responded = Rc::new(Notify::new());
    let calls = Vec::from_iter(requests.into_iter().map(|(shard, request)| {
        let (fetch_id, count) = (request.fetch_id, request.parts.len());
        let (response, responded) = (router.call(shard, request), responded.clone());
        let task = router.backend().spawn(async move {
            let results = response.await.unwrap_or_else(|error| vec![Err(error); count]);
            responded.notify_one();
            results
        });
        (shard, fetch_id, task)
    }));
    responded.notified().await;

    // A shard ignores this for a fetch that has ended.
    calls.iter().for_each(|(shard, fetch_id, _)| drop(router.call(*shard, CompleteFetch(*fetch_id))));
    let mut results = Vec::new();
    for (.., task) in calls {
        results.extend(task.await);
    }
    results
}
