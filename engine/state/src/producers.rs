//! The idempotent producer state of one partition: sequence validation and duplicate detection (Kafka's
//! `ProducerStateManager`, KIP-98 and KIP-679). It never reads a clock, a batch's records or the log. Each
//! replica forgets idle producers by itself, so a follower must accept whatever its leader has accepted.
//!
//! [`Producers::check`] validates a batch against committed *and* in-flight batches. [`Producers::prepare`]
//! records it under its log index. [`Producers::commit`] then moves it to the producer's history, or
//! [`Producers::truncate_from`] discards it. Followers also prepare the batches that they append, so that a
//! new leader knows the end of its log.

mod eviction;
mod expiry;
mod history;
mod sequence;
mod snapshot;
#[cfg(test)]
mod tests;

pub use sequence::{BatchMetadata, BatchSequence};

use flumen_model::node::limits::PRODUCER_BATCHES_KEPT;
use flumen_model::{Code, Error, Offset, ProducerId, Result, UnixMillis};
use history::ProducerHistory;
use slab::Slab;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Marks the absence of a slot or queue entry.
const NONE: u64 = u64::MAX;

/// An idle partition's queue keeps capacity for at most this many batches (16 KiB).
const QUEUE_KEPT_MAX: usize = 256;

/// The result of validating a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Check {
    /// The batch has the next sequence: append it.
    Fresh,
    /// The batch is a duplicate: do not append it, and repeat the original response.
    Duplicate {
        /// The offset of the original.
        base_offset: Offset,
        /// The timestamp of the original.
        timestamp: UnixMillis,
        /// The log index of the original if it is uncommitted. The response must wait for the commit; if the
        /// original is truncated instead, the producer must be told to retry.
        pending: Option<u64>,
    },
}

/// A producer's committed state, as `DescribeProducers` reports it.
#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerState {
    /// Its id.
    pub producer: ProducerId,
    /// Its newest epoch.
    pub epoch: i16,
    /// Its newest batch.
    pub newest: BatchMetadata,
}

/// A batch in flight.
#[derive(Clone, Debug)]
struct Pending {
    index: u64,
    slot: usize,
    epoch: i16,
    batch: BatchMetadata,
    /// The number of the same producer's previous batch; stale once that batch has left the queue.
    previous: u64,
}

/// One producer: its committed history and the head of its list of batches in flight.
#[derive(Clone, Debug)]
struct Slot {
    producer: ProducerId,
    history: ProducerHistory,
    /// The producer's history if it was evicted while it had batches in flight, including batches committed
    /// since. It is dropped with the last batch in flight, and is not part of snapshots.
    evicted: Option<Box<ProducerHistory>>,
    /// The number of its newest batch in flight.
    newest_pending: u64,
    /// The table's clock at its last committed batch.
    used_at: u32,
    /// The epoch of its last batch or marker, for `DescribeProducers`. It is not part of snapshots.
    last_epoch: i16,
    /// It comes from a snapshot, and has not written since.
    is_restored: bool,
    /// Links in the LRU list, which contains only producers with a history.
    newer: usize,
    older: usize,
}

impl Slot {
    /// The history to validate against, including an evicted one.
    fn effective_history(&self) -> &ProducerHistory {
        self.evicted.as_deref().unwrap_or(&self.history)
    }
}

/// The end of the LRU list.
const END: usize = usize::MAX;

/// The idempotent producers of one partition. It allocates nothing while empty.
#[derive(Clone, Debug)]
pub struct Producers {
    producers_max: usize,
    slots: Slab<Slot>,
    by_id: BTreeMap<ProducerId, usize>,
    /// Batches in flight, by log index. A batch's number is its index here plus `queue_first`.
    queue: VecDeque<Pending>,
    queue_first: u64,
    committed_index: u64,
    newest: usize,
    oldest: usize,
    known: usize,
    /// The producers with an open transaction. They are never evicted, so no transaction gets a duplicate.
    pinned: BTreeSet<ProducerId>,
    /// Seconds since the table was created or restored. Batch timestamps are the client's, and may be years
    /// old.
    clock: u32,
    is_growth_stopped: bool,
    overflow: Option<Box<eviction::Overflow>>,
}

