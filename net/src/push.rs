//! Push: batches go to a subscriber as they are committed, as far as its credit reaches. From memory at once, from
//! disk through a read of its own, from another node through a fetch that waits there. Each turn looks anew who leads, so a
//! subscription follows the leader. One never holds up another, nor a slow client anybody else.

use crate::connection::Connection;
use crate::forward::ShardAddress;
use bytes::Bytes;
use flumen_engine::{Partition, TailRead, Watch};
use flumen_io::IoBackend;
use flumen_io::local::{select2, timeout};
use flumen_model::batch::Batches;
use flumen_model::{Code, Error, Kind, Offset, RaftGroupId, Result};
use flumen_wire::node::{FEATURE_SKIP, encode_skip};
use flumen_wire::{
    PushHead, SubscribeReply, SubscribeRequest, encode_push_end_led, encode_push_header, frame,
};
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::time::Duration;

/// What one push from memory carries at most, so that many subscriptions share a connection fairly. One batch
/// always fits.
const PUSH_BYTES_MAX: usize = 1024 * 1024;
/// What a subscription that is passed on asks for at least.
const REMOTE_FETCH_BYTES_MIN: usize = 64 * 1024;
/// What one read from disk pushes at most, in many pushes: long, since the device is idle between two.
const DISK_BYTES_MAX: usize = 8 * 1024 * 1024;

/// How long a fetch from another node waits for records; then it is looked who leads now.
const REMOTE_FETCH_WAIT: Duration = Duration::from_secs(5);
/// A leader that cannot answer is asked again after this long, or when there is another one.
const LEADER_RETRY_DELAY: Duration = Duration::from_millis(100);

struct Subscription<B: IoBackend> {
    /// Tells it from one that had the handle before.
    serial: u64,
    raft_group: RaftGroupId,
    /// This shard's replica, if it has one.
    local: Option<(Rc<Partition<B>>, Watch)>,
    next: Offset,
    /// Bytes that may still be pushed. One batch may overdraw it.
    credit: i64,
    queued: bool,
    /// A read from disk or from another node is under way.
    reading: bool,
}

/// The subscriptions of one connection, by the client's handles.
pub(crate) struct Subscriptions<B: IoBackend> {
    by_handle: BTreeMap<u32, Subscription<B>>,
    ready: VecDeque<u32>,
    /// Subscriptions that there ever were.
    count: u64,
}

impl<B: IoBackend> Default for Subscriptions<B> {
    fn default() -> Self {
        Subscriptions { by_handle: BTreeMap::new(), ready: VecDeque::new(), count: 0 }
    }
}

