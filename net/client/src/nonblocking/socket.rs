//! One connection's socket, from name resolution to reads and writes.

use super::dns::Lookup;
use super::resolver::Resolution;
use crate::blocking::socket::{SLICES_MAX, failed, gone};
use crate::core::moment::Moment;
use crate::core::outgoing::Outgoing;
use crate::nonblocking::connecting::{ConnectState, Connecting};
use bytes::Buf;
use flumen_model::Result;
use rustix::event::epoll::EventFlags;
use rustix::io::Errno;
use rustix::net::{RecvFlags, SendAncillaryBuffer, SendFlags, recv, sendmsg};
use std::io::IoSlice;
use std::net::TcpStream;
use std::os::fd::{AsFd, BorrowedFd};
use std::time::Duration;

#[derive(Debug)]
pub(super) enum Socket {
    Resolving(Lookup),
    Connecting(Connecting),
    Connected {
        stream: TcpStream,
        /// Since when the socket has accepted none of the queued bytes.
        full_since: Option<Moment>,
        read_timeout: Duration,
    },
}

impl Socket {
    /// `abandoned` counts the attempts that timed out, so that each retry starts with another address.
    pub(super) fn new(resolution: Resolution, address: &str, abandoned: usize) -> Result<Socket> {
        match resolution {
            Resolution::Pending(lookup) => Ok(Socket::Resolving(lookup)),
            Resolution::Done(found) => Connecting::to_any(address, found, abandoned).map(Socket::Connecting),
        }
    }

    /// Continues to connect after an event or the deadline. The descriptor may change.
    pub(super) fn advance(self, address: &str, abandoned: usize, now: Moment) -> Result<Socket> {
        match self {
            Socket::Resolving(lookup) => Socket::new(lookup.advance(now)?, address, abandoned),
            Socket::Connecting(connecting) => Ok(match connecting.check()? {
                ConnectState::InProgress(connecting) => Socket::Connecting(connecting),
                ConnectState::Connected(stream) => {
                    Socket::Connected { stream, full_since: None, read_timeout: Duration::ZERO }
                }
            }),
            connected => Ok(connected),
        }
    }

    pub(super) fn deadline(&self) -> Option<Moment> {
        if let Socket::Resolving(lookup) = self { Some(lookup.deadline) } else { None }
    }

    pub(super) fn full_since(&self) -> Option<Moment> {
        if let Socket::Connected { full_since, .. } = self { *full_since } else { None }
    }

    pub(super) fn interest(&self) -> EventFlags {
        match self {
            Socket::Connecting(_) => EventFlags::OUT,
            Socket::Connected { full_since: Some(_), .. } => EventFlags::IN | EventFlags::OUT,
            _ => EventFlags::IN,
        }
    }

    /// Does one read, and returns its size.
    pub(super) fn read(&self, buffer: &mut [u8]) -> Result<usize> {
        self.receive(buffer, RecvFlags::DONTWAIT)
    }

    /// Like [`Socket::read`], but blocks. The timeout is rounded down, to avoid a system call for every small
    /// change.
    pub(super) fn read_within(&mut self, buffer: &mut [u8], wait: Duration) -> Result<usize> {
        let rounded = Duration::from_millis(1 << wait.as_millis().max(1).ilog2());
        if let Socket::Connected { stream, read_timeout, .. } = self
            && std::mem::replace(read_timeout, rounded) != rounded
        {
            stream.set_read_timeout(Some(rounded)).map_err(|error| failed("configure", &error))?;
        }
        self.receive(buffer, RecvFlags::empty())
    }

    fn receive(&self, buffer: &mut [u8], flags: RecvFlags) -> Result<usize> {
        match recv(self, buffer, flags) {
            Ok((0, _)) => Err(gone()),
            Ok((bytes, _)) => Ok(bytes),
            Err(Errno::AGAIN | Errno::INTR) => Ok(0),
            Err(error) => Err(failed("read from", &error.into())),
        }
    }

    /// Writes as much as the socket accepts.
    pub(super) fn write(&mut self, out: &mut Outgoing, now: Moment) -> Result<()> {
        let Socket::Connected { stream, full_since, .. } = self else { return Ok(()) };
        while out.has_remaining() {
            let mut slices = [IoSlice::new(&[]); SLICES_MAX];
            let count = out.chunks_vectored(&mut slices);
            // Unlike a Rust program, a C program dies of SIGPIPE by default.
            match sendmsg(
                &*stream,
                &slices[..count],
                &mut SendAncillaryBuffer::default(),
                SendFlags::DONTWAIT | SendFlags::NOSIGNAL,
            ) {
                Ok(bytes) => {
                    out.advance(bytes);
                    *full_since = None;
                }
                Err(Errno::AGAIN | Errno::INTR) => break,
                Err(error) => return Err(failed("write to", &error.into())),
            }
        }
        *full_since = out.has_remaining().then(|| full_since.unwrap_or(now));
        Ok(())
    }
}

impl AsFd for Socket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        match self {
            Socket::Resolving(lookup) => lookup.epoll.as_fd(),
            Socket::Connecting(Connecting { stream, .. }) | Socket::Connected { stream, .. } => {
                stream.as_fd()
            }
        }
    }
}
