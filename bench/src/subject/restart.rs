//! The restart benchmark: kills a node with a full journal, restarts it, and measures the time to the first
//! ack. Each part keeps its own directory across rounds. Only the restart is within the measured time.

use super::parts::NodeUnderTest;
use super::{Load, Node, Nodes, Start};
use crate::baseline::Testbed;
use crate::drive::run_count;
use crate::measure::{Part, Sample};
use flumen_model::error::Result;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The data that is stored before the first round, and that fills the journal before each round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stored {
    /// The load that writes the data.
    pub load: Load,
    /// Payload bytes stored before the first round. More is written to fill the journal before each kill, so
    /// the topic's retention should limit it to this size.
    pub stored_bytes: u64,
}

/// Restarts of one directory.
pub struct Restart {
    testbed: Arc<Testbed>,
    nodes: Arc<dyn Nodes>,
    backend: &'static str,
    name: &'static str,
    about: String,
    stored: Stored,
    prepared: bool,
}

impl Restart {
    /// A part with a directory of its own.
    pub fn new(
        testbed: &Arc<Testbed>,
        nodes: &Arc<dyn Nodes>,
        backend: &'static str,
        name: &'static str,
        stored: Stored,
    ) -> Restart {
        let about = format!(
            "kill -9 and restart with {} MB stored, {} partitions and a full journal; time until all \
             partitions respond and one acks",
            stored.stored_bytes / 1_000_000,
            stored.load.partitions
        );
        Restart {
            testbed: testbed.clone(),
            nodes: nodes.clone(),
            backend,
            name,
            about,
            stored,
            prepared: false,
        }
    }

    fn open(&self) -> Result<Arc<dyn Node>> {
        let dir = self.testbed.path().join(self.name);
        let start = Start::usual(dir, self.testbed.pins.server, self.backend);
        self.nodes.open(&start).map(Arc::from)
    }

    /// Stores the data, fills the journal and kills the node.
    fn prepare(&mut self) -> Result<()> {
        let node = self.open()?;
        let subject =
            NodeUnderTest { testbed: self.testbed.clone(), node: node.clone(), suffix: String::new() };
        let load = &self.stored.load;
        let once = if self.prepared { 0 } else { self.stored.stored_bytes };
        let filled = subject.fill(load, once).and_then(|()| subject.wrap_journal(load, 1.0));
        self.prepared = true;
        node.kill()?;
        filled
    }
}

impl Part for Restart {
    fn name(&self) -> &str {
        self.name
    }

    fn about(&self) -> &str {
        &self.about
    }

    fn run(&mut self, _: Duration) -> Result<Sample> {
        self.prepare()?;
        self.testbed.counted(&[], || {
            let began = Instant::now();
            let node = self.open()?;
            let acked =
                node.producer(&self.stored.load).and_then(|mut target| run_count(target.as_mut(), 1, 1));
            let elapsed = began.elapsed();
            node.kill()?;
            acked?;
            let mut sample = Sample { records: 1, elapsed, ..Sample::default() };
            sample.latencies.record(elapsed);
            Ok(sample)
        })
    }
}

#[cfg(test)]
#[path = "restart_tests.rs"]
mod tests;
