//! Pushed subscriptions. Batches are sent to a subscriber as they are committed, as far as its credit allows.
//! They come from memory, from a disk read in a separate task, or from a long-polling fetch to another node.
//! Each round looks up the leader again, so a subscription follows leader changes. Subscriptions do not block
//! each other, and a slow client does not block other clients.
//!
//! A push from memory needs no request and no timer. It costs about 7,000 instructions, where a delivery by
//! delayed fetch (`flumen-fetch`) costs 26,000.

use crate::authorization::is_denial;
use crate::connection::Connection;
use crate::forward::ShardAddress;
use crate::routes::leader_hint;
use bytes::Bytes;
use flumen_engine::activity::Traffic;
use flumen_engine::{Partition, ReadFrom, TailRead, Watch};
use flumen_io::local::{select2, timeout};
use flumen_io::{IoBackend, Mono};
use flumen_model::batch::Batches;
use flumen_model::node::limits::READ_BUFFER_BYTES;
use flumen_model::security::QuotaKind;
use flumen_model::{Code, Error, Kind, Offset, RaftGroupId, Result};
use flumen_wire::node::{FEATURE_COMPACTED, FEATURE_SKIP, encode_compacted, encode_skip};
use flumen_wire::{
    PushHead, SubscribeReply, SubscribeRequest, encode_push_end_led, encode_push_header, frame,
};
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::time::Duration;

/// The maximum size of one push from memory, so that many subscriptions share a connection fairly. A single
/// batch may exceed it.
const PUSH_BYTES_MAX: usize = 1024 * 1024;
/// The minimum size of a fetch from another node.
const REMOTE_FETCH_BYTES_MIN: usize = 64 * 1024;
/// The maximum size of one disk read, which is sent as many pushes. It is large because the device is idle
/// between reads.
const DISK_BYTES_MAX: usize = 8 * 1024 * 1024;

/// How long a fetch from another node waits for records before the leader is looked up again.
const REMOTE_FETCH_WAIT: Duration = Duration::from_secs(5);
/// The delay before retrying an unavailable leader. A leader change ends it early.
const LEADER_RETRY_DELAY: Duration = Duration::from_millis(100);

struct Subscription<B: IoBackend> {
    /// Distinguishes this subscription from an earlier one with the same handle.
    serial: u64,
    raft_group: RaftGroupId,
    /// This shard's replica, if it has one.
    local: Option<(Rc<Partition<B>>, Watch)>,
    next: Offset,
    /// Bytes that may still be pushed. One batch may take it below zero.
    credit: i64,
    queued: bool,
    /// A read from disk or from another node is in flight.
    reading: bool,
    /// The client has been notified that the partition is compacted.
    sent_compacted: bool,
}

/// The subscriptions of one connection, by client handle.
pub(crate) struct Subscriptions<B: IoBackend> {
    by_handle: BTreeMap<u32, Subscription<B>>,
    ready: VecDeque<u32>,
    /// The number of subscriptions ever created.
    count: u64,
    /// The end of the throttle time that the last push caused.
    paused_until: Option<Mono>,
}

impl<B: IoBackend> Default for Subscriptions<B> {
    fn default() -> Self {
        Subscriptions { by_handle: BTreeMap::new(), ready: VecDeque::new(), count: 0, paused_until: None }
    }
}

impl<B: IoBackend> Subscriptions<B> {
    /// Queues a subscription for the pusher. Returns whether the pusher must be woken.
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

    /// The subscription of a round, unless it has ended since.
    fn get_mut(&mut self, round: &PushRound<B>) -> Option<&mut Subscription<B>> {
        self.by_handle.get_mut(&round.handle).filter(|one| one.serial == round.serial)
    }
}

/// The state of a subscription at the start of one push.
struct PushRound<B: IoBackend> {
    handle: u32,
    serial: u64,
    raft_group: RaftGroupId,
    local: Option<Rc<Partition<B>>>,
    from: Offset,
    bytes_max: usize,
}

