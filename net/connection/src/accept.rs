//! The accept loop and the limit on open connections.

use flumen_io::{IoBackend, Listener, Stream};
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// The pause after a failed accept, for example when the process is out of descriptors.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// The loop pauses after a batch of connections, each of which takes the core for about 30 µs. After an outage
/// thousands are waiting, and this core also sends acks and heartbeats.
const BATCH_MIN: u128 = 8;
const BATCH_MAX: u128 = 512;
/// The batch size is the previous pause divided by this, so accepts take about a tenth of a saturated core.
const PAUSE_PER_ACCEPT: Duration = Duration::from_micros(300);
/// The pause is a sleep, because a yield would wait behind those of all busy connections. Clients would time out in the
/// backlog and connect again, so a saturated core would only ever accept closed sockets.
const PAUSE: Duration = Duration::from_micros(10);

/// A limit on open connections. Listeners that share a counter share the limit.
pub struct ConnectionLimit<'a> {
    open: Arc<AtomicUsize>,
    max: &'a dyn Fn(IpAddr) -> usize,
}

/// One connection's share of a [`ConnectionLimit`]. It moves between cores with the connection and is
/// released on drop.
#[derive(Debug)]
pub struct Permit {
    open: Arc<AtomicUsize>,
    /// Its reference count is the number of connections from the client's address.
    of_address: Option<Arc<()>>,
}

impl Permit {
    pub(crate) fn counted_in(mut self, count: Arc<()>) -> Permit {
        self.of_address = Some(count);
        self
    }
}