impl Producers {
    /// Creates an empty table that keeps at most `producers_max` producers
    /// (`Limits::producers_per_partition_max`, at least 1).
    pub fn new(producers_max: usize) -> Producers {
        Producers {
            producers_max: producers_max.max(1),
            slots: Slab::new(),
            by_id: BTreeMap::new(),
            queue: VecDeque::new(),
            queue_first: 0,
            committed_index: 0,
            newest: END,
            oldest: END,
            known: 0,
            pinned: BTreeSet::new(),
            clock: 0,
            is_growth_stopped: false,
            overflow: None,
        }
    }

    /// Validates a batch against all appended batches, committed or not, without changing anything.
    ///
    /// An unknown producer may start at any sequence. A known one must continue its sequence, or start at 0
    /// with a new epoch. A retry of one of its last five batches is a [`Check::Duplicate`].
    ///
    /// # Errors
    /// [`Code::ProducerFenced`] for an old epoch; [`Code::DuplicateSequence`] for a retry of a committed
    /// batch that is older than the history; [`Code::OutOfOrderSequence`] for any other unexpected sequence;
    /// [`Code::InvalidBatch`] for negative fields.
    pub fn check(&self, sequence: &BatchSequence) -> Result<Check> {
        sequence.validate()?;
        let Some(slot) = self.by_id.get(&sequence.producer).map(|&key| &self.slots[key]) else {
            return Ok(Check::Fresh);
        };
        let (epoch, next_sequence) = self.end_of(slot);
        if sequence.epoch < epoch {
            return Err(fenced(sequence, epoch));
        }
        let next_sequence = if sequence.epoch > epoch { 0 } else { next_sequence };
        if let Some(duplicate) = self.original(slot, sequence) {
            return Ok(duplicate);
        }
        if sequence.base_sequence == next_sequence {
            return Ok(Check::Fresh);
        }
        Err(self.sequence_error(slot, sequence, next_sequence))
    }

    /// Records an uncommitted batch that was appended at log index `index`.
    ///
    /// # Panics
    /// If `index` is not above all previous indexes: the log appends in order.
    pub fn prepare(
        &mut self,
        index: u64,
        sequence: &BatchSequence,
        base_offset: Offset,
        timestamp: UnixMillis,
    ) {
        let last = self.queue.back().map_or(self.committed_index, |pending| pending.index);
        assert!(index > last, "index {index} is prepared after {last}");
        let batch = BatchMetadata::new(sequence, base_offset, timestamp);
        let number = self.queue_first + self.queue.len() as u64;
        let key = self.slot_of(sequence.producer);
        let previous = std::mem::replace(&mut self.slots[key].newest_pending, number);
        self.queue.push_back(Pending { index, slot: key, epoch: sequence.epoch, batch, previous });
    }

    /// Commits all batches up to and including log index `index`. Idempotent.
    pub fn commit(&mut self, index: u64) {
        while let Some(pending) = self.queue.pop_front_if(|pending| pending.index <= index) {
            let number = self.queue_first;
            self.queue_first += 1;
            let slot = &mut self.slots[pending.slot];
            if slot.newest_pending == number {
                slot.newest_pending = NONE;
                slot.evicted = None;
            }
            self.remember(pending.slot, pending.epoch, pending.batch);
        }
        self.committed_index = self.committed_index.max(index);
        self.shrink_queue();
    }

    /// Discards the batches from log index `index` on, as if they had never been prepared.
    ///
    /// # Panics
    /// If `index` is committed: committed entries are never truncated.
    pub fn truncate_from(&mut self, index: u64) {
        assert!(index > self.committed_index, "index {index} is committed and cannot be truncated");
        while let Some(pending) = self.queue.pop_back_if(|pending| pending.index >= index) {
            let left = pending.previous != NONE && pending.previous >= self.queue_first;
            let slot = &mut self.slots[pending.slot];
            slot.newest_pending = if left { pending.previous } else { NONE };
            if !left {
                slot.evicted = None;
            }
            self.drop_if_empty(pending.slot);
        }
        self.shrink_queue();
    }

