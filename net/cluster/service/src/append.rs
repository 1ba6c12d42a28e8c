//! The Append request of another core or node, and the collection of its results.

use crate::ShardService;
use flumen_engine::oneshot::{Sender, oneshot};
use flumen_engine::{AckSink, Appended};
use flumen_io::{IoBackend, Mono};
use flumen_model::Result;
use flumen_rpc::{Append, AppendOutcome, AwaitParked, PendingResponse, Proposal, ProposalSink};
use std::cell::{Cell, RefCell};
use std::rc::Rc;

/// Collects the results of one request's appends and returns them together.
struct AppendResults {
    accepted: Cell<Mono>,
    results: RefCell<Vec<Option<Result<Appended>>>>,
    missing: Cell<usize>,
    sender: RefCell<Option<Sender<AppendOutcome>>>,
}

impl ProposalSink for AppendResults {
    fn accepted(&self, now: Mono) {
        self.accepted.set(now);
    }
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
    /// The batches are proposed or queued, in order, when this returns.
    pub(crate) fn append(&self, request: Append) -> PendingResponse<B> {
        let Append { batches, acks, received } = request;
        let count = batches.len();
        let backend = self.shard.backend().clone();
        let (sender, receiver) = oneshot();
        let collector = Rc::new(AppendResults {
            accepted: Cell::default(),
            results: RefCell::new(vec![None; count]),
            missing: Cell::new(count),
            sender: RefCell::new(Some(sender)),
        });

        // The batches are submitted without an await, so that a later request cannot overtake them.
        let received = received.unwrap_or_else(|| backend.recent());
        for (slot, (raft_group, batch)) in (0..).zip(batches) {
            self.appender.submit(Proposal {
                raft_group,
                batch,
                acks,
                received,
                sink: collector.clone(),
                slot,
            });
        }
        PendingResponse::Append(receiver, backend)
    }

    pub(crate) async fn await_parked(self: Rc<Self>, AwaitParked(raft_group): AwaitParked) -> Result<()> {
        if let Some(parked) = self.appender.watch_parked(raft_group) {
            parked.receive().await;
        }
        match self.shard.partition(raft_group)?.is_serving() || self.shard.is_backlogged(raft_group, 0) {
            true => Ok(()),
            false => Err(self.shard.backlog_error(raft_group)),
        }
    }
}
