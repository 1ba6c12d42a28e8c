//! The task that runs a shard's queued rounds, one at a time. A replica queues again after each
//! round, so neither a pass of many rounds nor one that always fails keeps the others waiting.

use super::Cleaner;
use super::reclaim::Reclamation;
use super::round::{self, RoundOutcome};
use super::{CompactedReplica, POLL_INTERVAL};
use crate::compaction::progress::RoundPlan;
use crate::compaction::{PassProgress, PassSummary};
use crate::shard::event_summary::summarize;
use flumen_io::IoBackend;
use flumen_model::Error;
use std::rc::Rc;
use std::time::Duration;

/// The pause after a failed round doubles up to this many check intervals.
const RETRY_CHECKS_MAX: u32 = 8;
/// It is also at least this many times as long as the round, so that failures take a small share of the disk.
const RETRY_FACTOR: u32 = 4;
/// A shard is busy with this many writes of records per second.
const BUSY_APPENDS_MIN: u64 = 5;

impl<B: IoBackend> Cleaner<B> {
    /// Tells the node's cleaners whether this shard takes appends. Call it every second.
    pub(crate) fn report_load(&self) {
        let Some(slots) = self.slots.get() else { return };
        // Only records count, or a pass would be throttled by its own orders and checkpoints.
        let appends = self.shard.log.stats().record_writes;
        let (before, was_busy) = self.load.get();
        let is_busy = appends.saturating_sub(before) >= BUSY_APPENDS_MIN;
        self.load.set((appends, is_busy));
        if is_busy != was_busy {
            slots.report_busy(is_busy);
        }
    }

    /// Whether the rate limit applies now.
    pub(super) fn is_throttled(&self) -> bool {
        self.slots.get().is_some_and(|slots| slots.is_node_busy())
            && self.shard.live().limits.compaction_bytes_per_second > 0
            && !self.shard.log.is_full()
    }

    pub(super) fn queue_round(self: &Rc<Self>, replica: Rc<CompactedReplica<B>>) {
        self.queue.borrow_mut().push_back(replica);
        if !self.is_cleaning.replace(true) {
            self.shard.spawn(self.clone().run_cleaner());
        }
    }

    async fn run_cleaner(self: Rc<Self>) {
        let slots = self.slots.get().expect("only an enabled cleaner is started");
        while !self.shard.is_closing() && !self.queue.borrow().is_empty() {
            let ticket = slots.request();
            while !ticket.is_granted() && !self.shard.is_closing() {
                self.shard.backend.sleep(POLL_INTERVAL).await;
            }
            let replica = self.next_queued();
            replica.state.borrow_mut().is_queued = false;
            if self.may_clean(&replica.partition) && self.clean(&replica).await {
                self.check_replica(&replica, &replica.layout());
                self.shard.flush();
                self.check_after_commit(replica);
            }
            drop(ticket);
            self.shard.backend.yield_now().await;
        }
        self.is_cleaning.set(false);
    }

    /// The replica that has waited longest. On a full disk it is the largest, which may free the most.
    fn next_queued(&self) -> Rc<CompactedReplica<B>> {
        let mut queue = self.queue.borrow_mut();
        let bytes = |at: &usize| queue[*at].state.borrow().bytes;
        let at = if self.shard.log.is_full() { (0..queue.len()).max_by_key(bytes) } else { None };
        queue.remove(at.unwrap_or(0)).expect("only the cleaner takes from its queue")
    }

    /// Runs a replica's next round, if it has one, and deletes its replaced files. Returns whether a round
    /// has finished.
    async fn clean(self: &Rc<Self>, replica: &CompactedReplica<B>) -> bool {
        let partition = &replica.partition;
        let began = self.shard.backend.now();
        let plan = replica.state.borrow_mut().progress.next_round(replica.target(), &replica.layout());
        self.running.set(Some(partition.raft_group()));
        let mut outcome = RoundOutcome::default();
        let mut result = Ok(None);
        if let Some(plan) = &plan {
            replica.state.borrow_mut().round = Some(PassProgress::default());
            result = round::run(self, replica, plan, &mut outcome).await.map(Some);
        } else if let Some(due) =
            { Reclamation::due(self, replica, &mut replica.state.borrow_mut(), &replica.layout()) }
        {
            result = due.run().await.map(|()| None);
        }
        let is_interrupted = plan.is_some_and(|plan| !self.may_continue(replica, &plan));
        if !self.shard.is_closing() && !partition.closed.get() {
            let deleted = self.shard.log.delete_replaced(&partition.log, &*self.shard.log_events()).await;
            result = result.and_then(|done| deleted.map(|()| done));
        }
        replica.state.borrow_mut().round = None;
        self.running.set(None);
        self.round_ended.notify_all();
        outcome.totals.duration = self.shard.backend.now().since(began);
        self.add_totals(replica, &outcome.totals);
        match result {
            Ok(Some(done)) => {
                self.finish_round(replica, &done, outcome);
                return true;
            }
            Err(error) if !is_interrupted => self.fail_round(replica, error, outcome.totals.duration),
            Ok(None) | Err(_) => {}
        }
        false
    }

