//! The send queue of one partition. Records are collected into batches, sent in order, kept until the node
//! responds, and retried in the same order with the same sequence numbers. All rules that make retries safe
//! are here:
//!
//! - A batch that was sent stays queued until a response resolves it, even after its records have failed with
//!   `Timeout`.
//!   Otherwise the next sequence number would be unknown.
//! - The next batch to send is always the first that is not in flight, so sending resumes there after an
//!   error.
//! - A discarded batch leaves a sequence gap. Later batches are renumbered, but only when none of them can
//!   have been appended under its old number; those that may have been are first resent under it.
//! - If it is unknown whether the discarded batch was appended, its number must not be reused, and the queue
//!   continues under a new producer id.
//! - Until the first batch of a producer id is acked, only one batch is in flight: a node accepts an unknown
//!   producer's first batch with any sequence number, so a later batch must not overtake it.
//!
//! A conditional batch is sent alone: after all earlier batches are resolved, and before any later one is
//! sent. If it fails, the later ones are therefore certainly not appended, even where their offsets would
//! fit.
//!
//! No I/O and no routing.

use crate::core::backoff::{Backoff, Rng};
use crate::core::calls::{expired, is_retriable};
use crate::core::moment::{Moment, earlier};
use crate::core::producer::batch_pool::{BatchMemory, BatchPool};
use crate::core::producer::settings::ProducerSettings;
use crate::core::producer::stamp::{ahead, restamp};
use crate::core::producer::values::Append;
use crate::core::subscriber::open::OPEN_BYTES_MAX;
use bytes::Bytes;
use flumen_model::batch::Compression;
use flumen_model::batch::{BatchBuilder, Sequence};
use flumen_model::limits::ORDINARY_BATCH_BYTES_MAX;
use flumen_model::{Code, Error, Kind, Offset, ProducerId, Result, UnixMillis};
use flumen_wire::{Acks, ProduceReply};
use std::collections::VecDeque;
use std::time::Duration;

/// The producer id and epoch that the node assigned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Identity {
    pub(crate) producer_id: ProducerId,
    pub(crate) producer_epoch: i16,
    pub(crate) is_transactional: bool,
}

/// The location of an appended batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct AppendLocation {
    /// `None` if the batch is known to be appended, but not at which offset.
    pub(crate) base_offset: Option<Offset>,
    pub(crate) append_time: Option<UnixMillis>,
}

/// A batch whose result is reported to the callers.
#[derive(Debug)]
pub(crate) struct Finished {
    pub(crate) batch: u64,
    pub(crate) memory: BatchMemory,
    pub(crate) is_conditional: bool,
    /// The buffer bytes that it frees.
    pub(crate) weight: usize,
    pub(crate) result: Result<AppendLocation>,
}

#[derive(Debug)]
struct Batch {
    /// Unique among the producer's batches.
    id: u64,
    /// Its number within this queue.
    number: u64,
    bytes: Bytes,
    base_sequence: i32,
    records: u32,
    /// Empty once the result is reported.
    memory: BatchMemory,
    /// The offset of a conditional batch.
    expected: Option<Offset>,
    weight: usize,
    created: Moment,
    /// The correlation id, while a response is pending.
    in_flight: Option<u32>,
    /// It was sent, and the outcome is unknown.
    maybe_appended: bool,
    /// Its records have already failed, with a timeout or a refused login.
    is_reported: bool,
}

impl Batch {
    fn report(&mut self, result: Result<AppendLocation>) -> Finished {
        let is_conditional = self.expected.is_some();
        // Only a mismatch proves that no earlier attempt has succeeded.
        let result = result.map_err(|error| match error.code {
            Code::OffsetMismatch | Code::Timeout => error,
            _ if is_conditional && self.maybe_appended => expired(
                "the records may or may not have been appended; read the partition at their offset",
                Some(&error),
            ),
            _ => error,
        });
        self.is_reported = true;
        Finished {
            batch: self.id,
            memory: std::mem::take(&mut self.memory),
            is_conditional,
            weight: self.weight,
            result,
        }
    }
}

