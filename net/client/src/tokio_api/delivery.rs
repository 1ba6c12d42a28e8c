//! The future of a sent record. Its slot is in a table that all records of a producer share, so a record
//! needs no allocation of its own.

use crate::core::producer::{Done, ProducerEngine};
use crate::record::RecordMetadata;
use crate::tokio_api::shared::{AsyncEngine, Shared};
use flumen_model::{Error, Result};
use slab::Slab;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

#[derive(Default)]
struct Slot {
    waker: Option<Waker>,
    result: Option<Result<RecordMetadata>>,
    /// The future was dropped.
    abandoned: bool,
}

/// The result slots of a producer's pending records and flushes.
#[derive(Default)]
pub(crate) struct Waiters {
    slots: Slab<Slot>,
}

impl Waiters {
    /// Allocates the slot for the result of a record or a flush.
    pub(crate) fn reserve(&mut self) -> usize {
        self.slots.insert(Slot::default())
    }

    fn complete(&mut self, slot_key: usize, result: Result<RecordMetadata>) {
        let slot = &mut self.slots[slot_key];
        if slot.abandoned {
            self.slots.remove(slot_key);
            return;
        }
        slot.result = Some(result);
        if let Some(waker) = slot.waker.take() {
            waker.wake();
        }
    }
}

impl AsyncEngine for ProducerEngine {
    type Waiters = Waiters;

    fn deliver(&mut self, waiters: &mut Waiters) {
        while let Some(done) = self.next_done() {
            match done {
                Done::Record { tag, result } => waiters.complete(tag as usize, result),
                Done::Flushed { tag } => waiters.complete(tag as usize, Ok(flushed())),
            }
        }
    }

    fn end(waiters: &mut Waiters, error: &Error) {
        let open: Vec<usize> = waiters
            .slots
            .iter()
            .filter(|(_, slot)| slot.result.is_none())
            .map(|(slot_key, _)| slot_key)
            .collect();
        open.into_iter().for_each(|slot_key| waiters.complete(slot_key, Err(error.clone())));
    }
}

/// The placeholder result of a flush, which the caller discards.
fn flushed() -> RecordMetadata {
    RecordMetadata {
        topic: "".into(),
        partition: flumen_model::PartitionNumber(0),
        offset: None,
        append_time: None,
    }
}

/// The result of a record: resolves when the record is acked or has failed. The record is sent whether or not
/// this is awaited; dropping it only discards the result.
#[must_use = "a record's error is only reported here"]
pub struct Delivery {
    shared: Arc<Shared<ProducerEngine>>,
    slot_key: Option<usize>,
}

impl Delivery {
    pub(crate) fn new(shared: Arc<Shared<ProducerEngine>>, slot_key: usize) -> Delivery {
        Delivery { shared, slot_key: Some(slot_key) }
    }
}

impl Future for Delivery {
    type Output = Result<RecordMetadata>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let slot_key = self.slot_key.expect("a future is not polled after it resolved");
        let result = {
            let mut state = self.shared.lock();
            let slot = &mut state.waiters.slots[slot_key];
            let result = slot.result.take();
            match result {
                Some(_) => drop(state.waiters.slots.remove(slot_key)),
                None => slot.waker = Some(context.waker().clone()),
            }
            result
        };
        match result {
            Some(result) => {
                self.slot_key = None;
                Poll::Ready(result)
            }
            None => Poll::Pending,
        }
    }
}

impl Drop for Delivery {
    fn drop(&mut self) {
        let Some(slot_key) = self.slot_key else { return };
        let mut state = self.shared.lock();
        let slot = &mut state.waiters.slots[slot_key];
        slot.abandoned = true;
        if slot.result.is_some() {
            state.waiters.slots.remove(slot_key);
        }
    }
}

impl std::fmt::Debug for Delivery {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Delivery").field("place", &self.slot_key).finish_non_exhaustive()
    }
}
