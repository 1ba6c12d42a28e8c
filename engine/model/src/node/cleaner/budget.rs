//! The cleaner's time slices. Work is counted in estimated nanoseconds and not by a clock, so a simulation is deterministic.

use std::pin::pin;
use std::task::{Context, Poll, Waker};

/// The work between two pauses.
const SLICE_NANOS: usize = 40_000;

/// The work done since the last pause. It spans batches, so that many small ones pause too.
pub struct WorkBudget<P> {
    spent_nanos: usize,
    pause: P,
}

impl<P: AsyncFnMut()> WorkBudget<P> {
    /// Creates a budget that awaits `pause` after each slice of work.
    pub fn new(pause: P) -> WorkBudget<P> {
        WorkBudget { spent_nanos: 0, pause }
    }

    /// Counts work, and pauses if that ends the slice.
    pub(super) async fn spend(&mut self, nanos: usize) {
        if self.count(nanos) {
            self.pause().await;
        }
    }

    /// Counts work, and returns whether the caller must pause. Loops over records use it to avoid a future per record.
    #[inline]
    pub(super) fn count(&mut self, nanos: usize) -> bool {
        self.spent_nanos += nanos;
        self.spent_nanos >= SLICE_NANOS
    }

    pub(super) async fn pause(&mut self) {
        self.spent_nanos = 0;
        (self.pause)().await;
    }
}

/// Runs a call of the cleaner to its end, for tests and models.
///
/// # Panics
/// If the budget's pause waits.
pub fn run_unpaused<T>(future: impl Future<Output = T>) -> T {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(result) => result,
        Poll::Pending => panic!("the pause must not wait"),
    }
}