/// The send queue of one partition.
#[derive(Debug)]
pub(crate) struct SendQueue {
    acks: Acks,
    compression: Compression,
    linger: Duration,
    batch_bytes: usize,
    in_flight_max: usize,
    builder: BatchBuilder,
    tags: Vec<Option<u64>>,
    /// The offset of the open batch, if it is conditional.
    open_expected: Option<Offset>,
    /// When the first record was added to the open batch.
    open_since: Moment,
    batches: VecDeque<Batch>,
    in_flight: usize,
    not_before: Moment,
    backoff: Backoff,
    last_error: Option<Error>,
    identity: Option<Identity>,
    /// The number and sequence that the next batch gets when it is closed.
    next_number: u64,
    next_sequence: i32,
    /// The sequence after the last batch that is known to be appended, and that batch's number.
    acked_next: i32,
    acked_number: u64,
    /// A batch of this producer id was acked.
    proven: bool,
    /// A batch was discarded, so later sequence numbers are wrong.
    gap: bool,
    needs_identity: bool,
    /// The producer id to switch to once all batches under the old one are resolved.
    fresh: Option<Identity>,
}

impl SendQueue {
    pub(crate) fn new(
        settings: &ProducerSettings,
        backoff: Backoff,
        identity: Option<Identity>,
    ) -> Result<SendQueue> {
        Ok(SendQueue {
            acks: settings.acks,
            compression: settings.compression,
            linger: settings.linger,
            batch_bytes: settings.effective_batch_bytes(),
            in_flight_max: settings.batches_in_flight_max,
            // A record that exceeds the batch size gets a batch of its own.
            builder: BatchBuilder::new(ORDINARY_BATCH_BYTES_MAX, settings.compression)?,
            tags: Vec::new(),
            open_expected: None,
            open_since: Moment::default(),
            batches: VecDeque::new(),
            in_flight: 0,
            not_before: Moment::default(),
            backoff,
            last_error: None,
            identity,
            next_number: 0,
            next_sequence: 0,
            acked_next: 0,
            acked_number: 0,
            proven: false,
            gap: false,
            needs_identity: false,
            fresh: None,
        })
    }

    /// Adds records and returns their size in the batch.
    pub(crate) fn append(&mut self, append: &Append<'_>, now: Moment, pool: &mut BatchPool) -> Result<usize> {
        let follows =
            append.expected == self.open_expected.map(|first| first.plus(self.builder.count().into()));
        if !follows || self.builder.bytes() + append.bytes > self.batch_bytes {
            self.close_batch(pool);
        }
        let before = self.builder.bytes();
        let mut tag = Some(append.tag);
        for record in append.records {
            // Only a single record can fail here: a conditional append was checked when it was accepted.
            if let Err(error) =
                self.builder.append(record.timestamp, record.key, record.value, record.headers)
            {
                return self.append_oversized(append, now, pool).ok_or(error);
            }
            self.tags.push(tag.take());
        }
        if before == 0 {
            self.open_since = now;
            self.open_expected = append.expected;
        }
        let after = self.builder.bytes();
        if after >= self.batch_bytes {
            self.close_open(pool);
        }
        Ok(after - before)
    }

    /// Gives a record that is too large for a batch one of its own, if compression makes it fit.
    #[cold]
    fn append_oversized(&mut self, append: &Append<'_>, now: Moment, pool: &mut BatchPool) -> Option<usize> {
        let [record] = append.records else { return None };
        if self.compression == Compression::None || !self.builder.is_empty() {
            return None;
        }
        let mut large = BatchBuilder::new(0, self.compression).ok()?.with_uncompressed_limit(OPEN_BYTES_MAX);
        // A trial, because the real batch uses up a sequence number.
        large.append(record.timestamp, record.key, record.value, record.headers).ok()?;
        if large.finish().len() > ORDINARY_BATCH_BYTES_MAX {
            return None;
        }
        let ordinary = std::mem::replace(&mut self.builder, large);
        let appended = self.append(append, now, pool);
        self.builder = ordinary;
        appended.ok()
    }

    /// Closes the open batch without lingering.
    pub(crate) fn close_batch(&mut self, pool: &mut BatchPool) {
        if !self.builder.is_empty() {
            self.close_open(pool);
        }
    }

