//! One fetch over several shards: each reads its own partitions, and they wait until all together have enough. Who sees
//! that hurries the others.

use crate::codec::malformed;
use crate::request::{CompleteFetch, Fetch, FetchPart, FetchedPart};
use crate::router::Router;
use flumen_io::IoBackend;
use flumen_model::{NodeId, Result, ShardId};
use std::cell::Cell;
use std::future::Future;
use std::rc::Rc;
use std::time::Duration;

/// Names a fetch: the core whose router asked, and its number there.
#[derive(
    rkyv::Archive, rkyv::Serialize, rkyv::Deserialize, Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord,
)]
pub struct FetchId {
    /// The core's node.
    pub node: NodeId,
    /// The core.
    pub core: usize,
    /// The number.
    pub number: u64,
}

/// What a fetch wants of all its partitions together.
#[derive(Clone, Copy, Debug)]
pub struct FetchBounds {
    /// The most that they shall bring. Each shard has the same share of it, and one batch may exceed that.
    pub bytes_max: usize,
    /// What is worth an answer before `wait` is over.
    pub bytes_min: usize,
    /// How long to wait for that.
    pub wait: Duration,
    /// The client has just been told of what is refused: that ends no wait, but it makes a long one short.
    pub was_refused: bool,
}

/// A fetch under way on more than one shard.
pub(crate) struct MultiShardFetch {
    shards: Vec<ShardId>,
    bytes_min: usize,
    /// What they have found so far. It may sink: records are deleted meanwhile.
    found: Cell<i64>,
}

impl<B: IoBackend> Router<B> {
    /// Reads partitions by shard, each shard's in the order in which they shall be served, and answers in that order.
    pub async fn fetch(
        self: &Rc<Self>,
        bounds: FetchBounds,
        wanted: Vec<(ShardId, Vec<FetchPart>)>,
    ) -> Vec<Vec<Result<FetchedPart>>> {
        let FetchBounds { bytes_max, bytes_min, wait, was_refused } = bounds;
        let shards: Vec<ShardId> = wanted.iter().map(|(shard, _)| *shard).collect();
        let (fetch_id, count) = (self.next_fetch_id(), shards.len());
        if count > 1 {
            let shared = MultiShardFetch { shards, bytes_min, found: Cell::new(0) };
            self.multi_shard_fetches.borrow_mut().insert(fetch_id.number, shared);
        }
        let reads = wanted.into_iter().map(|(shard, parts)| {
            let parts_count = parts.len();
            let (bytes_max, is_multi_shard) = (bytes_max / count, count > 1);
            let request = Fetch { fetch_id, parts, bytes_max, bytes_min, is_multi_shard, wait, was_refused };
            (parts_count, self.read(shard, request))
        });
        let reads: Vec<_> = reads.collect();
        let mut fetched = Vec::with_capacity(count);
        for (parts_count, read) in reads {
            fetched.push(read.await.unwrap_or_else(|error| vec![Err(error); parts_count]));
        }
        fetched
    }

    /// Reads one partition of one shard, wherever that is.
    ///
    /// # Errors
    /// As [`Router::ask_at`].
    pub async fn fetch_at(
        &self,
        (node, shard): (NodeId, ShardId),
        bounds: FetchBounds,
        part: FetchPart,
    ) -> Result<FetchedPart> {
        let FetchBounds { bytes_max, bytes_min, wait, was_refused } = bounds;
        let (fetch_id, parts, is_multi_shard) = (self.next_fetch_id(), vec![part], false);
        let request = Fetch { fetch_id, parts, bytes_max, bytes_min, is_multi_shard, wait, was_refused };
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
            // Whoever is done first has what the client waits for, or the time is over.
            this.complete_fetch(fetch_id, Some(shard));
            read
        })
    }

    /// Ends the wait of all shards of a fetch, once, but for the one that is done.
    fn complete_fetch(self: &Rc<Self>, fetch_id: FetchId, done: Option<ShardId>) {
        let shared = self.multi_shard_fetches.borrow_mut().remove(&fetch_id.number);
        let shards = shared.into_iter().flat_map(|shared| shared.shards);
        for shard in shards.filter(|shard| Some(*shard) != done) {
            drop(self.call(shard, CompleteFetch(fetch_id)));
        }
    }

    /// A shard of a fetch that was asked for here has found so many bytes more.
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

/// The one answer to one question. Another node may have sent none.
pub fn single_result<T>(mut responses: Vec<Result<T>>) -> Result<T> {
    responses.pop().unwrap_or_else(|| Err(malformed()))
}
