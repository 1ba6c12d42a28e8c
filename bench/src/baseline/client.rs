//! The clients of the baseline servers: a blocking one with one request in flight, and a pipelined one that
//! implements `Target`. They must treat all baselines the same.

use super::testbed::warm_up;
use super::{REQUEST_BYTES, RESPONSE_BYTES};
use crate::drive::{SendOutcome, Target};
use crate::error::failed;
use crate::measure::Sample;
use crate::sys;
use flumen_model::error::{Code, Error, Result};
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

/// The read buffer size, which holds more responses than are ever in flight.
const READ_BYTES: usize = 64 * 1024;
/// A server that does not respond for this long is considered dead.
const TIMEOUT: Duration = Duration::from_secs(10);

/// One request in flight for about `length`, with blocking calls.
pub fn ping(mut stream: TcpStream, length: Duration) -> Result<Sample> {
    stream.set_read_timeout(Some(TIMEOUT)).map_err(|e| failed("failed to set a socket timeout", e))?;
    let request = [7; REQUEST_BYTES];
    let mut response = [0; RESPONSE_BYTES];
    let mut sample = Sample::default();
    let start = Instant::now() + warm_up(length);
    let end = start + length;
    let mut sent = Instant::now();
    while sent < end {
        let result = stream.write_all(&request).and_then(|()| stream.read_exact(&mut response));
        result.map_err(|e| failed("the server did not respond", e))?;
        let now = Instant::now();
        if sent >= start {
            sample.latencies.record(now - sent);
            sample.elapsed = now - start;
        }
        sent = now;
    }
    sample.records = sample.latencies.count();
    sample.bytes = sample.records * REQUEST_BYTES as u64;
    Ok(sample)
}

/// A pipelined client of a baseline server. Requests are buffered until the next poll, and responses arrive
/// in order.
pub struct PipelinedClient {
    stream: TcpStream,
    out: Vec<u8>,
    sent: usize,
    /// The oldest request without a response.
    oldest: u64,
    /// Requests accepted so far.
    taken: u64,
    responses: Box<[u8]>,
    /// Bytes received of an incomplete response.
    partial: usize,
}

impl PipelinedClient {
    /// Wraps a connected stream.
    pub fn new(stream: TcpStream) -> Result<PipelinedClient> {
        stream.set_nonblocking(true).map_err(|e| failed("failed to make a socket non-blocking", e))?;
        let responses = vec![0; READ_BYTES].into_boxed_slice();
        Ok(PipelinedClient {
            stream,
            out: Vec::with_capacity(READ_BYTES),
            sent: 0,
            oldest: 0,
            taken: 0,
            responses,
            partial: 0,
        })
    }

    fn flush(&mut self) -> io::Result<()> {
        while self.sent < self.out.len() {
            match self.stream.write(&self.out[self.sent..]) {
                Ok(bytes) => self.sent += bytes,
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => return Ok(()),
                Err(e) => return Err(e),
            }
        }
        self.out.clear();
        self.sent = 0;
        Ok(())
    }

    /// Reads the available bytes and returns the number of completed responses.
    fn read_responses(&mut self) -> io::Result<u64> {
        match self.stream.read(&mut self.responses) {
            Ok(0) => Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(bytes) => {
                let bytes = self.partial + bytes;
                self.partial = bytes % RESPONSE_BYTES;
                Ok((bytes / RESPONSE_BYTES) as u64)
            }
            Err(e) if e.kind() == io::ErrorKind::WouldBlock => Ok(0),
            Err(e) => Err(e),
        }
    }

    fn wait_for_responses(&mut self, wait: Duration) -> io::Result<u64> {
        self.flush()?;
        let responses = self.read_responses()?;
        if responses > 0 || wait.is_zero() {
            return Ok(responses);
        }
        sys::wait_ready(&self.stream, !self.out.is_empty(), wait)?;
        self.flush()?;
        self.read_responses()
    }
}

impl Target for PipelinedClient {
    fn send(&mut self, id: u64) -> Result<SendOutcome> {
        if self.out.len() + REQUEST_BYTES > READ_BYTES {
            return Ok(SendOutcome::Full);
        }
        debug_assert_eq!(id, self.taken, "numbers rise by one");
        self.out.resize(self.out.len() + REQUEST_BYTES, 7);
        self.taken += 1;
        Ok(SendOutcome::Accepted)
    }

    fn poll(&mut self, wait: Duration, done: &mut Vec<u64>) -> Result<()> {
        let responses = self.wait_for_responses(wait).map_err(|e| failed("the server did not respond", e))?;
        if self.oldest + responses > self.taken {
            return Err(Error::new(Code::Closed, "the server sent more responses than requests"));
        }
        done.extend(self.oldest..self.oldest + responses);
        self.oldest += responses;
        Ok(())
    }

    fn records_per_request(&self) -> u64 {
        1
    }

    fn bytes_per_request(&self) -> u64 {
        REQUEST_BYTES as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::baseline::testbed::loopback_pair;

    #[test]
    fn fragmented_responses_are_counted_once() {
        let (mut server, client) = loopback_pair().unwrap();
        let mut pipe = PipelinedClient::new(client).unwrap();
        let mut done = Vec::new();
        (0..3).for_each(|id| assert_eq!(pipe.send(id).unwrap(), SendOutcome::Accepted));
        pipe.poll(Duration::ZERO, &mut done).unwrap();
        server.read_exact(&mut [0; 3 * REQUEST_BYTES]).unwrap();
        for cut in [40, 10, 46] {
            server.write_all(&vec![0; cut]).unwrap();
            pipe.poll(Duration::from_secs(5), &mut done).unwrap();
        }
        assert_eq!(done, [0, 1, 2]);
    }

    #[test]
    fn a_closed_connection_or_an_extra_response_is_an_error() {
        let (mut server, client) = loopback_pair().unwrap();
        let mut pipe = PipelinedClient::new(client).unwrap();
        server.write_all(&[0; RESPONSE_BYTES]).unwrap();
        assert!(pipe.poll(Duration::from_secs(5), &mut Vec::new()).is_err());
        drop(server);
        assert_eq!(pipe.poll(Duration::from_secs(5), &mut Vec::new()).unwrap_err().code, Code::Closed);
    }
}