    fn close_open(&mut self, pool: &mut BatchPool) {
        let records = self.builder.count();
        let weight = self.builder.bytes();
        let base_sequence = self.next_sequence;
        if let Some(identity) = self.identity {
            self.builder.set_sequence(sequence(identity, base_sequence));
            self.builder.set_transactional(identity.is_transactional);
            self.next_sequence = ahead(base_sequence, records);
        }
        let spare = pool.take();
        let (bytes, buffer) = self.builder.finish_and_swap(spare.buffer);
        self.batches.push_back(Batch {
            id: pool.next_id,
            number: self.next_number,
            bytes,
            base_sequence,
            records,
            memory: BatchMemory { tags: std::mem::replace(&mut self.tags, spare.tags), buffer },
            expected: self.open_expected,
            weight,
            created: self.open_since,
            in_flight: None,
            maybe_appended: false,
            is_reported: false,
        });
        pool.next_id += 1;
        self.next_number += 1;
    }

    /// The index, bytes and expected offset of the next batch to send. Call [`SendQueue::sent`] after sending
    /// it.
    pub(crate) fn offer(
        &mut self,
        now: Moment,
        pool: &mut BatchPool,
    ) -> Option<(usize, Bytes, Option<Offset>)> {
        let index = self.next_index(now, pool)?;
        Some((index, self.batches[index].bytes.clone(), self.batches[index].expected))
    }

    /// Records that the offered batch was sent. With `acks=none` this completes it.
    pub(crate) fn sent(&mut self, index: usize, correlation: u32) -> Option<Finished> {
        if self.acks == Acks::None {
            return self.finish(index, Ok(AppendLocation { base_offset: None, append_time: None }));
        }
        self.batches[index].in_flight = Some(correlation);
        self.in_flight += 1;
        None
    }

    fn next_index(&mut self, now: Moment, pool: &mut BatchPool) -> Option<usize> {
        if now < self.not_before {
            return None;
        }
        if self.gap {
            let is_unresolved = |batch: &Batch| batch.maybe_appended && batch.in_flight.is_none();
            if let Some(index) = self.batches.iter().position(is_unresolved) {
                return Some(index);
            }
            if self.in_flight > 0 || !self.close_gap() {
                return None;
            }
        }
        let is_conditional = self.batches.front().is_some_and(|batch| batch.expected.is_some());
        let window =
            if is_conditional || (self.identity.is_some() && !self.proven) { 1 } else { self.in_flight_max };
        // The window starts at the oldest unresolved batch and does not just count batches in flight: the
        // node remembers only the latest batches, whether or not their responses arrived.
        let oldest = self.batches.front().map_or(self.next_number, |batch| batch.number);
        let fits =
            |number: u64, expected: Option<Offset>| number - oldest < expected.map_or(window as u64, |_| 1);
        match self.batches.iter().position(|batch| batch.in_flight.is_none()) {
            Some(index) => fits(self.batches[index].number, self.batches[index].expected).then_some(index),
            None if fits(self.next_number, self.open_expected) && self.is_open_due(now) => {
                self.close_open(pool);
                Some(self.batches.len() - 1)
            }
            None => None,
        }
    }

    fn is_open_due(&self, now: Moment) -> bool {
        !self.builder.is_empty() && now >= self.open_since.plus(self.linger)
    }

    /// Renumbers all queued batches to follow the last appended one. Returns false while waiting for a new
    /// producer id.
    fn close_gap(&mut self) -> bool {
        if self.needs_identity {
            let Some(fresh) = self.fresh.take() else { return false };
            self.identity = Some(fresh);
            self.needs_identity = false;
            self.acked_next = 0;
            self.acked_number = 0;
            self.proven = false;
        }
        let identity = self.identity.expect("only an idempotent queue has gaps");
        let mut next = self.acked_next;
        for batch in &mut self.batches {
            batch.bytes = restamp(&batch.bytes, sequence(identity, next));
            batch.base_sequence = next;
            next = ahead(next, batch.records);
        }
        self.next_sequence = next;
        self.gap = false;
        true
    }

    /// The number of batches without a response.
    pub(crate) fn in_flight(&self) -> usize {
        self.in_flight
    }

    /// The current producer id, if the queue is blocked until it gets another one.
    pub(crate) fn wants_identity(&self) -> Option<Identity> {
        self.identity.filter(|_| self.needs_identity && self.fresh.is_none())
    }

    /// Supplies the new producer id.
    pub(crate) fn renew(&mut self, identity: Identity) {
        self.fresh = Some(identity);
    }