impl<B: IoBackend> Connection<B> {
    /// Starts a subscription.
    pub(crate) fn subscribe(self: &Rc<Self>, request: &SubscribeRequest) -> Result<SubscribeReply> {
        let limits = self.context.shard.limits();
        let remote_leader = self.context.remote_leader_or_redirect(request.group);
        let is_remote = remote_leader.is_some();
        // Such a client subscribes at the leader itself. For any other, this node forwards the records.
        if self.context.follows_leaders() {
            remote_leader.transpose()?;
        }
        let local = match self.context.shard.partition(request.group) {
            Ok(partition) => Some(partition),
            Err(_) if is_remote => None,
            Err(error) => return Err(error),
        };
        // A remote leader validates the offset in the first round.
        if let Some(partition) = local.as_ref().filter(|_| !is_remote) {
            partition.check_readable(request.offset, ReadFrom::Leader)?;
        }

        let credit = request.credit_bytes.min(limits.credit_bytes_max);
        let mut subscriptions = self.subscriptions.borrow_mut();
        if subscriptions.by_handle.contains_key(&request.handle) {
            let message =
                format!("subscription handle {} is already in use on this connection", request.handle);
            return Err(Error::new(Code::InvalidRequest, message));
        }
        if subscriptions.by_handle.len() >= limits.pushes_per_connection_max {
            let message = format!(
                "this connection has reached its limit of {} subscriptions; open another connection",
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
        // Only a connection that subscribes needs a pusher, which then runs until the connection closes.
        if subscriptions.count == 1 {
            drop(self.context.shard.backend().spawn(self.clone().run_pusher()));
        }
        let one = Subscription {
            serial: subscriptions.count,
            raft_group: request.group,
            local,
            next: request.offset,
            credit: i64::from(credit),
            queued: false,
            reading: false,
            sent_compacted: false,
        };
        subscriptions.by_handle.insert(request.handle, one);
        subscriptions.wake(request.handle);
        self.pushable.notify_one();
        Ok(reply)
    }

    /// Adds credit. An unknown handle is ignored: that subscription has ended.
    pub(crate) fn credit(&self, handle: u32, bytes: u32) {
        let credit_max = i64::from(self.context.shard.limits().credit_bytes_max);
        let mut subscriptions = self.subscriptions.borrow_mut();
        if let Some(one) = subscriptions.by_handle.get_mut(&handle) {
            one.credit = (one.credit + i64::from(bytes)).min(credit_max);
        }
        if subscriptions.wake(handle) {
            self.pushable.notify_one();
        }
    }

    /// Ends a subscription. No further batches are pushed for it.
    pub(crate) fn unsubscribe(&self, handle: u32) {
        let ended = self.subscriptions.borrow_mut().by_handle.remove(&handle);
        if let Some((partition, watch)) = ended.and_then(|one| one.local) {
            partition.unwatch(watch);
        }
    }

    pub(crate) fn end_subscriptions(self: &Rc<Self>) {
        let handles: Vec<u32> = self.subscriptions.borrow().by_handle.keys().copied().collect();
        handles.into_iter().for_each(|handle| self.unsubscribe(handle));
    }

    /// Ends the subscriptions that the client may no longer read, even if they are idle or have no credit.
    pub(crate) fn end_revoked_subscriptions(&self) {
        let refusal = |(handle, one): (&u32, &Subscription<B>)| {
            Some((*handle, self.context.authorize_read(one.raft_group).err().filter(is_denial)?))
        };
        let revoked: Vec<_> = self.subscriptions.borrow().by_handle.iter().filter_map(refusal).collect();
        for (handle, error) in revoked {
            self.unsubscribe(handle);
            self.send(|out| out.pack(|pack| encode_push_end_led(handle, &error, None, pack)));
        }
    }

    /// The pusher task: serves ready subscriptions until the connection closes.
    pub(crate) async fn run_pusher(self: Rc<Self>) {
        let mut slices = Vec::new();
        // A client does not escape its quota by reconnecting.
        self.pause_pushes(self.context.access.throttle_time(QuotaKind::Fetch));
        while !self.is_closed() {
            self.wait_for_push_quota().await;
            if self.is_congested() {
                self.transport.drained.notified().await;
                continue;
            }
            match self.next_round() {
                Some(round) => self.run_round(round, &mut slices),
                None => self.pushable.notified().await,
            }
        }
    }

    #[inline]
    fn pause_pushes(&self, throttle_time: Duration) {
        if !throttle_time.is_zero() {
            self.subscriptions.borrow_mut().paused_until =
                Some(self.context.shard.backend().now().plus(throttle_time));
        }
    }

    async fn wait_for_push_quota(&self) {
        let paused_until = || self.subscriptions.borrow().paused_until;
        while let Some(until) = paused_until() {
            Box::pin(self.pause(QuotaKind::Fetch, until, false)).await;
            self.subscriptions.borrow_mut().paused_until.take_if(|latest| *latest == until);
        }
    }

    fn is_congested(&self) -> bool {
        self.unsent_bytes() + self.pushing_bytes.get() >= self.push_bytes_max()
    }

    fn push_bytes_max(&self) -> usize {
        self.context.shard.limits().reply_bytes_per_connection_max
    }

    fn next_round(&self) -> Option<PushRound<B>> {
        let subscriptions = &mut *self.subscriptions.borrow_mut();
        loop {
            let handle = subscriptions.ready.pop_front()?;
            // A subscription that has ended leaves its handle in the queue.
            let Some(one) = subscriptions.by_handle.get_mut(&handle) else { continue };
            one.queued = false;
            // New credit, or the end of the read, queues it again.
            if one.credit > 0 && !one.reading {
                return Some(PushRound {
                    handle,
                    serial: one.serial,
                    raft_group: one.raft_group,
                    local: one.local.as_ref().map(|(partition, _)| partition.clone()),
                    from: one.next,
                    bytes_max: self
                        .context
                        .limit_to_fetch_quota(usize::try_from(one.credit).unwrap_or(0).min(DISK_BYTES_MAX)),
                });
            }
        }
    }

    /// Pushes one subscription's next batches from memory, or starts a task that gets them.
    fn run_round(self: &Rc<Self>, round: PushRound<B>, slices: &mut Vec<Bytes>) {
        slices.clear();
        if !self.may_push(&round) {
            return;
        }

        match self.context.remote_leader_or_redirect(round.raft_group) {
            None => {}
            // The client follows leaders, and subscribes at the new one.
            Some(Err(error)) if error.code == Code::NotLeader => return self.end(&round, &error),
            Some(leader) => return self.push_from_leader(round, leader),
        }
        let Some(partition) = round.local.clone() else {
            // The topic was deleted, or the partition was reassigned to this shard. The client finds out
            // which when it resubscribes.
            let moved = || {
                self.context
                    .shard
                    .partition_name(round.raft_group)
                    .error(Code::NotReady, "the partition was reassigned; subscribe again")
            };
            return self
                .end(&round, &self.context.shard.partition(round.raft_group).err().unwrap_or_else(moved));
        };
        if partition.has_transactions() || partition.remote().serves(round.from) {
            // The shard's own fetch leaves out open and aborted transactions, and is retried while the object
            // store is down.
            return self.push_from_leader(round, Ok((self.context.shard.node(), self.context.shard.id())));
        }

        match partition.read_tail(round.from, round.bytes_max.min(PUSH_BYTES_MAX), slices, ReadFrom::Leader) {
            Ok(TailRead::Hit) => {
                self.push(&round, (partition.high_watermark(), partition.log_start()), slices);
                self.requeue(round.handle);
            }
            // The watch queues the subscription again after the next append.
            Ok(TailRead::AtEnd) => self.skip(&round, partition.high_watermark()),
            Ok(TailRead::OnDisk) => self.push_from_disk(round, partition),
            // This replica has just lost or won leadership.
            Err(error)
                if is_retriable(&error)
                    && (!self.context.router.is_alone() || error.code == Code::ReadFailed) =>
            {
                self.push_from_leader(round, Err(error));
            }
            Err(error) => self.end(&round, &error),
        }
    }

    /// Long-polls the leader in a separate task and pushes the result. If there is no leader, requeues
    /// the subscription after a delay.
    fn push_from_leader(self: &Rc<Self>, round: PushRound<B>, leader: Result<ShardAddress>) {
        if let Some(one) = self.subscriptions.borrow_mut().get_mut(&round) {
            debug_assert!(!one.reading, "two reads would push the same records");
            one.reading = true;
        }
        let this = self.clone();
        drop(self.context.shard.backend().spawn(async move {
            let fetched = match leader {
                Ok(leader) => {
                    // Divide the limit among the subscriptions, since all their fetches may complete at once.
                    let count = this.subscriptions.borrow().by_handle.len().max(1);
                    let share = (this.push_bytes_max() / count).clamp(REMOTE_FETCH_BYTES_MIN, PUSH_BYTES_MAX);
                    let bytes = (round.bytes_max.min(share), 1);
                    this.fetch_from(leader, (round.raft_group, round.from), bytes, REMOTE_FETCH_WAIT).await
                }
                Err(error) => Err(error),
            };
            if this.is_closed() {
                return;
            }

            let failed = match fetched {
                Ok(found) if found.records.is_empty() => {
                    this.skip(&round, found.log_start);
                    None
                }
                // Drop the records and fetch them again later. Otherwise thousands of subscriptions could
                // each hold a batch here.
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
                    let wakeup = select2(this.context.router.leaders().changed(), this.ended.notified());
                    let _ = timeout(this.context.shard.backend(), LEADER_RETRY_DELAY, wakeup).await;
                }
                None => {}
            }
            if let Some(one) = this.subscriptions.borrow_mut().get_mut(&round) {
                one.reading = false;
            }
            this.requeue(round.handle);
        }));
    }

    /// Streams records from disk in a separate task, at the rate at which the client reads them.
    fn push_from_disk(self: &Rc<Self>, round: PushRound<B>, partition: Rc<Partition<B>>) {
        if let Some(one) = self.subscriptions.borrow_mut().get_mut(&round) {
            debug_assert!(!one.reading, "two reads would push the same records");
            one.reading = true;
        }
        // Account for the reads in flight and for completed reads that wait for the client. Credit is no
        // bound here, because a read returns whole batches.
        let ahead = READ_BUFFER_BYTES;
        self.pushing_bytes.set(self.pushing_bytes.get() + ahead);
        let this = self.clone();
        drop(self.context.shard.backend().spawn(async move {
            let end = partition.high_watermark();
            let mut has_records = false;
            let mut sink = async |runs: &mut Vec<Bytes>| {
                has_records |= !runs.is_empty();
                while this.unsent_bytes() >= this.push_bytes_max() && !this.is_closed() {
                    this.transport.drained.notified().await;
                }
                this.wait_for_push_quota().await;
                let ends = (partition.high_watermark(), partition.log_start());
                // The first transaction may have begun since the round started.
                !this.is_closed() && !partition.has_transactions() && this.push(&round, ends, runs)
            };

            let read = this
                .context
                .shard
                .read_stored(&partition, round.from, round.bytes_max, &mut sink, ReadFrom::Leader)
                .await;
            this.pushing_bytes.set(this.pushing_bytes.get() - ahead);
            this.transport.drained.notify_all();
            if let Some(one) = this.subscriptions.borrow_mut().get_mut(&round) {
                one.reading = false;
            }

            match read {
                // No records remain below the high watermark. Only a new append needs another round.
                Ok(()) if !has_records && partition.high_watermark() == end => this.skip(&round, end),
                Ok(()) => this.requeue(round.handle),
                // The log start offset has passed the start of the read, but the subscription may have
                // advanced too. The next round decides.
                Err(error)
                    if error.code == Code::OffsetOutOfRange
                        || error.code == Code::NotLeader
                        || partition.remote().serves(round.from) =>
                {
                    this.requeue(round.handle);
                }
                Err(error) => this.end(&round, &error),
            }
        }));
    }

    /// Sends batches and advances the subscription past them. Returns false if the caller must stop: either
    /// the subscription has ended, possibly during a disk read, or some batches did not fit and are left for
    /// the next round.
    fn push(
        self: &Rc<Self>,
        round: &PushRound<B>,
        (high_watermark, log_start): (Offset, Offset),
        slices: &mut Vec<Bytes>,
    ) -> bool {
        if !self.may_push(round) {
            return false;
        }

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

        self.pause_pushes(self.context.charge_fetch(slices));
        self.context.traffic.sent(&self.context.shard, round.raft_group, Traffic::fetched(slices));
        self.notify_if_compacted(round, log_start);
        let head = PushHead::new(round.raft_group, high_watermark, log_start);
        self.send(|out| {
            out.pack(|pack| encode_push_header(round.handle, head, bytes, pack));
            slices.drain(..).for_each(|slice| out.slice(slice));
        });
        is_all
    }

    /// Notifies the client once that the gaps in the following batches are no loss. A topic can become
    /// compacted at any time.
    fn notify_if_compacted(self: &Rc<Self>, round: &PushRound<B>, log_start: Offset) {
        let is_compacted =
            || match &round.local {
                // A standby also has the gaps that its source's queue has left.
                Some(partition) => {
                    partition.is_compacted()
                        || (partition.is_mirrored() && partition.settings().names_job_order())
                }
                None => self.context.shard.view().partition(round.raft_group).is_some_and(|(topic, _)| {
                    topic.settings.is_compacted() || topic.settings.names_job_order()
                }),
            };
        if self.context.features & FEATURE_COMPACTED == 0 || !is_compacted() {
            return;
        }
        match self.subscriptions.borrow_mut().get_mut(round) {
            Some(one) if !one.sent_compacted => one.sent_compacted = true,
            _ => return,
        }
        self.send(|out| out.pack(|pack| encode_compacted(round.handle, log_start, pack)));
    }

    /// Whether the client may still read a subscription. If not, ends it.
    #[inline]
    fn may_push(self: &Rc<Self>, round: &PushRound<B>) -> bool {
        self.context.authorize_read(round.raft_group).inspect_err(|error| self.end(round, error)).is_ok()
    }

    /// Notifies the client that no records remain between its position and `offset`. Older clients see the
    /// gap in the next push.
    fn skip(self: &Rc<Self>, round: &PushRound<B>, offset: Offset) {
        if self.context.features & FEATURE_SKIP == 0 || offset <= round.from {
            return;
        }
        match self.subscriptions.borrow_mut().get_mut(round) {
            Some(one) => one.next = offset,
            None => return,
        }
        self.send(|out| out.pack(|pack| encode_skip(round.handle, offset, pack)));
    }

    /// Queues a subscription again, since more records may be available.
    fn requeue(&self, handle: u32) {
        if self.subscriptions.borrow_mut().wake(handle) {
            self.pushable.notify_one();
        }
    }

    fn end(self: &Rc<Self>, round: &PushRound<B>, error: &Error) {
        if self.subscriptions.borrow_mut().get_mut(round).is_some() {
            self.unsubscribe(round.handle);
            let leader = leader_hint(&self.context, error, Some(round.raft_group));
            self.send(|out| out.pack(|pack| encode_push_end_led(round.handle, error, leader.as_ref(), pack)));
        }
    }
}

/// Whether a later retry, or another leader, may succeed.
fn is_retriable(error: &Error) -> bool {
    matches!(error.kind(), Kind::Retry | Kind::NotLeader | Kind::Closed)
}

/// The offset after the last batch of a run.
fn end_of(run: &Bytes) -> Option<Offset> {
    Batches::new(run).last().map(|batch| batch.next_offset())
}