impl<B: IoBackend> Subscriptions<B> {
    /// Queues a subscription for the pusher; true when the pusher must be woken.
    pub(crate) fn wake(&mut self, handle: u32) -> bool {
        match self.by_handle.get_mut(&handle) {
            Some(one) if !one.queued && !one.reading => {
                one.queued = true;
                self.ready.push_back(handle);
                true
            }
            _ => false,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_handle.is_empty()
    }

    /// The subscription that a turn is of; none when it has ended meanwhile.
    fn get_mut(&mut self, round: &PushRound<B>) -> Option<&mut Subscription<B>> {
        self.by_handle.get_mut(&round.handle).filter(|one| one.serial == round.serial)
    }
}

/// What the next push needs.
struct PushRound<B: IoBackend> {
    handle: u32,
    serial: u64,
    raft_group: RaftGroupId,
    local: Option<Rc<Partition<B>>>,
    from: Offset,
    bytes_max: usize,
}

impl<B: IoBackend> Connection<B> {
    /// Begins a subscription.
    pub(crate) fn subscribe(self: &Rc<Self>, request: &SubscribeRequest) -> Result<SubscribeReply> {
        let limits = self.shard.limits();
        let remote_leader = self.remote_leader_or_redirect(request.group);
        let is_remote = remote_leader.is_some();
        if self.follows_leaders() {
            remote_leader.transpose()?;
        }
        let local = match self.shard.partition(request.group) {
            Ok(partition) => Some(partition),
            Err(_) if is_remote => None,
            Err(error) => return Err(error),
        };
        // Who leads elsewhere says in the first turn whether there is such an offset.
        if let Some(partition) = local.as_ref().filter(|_| !is_remote) {
            partition.check_readable(request.offset)?;
        }
        let credit = request.credit_bytes.min(limits.credit_bytes_max);
        let mut subscriptions = self.subscriptions.borrow_mut();
        if subscriptions.by_handle.contains_key(&request.handle) {
            let message =
                format!("handle {} has a subscription already: take another number", request.handle);
            return Err(Error::new(Code::InvalidRequest, message));
        }
        if subscriptions.by_handle.len() >= limits.pushes_per_connection_max {
            let message = format!(
                "{} subscriptions on one connection are the most: open another",
                limits.pushes_per_connection_max
            );
            return Err(Error::new(Code::LimitReached, message));
        }
        let reply = SubscribeReply {
            offset: request.offset,
            high_watermark: local.as_ref().map_or(request.offset, |local| local.high_watermark()),
            log_start: local.as_ref().map_or(request.offset, |local| local.log_start()),
        };
        let local = local.map(|partition| {
            let watch = partition.watch(self.clone(), u64::from(request.handle));
            (partition, watch)
        });
        subscriptions.count += 1;
        if subscriptions.count == 1 {
            drop(self.shard.backend().spawn(self.clone().run_pusher()));
        }
        let one = Subscription {
            serial: subscriptions.count,
            raft_group: request.group,
            local,
            next: request.offset,
            credit: i64::from(credit),
            queued: false,
            reading: false,
        };
        subscriptions.by_handle.insert(request.handle, one);
        subscriptions.wake(request.handle);
        self.pushable.notify_one();
        Ok(reply)
    }

    /// Adds credit. An unknown handle has ended meanwhile.
    pub(crate) fn credit(&self, handle: u32, bytes: u32) {
        let credit_max = i64::from(self.shard.limits().credit_bytes_max);
        let mut subscriptions = self.subscriptions.borrow_mut();
        if let Some(one) = subscriptions.by_handle.get_mut(&handle) {
            one.credit = (one.credit + i64::from(bytes)).min(credit_max);
        }
        if subscriptions.wake(handle) {
            self.pushable.notify_one();
        }
    }

    /// Ends a subscription; nothing of it is pushed any more.
    pub(crate) fn unsubscribe(self: &Rc<Self>, handle: u32) {
        let ended = self.subscriptions.borrow_mut().by_handle.remove(&handle);
        if let Some((partition, watch)) = ended.and_then(|one| one.local) {
            partition.unwatch(watch);
        }
    }

    pub(crate) fn end_subscriptions(self: &Rc<Self>) {
        let handles: Vec<u32> = self.subscriptions.borrow().by_handle.keys().copied().collect();
        handles.into_iter().for_each(|handle| self.unsubscribe(handle));
    }

    /// Pushes what is ready until the connection closes.
    pub(crate) async fn run_pusher(self: Rc<Self>) {
        let mut slices = Vec::new();
        while !self.is_closed() {
            if self.is_congested() {
                self.drained.notified().await;
                continue;
            }
            match self.next_round() {
                Some(round) => self.run_round(round, &mut slices),
                None => self.pushable.notified().await,
            }
        }
    }

    fn is_congested(&self) -> bool {
        self.out(|out| out.bytes()) + self.pushing_bytes.get() >= self.push_bytes_max()
    }

    fn push_bytes_max(&self) -> usize {
        self.shard.limits().reply_bytes_per_connection_max
    }

    fn next_round(&self) -> Option<PushRound<B>> {
        let subscriptions = &mut *self.subscriptions.borrow_mut();
        loop {
            let handle = subscriptions.ready.pop_front()?;
            let Some(one) = subscriptions.by_handle.get_mut(&handle) else { continue };
            one.queued = false;
            if one.credit > 0 && !one.reading {
                return Some(PushRound {
                    handle,
                    serial: one.serial,
                    raft_group: one.raft_group,
                    local: one.local.as_ref().map(|(partition, _)| partition.clone()),
                    from: one.next,
                    bytes_max: usize::try_from(one.credit).unwrap_or(0).min(DISK_BYTES_MAX),
                });
            }
        }
    }