    /// Handles the response to a batch. Returns the completed batch, if any, and whether the metadata may be
    /// stale. The response may match no batch: a node that lost its metadata can reuse a Raft group id for
    /// another topic, so it may belong to an earlier queue.
    pub(crate) fn on_response(
        &mut self,
        correlation: u32,
        result: Result<ProduceReply>,
        now: Moment,
        rng: &mut Rng,
    ) -> (Option<Finished>, bool) {
        let index = self.batches.iter().position(|batch| batch.in_flight == Some(correlation));
        let Some(index) = index else { return (None, false) };
        self.batches[index].in_flight = None;
        self.in_flight -= 1;
        let is_in_doubt = self.batches[index].expected.is_some() && self.batches[index].maybe_appended;
        match result {
            Ok(reply) => {
                let found =
                    AppendLocation { base_offset: Some(reply.base_offset), append_time: reply.append_time };
                (self.appended(index, found), false)
            }
            Err(error) if error.code == Code::DuplicateSequence => {
                (self.appended(index, AppendLocation { base_offset: None, append_time: None }), false)
            }
            // A node with a full disk does not look for duplicates, so only a later attempt resolves the
            // doubt.
            Err(error)
                if is_retriable(&error)
                    || error.code == Code::UnknownTopic
                    || (is_in_doubt && error.code == Code::DiskFull) =>
            {
                let misrouted = error.kind() == Kind::NotLeader || error.code == Code::UnknownTopic;
                self.on_retriable_error(index, error, now, rng);
                (None, misrouted)
            }
            Err(error) if error.code == Code::OutOfOrderSequence && self.identity.is_some() => {
                (self.out_of_order(index, error), false)
            }
            Err(error) => (self.on_fatal_error(index, error), false),
        }
    }

    fn appended(&mut self, index: usize, found: AppendLocation) -> Option<Finished> {
        let batch = &self.batches[index];
        // The retry of an older batch may be acked after newer ones.
        if batch.number >= self.acked_number {
            self.acked_number = batch.number;
            self.acked_next = ahead(batch.base_sequence, batch.records);
        }
        self.proven = true;
        self.backoff.reset();
        self.last_error = None;
        self.finish(index, Ok(found))
    }

    fn on_retriable_error(&mut self, index: usize, error: Error, now: Moment, rng: &mut Rng) {
        let batch = &mut self.batches[index];
        // The node may have timed out waiting for replication, or rejected a retry before checking for
        // duplicates.
        batch.maybe_appended = true;
        // Batches that fail together share one backoff.
        if self.not_before <= now {
            self.not_before = now.plus(self.backoff.wait(rng));
        }
        self.last_error = Some(error);
        if self.identity.is_none() && self.batches[index].is_reported {
            self.finish(index, Err(delivery_timeout_error(None)));
        }
    }

    /// Handles an out-of-order error. An earlier batch is not appended or there is a gap, so this batch is
    /// certainly not appended.
    fn out_of_order(&mut self, index: usize, error: Error) -> Option<Finished> {
        let batch = &mut self.batches[index];
        // A conditional batch follows only resolved ones, so the error says nothing about its earlier
        // attempts.
        batch.maybe_appended &= batch.expected.is_some();
        let is_next = index == 0 && !self.gap && batch.base_sequence == self.acked_next;
        if is_next {
            // The node has lost its state for this producer.
            self.gap = true;
            self.needs_identity = true;
            return self.finish(index, Err(error));
        }
        self.gap |= index == 0;
        self.drop_reported();
        None
    }

    /// Handles an error that is not retriable.
    fn on_fatal_error(&mut self, index: usize, error: Error) -> Option<Finished> {
        if self.identity.is_some() {
            self.gap = true;
            self.needs_identity |= self.batches[index].maybe_appended || error.code == Code::ProducerFenced;
        }
        self.finish(index, Err(error))
    }

    /// Removes a batch from the queue.
    fn finish(&mut self, index: usize, result: Result<AppendLocation>) -> Option<Finished> {
        let mut batch = self.batches.remove(index).expect("the index is in the queue");
        (!batch.is_reported).then(|| batch.report(result))
    }

