//! A fetch that spans several shards. Each shard reads its own partitions, and all wait until together they
//! have enough data. The first to notice completes the others.

use crate::codec::malformed;
use crate::request::{CompleteFetch, Fetch, FetchPart, FetchedPart};
use crate::router::Router;
use flumen_io::IoBackend;
use flumen_model::node::transactions::Isolation;
use flumen_model::{NodeId, Result, ShardId};
use std::cell::Cell;
use std::future::Future;
use std::rc::Rc;
use std::time::Duration;

/// The delay of a fetch that repeats one that just failed. Some clients never back off by themselves.
pub const REFUSED_WAIT: Duration = Duration::from_millis(100);

/// Identifies a fetch: the core that sent it, and a number that is unique on that core.
#[derive(
    rkyv::Archive, rkyv::Serialize, rkyv::Deserialize, Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord,
)]
pub struct FetchId {
    /// The node of the core.
    pub node: NodeId,
    /// The core that sent the fetch.
    pub core: usize,
    /// Unique on that core.
    pub number: u64,
}

/// The limits of a fetch, for all its partitions together.
#[derive(Clone, Copy, Debug)]
pub struct FetchBounds {
    /// The maximum size of the response. Each shard gets an equal share, which one batch may exceed.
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

/// A fetch in progress on more than one shard.
pub(crate) struct MultiShardFetch {
    shards: Vec<ShardId>,
    bytes_min: usize,
    /// The bytes found so far. The total can decrease when records are deleted.
    found: Cell<i64>,
}

impl<B: IoBackend> Router<B> {
    /// Fetches partitions, grouped by shard and in the order in which they are to be served. The results are
    /// in the same order.
    pub async fn fetch(
        self: &Rc<Self>,
        bounds: FetchBounds,
        by_shard: Vec<(ShardId, Vec<FetchPart>)>,
    ) -> Vec<Vec<Result<FetchedPart>>> {
        let FetchBounds { bytes_max, bytes_min, wait, was_refused, isolation } = bounds;
        let shards: Vec<ShardId> = by_shard.iter().map(|(shard, _)| *shard).collect();
        let (fetch_id, count) = (self.next_fetch_id(), shards.len());
        if count > 1 {
            let shared = MultiShardFetch { shards, bytes_min, found: Cell::new(0) };
            self.multi_shard_fetches.borrow_mut().insert(fetch_id.number, shared);
        }
        let reads = by_shard.into_iter().map(|(shard, parts)| {
            let parts_count = parts.len();
            let (bytes_max, is_multi_shard) = (bytes_max / count, count > 1);
            let request =
                Fetch { fetch_id, parts, bytes_max, bytes_min, is_multi_shard, wait, was_refused, isolation };
            (parts_count, self.read(shard, request))
        });
        let reads: Vec<_> = reads.collect();
        let mut fetched = Vec::with_capacity(count);
        for (parts_count, read) in reads {
            fetched.push(read.await.unwrap_or_else(|error| vec![Err(error); parts_count]));
        }
        fetched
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
        let FetchBounds { bytes_max, bytes_min, wait, was_refused, isolation } = bounds;
        let (fetch_id, parts, is_multi_shard) = (self.next_fetch_id(), vec![part], false);
        let request =
            Fetch { fetch_id, parts, bytes_max, bytes_min, is_multi_shard, wait, was_refused, isolation };
        single_result(self.call_node(node, shard, request).await?)
    }

    fn read(
        self: &Rc<Self>,
        shard: ShardId,
        request: Fetch,
    ) -> impl Future<Output = Result<Vec<Result<FetchedPart>>>> {
        let (fetch_id, read, this) = (request.fetch_id, self.call(shard, request), self.clone());
        self.backend().spawn(async move {
            let read = read.await;
            // When the first shard responds, the client has enough data or the wait has timed out.
            this.complete_fetch(fetch_id, Some(shard));
            read
        })
    }

    /// Completes a fetch on all its shards except `done`. Only the first call has an effect.
    fn complete_fetch(self: &Rc<Self>, fetch_id: FetchId, done: Option<ShardId>) {
        let shared = self.multi_shard_fetches.borrow_mut().remove(&fetch_id.number);
        let shards = shared.into_iter().flat_map(|shared| shared.shards);
        for shard in shards.filter(|shard| Some(*shard) != done) {
            drop(self.call(shard, CompleteFetch(fetch_id)));
        }
    }

    /// Adds the bytes that one shard has found for a fetch sent from this core.
    pub(crate) fn add_fetched_bytes(self: &Rc<Self>, fetch_id: FetchId, bytes: i64) {
        let is_enough = self.multi_shard_fetches.borrow().get(&fetch_id.number).is_some_and(|shared| {
            shared.found.set(shared.found.get() + bytes);
            shared.found.get() >= shared.bytes_min as i64
        });
        if is_enough {
            self.complete_fetch(fetch_id, None);
        }
    }
}

/// The result of a request for a single item. An empty response from another node is an error.
pub fn single_result<T>(mut responses: Vec<Result<T>>) -> Result<T> {
    responses.pop().unwrap_or_else(|| Err(malformed()))
}
