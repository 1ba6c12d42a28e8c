//! The idle benchmark: a node's CPU and memory use without requests, with and without many idle connections.
//! It sends no requests during the measurement.

use super::IdleConnections;
use super::parts::NodeUnderTest;
use crate::measure::{Part, Sample};
use flumen_model::error::Result;
use std::thread;
use std::time::{Duration, Instant};

/// Time for a resumed node to run the timers that expired while it was paused.
const CATCH_UP: Duration = Duration::from_millis(100);
/// Time for a node to release the memory that new connections need only at first.
const CONNECTION_WARM_UP: Duration = Duration::from_secs(3);

/// The part that measures an idle node.
pub struct Idle {
    subject: NodeUnderTest,
    name: String,
    about: String,
    connections: usize,
    idle_connections: Option<IdleConnections>,
    /// The node's memory before the first connection.
    empty_bytes: u64,
}

impl Idle {
    /// Creates the part. The node must not be shared with other parts, because their loads leave memory
    /// allocated.
    pub fn new(subject: &NodeUnderTest, name: &str, connections: usize) -> Idle {
        let name = format!("{name}{}", subject.suffix);
        let about = format!("an idle node with {connections} connections");
        Idle { subject: subject.clone(), name, about, connections, idle_connections: None, empty_bytes: 0 }
    }

    /// Opens the connections, unless they are still open.
    fn open_connections(&mut self) -> Result<()> {
        if self.connections == 0 || self.idle_connections.as_mut().is_some_and(IdleConnections::is_open) {
            return Ok(());
        }
        let node = &self.subject.node;
        if self.idle_connections.take().is_none() {
            self.empty_bytes = node.counters()?.resident_bytes;
        }
        self.idle_connections = Some(node.idle_connections(self.connections)?);
        thread::sleep(CONNECTION_WARM_UP);
        Ok(())
    }

    fn measure(&mut self, length: Duration) -> Result<Sample> {
        self.open_connections()?;
        thread::sleep(CATCH_UP);
        let began = Instant::now();
        let before = self.subject.node.counters()?;
        thread::sleep(length);
        let now = self.subject.node.counters()?;
        let mut server = now.used_since(before, began.elapsed());
        if self.connections > 0 {
            let grown = now.resident_bytes.saturating_sub(self.empty_bytes);
            server.connection_bytes = grown as f64 / self.connections as f64;
        }
        Ok(Sample { elapsed: server.elapsed, server, ..Sample::default() })
    }
}

impl Part for Idle {
    fn name(&self) -> &str {
        &self.name
    }

    fn about(&self) -> &str {
        &self.about
    }

    fn pids(&self) -> Vec<u32> {
        self.subject.node.pids()
    }

    fn run(&mut self, length: Duration) -> Result<Sample> {
        let subject = self.subject.clone();
        subject.while_resumed(|| subject.testbed.counted(&self.pids(), || self.measure(length)))
    }
}