impl ConnectionLimit<'_> {
    /// Admits connections while `open` is below the current `max` for the client's address. All listeners
    /// that share `open` must run on one core.
    pub fn new(open: Arc<AtomicUsize>, max: &dyn Fn(IpAddr) -> usize) -> ConnectionLimit<'_> {
        ConnectionLimit { open, max }
    }

    fn try_acquire(&self, client: IpAddr) -> Option<Permit> {
        // Other cores only decrement, so the count cannot grow between the check and the increment.
        if self.open.load(Ordering::Relaxed) >= (self.max)(client) {
            return None;
        }
        self.open.fetch_add(1, Ordering::Relaxed);
        Some(Permit { open: self.open.clone(), of_address: None })
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.open.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Accepts connections until `is_closing`. `on_accept` receives each one with its permit, or with `None` if
/// the limit is reached. A failed accept is retried; `on_error` is called once per series of failures.
pub async fn accept<B: IoBackend>(
    backend: &B,
    listener: &B::Listener,
    limit: ConnectionLimit<'_>,
    is_closing: impl Fn() -> bool,
    mut on_accept: impl FnMut(B::Stream, Option<Permit>),
    on_error: impl Fn(&io::Error),
) {
    let mut is_failing = false;
    let mut left_in_batch = BATCH_MIN;
    while !is_closing() {
        match listener.accept().await {
            Ok(stream) => {
                is_failing = false;
                let permit = limit.try_acquire(stream.peer_addr().ip().to_canonical());
                on_accept(stream, permit);
                left_in_batch -= 1;
                if left_in_batch == 0 {
                    let paused_at = backend.now();
                    backend.sleep(PAUSE).await;
                    left_in_batch = batch_after(backend.now().since(paused_at));
                }
            }
            Err(_) if is_closing() => break,
            Err(error) => {
                if !std::mem::replace(&mut is_failing, true) {
                    on_error(&error);
                }
                backend.sleep(RETRY_DELAY).await;
            }
        }
    }
}

/// A pause lasts until the core's other ready tasks have run.
fn batch_after(pause: Duration) -> u128 {
    (pause.as_micros() / PAUSE_PER_ACCEPT.as_micros()).clamp(BATCH_MIN, BATCH_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use flumen_io::Machine;
    use flumen_io::local::join2;
    use flumen_io::mem::{MemBackend, MemMachine, MemWorld};
    use std::cell::Cell;

    const WAITING: usize = 100;

    async fn listener_with_backlog<B: IoBackend>(backend: &B) -> (B::Listener, Vec<B::Stream>) {
        let address = "127.0.0.1:9092".parse().unwrap();
        let listener = backend.listen(address).await.unwrap();
        let mut clients = Vec::new();
        for _ in 0..WAITING {
            clients.push(backend.connect(address).await.unwrap());
        }
        (listener, clients)
    }

    #[test]
    fn an_address_at_its_limit_keeps_no_other_out() {
        let mut limits = flumen_model::node::limits::Limits::production();
        limits.connections_per_address_max = 1;
        limits.connections_per_address_overrides = "10.0.0.2:2".parse().unwrap();
        let all = ConnectionLimit::new(Arc::default(), &|_| 5);
        let addresses = crate::ClientAddresses::default();
        let permits = [1, 1, 1, 2, 2, 2, 3].map(|host| {
            let client = IpAddr::from([10, 0, 0, host]);
            addresses.admit(all.try_acquire(client).unwrap(), client, &limits, flumen_io::Mono(0))
        });
        assert_eq!(permits.map(|permit| permit.is_ok()), [true, false, false, true, true, false, true]);
        limits.connections_per_address_max = 0;
        limits.connections_per_address_overrides = Default::default();
        let client = IpAddr::from([10, 0, 0, 4]);
        assert!(
            addresses.admit(all.try_acquire(client).unwrap(), client, &limits, flumen_io::Mono(0)).is_err()
        );
    }

    #[test]
    fn other_tasks_run_while_many_connections_wait() {
        let main = async |backend: MemBackend| {
            let (listener, _clients) = listener_with_backlog(&backend).await;
            backend.sleep(Duration::from_secs(1)).await;
            let accepted = Cell::new(0);
            let limit = ConnectionLimit::new(Arc::default(), &|_| WAITING);
            let on_accept = |_, _| accepted.set(accepted.get() + 1);
            let accepting =
                accept(&backend, &listener, limit, || accepted.get() == WAITING, on_accept, |_| {});
            let other_task = async {
                let mut seen = 0;
                while seen < WAITING {
                    assert!(accepted.get() - seen <= 16, "{} accepts in a row", accepted.get() - seen);
                    seen = accepted.get();
                    backend.sleep(PAUSE / 2).await;
                }
            };
            join2(accepting, other_task).await;
        };
        MemMachine::new(MemWorld::new(), 1).run(vec![main]).unwrap();
    }

    #[test]
    fn connections_are_accepted_while_many_tasks_have_yielded() {
        let world = MemWorld::new();
        world.set_yield_time(Duration::from_secs(1));
        let main = async |backend: MemBackend| {
            let (listener, _clients) = listener_with_backlog(&backend).await;
            let (began, accepted) = (backend.now(), Cell::new(0));
            let limit = ConnectionLimit::new(Arc::default(), &|_| WAITING);
            let on_accept = |_, _| accepted.set(accepted.get() + 1);
            accept(&backend, &listener, limit, || accepted.get() == WAITING, on_accept, |_| {}).await;
            let time = backend.now().since(began);
            assert!(time < Duration::from_secs(1), "{time:?}");
        };
        MemMachine::new(world, 1).run(vec![main]).unwrap();
    }

    #[test]
    fn a_core_that_resumes_the_loop_late_gets_a_larger_batch() {
        assert_eq!([0, 2, 30, 5000].map(|ms| batch_after(Duration::from_millis(ms))), [8, 8, 100, 512]);
    }

    #[test]
    fn listeners_share_a_limit_and_a_dropped_permit_frees_its_place() {
        let open = Arc::new(AtomicUsize::new(0));
        let [native, kafka] = [(); 2].map(|()| ConnectionLimit::new(open.clone(), &|_| 2));
        let client = IpAddr::from([127, 0, 0, 1]);
        let first = native.try_acquire(client).unwrap();
        let _second = kafka.try_acquire(client).unwrap();
        assert!(native.try_acquire(client).is_none() && kafka.try_acquire(client).is_none());
        drop(first);
        assert!(kafka.try_acquire(client).is_some());
    }
}
