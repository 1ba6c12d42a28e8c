//! A node that nobody asks for anything: what it takes of its core and of memory, alone and with many connections that
//! say nothing. It must never send a request while it looks.

use super::Crowd;
use super::parts::Scene;
use crate::measure::{Part, Sample};
use flumen_model::error::Result;
use std::thread;
use std::time::{Duration, Instant};

/// A node that stood still does first what was due meanwhile.
const CATCH_UP: Duration = Duration::from_millis(100);
/// After so long a node has taken back what a new connection needed only to begin.
const CONNECTION_WARM_UP: Duration = Duration::from_secs(3);

/// A node and its silent connections.
pub struct Idle {
    scene: Scene,
    name: String,
    about: String,
    connections: usize,
    crowd: Option<Crowd>,
    /// Its memory before the first of them came.
    empty_bytes: u64,
}

impl Idle {
    /// With so many connections. The node must not be anybody else's: what loads leave behind is memory too.
    pub fn new(scene: &Scene, name: &str, connections: usize) -> Idle {
        let name = format!("{name}{}", scene.suffix);
        let about = format!("a node that nobody asks anything, with {connections} connections");
        Idle { scene: scene.clone(), name, about, connections, crowd: None, empty_bytes: 0 }
    }

    /// Opens the connections that are not there.
    fn open_connections(&mut self) -> Result<()> {
        if self.connections == 0 || self.crowd.as_mut().is_some_and(Crowd::is_open) {
            return Ok(());
        }
        let node = &self.scene.node;
        if self.crowd.take().is_none() {
            self.empty_bytes = node.counters()?.resident_bytes;
        }
        self.crowd = Some(node.crowd(self.connections)?);
        thread::sleep(CONNECTION_WARM_UP);
        Ok(())
    }

    fn measure(&mut self, length: Duration) -> Result<Sample> {
        self.open_connections()?;
        thread::sleep(CATCH_UP);
        let (began, before) = (Instant::now(), self.scene.node.counters()?);
        thread::sleep(length);
        let now = self.scene.node.counters()?;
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
        self.scene.node.pids()
    }

    fn run(&mut self, length: Duration) -> Result<Sample> {
        let scene = self.scene.clone();
        scene.awake(|| scene.stage.counted(&self.pids(), || self.measure(length)))
    }
}
