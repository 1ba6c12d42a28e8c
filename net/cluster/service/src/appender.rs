//! The proposer of a shard's batches, in arrival order. A batch is proposed in its caller's task, unless it
//! has to queue: behind others, for capacity, or because the core must yield. An `acks=0` batch for a
//! backlogged partition is [parked](crate::parked_batches) instead.

use crate::parked_batches::ParkedBatches;
use crate::sequence_gaps::SequenceGaps;
use bytes::BytesMut;
use flumen_engine::oneshot::Receiver;
use flumen_engine::producers::BatchSequence;
use flumen_engine::{Ack, Acks, Appended, Shard};
use flumen_io::IoBackend;
use flumen_io::local::Notify;
use flumen_model::batch::BatchView;
use flumen_model::{Offset, RaftGroupId, Result};
use flumen_rpc::{PARKED, Proposal, shutting_down};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;

/// The appender yields the core after proposing this many bytes. Validating them takes about 100 µs.
const YIELD_EVERY_BYTES: usize = 256 * 1024;
/// The result of an `acks=0` append once it is proposed.
const PROPOSED: Appended = Appended { base_offset: Offset(0), append_time: None, log_start: Offset(0) };

pub(crate) struct Appender<B: IoBackend> {
    shard: Rc<Shard<B>>,
    /// A proposal stays in it while it waits for capacity, so that no later one overtakes it.
    queue: RefCell<VecDeque<Proposal>>,
    parked: RefCell<ParkedBatches>,
    /// Notified when a partition's parked batches are gone or have stalled.
    parked_changed: Notify,
    gaps: RefCell<SequenceGaps>,
    /// The bytes proposed since the task last ran.
    bytes: Cell<usize>,
    has_work: Cell<bool>,
    wake: Notify,
    is_closed: Cell<bool>,
}

impl<B: IoBackend> Appender<B> {
    pub(crate) fn start(shard: &Rc<Shard<B>>) -> Rc<Appender<B>> {
        let appender = Rc::new(Appender {
            shard: shard.clone(),
            queue: RefCell::default(),
            parked: RefCell::new(ParkedBatches::new(
                shard.limits().in_flight_bytes_per_shard_max.saturating_mul(2),
            )),
            parked_changed: Notify::new(),
            gaps: RefCell::default(),
            bytes: Cell::new(0),
            has_work: Cell::new(false),
            wake: Notify::new(),
            is_closed: Cell::new(false),
        });
        drop(shard.backend().spawn(appender.clone().run()));
        appender
    }

    pub(crate) fn submit(self: &Rc<Self>, proposal: Proposal) {
        if self.is_closed.get() {
            return proposal.sink.appended(proposal.slot, Err(shutting_down()));
        }
        self.request_flush();
        let is_next = self.queue.borrow().is_empty() && self.bytes.get() < YIELD_EVERY_BYTES;
        let is_next = is_next && !self.parked.borrow().contains(proposal.raft_group);
        match is_next && self.shard.can_produce(proposal.raft_group, proposal.batch.len()) {
            true => self.admit(proposal),
            false => self.queue.borrow_mut().push_back(proposal),
        }
    }

    /// See [`ParkedBatches::watch`].
    pub(crate) fn watch_parked(&self, raft_group: RaftGroupId) -> Option<Receiver<()>> {
        self.parked.borrow_mut().watch(raft_group)
    }

    /// Rejects further batches. The queued ones are still proposed.
    pub(crate) fn close(&self) {
        self.is_closed.set(true);
        self.wake.notify_one();
    }

    /// Proposes the queued batches, and flushes. All batches that have arrived until then share a journal
    /// write.
    async fn run(self: Rc<Self>) {
        let next =
            || self.queue.borrow().front().map(|first| (first.raft_group, first.batch.len(), first.acks));
        loop {
            while let Some((raft_group, bytes, acks)) = next() {
                self.yield_if_due().await;
                if !self.should_park(raft_group, bytes, acks) {
                    // This batch must not overtake the parked ones of its partition.
                    while self.parked.borrow().is_draining(raft_group) {
                        self.shard.flush();
                        self.parked_changed.notified().await;
                    }
                    self.shard.wait_to_produce(raft_group, bytes).await;
                }
                let first = self.queue.borrow_mut().pop_front();
                self.admit(first.expect("only this task takes from the queue"));
            }

            self.bytes.set(0);
            if self.has_work.take() {
                self.shard.flush();
            }

            // The task ends only here, so that the queued batches are still proposed and flushed.
            if self.is_closed.get() {
                return;
            }
            self.wake.notified().await;
        }
    }

