//! A message to another core and back, on a host of the seam: what every hop between cores costs at least. It must
//! never carry anything but the message.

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

/// Messages that a channel holds: there is one at a time.
const CAPACITY: usize = 4;

type Main<B> = Box<dyn FnOnce(B) -> Pin<Box<dyn Future<Output = ()>>> + Send>;

/// Round trips between two cores of a host.
pub struct CrossCore {
    testbed: Arc<Testbed>,
    backend: BackendEntry,
    spins: bool,
    name: String,
    about: String,
}

impl CrossCore {
    /// Both cores spin while they wait, as a node's on CPUs of their own do; or each sleeps at once. The name ends in
    /// `suffix`.
    pub fn new(testbed: &Arc<Testbed>, backend: &BackendEntry, spins: bool, suffix: &str) -> CrossCore {
        let (name, how) = if spins { ("cross_core", "spin") } else { ("cross_core_parked", "sleep") };
        CrossCore {
            testbed: testbed.clone(),
            backend: backend.clone(),
            spins,
            name: format!("{name}{suffix}"),
            about: format!(
                "{} host: a message to another core and back; cores that wait {how}",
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
                failed(format!("two cores of the {} host cannot talk", self.backend.name()), e)
            })?;
            Ok(Sample { records: latencies.count(), elapsed: length, latencies, ..Sample::default() })
        })
    }
}

/// Sends a message there and back for about `length`, and tells how long each took.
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
            // Whoever asked waits for the machine's end.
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
    result_receiver.recv().map_err(|_| io::Error::other("a core ended before it had told anything"))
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
