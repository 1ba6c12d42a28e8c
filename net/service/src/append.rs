//! The append path: batches queued for a shard, and the collection of one request's results.

use crate::ShardService;
use crate::sequence_gaps::SequenceGaps;
use bytes::BytesMut;
use flumen_engine::oneshot::{Sender, oneshot};
use flumen_engine::producers::BatchSequence;
use flumen_engine::{AckSink, Acks, Appended, Shard};
use flumen_io::{IoBackend, Mono};
use flumen_model::batch::BatchView;
use flumen_model::{Offset, RaftGroupId, Result};
use flumen_rpc::{Append, AppendOutcome, PendingResponse};
use std::cell::{Cell, RefCell};
use std::rc::Rc;

/// The result of an `acks=0` append once it is proposed.
const PROPOSED: Appended = Appended { base_offset: Offset(0), append_time: None, log_start: Offset(0) };

/// One batch that waits to be proposed.
pub(crate) struct Proposal {
    raft_group: RaftGroupId,
    batch: BytesMut,
    acks: Acks,
    collector: Rc<AppendResults>,
    slot: u64,
}

impl Proposal {
    pub(crate) fn raft_group(&self) -> RaftGroupId {
        self.raft_group
    }

    pub(crate) fn bytes(&self) -> usize {
        self.batch.len()
    }

    pub(crate) fn propose<B: IoBackend>(self, shard: &Shard<B>, gaps: &mut SequenceGaps) {
        let sequence = BatchView::parse(&self.batch).ok().and_then(|batch| BatchSequence::of(&batch));
        // A replica that is not serving counts as knowing the producer, so that the shard rejects the batch
        // with its own error.
        let is_known = |producer| {
            shard
                .partition(self.raft_group)
                .is_ok_and(|one| !one.is_serving() || one.knows_producer(producer))
        };
        let in_order = sequence.map_or(Ok(()), |sequence| {
            gaps.check(self.raft_group, &sequence, || is_known(sequence.producer))
                .map_err(|error| shard.partition_name(self.raft_group).error(error.code, &error.message))
        });
        let proposed = in_order.and_then(|()| {
            let ack =
                shard.timed_ack(self.collector.clone(), self.slot, self.raft_group, self.collector.received);
            let proposed = shard.produce(self.raft_group, self.batch, self.acks, Some(ack));
            if let Some(sequence) = sequence {
                gaps.record(
                    self.raft_group,
                    &sequence,
                    &proposed,
                    shard.limits().producers_per_partition_max,
                );
            }
            proposed
        });
        self.collector.accepted.set(shard.backend().now());
        match proposed {
            Err(error) => self.collector.appended(self.slot, Err(error)),
            Ok(()) if self.acks == Acks::None => self.collector.appended(self.slot, Ok(PROPOSED)),
            Ok(()) => {}
        }
    }
}

/// Collects the results of one request's appends and returns them together.
struct AppendResults {
    received: Mono,
    accepted: Cell<Mono>,
    results: RefCell<Vec<Option<Result<Appended>>>>,
    missing: Cell<usize>,
    sender: RefCell<Option<Sender<AppendOutcome>>>,
}

impl AckSink for AppendResults {
    fn appended(&self, slot: u64, result: Result<Appended>) {
        self.results.borrow_mut()[slot as usize] = Some(result);
        self.missing.set(self.missing.get() - 1);
        if self.missing.get() == 0
            && let Some(sender) = self.sender.take()
        {
            let results = self.results.take().into_iter();
            let results = results.map(|result| result.expect("every batch has a result")).collect();
            sender.send((results, self.accepted.get()));
        }
    }
}

impl<B: IoBackend> ShardService<B> {
    /// The batches are queued, in order, when this returns.
    pub(crate) fn append(&self, request: Append) -> PendingResponse<B> {
        let Append { batches, acks, received } = request;
        let (count, backend) = (batches.len(), self.shard.backend().clone());
        let (sender, receiver) = oneshot();
        let collector = Rc::new(AppendResults {
            received: received.unwrap_or_else(|| backend.now()),
            accepted: Cell::default(),
            results: RefCell::new(vec![None; count]),
            missing: Cell::new(count),
            sender: RefCell::new(Some(sender)),
        });
        for (slot, (raft_group, batch)) in batches.into_iter().enumerate() {
            let (collector, slot) = (collector.clone(), slot as u64);
            // The queue is closed at shutdown; the dropped sender then fails the request.
            drop(self.appends.try_push(Proposal { raft_group, batch, acks, collector, slot }));
        }
        drop(collector);
        PendingResponse::Append(receiver, backend)
    }
}
