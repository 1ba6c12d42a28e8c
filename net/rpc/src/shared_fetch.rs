//! One read for all clients of a core that wait for the same records. A feed's subscribers then cost the
//! partition's shard one request for each core, and each of them only its own response.
//!
//! Only records are shared. After an error or a timeout each client makes its own request, so it gets the
//! partition's state from a time after its own fetch arrived.

use crate::fetch::{FetchBounds, fetch_deadline, single_result};
use crate::request::{FetchPart, FetchSource, FetchedPart};
use crate::router::Router;
use crate::watched_fetch::Changes;
use flumen_io::IoBackend;
use flumen_io::local::{DELIVERIES_PER_STEP, timeout, yield_to_deliveries};
use flumen_model::node::transactions::Isolation;
use flumen_model::{Offset, RaftGroupId, Result, ShardId};
use slab::Slab;
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::rc::Rc;
use std::time::Duration;

/// How long a shared read waits for records. Its clients have their own timeouts.
const SHARED_WAIT: Duration = Duration::from_secs(10);

/// Everything that the result of a fetch of one partition depends on.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct ReadKey {
    raft_group: RaftGroupId,
    offset: Offset,
    shard: ShardId,
    leader_epoch: Option<u32>,
    bytes_max: usize,
    is_read_committed: bool,
}

impl ReadKey {
    /// `None` unless the fetch waits at the leader for any record.
    fn of(shard: ShardId, bounds: FetchBounds, part: FetchPart) -> Option<ReadKey> {
        let waits_for_any = bounds.bytes_min == 1 && !bounds.wait.is_zero() && !bounds.was_refused;
        let is_read_committed = match bounds.isolation {
            Isolation::Committed => true,
            Isolation::Uncommitted => false,
            Isolation::Filtered => return None,
        };
        (waits_for_any && part.source == FetchSource::Leader).then_some(ReadKey {
            raft_group: part.raft_group,
            offset: part.offset,
            shard,
            leader_epoch: part.leader_epoch,
            bytes_max: part.bytes_max.min(bounds.bytes_max),
            is_read_committed,
        })
    }
}

/// A read in progress, and the clients that wait for it.
#[derive(Default)]
struct SharedRead {
    clients: RefCell<Slab<Rc<Changes>>>,
    /// Set only if the read has found records.
    found: OnceCell<FetchedPart>,
}

/// The fetches of one partition that a core has in flight.
#[derive(Default)]
pub(crate) struct SharedFetches {
    /// `None` while only one client waits. It makes its own request, which saves a task.
    reads: RefCell<BTreeMap<ReadKey, Option<Rc<SharedRead>>>>,
    completed: Cell<usize>,
}

impl<B: IoBackend> Router<B> {
    /// Fetches one partition of this node for the client that waits on `client`, and has seen the partition's
    /// last stable offset and high watermark at `seen`.
    pub(crate) async fn fetch_shared(
        self: &Rc<Self>,
        (shard, part): (ShardId, FetchPart),
        mut bounds: FetchBounds,
        client: &Rc<Changes>,
        seen: [Offset; 2],
    ) -> Result<FetchedPart> {
        let key = ReadKey::of(shard, bounds, part);
        let shared = key.and_then(|key| self.join_read(key, bounds, part));
        if let Some(read) = &shared {
            let began = self.backend().now();
            let deadline = fetch_deadline(began, bounds.wait);
            let place = read.clients.borrow_mut().insert(client.clone());
            let _ = timeout(self.backend(), deadline.since(began), client.woken()).await;
            read.clients.borrow_mut().try_remove(place);
            // The read may be older than the client's last one, and the ends must never move back.
            let is_current =
                |found: &&FetchedPart| found.last_stable >= seen[0] && found.high_watermark >= seen[1];
            if let Some(found) = read.found.get().filter(is_current) {
                return Ok(found.clone());
            }
            bounds.wait =
                if client.is_closing() { Duration::ZERO } else { deadline.since(self.backend().now()) };
        }
        let results = self.fetch_from(shard, bounds, vec![part]).await;
        if let (Some(key), None) = (key, shared)
            && let Entry::Occupied(entry) = self.shared_fetches.reads.borrow_mut().entry(key)
            && entry.get().is_none()
        {
            entry.remove();
        }
        single_result(results)
    }

    /// The shared read, which the second client starts. `None` for the first.
    fn join_read(
        self: &Rc<Self>,
        key: ReadKey,
        bounds: FetchBounds,
        part: FetchPart,
    ) -> Option<Rc<SharedRead>> {
        let start = || {
            let read = Rc::<SharedRead>::default();
            drop(self.backend().spawn(self.clone().run_shared_read(key, bounds, part, read.clone())));
            read
        };
        match self.shared_fetches.reads.borrow_mut().entry(key) {
            Entry::Vacant(entry) => entry.insert(None).clone(),
            Entry::Occupied(entry) => Some(entry.into_mut().get_or_insert_with(start).clone()),
        }
    }

    async fn run_shared_read(
        self: Rc<Self>,
        key: ReadKey,
        bounds: FetchBounds,
        part: FetchPart,
        read: Rc<SharedRead>,
    ) {
        let SharedFetches { reads, completed } = &self.shared_fetches;
        let results =
            self.fetch_from(key.shard, FetchBounds { wait: SHARED_WAIT, ..bounds }, vec![part]).await;
        reads.borrow_mut().remove(&key);
        if let Some(found) = single_result(results).ok().filter(|found| !found.records.is_empty()) {
            read.found.get_or_init(|| found);
        }
        let mut places = Vec::from_iter(read.clients.borrow().iter().map(|(place, _)| place));
        // Clients return in the order in which they were served, so without this the last would stay last.
        let round = completed.replace(completed.get().wrapping_add(1));
        let first = round.wrapping_mul(DELIVERIES_PER_STEP) % places.len().max(1);
        places.rotate_left(first);
        for step in places.chunks(DELIVERIES_PER_STEP) {
            for place in step {
                // A client that has timed out is gone, and no other has joined since.
                if let Some(client) = read.clients.borrow().get(*place) {
                    client.wake();
                }
            }
            yield_to_deliveries(self.backend()).await;
        }
    }
}
