//! The cross-core baseline: a round trip of an empty message between two cores of an I/O backend. It is the
//! minimum cost of any hop between cores.

use super::backend::{BackendEntry, Placement};
use super::testbed::{Testbed, warm_up};
use crate::error::failed;
use crate::measure::{Histogram, Part, Sample};
use flumen_io::local::join2;
use flumen_io::{IoBackend, Machine, Receiver, Sender};
use flumen_model::error::Result;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, mpsc};
use std::time::Duration;

/// The channel capacity. Only one message is in flight.
const CAPACITY: usize = 4;

type Main<B> = Box<dyn FnOnce(B) -> Pin<Box<dyn Future<Output = ()>>> + Send>;

/// The part that measures round trips between two cores.
pub struct CrossCore {
    testbed: Arc<Testbed>,
    backend: BackendEntry,
    spins: bool,
    name: String,
    about: String,
}

impl CrossCore {
    /// With `spins`, idle cores spin, as a node's do on dedicated CPUs; otherwise they sleep at once. The
    /// part's name ends in `suffix`.
    pub fn new(testbed: &Arc<Testbed>, backend: &BackendEntry, spins: bool, suffix: &str) -> CrossCore {
        let (name, how) = if spins { ("cross_core", "spin") } else { ("cross_core_parked", "sleep") };
        CrossCore {
            testbed: testbed.clone(),
            backend: backend.clone(),
            spins,
            name: format!("{name}{suffix}"),
            about: format!(
                "{} backend: round trip of a message between two cores; idle cores {how}",
                backend.name()
            ),
        }
    }
}

impl Part for CrossCore {
    fn name(&self) -> &str {
        &self.name
    }

    fn about(&self) -> &str {
        &self.about
    }

    fn run(&mut self, length: Duration) -> Result<Sample> {
        let pins = self.testbed.pins;
        let place = Placement {
            cpus: vec![pins.server, pins.client],
            spins: self.spins,
            dir: self.testbed.path().to_owned(),
        };
        self.testbed.counted(&[], || {
            let latencies = (self.backend.relay)(&place, length).map_err(|e| {
                failed(
                    format!(
                        "failed to exchange messages between two cores of the {} backend",
                        self.backend.name()
                    ),
                    e,
                )
            })?;
            Ok(Sample { records: latencies.count(), elapsed: length, latencies, ..Sample::default() })
        })
    }
}

/// Sends a message back and forth for about `length`, and returns the round-trip times.
pub(super) fn relay<M: Machine>(mut machine: M, length: Duration) -> io::Result<Histogram> {
    let (there, arriving) = machine.channel::<()>(CAPACITY);
    let (back, returning) = machine.channel::<()>(CAPACITY);
    let (result_sender, result_receiver) = mpsc::channel();
    let sender_main: Main<M::Backend> = Box::new(move |backend| {
        Box::pin(async move {
            let (there, returning) = join2(backend.sender(there), backend.receiver(returning)).await;
            let mut latencies = Histogram::new();
            let start = backend.now().plus(warm_up(length));
            let end = start.plus(length);
            let mut sent = backend.now();
            while sent < end && there.send(()).await.is_ok() && returning.recv().await.is_some() {
                let now = backend.now();
                if sent >= start {
                    latencies.record(now.since(sent));
                }
                sent = now;
            }
            // The receiver is read after the machine has stopped.
            let _ = result_sender.send(latencies);
        })
    });
    let echo_main: Main<M::Backend> = Box::new(move |backend| {
        Box::pin(async move {
            let (back, arriving) = join2(backend.sender(back), backend.receiver(arriving)).await;
            while arriving.recv().await.is_some() && back.send(()).await.is_ok() {}
        })
    });
    machine.run(vec![sender_main, echo_main])?;
    result_receiver.recv().map_err(|_| io::Error::other("a core exited without a result"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use flumen_io::mem::{MemMachine, MemWorld};

    #[test]
    fn every_message_comes_back_until_the_time_is_over() {
        let machine = MemMachine::new(MemWorld::new(), 7);
        let latencies = relay(machine, Duration::from_millis(5)).unwrap();
        assert!(latencies.count() > 10 && latencies.max_us() < 5_000.0, "{}", latencies.count());
    }
}
