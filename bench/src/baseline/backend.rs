//! The backend baselines: the blocking baseline's workload on a node's I/O backend, without the engine. They
//! run with one request in flight, or pipelined with group commit. The binary supplies the backends, so this
//! module names none.

use super::backend_server::{BackendServer, ServerEvent};
use super::client::{PipelinedClient, ping};
use super::cross::relay;
use super::testbed::{Testbed, on_cpu, warm_up};
use super::{REQUEST_BYTES, WINDOW};
use crate::drive::{ClosedLoop, run_closed};
use crate::error::failed;
use crate::measure::{Histogram, Part, Sample};
use flumen_io::Machine;
use flumen_model::error::{Code, Error, Result};
use std::io;
use std::net::TcpStream;
use std::path::PathBuf;
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

type Run = dyn Fn(&Placement, BackendServer) -> io::Result<()> + Send + Sync;
type Relay = dyn Fn(&Placement, Duration) -> io::Result<Histogram> + Send + Sync;

/// Where and how a backend runs.
#[derive(Clone, Debug)]
pub struct Placement {
    /// The CPU of each core.
    pub cpus: Vec<usize>,
    /// Whether an idle core spins as a node's does, instead of sleeping at once.
    pub spins: bool,
    /// A writable directory on the disk under test, which holds the file to write.
    pub dir: PathBuf,
}

/// An I/O backend: its name, and functions that run the baselines on it.
#[derive(Clone)]
pub struct BackendEntry {
    name: &'static str,
    run: Arc<Run>,
    pub(super) relay: Arc<Relay>,
}

impl BackendEntry {
    /// Creates an entry. `make` builds a machine with the given placement.
    pub fn new<M, Make>(name: &'static str, make: Make) -> BackendEntry
    where
        M: Machine,
        Make: Fn(&Placement) -> io::Result<M> + Send + Sync + 'static,
    {
        let make = Arc::new(make);
        let of_relay = make.clone();
        let run = move |placement: &Placement, server: BackendServer| {
            make(placement)?.run(vec![move |backend: M::Backend| server.main(backend)])
        };
        let relay = move |placement: &Placement, length: Duration| relay(of_relay(placement)?, length);
        BackendEntry { name, run: Arc::new(run), relay: Arc::new(relay) }
    }

    /// The backend's name, such as `glommio`.
    pub fn name(&self) -> &'static str {
        self.name
    }
}

/// What the server does per request, and how many requests are in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shape {
    RoundTrip,
    OneInFlight,
    Pipelined,
}

/// The part that measures one baseline on one backend.
pub struct BackendBaseline {
    testbed: Arc<Testbed>,
    backend: BackendEntry,
    shape: Shape,
    name: String,
    about: String,
}

impl BackendBaseline {
    /// A plain round trip, with one request in flight.
    pub fn round_trip(testbed: &Arc<Testbed>, backend: &BackendEntry) -> BackendBaseline {
        BackendBaseline::new(
            testbed,
            backend,
            Shape::RoundTrip,
            "host_round_trip",
            "256 B request, response; one in flight",
        )
    }

    /// A round trip with a durable 4 KiB write, with one request in flight.
    pub fn one_in_flight(testbed: &Arc<Testbed>, backend: &BackendEntry) -> BackendBaseline {
        let about = "256 B request, durable 4 KiB write, response; one in flight";
        BackendBaseline::new(testbed, backend, Shape::OneInFlight, "backend_baseline", about)
    }

    /// 256 requests in flight on one connection, with group commit.
    pub fn pipelined(testbed: &Arc<Testbed>, backend: &BackendEntry) -> BackendBaseline {
        let about = "256 B requests, group commit with one write at a time; 256 in flight on one connection";
        BackendBaseline::new(testbed, backend, Shape::Pipelined, "backend_baseline_pipelined", about)
    }

    /// Appends `suffix` to the part's name, for runs with several backends.
    pub fn ending_in(mut self, suffix: &str) -> BackendBaseline {
        self.name += suffix;
        self
    }

    fn new(
        testbed: &Arc<Testbed>,
        backend: &BackendEntry,
        shape: Shape,
        name: &str,
        about: &str,
    ) -> BackendBaseline {
        let about = format!("{} backend without the engine: {about}", backend.name);
        BackendBaseline {
            testbed: testbed.clone(),
            backend: backend.clone(),
            shape,
            name: name.to_owned(),
            about,
        }
    }

    /// Starts the server on a thread of its own and connects to it.
    fn start(&self) -> Result<(Server, TcpStream)> {
        let (events, received) = mpsc::channel();
        let file = (self.shape != Shape::RoundTrip).then(|| self.testbed.small().to_owned());
        let cpus = vec![self.testbed.pins.server];
        let dir = self.testbed.path().to_owned();
        let placement = Placement { cpus, spins: true, dir };
        let run = self.backend.run.clone();
        let thread = thread::spawn(move || run(&placement, BackendServer { file, events }));
        let server = Server { backend: self.backend.name, thread, received };
        match server.received.recv() {
            Ok(ServerEvent::Listening(address)) => {
                let stream = TcpStream::connect(address).and_then(|s| s.set_nodelay(true).map(|()| s));
                let stream = stream.map_err(|e| failed(format!("failed to connect to {address}"), e))?;
                Ok((server, stream))
            }
            Ok(ServerEvent::Ended(ended)) => Err(server.fault(ended.err())),
            // The thread exited without an event, so the backend did not start.
            Err(mpsc::RecvError) => Err(server.end().err().unwrap_or_else(silent)),
        }
    }

    fn run_client(&self, stream: TcpStream, length: Duration) -> Result<Sample> {
        if self.shape != Shape::Pipelined {
            return ping(stream, length);
        }
        let load = ClosedLoop { window: WINDOW, warm_up: warm_up(length), length };
        run_closed(&mut PipelinedClient::new(stream)?, load)
    }
}

impl Part for BackendBaseline {
    fn name(&self) -> &str {
        &self.name
    }

    fn about(&self) -> &str {
        &self.about
    }

    fn run(&mut self, length: Duration) -> Result<Sample> {
        let (server, stream) = self.start()?;
        let this = &*self;
        let sample = this.testbed.counted(&[], || {
            thread::scope(|scope| {
                let client = on_cpu(scope, this.testbed.pins.client, || this.run_client(stream, length));
                client.join().expect("a panic of the client ends the run")
            })
        });
        // Report the server's error first, because it explains the client's broken connection.
        server.end()?;
        let sample = sample?;
        debug_assert_eq!(sample.bytes, sample.records * REQUEST_BYTES as u64);
        Ok(sample)
    }
}

/// A running server.
struct Server {
    backend: &'static str,
    thread: thread::JoinHandle<io::Result<()>>,
    received: mpsc::Receiver<ServerEvent>,
}

impl Server {
    /// Waits for the server to exit, which it does after the client disconnects.
    fn end(self) -> Result<()> {
        let ended = self.thread.join().expect("a panic of the backend ends the run");
        let backend = self.backend;
        ended.map_err(|e| failed(format!("failed to start the {backend} backend"), e))?;
        match self.received.try_iter().last() {
            Some(ServerEvent::Ended(ended)) => {
                ended.map_err(|e| failed(format!("the server on the {backend} backend failed"), e))
            }
            _ => Ok(()),
        }
    }

    fn fault(&self, error: Option<io::Error>) -> Error {
        let what = format!("the server on the {} backend failed", self.backend);
        error.map_or_else(silent, |e| failed(what, e))
    }
}

fn silent() -> Error {
    Error::new(Code::Closed, "the backend exited before it was ready")
}