    fn run_round(self: &Rc<Self>, round: PushRound<B>, slices: &mut Vec<Bytes>) {
        slices.clear();
        match self.remote_leader_or_redirect(round.raft_group) {
            None => {}
            Some(Err(error)) if error.code == Code::NotLeader => return self.end(&round, &error),
            Some(leader) => return self.push_from_leader(round, leader),
        }
        let Some(partition) = round.local.clone() else {
            // Its topic is gone, or it has moved here: whoever subscribes again is told which.
            let moved = || Error::new(Code::NotReady, "the partition has moved: subscribe again");
            return self.end(&round, &self.shard.partition(round.raft_group).err().unwrap_or_else(moved));
        };
        match partition.read_tail(round.from, round.bytes_max.min(PUSH_BYTES_MAX), slices) {
            Ok(TailRead::Hit) => {
                self.push(&round, (partition.high_watermark(), partition.log_start()), slices);
                self.requeue(round.handle);
            }
            Ok(TailRead::AtEnd) => self.skip(&round, partition.high_watermark()),
            Ok(TailRead::OnDisk) => self.push_from_disk(round, partition),
            // It has just lost its leadership, or won it.
            Err(error) if is_retriable(&error) && !self.router.is_alone() => {
                self.push_from_leader(round, Err(error));
            }
            Err(error) => self.end(&round, &error),
        }
    }

    /// Pushes what the leader elsewhere has, or soon gets, in a task of its own. While nobody is known to lead, another turn
    /// looks again after a moment.
    fn push_from_leader(self: &Rc<Self>, round: PushRound<B>, leader: Result<ShardAddress>) {
        if let Some(one) = self.subscriptions.borrow_mut().get_mut(&round) {
            one.reading = true;
        }
        let this = self.clone();
        drop(self.shard.backend().spawn(async move {
            let fetched = match leader {
                Ok(place) => {
                    // All that a slow client has asked for may come at once.
                    let count = this.subscriptions.borrow().by_handle.len().max(1);
                    let share = (this.push_bytes_max() / count).clamp(REMOTE_FETCH_BYTES_MIN, PUSH_BYTES_MAX);
                    let bytes = (round.bytes_max.min(share), 1);
                    this.fetch_from(place, (round.raft_group, round.from), bytes, REMOTE_FETCH_WAIT).await
                }
                Err(error) => Some(Err(error)),
            };
            let Some(fetched) = fetched else { return };
            let failed = match fetched {
                Ok(found) if found.records.is_empty() => {
                    this.skip(&round, found.log_start);
                    None
                }
                // Dropped and fetched again later: thousands of subscriptions could each hold a batch here.
                Ok(_) if this.is_congested() => None,
                Ok(mut found) => {
                    this.push(&round, (found.high_watermark, found.log_start), &mut found.records);
                    None
                }
                Err(error) => Some(error),
            };
            match failed {
                Some(error) if !is_retriable(&error) => return this.end(&round, &error),
                Some(_) => {
                    let wakeup = select2(this.router.leaders().changed(), this.ended.notified());
                    let _ = timeout(this.shard.backend(), LEADER_RETRY_DELAY, wakeup).await;
                }
                None => {}
            }
            if let Some(one) = this.subscriptions.borrow_mut().get_mut(&round) {
                one.reading = false;
            }
            this.requeue(round.handle);
        }));
    }

