//! One read for all clients of a core that wait for the same records. A feed's subscribers then cost the
//! partition's shard one request for each core, and each of them only its own response.
//!
//! Only records are shared. After an error or a timeout each client makes its own request, so it gets the
//! partition's state from a time after its own fetch arrived.

use crate::calls::fetch_from;
use crate::limits::{FetchBounds, fetch_deadline};
use crate::watched::Changes;
use flumen_io::local::{DELIVERIES_PER_STEP, Either, Notify, select2, timeout, yield_to_deliveries};
use flumen_io::{IoBackend, Mono};
use flumen_model::node::transactions::Isolation;
use flumen_model::{Offset, RaftGroupId, Result, ShardId};
use flumen_rpc::{FetchPart, FetchSource, FetchedPart, Router, single_result};
use slab::Slab;
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::convert::Infallible;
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
    /// Each with the end of its wait.
    clients: RefCell<Slab<(Mono, Rc<Changes>)>>,
    /// The earliest end of a client's wait. One timer for it costs much less than one for each client.
    next_deadline: Cell<Option<Mono>>,
    deadline_changed: Notify,
    /// Set only if the read has found records.
    found: OnceCell<FetchedPart>,
}

impl SharedRead {
    /// Waits until the read has ended, the deadline has passed, or the client is woken for another reason.
    async fn wait(&self, client: &Rc<Changes>, deadline: Mono) {
        let place = self.clients.borrow_mut().insert((deadline, client.clone()));
        if self.next_deadline.get().is_none_or(|next| deadline < next) {
            self.next_deadline.set(Some(deadline));
            self.deadline_changed.notify_all();
        }
        client.woken().await;
        self.clients.borrow_mut().try_remove(place);
    }

    /// Wakes each client at its deadline, until this future is dropped.
    async fn run_timer(&self, backend: &impl IoBackend) -> Infallible {
        loop {
            let now = backend.now();
            match self.next_deadline.get() {
                None => self.deadline_changed.notified().await,
                Some(next) if next > now => {
                    let _ = timeout(backend, next.since(now), self.deadline_changed.notified()).await;
                }
                Some(_) => self.wake(backend, &self.take_due(now)).await,
            }
        }
    }

    /// Returns the places of the clients whose wait is over, and moves the timer on to the others.
    fn take_due(&self, now: Mono) -> Vec<usize> {
        let clients = self.clients.borrow();
        self.next_deadline.set(clients.iter().map(|(_, (at, _))| *at).filter(|at| *at > now).min());
        clients.iter().filter(|(_, (at, _))| *at <= now).map(|(place, _)| place).collect()
    }

    /// Wakes clients in steps. One may have left, and its successor in that place then makes its own request.
    async fn wake(&self, backend: &impl IoBackend, places: &[usize]) {
        for step in places.chunks(DELIVERIES_PER_STEP) {
            for place in step {
                if let Some((_, client)) = self.clients.borrow().get(*place) {
                    client.wake();
                }
            }
            yield_to_deliveries(backend).await;
        }
    }
}

/// The state that the [`WatchedFetches`](crate::WatchedFetches) of one core share.
pub struct CoreFetches<B: IoBackend> {
    pub(crate) router: Rc<Router<B>>,
    /// The fetches of one partition in flight. `None` while only one client waits: it makes its own request,
    /// which saves a task.
    reads: RefCell<BTreeMap<ReadKey, Option<Rc<SharedRead>>>>,
    completed: Cell<usize>,
}

impl<B: IoBackend> CoreFetches<B> {
    /// The state for the router's core.
    pub fn new(router: &Rc<Router<B>>) -> Rc<CoreFetches<B>> {
        Rc::new(CoreFetches { router: router.clone(), reads: RefCell::default(), completed: Cell::new(0) })
    }

    /// The result for one partition of this core, if the fetch waits for any record and there is one in memory.
    pub(crate) fn fetch_cached(
        &self,
        (shard, part): (ShardId, FetchPart),
        bounds: FetchBounds,
    ) -> Option<FetchedPart> {
        if bounds.bytes_min > 1 || self.router.core_of(shard) != self.router.core() {
            return None;
        }
        let bytes_max = part.bytes_max.min(bounds.bytes_max);
        self.router.handler(shard).ok()?.fetch_cached(FetchPart { bytes_max, ..part })
    }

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
            let deadline = fetch_deadline(self.router.backend().now(), bounds.wait);
            read.wait(client, deadline).await;
            // The read may be older than the client's last one, and the ends must never move back.
            let is_current =
                |found: &&FetchedPart| found.last_stable >= seen[0] && found.high_watermark >= seen[1];
            if let Some(found) = read.found.get().filter(is_current) {
                return Ok(found.clone());
            }
            // The client's own request gets only the rest of its wait.
            bounds.wait = if client.is_closing() {
                Duration::ZERO
            } else {
                deadline.since(self.router.backend().now())
            };
        }

        // This client is the first, cannot share, or got nothing from the shared read.
        let results = fetch_from(&self.router, shard, bounds, vec![part]).await;
        // The first client removes its marker, unless a second one has replaced it with a shared read.
        if let (Some(key), None) = (key, shared)
            && let Entry::Occupied(entry) = self.reads.borrow_mut().entry(key)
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
            drop(self.router.backend().spawn(self.clone().run_shared_read(key, bounds, part, read.clone())));
            read
        };
        match self.reads.borrow_mut().entry(key) {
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
        let fetch =
            fetch_from(&self.router, key.shard, FetchBounds { wait: SHARED_WAIT, ..bounds }, vec![part]);
        let Either::Left(results) = select2(fetch, read.run_timer(self.router.backend())).await;

        // Clients that arrive from now on need a read of their own.
        let entry = self.reads.borrow_mut().remove(&key);
        debug_assert!(
            entry.flatten().is_some_and(|entry| Rc::ptr_eq(&entry, &read)),
            "only this task ends it"
        );
        if let Some(found) = single_result(results).ok().filter(|found| !found.records.is_empty()) {
            read.found.get_or_init(|| found);
        }

        let mut places = Vec::from_iter(read.clients.borrow().iter().map(|(place, _)| place));
        // Clients return in the order in which they were served, so without this the last would stay last.
        let round = self.completed.replace(self.completed.get().wrapping_add(1));
        let first = round.wrapping_mul(DELIVERIES_PER_STEP) % places.len().max(1);
        places.rotate_left(first);
        read.wake(self.router.backend(), &places).await;
    }
}
