//! Per-core memory budgets for Kafka connections. Memory is reserved before it is allocated, and a task waits
//! until its reservation fits. One request always proceeds, however large it is.

use flumen_io::local::Notify;
use flumen_kafka::Api;
use flumen_model::node::limits::{KAFKA_SESSION_BYTES_MAX, Limits};
use std::cell::Cell;
use std::rc::Rc;

/// The budgets of one core. They are separate so that stalled or waiting requests of one kind do not block
/// other kinds.
pub(crate) struct Budgets {
    /// Large Produce requests that are still arriving.
    arriving: Rc<Budget>,
    /// Produce requests from their last byte to their response.
    pub(crate) appends: Rc<Budget>,
    /// Other large requests, until their response. They take several times their size once decoded.
    requests: Rc<Budget>,
    /// Metadata responses that are being built.
    pub(crate) metadata: Rc<Budget>,
    /// Responses that clients have not read yet.
    pub(crate) unsent: Rc<Budget>,
    /// The part of large fetch responses above a connection's own limit, from before the read. It is half of
    /// `unsent`, so that stalled large responses do not shrink the small ones.
    pub(crate) large_fetches: Rc<Budget>,
    /// Fetch sessions and share sessions.
    pub(crate) sessions: Rc<Budget>,
    /// Partitions that are watched between fetches.
    pub(crate) watches: Rc<Budget>,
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
            large_fetches: Budget::new(in_flight),
            sessions: Budget::new(KAFKA_SESSION_BYTES_MAX),
            watches: Budget::new(KAFKA_SESSION_BYTES_MAX),
        }
    }

    /// The budget for receiving a large request.
    pub(crate) fn receive_budget(&self, api: Option<Api>) -> &Rc<Budget> {
        if api == Some(Api::Produce) { &self.arriving } else { &self.requests }
    }

    /// Whether a large request is waiting for receive memory.
    pub(crate) fn is_receiving_contended(&self) -> bool {
        self.arriving.is_contended() || self.requests.is_contended()
    }
}

/// One core's memory limit for one purpose.
#[derive(Debug)]
pub(crate) struct Budget {
    bytes_max: usize,
    reserved: Cell<usize>,
    /// A task waits for memory. Each waiter sets it again after every release.
    is_contended: Cell<bool>,
    freed: Notify,
}

/// Memory reserved from a budget, released on drop.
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

    /// Reserves `bytes`, waiting until they fit or the budget is unused.
    pub(crate) async fn reserve(self: &Rc<Self>, bytes: usize) -> Reservation {
        while self.reserved.get() > 0 && self.reserved.get() + bytes > self.bytes_max {
            self.is_contended.set(true);
            self.freed.notified().await;
        }
        self.reserved.set(self.reserved.get() + bytes);
        Reservation { budget: self.clone(), bytes }
    }

    /// Reserves as much of `bytes` as fits, without waiting.
    pub(crate) fn reserve_up_to(self: &Rc<Self>, bytes: usize) -> Reservation {
        let mut reservation = self.empty_reservation();
        reservation.set(bytes.min(self.bytes_max.saturating_sub(self.reserved.get())));
        reservation
    }

    pub(crate) fn is_contended(&self) -> bool {
        self.is_contended.get()
    }

    pub(crate) fn is_exceeded(&self) -> bool {
        self.reserved.get() > self.bytes_max
    }

    /// An empty reservation, for callers that resize it without waiting.
    pub(crate) fn empty_reservation(self: &Rc<Self>) -> Reservation {
        Reservation { budget: self.clone(), bytes: 0 }
    }
}

impl Reservation {
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Grows or shrinks the reservation to `bytes`. Returns false, and changes nothing, if that exceeds the
    /// budget.
    pub(crate) fn resize(&mut self, bytes: usize) -> bool {
        let reserved = self.budget.reserved.get() - self.bytes + bytes;
        let fits = bytes <= self.bytes || reserved <= self.budget.bytes_max;
        if fits {
            self.budget.reserved.set(reserved);
            self.bytes = bytes;
        }
        fits
    }

    /// Accounts for memory that is already in use, even beyond the budget. Shrinking wakes no waiter.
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
