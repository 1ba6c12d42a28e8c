//! The non-blocking connections of a load, which one thread drives through epoll. Their buffers are reused.

use super::Interrupt;
use super::broker::{Broker, RESPONSE_TIMEOUT, no_response, response_bytes};
use super::link::Link;
use crate::error::failed;
use crate::sys;
use flumen_model::error::{Code, Error, Result};
use rustix::buffer::spare_capacity;
use rustix::event::{Timespec, epoll};
use std::io::{self, Read, Write};
use std::os::fd::OwnedFd;
use std::time::{Duration, Instant};

/// The longest wait between checks for a signal or a timeout.
pub(super) const TICK: Duration = Duration::from_millis(50);
const INPUT_BYTES: usize = 16 << 10;
const PREFIX_BYTES: usize = 4;

/// A connection that writes one request at a time.
pub(super) struct Socket {
    address: String,
    link: Link,
    /// The current request. Change it only while [`Socket::flush`] returns true.
    pub(super) request: Vec<u8>,
    unsent: usize,
    input: Vec<u8>,
    filled: usize,
}

impl Socket {
    /// Starts to send the current request.
    pub(super) fn send(&mut self) -> Result<()> {
        assert_eq!(self.unsent, 0, "requests do not interleave");
        self.unsent = self.request.len();
        self.flush().map(drop)
    }

    /// Writes as much as the kernel takes, and returns whether the whole request is sent.
    pub(super) fn flush(&mut self) -> Result<bool> {
        let mut write = || {
            while self.unsent > 0 {
                self.unsent -= self.link.write(&self.request[self.request.len() - self.unsent..])?;
            }
            self.link.flush()
        };
        match write() {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(false),
            Err(error) => Err(no_response(&self.address, error)),
        }
    }

    /// Passes each response that has arrived to `each`, without its length prefix.
    pub(super) fn receive(&mut self, mut each: impl FnMut(&[u8]) -> Result<()>) -> Result<()> {
        loop {
            match self.link.read(&mut self.input[self.filled..]) {
                Ok(0) => return Err(no_response(&self.address, io::ErrorKind::UnexpectedEof.into())),
                Ok(bytes) => self.filled += bytes,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(()),
                Err(error) => return Err(no_response(&self.address, error)),
            }
            // A short read has emptied the socket, which edge-triggered polling needs. TLS returns one record
            // at a time.
            let is_drained = self.filled < self.input.len() && !self.link.has_tls();
            let mut used = 0;
            while let Some(prefix) = self.input[used..self.filled].first_chunk() {
                let bytes =
                    PREFIX_BYTES + response_bytes(*prefix).map_err(|e| no_response(&self.address, e))?;
                if used + bytes > self.filled {
                    self.input.resize(self.input.len().max(bytes), 0);
                    break;
                }
                each(&self.input[used + PREFIX_BYTES..used + bytes])?;
                used += bytes;
            }
            if used > 0 {
                self.input.copy_within(used..self.filled, 0);
                self.filled -= used;
            }
            if is_drained {
                return Ok(());
            }
        }
    }
}

/// Reports which sockets have become readable or writable.
pub(super) struct Poller<'a> {
    epoll: OwnedFd,
    events: Vec<epoll::Event>,
    sockets: u64,
    interrupt: &'a Interrupt,
    last_event: Instant,
}

impl<'a> Poller<'a> {
    pub(super) fn new(interrupt: &'a Interrupt) -> Result<Poller<'a>> {
        let epoll = epoll::create(epoll::CreateFlags::CLOEXEC).map_err(|e| poll_failed(e.into()))?;
        Ok(Poller {
            epoll,
            events: Vec::with_capacity(256),
            sockets: 0,
            interrupt,
            last_event: Instant::now(),
        })
    }

    /// Takes over a connection. Sockets are numbered in the order of these calls.
    pub(super) fn add(&mut self, Broker { address, link, .. }: Broker) -> Result<Socket> {
        link.socket().set_nonblocking(true).map_err(poll_failed)?;
        let flags = epoll::EventFlags::IN | epoll::EventFlags::OUT | epoll::EventFlags::ET;
        epoll::add(&self.epoll, link.socket(), epoll::EventData::new_u64(self.sockets), flags)
            .map_err(|e| poll_failed(e.into()))?;
        self.sockets += 1;
        Ok(Socket { address, link, request: Vec::new(), unsent: 0, input: vec![0; INPUT_BYTES], filled: 0 })
    }

    /// Waits up to `wait` or a [`TICK`], and returns the numbers of the ready sockets.
    pub(super) fn ready(&mut self, wait: Duration) -> Result<impl Iterator<Item = usize>> {
        self.interrupt.check()?;
        let mut timeout = Timespec::default();
        if wait >= TICK {
            timeout.tv_nsec = TICK.subsec_nanos().into();
        } else if !wait.is_zero() {
            // The timeout of epoll has whole milliseconds.
            sys::wait_ready(&self.epoll, false, wait).map_err(poll_failed)?;
        }
        self.events.clear();
        match epoll::wait(&self.epoll, spare_capacity(&mut self.events), Some(&timeout)) {
            Ok(1..) => self.last_event = Instant::now(),
            Ok(0) | Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(poll_failed(error.into())),
        }
        if self.last_event.elapsed() > RESPONSE_TIMEOUT {
            let text = format!("the broker has not responded for {RESPONSE_TIMEOUT:?}; check its log");
            return Err(Error::new(Code::Timeout, text));
        }
        Ok(self.events.iter().map(|event| { event.data }.u64() as usize))
    }
}

fn poll_failed(error: io::Error) -> Error {
    failed("failed to poll the connections", error)
}