    /// Applies a committed batch that recovery reads from the log, using only its header. Batches must come
    /// in log order, starting after the snapshot.
    ///
    /// # Panics
    /// If batches are in flight: recovery must come first.
    pub fn replay(&mut self, sequence: &BatchSequence, base_offset: Offset, timestamp: UnixMillis) {
        assert!(self.queue.is_empty(), "committed batches are replayed before any is prepared");
        let batch = BatchMetadata::new(sequence, base_offset, timestamp);
        let key = self.slot_of(sequence.producer);
        self.remember(key, sequence.epoch, batch);
    }

    /// Exempts a producer from eviction, or ends the exemption.
    pub fn set_pinned(&mut self, producer: ProducerId, is_pinned: bool) {
        if is_pinned {
            self.pinned.insert(producer)
        } else {
            self.pinned.remove(&producer)
        };
    }

    /// Applies a producer's committed marker, which ends its exemption from eviction.
    pub fn apply_marker(&mut self, producer: ProducerId, epoch: i16) {
        self.set_pinned(producer, false);
        if let Some(&key) = self.by_id.get(&producer) {
            self.slots[key].last_epoch = epoch;
        }
    }

    /// Whether a producer has a history or a batch in flight.
    pub fn knows(&self, producer: ProducerId) -> bool {
        self.by_id.contains_key(&producer)
    }

    /// The number of producers with a history.
    pub fn len(&self) -> usize {
        self.known
    }

    /// Whether no producer has a history or a batch in flight.
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// How many batches are in flight.
    pub fn in_flight(&self) -> usize {
        self.queue.len()
    }

    /// The producers with a history, in id order.
    pub fn describe(&self) -> impl Iterator<Item = ProducerState> {
        self.by_id.values().filter_map(|&key| {
            let Slot { producer, history, last_epoch, .. } = &self.slots[key];
            history.newest().map(|&newest| ProducerState {
                producer: *producer,
                epoch: history.epoch().max(*last_epoch),
                newest,
            })
        })
    }

    /// A producer's epoch and next sequence, including batches in flight.
    fn end_of(&self, slot: &Slot) -> (i16, i32) {
        match self.pending(slot.newest_pending) {
            Some(pending) => (pending.epoch, pending.batch.next_sequence()),
            None => {
                let history = slot.effective_history();
                (history.epoch(), history.newest().map_or(0, BatchMetadata::next_sequence))
            }
        }
    }

    fn pending(&self, number: u64) -> Option<&Pending> {
        let place = number.checked_sub(self.queue_first)?;
        self.queue.get(usize::try_from(place).ok()?)
    }

