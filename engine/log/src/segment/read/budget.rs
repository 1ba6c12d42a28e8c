//! The read budget: a limit on the disk reads that one kind of reader has in flight on a shard. The device's
//! scheduler may allow less. Reads from memory are not counted.

use crate::semaphore::{Permit, Semaphore};

/// A FIFO limiter of read bytes in flight.
#[derive(Clone)]
pub struct ReadBudget {
    semaphore: Semaphore,
    /// The size of the largest read request.
    pub(in crate::segment) request_bytes: usize,
    pub(in crate::segment) is_idle: bool,
    pub(in crate::segment) backs_off: bool,
}

impl ReadBudget {
    /// A budget of `bytes_in_flight_max` bytes, read in requests of up to `request_bytes`.
    pub fn new(bytes_in_flight_max: usize, request_bytes: usize) -> ReadBudget {
        ReadBudget {
            semaphore: Semaphore::new(bytes_in_flight_max),
            request_bytes,
            is_idle: false,
            backs_off: true,
        }
    }

    /// A budget of one request at a time, for a reader with a rate limit of its own.
    pub fn paced(request_bytes: usize) -> ReadBudget {
        ReadBudget { backs_off: false, ..ReadBudget::new(request_bytes, request_bytes) }
    }

    /// A budget of one request at a time, in the idle I/O priority class. It must not be shared, and the
    /// scheduler does not count it, since other readers would wait for as long as the disk is busy.
    pub fn idle(request_bytes: usize) -> ReadBudget {
        ReadBudget { is_idle: true, ..ReadBudget::new(request_bytes, request_bytes) }
    }

    /// Waits until this shard may have `bytes` more in flight.
    pub(crate) async fn take(&self, bytes: usize) -> Permit {
        self.semaphore.acquire(bytes).await
    }
}
