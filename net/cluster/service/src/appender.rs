//! The proposer of a shard's batches, in arrival order. A batch is proposed in its caller's task, unless it
//! has to queue: behind others, for capacity, or because the core must yield.

use crate::sequence_gaps::SequenceGaps;
use flumen_engine::producers::BatchSequence;
use flumen_engine::{Acks, Appended, Shard};
use flumen_io::IoBackend;
use flumen_io::local::Notify;
use flumen_model::Offset;
use flumen_model::batch::BatchView;
use flumen_rpc::{Proposal, shutting_down};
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
    gaps: RefCell<SequenceGaps>,
    /// The bytes proposed since the task last ran.
    bytes: Cell<usize>,
    has_work: Cell<bool>,
    wake: Notify,
    is_closed: Cell<bool>,
}

impl<B: IoBackend> Appender<B> {
    pub(crate) fn start(shard: &Rc<Shard<B>>) -> Rc<Appender<B>> {
        let (queue, gaps, bytes, has_work, wake, is_closed) = Default::default();
        let appender =
            Rc::new(Appender { shard: shard.clone(), queue, gaps, bytes, has_work, wake, is_closed });
        drop(shard.backend().spawn(appender.clone().run()));
        appender
    }

    pub(crate) fn submit(&self, proposal: Proposal) {
        if self.is_closed.get() {
            return proposal.sink.appended(proposal.slot, Err(shutting_down()));
        }
        if !self.has_work.replace(true) {
            self.shard.detect_pause();
            self.wake.notify_one();
        }
        let is_next = self.queue.borrow().is_empty() && self.bytes.get() < YIELD_EVERY_BYTES;
        match is_next && self.shard.can_produce(proposal.raft_group, proposal.batch.len()) {
            true => self.propose(proposal),
            false => self.queue.borrow_mut().push_back(proposal),
        }
    }

    /// Rejects further batches. The queued ones are still proposed.
    pub(crate) fn close(&self) {
        self.is_closed.set(true);
        self.wake.notify_one();
    }

    /// Proposes the queued batches, and flushes. All batches that have arrived until then share a journal
    /// write.
    async fn run(self: Rc<Self>) {
        let next = || self.queue.borrow().front().map(|first| (first.raft_group, first.batch.len()));
        loop {
            while let Some((raft_group, bytes)) = next() {
                if self.bytes.get() >= YIELD_EVERY_BYTES {
                    self.bytes.set(0);
                    self.shard.flush();
                    self.shard.backend().yield_now().await;
                    self.shard.detect_pause();
                }
                self.shard.wait_to_produce(raft_group, bytes).await;
                let first = self.queue.borrow_mut().pop_front();
                self.propose(first.expect("only this task takes from the queue"));
            }
            self.bytes.set(0);
            if self.has_work.take() {
                self.shard.flush();
            }
            if self.is_closed.get() {
                return;
            }
            self.wake.notified().await;
        }
    }

    fn propose(&self, Proposal { raft_group, batch, acks, received, sink, slot }: Proposal) {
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
        sink.accepted(shard.backend().now());
        let proposed = in_order.and_then(|()| {
            let ack = shard.timed_ack(sink.clone(), slot, raft_group, received);
            let proposed = shard.produce(raft_group, batch, acks, Some(ack));
            if let Some(sequence) = sequence {
                let gaps_max = shard.limits().producers_per_partition_max;
                self.gaps.borrow_mut().record(raft_group, &sequence, &proposed, gaps_max);
            }
            proposed
        });
        if proposed.is_err() || acks == Acks::None {
            sink.appended(slot, proposed.map(|()| PROPOSED));
        }
    }
}