    /// Proposes a partition's parked batches as its followers catch up.
    async fn drain_parked(self: Rc<Self>, raft_group: RaftGroupId) {
        let next = || self.parked.borrow().first_bytes(raft_group);
        let mut rejected = 0;
        let mut last_error = None;
        while let Some(bytes) = next() {
            self.shard.wait_to_produce(raft_group, bytes).await;
            if self.shard.is_backlogged(raft_group, bytes) {
                self.parked.borrow_mut().mark_stalled(raft_group);
                self.parked_changed.notify_all();
                self.shard.wait_for_followers().await;
                continue;
            }
            self.request_flush();
            let first =
                self.parked.borrow_mut().pop(raft_group).expect("only this task takes parked batches");
            if let Err(error) = self.propose(raft_group, first.batch, Acks::None, None) {
                rejected += 1;
                last_error = Some(error);
            }
            // Once the queue is empty, the next parked batch starts another task.
            if next().is_some() {
                self.yield_if_due().await;
            }
        }
        self.parked_changed.notify_all();
        if let Some(error) = last_error {
            tracing::warn!(batches = rejected, %error, "failed to append acks=0 batches that waited for followers");
        }
    }

    /// Makes the task flush the batches that are proposed until it runs.
    #[inline]
    fn request_flush(&self) {
        if !self.has_work.replace(true) {
            self.shard.detect_pause();
            self.wake.notify_one();
        }
    }

    async fn yield_if_due(&self) {
        if self.bytes.get() >= YIELD_EVERY_BYTES {
            self.bytes.set(0);
            self.shard.flush();
            self.shard.backend().yield_now().await;
            self.shard.detect_pause();
        }
    }

    #[inline]
    fn should_park(&self, raft_group: RaftGroupId, bytes: usize, acks: Acks) -> bool {
        let parked = self.parked.borrow();
        acks == Acks::None
            && (parked.contains(raft_group) || self.shard.is_backlogged(raft_group, bytes))
            && parked.has_capacity(bytes)
    }

    /// Parks, proposes or rejects a batch whose turn has come.
    fn admit(self: &Rc<Self>, Proposal { raft_group, batch, acks, received, sink, slot }: Proposal) {
        let backend = self.shard.backend();
        sink.accepted(backend.now());
        if self.should_park(raft_group, batch.len(), acks) {
            if self.parked.borrow_mut().push(raft_group, batch) {
                drop(backend.spawn(self.clone().drain_parked(raft_group)));
            }
            return sink.appended(slot, Ok(PARKED));
        }
        let ack = self.shard.timed_ack(sink.clone(), slot, raft_group, received);
        let proposed = self.propose(raft_group, batch, acks, Some(ack));
        if proposed.is_err() || acks == Acks::None {
            sink.appended(slot, proposed.map(|()| PROPOSED));
        }
    }

    /// Only a parked batch has no `ack`. No other batch may overtake one.
    fn propose(&self, raft_group: RaftGroupId, batch: BytesMut, acks: Acks, ack: Option<Ack>) -> Result<()> {
        let shard = &self.shard;
        self.bytes.update(|before| before + batch.len());
        let sequence = BatchView::parse(&batch).ok().and_then(|batch| BatchSequence::of(&batch));
        // A missing or inactive replica counts as knowing the producer, so that the shard rejects the batch
        // with its own error.
        let is_known = |producer| {
            let Ok(replica) = shard.partition(raft_group) else {
                tracing::debug!(
                    group = raft_group.0,
                    "a batch follows a rejected one on a shard without the replica"
                );
                return true;
            };
            !replica.is_serving() || replica.knows_producer(producer)
        };
        let in_order = sequence.map_or(Ok(()), |sequence| {
            self.gaps
                .borrow()
                .check(raft_group, &sequence, || is_known(sequence.producer))
                .map_err(|error| shard.partition_name(raft_group).error(error.code, &error.message))
        });
        in_order?;
        let proposed = match ack.is_some() && self.parked.borrow().contains(raft_group) {
            true => Err(shard.backlog_error(raft_group)),
            false => shard.produce(raft_group, batch, acks, ack),
        };
        if let Some(sequence) = sequence {
            let gaps_max = shard.limits().producers_per_partition_max;
            self.gaps.borrow_mut().record(raft_group, &sequence, &proposed, gaps_max);
        }
        proposed
    }
}
