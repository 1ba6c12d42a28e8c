//! The read budget: a limit on the disk read bytes that all readers of a device have in flight. The effect of
//! lagging consumers on produce latency depends on bytes in flight and not on their rate. Reads from memory
//! are not counted.

use super::backoff::ReadBackoff;
use crate::DeviceLoad;
use crate::semaphore::{Permit, Semaphore};
use flumen_io::IoBackend;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// A read polls for its turn, since the reads before it end on other cores. It polls less often while none ends.
const POLL_INTERVAL_MIN: Duration = Duration::from_micros(100);
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(5);

/// A read's place in the queue of its device.
pub(super) struct DeviceTurn {
    device: Arc<DeviceLoad>,
    bytes: u64,
}

impl Drop for DeviceTurn {
    fn drop(&mut self) {
        self.device.reads_ended.fetch_add(self.bytes, Relaxed);
    }
}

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

    /// Waits until a read also fits beside those of the device's other shards, in arrival order.
    pub(super) async fn device_turn(&self, backend: &impl IoBackend, bytes: usize) -> DeviceTurn {
        let turn = DeviceTurn {
            device: self.backoff.device.borrow().clone(),
            bytes: bytes.min(self.bytes_in_flight_max) as u64,
        };
        let end = turn.device.reads_queued.fetch_add(turn.bytes, Relaxed) + turn.bytes;
        let (mut ended, mut interval) = (turn.device.reads_ended.load(Relaxed), POLL_INTERVAL_MIN);
        while end.saturating_sub(ended) > self.bytes_in_flight_max as u64 {
            backend.sleep(interval).await;
            let before = std::mem::replace(&mut ended, turn.device.reads_ended.load(Relaxed));
            interval =
                if ended == before { (interval * 5 / 4).min(POLL_INTERVAL_MAX) } else { POLL_INTERVAL_MIN };
        }
        turn
    }

    /// Waits until this shard may have `bytes` more in flight.
    pub(crate) async fn take(&self, bytes: usize) -> Permit {
        self.semaphore.acquire(bytes).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use flumen_io::Machine;
    use flumen_io::mem::{MemBackend, MemMachine, MemWorld};
    use std::cell::Cell;

    #[test]
    fn the_shards_of_a_device_share_one_budget_fairly_and_use_all_of_it() {
        let main = |backend: MemBackend| async move {
            let (device, in_flight, began) = (Arc::default(), Rc::new(Cell::new(0)), backend.now());
            let readers = (0..16).map(|_| {
                let (budget, clock, in_flight) =
                    (ReadBudget::new(400, 100), backend.clone(), in_flight.clone());
                budget.backoff.enable(Arc::clone(&device), 0);
                backend.spawn(async move {
                    for _ in 0..100 {
                        let _turn = budget.device_turn(&clock, 100).await;
                        assert!(in_flight.replace(in_flight.get() + 1) < 4);
                        clock.sleep(Duration::from_millis(1)).await;
                        in_flight.set(in_flight.get() - 1);
                    }
                    clock.now().since(began).as_millis()
                })
            });
            for reader in Vec::from_iter(readers) {
                let took = reader.await;
                assert!((390..480).contains(&took), "{took} ms");
            }
        };
        MemMachine::new(MemWorld::new(), 1).run(vec![main]).expect("the run ends");
    }
}
