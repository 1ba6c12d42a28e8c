//! The host floors (c) and (d): the same as the blocking floor, on the host that the node uses, with none of our
//! engine; one in flight, or a window with its writes gathered. It must never name a host: the binary brings them.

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

/// Where a host is to run, and how.
#[derive(Clone, Debug)]
pub struct Placement {
    /// The CPU of each core.
    pub cpus: Vec<usize>,
    /// Whether an idle core spins as a node's does; else it sleeps at once.
    pub spins: bool,
    /// A writable directory on the disk that is meant; it holds the file that will be written.
    pub dir: PathBuf,
}

/// One of the hosts that a node can run on: a name, and ways to run the floors on its cores.
#[derive(Clone)]
pub struct BackendEntry {
    name: &'static str,
    run: Arc<Run>,
    pub(super) relay: Arc<Relay>,
}

impl BackendEntry {
    /// A host by name. `make` builds a machine at the place it is given.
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

    /// Its name: `glommio`.
    pub fn name(&self) -> &'static str {
        self.name
    }
}

/// What the server does for a request, and how many are in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shape {
    RoundTrip,
    OneInFlight,
    Pipelined,
}

/// A host under one of the floors.
pub struct BackendBaseline {
    testbed: Arc<Testbed>,
    backend: BackendEntry,
    shape: Shape,
    name: String,
    about: String,
}

impl BackendBaseline {
    /// Request and answer, nothing between, one in flight.
    pub fn round_trip(testbed: &Arc<Testbed>, backend: &BackendEntry) -> BackendBaseline {
        BackendBaseline::new(
            testbed,
            backend,
            Shape::RoundTrip,
            "host_round_trip",
            "256 B request, answer; one in flight",
        )
    }

    /// Request, durable 4 KiB write, answer, one in flight: (c).
    pub fn one_in_flight(testbed: &Arc<Testbed>, backend: &BackendEntry) -> BackendBaseline {
        let about = "256 B request, durable 4 KiB write, answer; one in flight";
        BackendBaseline::new(testbed, backend, Shape::OneInFlight, "host_floor", about)
    }

    /// 256 in flight on one connection, writes gathered: (d).
    pub fn pipelined(testbed: &Arc<Testbed>, backend: &BackendEntry) -> BackendBaseline {
        let about = "256 B requests, durable writes gathered, one at a time; 256 in flight on one connection";
        BackendBaseline::new(testbed, backend, Shape::Pipelined, "host_floor_pipelined", about)
    }

    /// The same under a longer name, for runs with several hosts.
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
        let about = format!("{} host, none of the engine: {about}", backend.name);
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
        let (cpus, dir) = (vec![self.testbed.pins.server], self.testbed.path().to_owned());
        let placement = Placement { cpus, spins: true, dir };
        let run = self.backend.run.clone();
        let thread = thread::spawn(move || run(&placement, BackendServer { file, events }));
        let server = Server { backend: self.backend.name, thread, received };
        match server.received.recv() {
            Ok(ServerEvent::Listening(address)) => {
                let stream = TcpStream::connect(address).and_then(|s| s.set_nodelay(true).map(|()| s));
                let stream = stream.map_err(|e| failed(format!("cannot connect to {address}"), e))?;
                Ok((server, stream))
            }
            Ok(ServerEvent::Ended(ended)) => Err(server.fault(ended.err())),
            // The thread ended without a word: its machine did not start.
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
        // A server that failed explains the client's broken connection.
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
    /// Waits for its end, which follows the client's.
    fn end(self) -> Result<()> {
        let ended = self.thread.join().expect("a panic of the host ends the run");
        let backend = self.backend;
        ended.map_err(|e| failed(format!("the {backend} host did not start"), e))?;
        match self.received.try_iter().last() {
            Some(ServerEvent::Ended(ended)) => {
                ended.map_err(|e| failed(format!("the server on the {backend} host failed"), e))
            }
            _ => Ok(()),
        }
    }

    fn fault(&self, error: Option<io::Error>) -> Error {
        let what = format!("the server on the {} host failed", self.backend);
        error.map_or_else(silent, |e| failed(what, e))
    }
}

fn silent() -> Error {
    Error::new(Code::Closed, "the host ended before it served")
}