    /// Whether a round may go on: also not after the topic's policy has lost `compact`.
    pub(super) fn may_continue(&self, replica: &CompactedReplica<B>, plan: &RoundPlan) -> bool {
        self.may_clean(&replica.partition)
            && (plan.dirty.is_empty() || plan.dirty.end <= replica.target().up_to)
    }

    fn add_totals(&self, replica: &CompactedReplica<B>, round: &PassSummary) {
        let pass = &mut replica.state.borrow_mut().pass.0;
        let metrics = &mut self.metrics.borrow_mut();
        pass.duration += round.duration;
        pass.bytes_read += round.bytes_read;
        pass.bytes_written += round.bytes_written;
        pass.bytes_freed += round.bytes_freed;
        pass.records_removed += round.records_removed;
        metrics.bytes_read += round.bytes_read;
        metrics.bytes_written += round.bytes_written;
        metrics.bytes_freed += round.bytes_freed;
        metrics.records_removed += round.records_removed;
    }

    fn finish_round(&self, replica: &CompactedReplica<B>, done: &RoundPlan, outcome: RoundOutcome) {
        let state = &mut *replica.state.borrow_mut();
        let layout = replica.layout();
        let name = replica.partition.name();
        state.progress.finish_round(done, layout.start, outcome.last_tombstone);
        state.failure = None;
        state.pass.1 = state.pass.1.take().or(outcome.bad_batch);
        if state.progress.next_round(replica.target(), &layout).is_some() {
            return;
        }
        let (totals, bad_batch) = std::mem::take(&mut state.pass);
        // A pass that only removed tombstones has not met a bad batch that still holds the cleaned offset.
        let earlier = state.bad_batch.take();
        let is_held = layout.first_dirty() < replica.target().up_to;
        if let Some(bad) =
            bad_batch.as_ref().filter(|bad| earlier.as_ref().is_none_or(|known| known.offset != bad.offset))
        {
            let error = Error::new(bad.error.code, format!("offset {}: {}", bad.offset, bad.error.message));
            summarize!(
                self.shard.events,
                Warn,
                name,
                "failed to compact a batch; it stays whole, and so do later tombstones; see `flumen topic \
                 describe`",
                error = error
            );
        }
        state.bad_batch = bad_batch.or(earlier.filter(|_| is_held));
        state.last_pass = Some(PassSummary { finished: self.shard.time.timestamp(), ..totals });
        self.metrics.borrow_mut().passes += 1;
        summarize!(
            self.shard.events,
            Info,
            name,
            "compaction pass finished",
            up_to = replica.target().up_to.0,
            bytes_freed = totals.bytes_freed,
            ms = totals.duration.as_millis() as u64
        );
    }

    fn fail_round(&self, replica: &CompactedReplica<B>, error: Error, took: Duration) {
        let state = &mut *replica.state.borrow_mut();
        let earlier = state.failure.take().filter(|(earlier, _)| earlier.code == error.code);
        let failures = earlier.map_or(0, |(_, failures)| failures);
        if failures == 0 {
            summarize!(
                self.shard.events,
                Warn,
                replica.partition.name(),
                "failed to compact a partition; retrying",
                error = error
            );
        }
        let checks = 2u32.saturating_pow(failures).min(RETRY_CHECKS_MAX);
        state.not_before =
            self.shard.backend.now().plus((checks * self.check_interval()).max(RETRY_FACTOR * took));
        state.failure = Some((error, failures.saturating_add(1)));
        self.metrics.borrow_mut().failures += 1;
    }
}
