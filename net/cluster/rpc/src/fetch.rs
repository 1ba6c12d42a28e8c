//! A fetch from one shard. `watched_fetch.rs` combines those of several shards.

use crate::codec::malformed;
use crate::request::{CompleteFetch, Fetch, FetchPart, FetchedPart};
use crate::router::Router;
use flumen_io::local::Notify;
use flumen_io::{IoBackend, Mono};
use flumen_model::node::transactions::Isolation;
use flumen_model::{NodeId, Result, ShardId};
use std::rc::Rc;
use std::time::Duration;

/// The delay of a fetch that repeats one that just failed. Some clients never back off by themselves.
pub const REFUSED_WAIT: Duration = Duration::from_millis(100);
/// A wait may be longer by 1/n, up to the maximum.
const SLACK_DIVISOR: u32 = 64;
const SLACK_MAX: Duration = Duration::from_millis(100);

/// Identifies a fetch: the core that sent it, and a number that is unique on that core.
#[derive(
    rkyv::Archive, rkyv::Serialize, rkyv::Deserialize, Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord,
)]
pub struct FetchId {
    /// The node of the core.
    pub node: NodeId,
    /// The core that sent the fetch.
    pub core: usize,
    /// The fetch's number, which is unique on the core that sent it.
    pub number: u64,
}

/// The limits of a fetch, for all its partitions together.
#[derive(Clone, Copy, Debug)]
pub struct FetchBounds {
    /// The maximum size of the response. Each shard gets a share, which one batch may exceed.
    pub bytes_max: usize,
    /// The fetch completes before `wait` is over once it has this many bytes.
    pub bytes_min: usize,
    /// The maximum time to wait for `bytes_min`.
    pub wait: Duration,
    /// The client has just received the same partition errors. They then shorten the wait instead of ending
    /// it.
    pub was_refused: bool,
    /// As in [`Fetch`].
    pub isolation: Isolation,
}

impl<B: IoBackend> Router<B> {
    /// Fetches partitions of one shard of this node, which does the waiting. The results are in the order of
    /// `parts`.
    pub async fn fetch_from(
        &self,
        shard: ShardId,
        bounds: FetchBounds,
        parts: Vec<FetchPart>,
    ) -> Vec<Result<FetchedPart>> {
        let count = parts.len();
        self.call(shard, self.request(bounds, parts)).await.unwrap_or_else(|error| vec![Err(error); count])
    }

    /// Sends a fetch to each of several shards, and completes them all as soon as one has responded. Returns
    /// the results of all their partitions, in order.
    pub(crate) async fn fetch_until_first(
        &self,
        requests: Vec<(ShardId, Fetch)>,
    ) -> Vec<Result<FetchedPart>> {
        let responded = Rc::new(Notify::new());
        let calls = Vec::from_iter(requests.into_iter().map(|(shard, request)| {
            let (fetch_id, count) = (request.fetch_id, request.parts.len());
            let (response, responded) = (self.call(shard, request), responded.clone());
            let task = self.backend().spawn(async move {
                let results = response.await.unwrap_or_else(|error| vec![Err(error); count]);
                responded.notify_one();
                results
            });
            (shard, fetch_id, task)
        }));
        responded.notified().await;
        calls.iter().for_each(|(shard, fetch_id, _)| drop(self.call(*shard, CompleteFetch(*fetch_id))));
        let mut results = Vec::new();
        for (.., task) in calls {
            results.extend(task.await);
        }
        results
    }

    pub(crate) fn request(&self, bounds: FetchBounds, parts: Vec<FetchPart>) -> Fetch {
        let FetchBounds { bytes_max, bytes_min, wait, was_refused, isolation } = bounds;
        Fetch {
            fetch_id: self.next_fetch_id(),
            parts,
            bytes_max,
            bytes_min,
            is_multi_shard: false,
            wait,
            was_refused,
            isolation,
        }
    }

    /// Fetches one partition from a shard on any node.
    ///
    /// # Errors
    /// See [`Router::call_node`].
    pub async fn fetch_at(
        &self,
        (node, shard): (NodeId, ShardId),
        bounds: FetchBounds,
        part: FetchPart,
    ) -> Result<FetchedPart> {
        single_result(self.call_node(node, shard, self.request(bounds, vec![part])).await?)
    }
}

/// The result of a request for a single item. An empty response from another node is an error.
pub fn single_result<T>(mut responses: Vec<Result<T>>) -> Result<T> {
    responses.pop().unwrap_or_else(|| Err(malformed()))
}

/// The end of a wait, rounded up so that the fetches of idle consumers time out together and share a wake-up.
pub fn fetch_deadline(began: Mono, wait: Duration) -> Mono {
    let slack = (wait / SLACK_DIVISOR).min(SLACK_MAX).as_nanos() as u64;
    Mono(began.plus(wait).0.next_multiple_of(slack.max(1)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn idle_fetches_share_deadlines_and_never_end_early() {
        let wait = Duration::from_millis(500);
        let starts = (1..=2_000).map(|number| Mono(number * 250_000));
        assert!(
            starts
                .clone()
                .all(|began| (500..508).contains(&fetch_deadline(began, wait).since(began).as_millis()))
        );
        assert_eq!(BTreeSet::from_iter(starts.map(|began| fetch_deadline(began, wait))).len(), 64);
    }
}
