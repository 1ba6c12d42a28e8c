//! Memory that the connections of one core may take for one purpose, counted before it is taken. Who needs it waits for
//! it; one request always has its turn, however large.

use flumen_io::local::Notify;
use flumen_kafka::Api;
use flumen_model::node::limits::{KAFKA_SESSION_BYTES_MAX, Limits};
use std::cell::Cell;
use std::rc::Rc;

/// The budgets of one core. They are separate so that requests of one kind, stalled or waiting, hold up no other kind.
pub(crate) struct Budgets {
    /// Large Produce requests that are still arriving.
    arriving: Rc<Budget>,
    /// Produce requests from their last byte to their response.
    pub(crate) appends: Rc<Budget>,
    /// Other large requests until their response. They take several times their size once decoded.
    requests: Rc<Budget>,
    /// Metadata responses that are being built.
    pub(crate) metadata: Rc<Budget>,
    /// Responses that clients have not read yet.
    pub(crate) unsent: Rc<Budget>,
    /// Fetch sessions and share sessions.
    pub(crate) sessions: Rc<Budget>,
}

impl Budgets {
    pub(crate) fn new(limits: &Limits) -> Budgets {
        let in_flight = limits.in_flight_bytes_per_shard_max;
        Budgets {
            arriving: Budget::new(in_flight),
            appends: Budget::new(in_flight),
            requests: Budget::new(in_flight / 4),
            metadata: Budget::new(in_flight / 4),
            unsent: Budget::new(in_flight.saturating_mul(2)),
            sessions: Budget::new(KAFKA_SESSION_BYTES_MAX),
        }
    }

    /// The budget for receiving a large request.
    pub(crate) fn receive_budget(&self, api: Option<Api>) -> &Rc<Budget> {
        if api == Some(Api::Produce) { &self.arriving } else { &self.requests }
    }

    /// Whether a large request waits for the memory to be received in.
    pub(crate) fn is_receiving_contended(&self) -> bool {
        self.arriving.is_contended() || self.requests.is_contended()
    }
}

/// The memory of one core for one purpose.
#[derive(Debug)]
pub(crate) struct Budget {
    bytes_max: usize,
    reserved: Cell<usize>,
    /// A task waits for memory. Each waiter sets it again after every release.
    is_contended: Cell<bool>,
    freed: Notify,
}

/// Some of it, until dropped.
#[derive(Debug)]
pub(crate) struct Reservation {
    budget: Rc<Budget>,
    bytes: usize,
}

impl Budget {
    fn new(bytes_max: usize) -> Rc<Budget> {
        Rc::new(Budget {
            bytes_max,
            reserved: Cell::new(0),
            is_contended: Cell::new(false),
            freed: Notify::new(),
        })
    }

    /// Waits until so many bytes are free, or all are.
    pub(crate) async fn reserve(self: &Rc<Self>, bytes: usize) -> Reservation {
        while self.reserved.get() > 0 && self.reserved.get() + bytes > self.bytes_max {
            self.is_contended.set(true);
            self.freed.notified().await;
        }
        self.reserved.set(self.reserved.get() + bytes);
        Reservation { budget: self.clone(), bytes }
    }

    pub(crate) fn is_contended(&self) -> bool {
        self.is_contended.get()
    }

    pub(crate) fn is_exceeded(&self) -> bool {
        self.reserved.get() > self.bytes_max
    }

    /// Nothing yet, for somebody who does without what he does not get.
    pub(crate) fn empty_reservation(self: &Rc<Self>) -> Reservation {
        Reservation { budget: self.clone(), bytes: 0 }
    }
}

impl Reservation {
    /// Takes or gives back until it has so many bytes; false, and nothing changes, when that is more than is free.
    pub(crate) fn resize(&mut self, bytes: usize) -> bool {
        let reserved = self.budget.reserved.get() - self.bytes + bytes;
        let fits = bytes <= self.bytes || reserved <= self.budget.bytes_max;
        if fits {
            self.budget.reserved.set(reserved);
            self.bytes = bytes;
        }
        fits
    }

    /// Counts memory that is in use already, even beyond the budget. A smaller size wakes no waiter.
    pub(crate) fn set(&mut self, bytes: usize) {
        self.budget.reserved.set(self.budget.reserved.get() - self.bytes + bytes);
        self.bytes = bytes;
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.budget.reserved.set(self.budget.reserved.get() - self.bytes);
        self.budget.is_contended.set(false);
        self.budget.freed.notify_all();
    }
}