    /// Pushes what is on disk, in a task of its own, as it comes from the device and while the client takes it.
    fn push_from_disk(self: &Rc<Self>, round: PushRound<B>, partition: Rc<Partition<B>>) {
        if let Some(one) = self.subscriptions.borrow_mut().get_mut(&round) {
            one.reading = true;
        }
        // What is in flight for this read and what waits for that, done before the client has room for it. The credit is no
        // bound: a read returns a whole batch.
        let ahead = 2 * self.shard.limits().read_bytes_in_flight_max;
        self.pushing_bytes.set(self.pushing_bytes.get() + ahead);
        let this = self.clone();
        drop(self.shard.backend().spawn(async move {
            let (end, mut has_records) = (partition.high_watermark(), false);
            let mut sink = async |runs: &mut Vec<Bytes>| {
                has_records |= !runs.is_empty();
                while this.out(|out| out.bytes()) >= this.push_bytes_max() && !this.is_closed() {
                    this.drained.notified().await;
                }
                let ends = (partition.high_watermark(), partition.log_start());
                !this.is_closed() && this.push(&round, ends, runs)
            };
            let read = this.shard.read_stored(&partition, round.from, round.bytes_max, &mut sink).await;
            this.pushing_bytes.set(this.pushing_bytes.get() - ahead);
            this.drained.notify_all();
            if let Some(one) = this.subscriptions.borrow_mut().get_mut(&round) {
                one.reading = false;
            }
            match read {
                // Nothing is left up to where the end was: only what is new is worth another turn.
                Ok(()) if !has_records && partition.high_watermark() == end => this.skip(&round, end),
                Ok(()) => this.requeue(round.handle),
                // The log start has passed where the read began; the subscription may be beyond that by now. Its next
                // turn says.
                Err(error) if error.code == Code::OffsetOutOfRange || error.code == Code::NotLeader => {
                    this.requeue(round.handle);
                }
                Err(error) => this.end(&round, &error),
            }
        }));
    }

    /// Sends batches and moves the subscription behind them. False when it has ended, perhaps while the disk was
    /// read: then nothing of it may leave any more; and when not all were sent, for the next turn to go on.
    fn push(
        self: &Rc<Self>,
        round: &PushRound<B>,
        (high_watermark, log_start): (Offset, Offset),
        slices: &mut Vec<Bytes>,
    ) -> bool {
        let all = slices.len();
        match frame::carried(slices) {
            Ok(carried) => slices.truncate(carried),
            Err(error) => {
                self.end(round, &error);
                return false;
            }
        }
        let is_all = slices.len() == all;
        let bytes: usize = slices.iter().map(Bytes::len).sum();
        let next = slices.last().and_then(end_of);
        {
            let mut subscriptions = self.subscriptions.borrow_mut();
            let Some(one) = subscriptions.get_mut(round) else { return false };
            let Some(next) = next else { return is_all };
            one.next = next;
            one.credit -= bytes as i64;
        }
        let head = PushHead::new(round.raft_group, high_watermark, log_start);
        self.out(|out| {
            out.pack(|pack| encode_push_header(round.handle, head, bytes, pack));
            slices.drain(..).for_each(|slice| out.slice(slice));
        });
        is_all
    }

    /// Tells the client that no record is left between its position and `offset`. Older clients see the gap in the next push.
    fn skip(self: &Rc<Self>, round: &PushRound<B>, offset: Offset) {
        if self.features.get() & FEATURE_SKIP == 0 || offset <= round.from {
            return;
        }
        match self.subscriptions.borrow_mut().get_mut(round) {
            Some(one) => one.next = offset,
            None => return,
        }
        self.out(|out| out.pack(|pack| encode_skip(round.handle, offset, pack)));
    }

    /// Queues a subscription again: there may be more.
    fn requeue(&self, handle: u32) {
        if self.subscriptions.borrow_mut().wake(handle) {
            self.pushable.notify_one();
        }
    }

    fn end(self: &Rc<Self>, round: &PushRound<B>, error: &Error) {
        if self.subscriptions.borrow_mut().get_mut(round).is_some() {
            self.unsubscribe(round.handle);
            let leader = self.leader_hint(error, Some(round.raft_group));
            self.out(|out| out.pack(|pack| encode_push_end_led(round.handle, error, leader.as_ref(), pack)));
        }
    }
}

/// Whether another moment, or another leader, will do.
fn is_retriable(error: &Error) -> bool {
    matches!(error.kind(), Kind::Retry | Kind::NotLeader | Kind::Closed)
}

/// The offset behind the last batch of a run.
fn end_of(run: &Bytes) -> Option<Offset> {
    Batches::new(run).last().map(|batch| batch.next_offset())
}