    /// The producer's batches in flight of one epoch, newest first.
    fn pendings<'a>(&'a self, slot: &Slot, epoch: i16) -> impl Iterator<Item = &'a Pending> {
        std::iter::successors(self.pending(slot.newest_pending), |pending| self.pending(pending.previous))
            .take_while(move |pending| pending.epoch == epoch)
    }

    /// The batch that `sequence` duplicates, among the last five of its epoch.
    fn original(&self, slot: &Slot, sequence: &BatchSequence) -> Option<Check> {
        let pending =
            self.pendings(slot, sequence.epoch).map(|pending| (&pending.batch, Some(pending.index)));
        let history = slot.effective_history();
        let of_epoch = history.epoch() == sequence.epoch;
        let committed = history.batches().iter().rev().filter(|_| of_epoch).map(|batch| (batch, None));
        pending
            .chain(committed)
            .take(PRODUCER_BATCHES_KEPT)
            .find(|(batch, _)| batch.is_repeated_by(sequence))
            .map(|(batch, pending)| Check::Duplicate {
                base_offset: batch.base_offset,
                timestamp: batch.timestamp,
                pending,
            })
    }

    /// The error for a batch that is neither next nor a duplicate in the history. Only committed batches are
    /// reported as duplicates, because clients treat that error as success.
    fn sequence_error(&self, slot: &Slot, sequence: &BatchSequence, next_sequence: i32) -> Error {
        let in_flight = self.pendings(slot, sequence.epoch).take(PRODUCER_BATCHES_KEPT).count();
        let BatchSequence { producer, epoch, base_sequence, .. } = sequence;
        if slot.effective_history().was_before(sequence, PRODUCER_BATCHES_KEPT - in_flight) {
            let message = format!(
                "duplicate sequence {base_sequence} from producer {producer}, epoch {epoch}: the batch \
                 was appended long ago, and its offset is no longer known"
            );
            return Error::new(Code::DuplicateSequence, message);
        }
        let message = format!(
            "out-of-order sequence from producer {producer}: received {base_sequence} in epoch \
             {epoch}, expected {next_sequence}; send the missing batches first, or start a new epoch"
        );
        Error::new(Code::OutOfOrderSequence, message)
    }

    fn slot_of(&mut self, producer: ProducerId) -> usize {
        let slots = &mut self.slots;
        *self.by_id.entry(producer).or_insert_with(|| {
            slots.insert(Slot {
                producer,
                history: ProducerHistory::NONE,
                evicted: None,
                newest_pending: NONE,
                used_at: 0,
                last_epoch: 0,
                is_restored: false,
                newer: END,
                older: END,
            })
        })
    }

    /// Adds a committed batch to a producer's history, and evicts another producer if the table is full.
    /// Batches in flight must not affect eviction, or replicas would diverge; an evicted producer's batches in
    /// flight stay known.
    fn remember(&mut self, key: usize, epoch: i16, batch: BatchMetadata) {
        let was_known = self.slots[key].history.is_known();
        if was_known {
            self.unlink(key);
        }
        let slot = &mut self.slots[key];
        slot.evicted.iter_mut().for_each(|evicted| evicted.remember(epoch, batch));
        slot.history.remember(epoch, batch);
        slot.used_at = self.clock;
        slot.last_epoch = epoch;
        slot.is_restored = false;
        self.link_newest(key);
        if !was_known {
            self.make_space_for(self.slots[key].producer);
        }
    }

    /// Evicts a producer's history. While the producer has batches in flight the history is still used for
    /// validation, because its client may retry earlier batches.
    fn forget(&mut self, key: usize) {
        self.unlink(key);
        let slot = &mut self.slots[key];
        let history = std::mem::replace(&mut slot.history, ProducerHistory::NONE);
        if slot.newest_pending != NONE && slot.evicted.is_none() {
            slot.evicted = Some(Box::new(history));
        }
        self.drop_if_empty(key);
    }

    fn drop_if_empty(&mut self, key: usize) {
        let slot = &self.slots[key];
        if slot.newest_pending == NONE && !slot.history.is_known() {
            self.by_id.remove(&slot.producer);
            self.slots.remove(key);
        }
    }

    fn unlink(&mut self, key: usize) {
        let Slot { newer, older, .. } = self.slots[key];
        match newer {
            END => self.newest = older,
            _ => self.slots[newer].older = older,
        }
        match older {
            END => self.oldest = newer,
            _ => self.slots[older].newer = newer,
        }
        self.known -= 1;
    }

    fn link_newest(&mut self, key: usize) {
        let older = std::mem::replace(&mut self.newest, key);
        match older {
            END => self.oldest = key,
            _ => self.slots[older].newer = key,
        }
        self.slots[key].newer = END;
        self.slots[key].older = older;
        self.known += 1;
    }

    /// The producers with a history, least recently used first.
    fn by_last_use(&self) -> impl Iterator<Item = &Slot> {
        let first = self.slots.get(self.oldest);
        std::iter::successors(first, |slot| self.slots.get(slot.newer))
    }

    /// Frees the queue capacity that a burst left behind in an idle partition.
    fn shrink_queue(&mut self) {
        if self.queue.is_empty() && self.queue.capacity() > QUEUE_KEPT_MAX {
            self.queue.shrink_to(QUEUE_KEPT_MAX);
        }
    }
}

fn fenced(sequence: &BatchSequence, epoch: i16) -> Error {
    let message = format!(
        "producer {} with epoch {} is fenced by a newer instance with epoch {epoch}, and must stop",
        sequence.producer, sequence.epoch
    );
    Error::new(Code::ProducerFenced, message)
}
