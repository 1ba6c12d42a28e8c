//! The read budget: a limit on the disk read bytes that all readers of a shard have in flight. The effect of
//! lagging consumers on produce latency depends on bytes in flight and not on their rate. Reads from memory
//! are not counted.

use super::backoff::ReadBackoff;
use crate::semaphore::{Permit, Semaphore};
use std::rc::Rc;

/// A FIFO limiter of read bytes in flight.
#[derive(Clone)]
pub struct ReadBudget {
    semaphore: Semaphore,
    pub(crate) backoff: Rc<ReadBackoff>,
    bytes_in_flight_max: usize,
    request_bytes: usize,
    pub(in crate::segment) is_idle: bool,
}

impl ReadBudget {
    /// A budget of `bytes_in_flight_max` bytes, read in requests of `request_bytes`.
    pub fn new(bytes_in_flight_max: usize, request_bytes: usize) -> ReadBudget {
        ReadBudget {
            semaphore: Semaphore::new(bytes_in_flight_max),
            bytes_in_flight_max,
            request_bytes,
            is_idle: false,
            backoff: Rc::default(),
        }
    }

    /// A budget of one request at a time, in the idle I/O priority class. It must not be shared, since other
    /// readers would wait for as long as the disk is busy.
    pub fn idle(request_bytes: usize) -> ReadBudget {
        ReadBudget { is_idle: true, ..ReadBudget::new(request_bytes, request_bytes) }
    }

    /// The size of one read request.
    pub(crate) fn request_bytes(&self) -> usize {
        self.request_bytes
    }

    /// The number of requests that one reader keeps outstanding: as many as the budget allows in flight, and
    /// as many again waiting for it. So the device gets the next requests while the completed ones are being
    /// verified.
    pub(crate) fn requests_ahead(&self) -> usize {
        2 * (self.bytes_in_flight_max / self.request_bytes.max(1)).max(1)
    }

    /// Waits until `bytes` more may be in flight.
    pub(crate) async fn take(&self, bytes: usize) -> Permit {
        self.semaphore.acquire(bytes).await
    }
}