    /// Drops batches that have timed out and are certainly not appended.
    fn drop_reported(&mut self) {
        let before = self.batches.len();
        self.batches.retain(|batch| !batch.is_reported || batch.maybe_appended || batch.in_flight.is_some());
        self.gap |= self.identity.is_some() && self.batches.len() != before;
    }

    /// Ends the backoff, because the next attempt goes to another leader.
    pub(crate) fn clear_backoff(&mut self) {
        self.not_before = Moment::default();
    }

    /// Marks all batches in flight for resending, after the connection was lost or the leader changed.
    pub(crate) fn on_disconnect(&mut self) {
        for batch in self.batches.iter_mut().filter(|batch| batch.in_flight.is_some()) {
            batch.in_flight = None;
            batch.maybe_appended = true;
        }
        self.in_flight = 0;
        if self.identity.is_none() {
            self.batches.retain(|batch| !batch.is_reported);
        }
    }

    /// Fails the records whose delivery timeout has passed. `why` is the known cause of the delay, if any.
    pub(crate) fn expire(
        &mut self,
        now: Moment,
        timeout: Duration,
        why: Option<&Error>,
        out: &mut Vec<Finished>,
    ) {
        let why = self.last_error.clone().or_else(|| why.cloned());
        let is_late = |created: Moment| created.plus(timeout) <= now;
        self.fail_oldest(is_late, || delivery_timeout_error(why.as_ref()), out);
    }

    /// Fails all records with this error. As after a timeout, the queue remains usable.
    pub(crate) fn refuse(&mut self, error: &Error, out: &mut Vec<Finished>) {
        self.fail_oldest(|_| true, || error.clone(), out);
    }

    /// Fails the records of the batches that are late by their creation time.
    fn fail_oldest(
        &mut self,
        is_late: impl Fn(Moment) -> bool,
        error: impl Fn() -> Error,
        out: &mut Vec<Finished>,
    ) {
        let mut index = 0;
        while let Some(batch) = self.batches.get_mut(index).filter(|batch| is_late(batch.created)) {
            let is_unresolved =
                batch.in_flight.is_some() || (batch.maybe_appended && self.identity.is_some());
            let error = error();
            match (is_unresolved, batch.is_reported) {
                (true, true) => index += 1,
                (true, false) => {
                    out.push(batch.report(Err(error)));
                    index += 1;
                }
                (false, _) => {
                    self.gap |= self.identity.is_some();
                    out.extend(self.finish(index, Err(error)));
                }
            }
        }
        if !self.builder.is_empty() && is_late(self.open_since) {
            out.push(self.discard_open(error()));
        }
    }

    /// Fails all records, because the partition was deleted.
    pub(crate) fn fail(&mut self, error: &Error, out: &mut Vec<Finished>) {
        while !self.batches.is_empty() {
            out.extend(self.finish(0, Err(error.clone())));
        }
        self.in_flight = 0;
        if !self.builder.is_empty() {
            out.push(self.discard_open(error.clone()));
        }
    }

    fn discard_open(&mut self, error: Error) -> Finished {
        let weight = self.builder.bytes();
        self.builder.finish();
        let memory = BatchMemory { tags: std::mem::take(&mut self.tags), ..BatchMemory::default() };
        // An open batch has no id.
        Finished {
            batch: u64::MAX,
            memory,
            is_conditional: self.open_expected.is_some(),
            weight,
            result: Err(error),
        }
    }

    /// The next timeout, linger or backoff deadline.
    pub(crate) fn deadline(&self, now: Moment, timeout: Duration) -> Option<Moment> {
        let oldest = self.batches.iter().find(|batch| !batch.is_reported).map(|batch| batch.created);
        let open = (!self.builder.is_empty()).then_some(self.open_since);
        let expiry = earlier(oldest, open).map(|created| created.plus(timeout));
        let pause = Some(self.not_before).filter(|&at| at > now && !self.batches.is_empty());
        let linger = open.map(|since| since.plus(self.linger)).filter(|&at| at > now);
        earlier(expiry, earlier(pause, linger))
    }
}

fn sequence(identity: Identity, base_sequence: i32) -> Sequence {
    Sequence { producer_id: identity.producer_id, producer_epoch: identity.producer_epoch, base_sequence }
}

#[cold]
fn delivery_timeout_error(why: Option<&Error>) -> Error {
    expired("the record timed out before it was acked; it may or may not have been appended", why)
}
