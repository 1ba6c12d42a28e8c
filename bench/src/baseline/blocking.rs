//! The blocking baseline: a minimal server that reads a request, optionally writes it durably, and responds.
//! Its single client has one request in flight. It must do nothing else.

use super::aligned::Aligned;
use super::client::ping;
use super::scratch::{Ring, open_durable};
use super::testbed::{Testbed, both, loopback_pair};
use super::{REQUEST_BYTES, RESPONSE_BYTES};
use crate::error::failed;
use crate::measure::{Part, Sample, ServerUse};
use crate::sys;
use flumen_model::error::Result;
use flumen_model::node::limits::BLOCK_BYTES;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The part that measures the blocking baseline, with or without the durable write.
pub struct Blocking {
    testbed: Arc<Testbed>,
    durable: bool,
}

impl Blocking {
    /// A plain round trip.
    pub fn round_trip(testbed: &Arc<Testbed>) -> Blocking {
        Blocking { testbed: testbed.clone(), durable: false }
    }

    /// A round trip with a durable 4 KiB write before the response.
    pub fn durable(testbed: &Arc<Testbed>) -> Blocking {
        Blocking { testbed: testbed.clone(), durable: true }
    }

    fn serve(&self, stream: TcpStream) -> Result<ServerUse> {
        if !self.durable {
            return serve(stream, |_| Ok(())).map_err(|e| failed("the round-trip server failed", e));
        }
        serve_durably(stream, self.testbed.small(), self.testbed.sizes.small)
    }
}

impl Part for Blocking {
    fn name(&self) -> &str {
        if self.durable { "baseline" } else { "round_trip" }
    }

    fn about(&self) -> &str {
        match self.durable {
            true => "blocking server: 256 B request, durable 4 KiB write, response; one in flight",
            false => "blocking server: 256 B request, response; one in flight",
        }
    }

    fn run(&mut self, length: Duration) -> Result<Sample> {
        let (server, client) = loopback_pair()?;
        self.testbed.counted(&[], || {
            let (server, sample) = both(self.testbed.pins, || self.serve(server), || ping(client, length))?;
            Ok(Sample { server, ..sample })
        })
    }
}

/// Writes each request durably to a file of `bytes` before responding, until the client disconnects.
pub(super) fn serve_durably(stream: impl Read + Write, path: &Path, bytes: u64) -> Result<ServerUse> {
    let file = open_durable(path)?;
    let mut block = Aligned::noise(BLOCK_BYTES);
    let mut ring = Ring::new(bytes);
    let write = |request: &[u8; REQUEST_BYTES]| {
        block.bytes_mut()[..REQUEST_BYTES].copy_from_slice(request);
        file.write_all_at(block.bytes(), ring.take(BLOCK_BYTES as u64))
    };
    serve(stream, write).map_err(|e| failed("the baseline server failed", e))
}

/// Serves requests until the client disconnects. Returns this thread's CPU use, which is the minimum cost of
/// an ack.
fn serve(
    mut stream: impl Read + Write,
    mut work: impl FnMut(&[u8; REQUEST_BYTES]) -> io::Result<()>,
) -> io::Result<ServerUse> {
    let mut request = [0; REQUEST_BYTES];
    let began = Instant::now();
    let cpu = sys::thread_cpu_time()?;
    let mut acks = 0;
    loop {
        match stream.read_exact(&mut request) {
            Err(e) if e.kind() == io::ErrorKind::UnexpectedEof => break,
            other => other?,
        }
        work(&request)?;
        stream.write_all(&[0; RESPONSE_BYTES])?;
        acks += 1;
    }
    let cpu = sys::thread_cpu_time()?.saturating_sub(cpu);
    Ok(ServerUse { elapsed: began.elapsed(), cpu, acks, ..ServerUse::default() })
}
