//! Non-blocking connection attempts. Several can run at once, and one that hangs does not block established
//! connections.

use crate::blocking::socket::{failed, unreachable};
use flumen_model::{Code, Error, Result};
use rustix::fd::OwnedFd;
use rustix::io::Errno;
use rustix::net::{AddressFamily, SocketFlags, SocketType, connect, socket_with};
use std::net::{SocketAddr, TcpStream};
use std::vec::IntoIter;

/// A connection attempt in progress.
#[derive(Debug)]
pub(crate) struct Connecting {
    pub(crate) stream: TcpStream,
    at: SocketAddr,
    /// The remaining addresses of the host name.
    rest: IntoIter<SocketAddr>,
}

impl Connecting {
    /// Starts to connect to one of the addresses of `host:port`. `silent` counts abandoned attempts, so each
    /// retry starts with another address.
    pub(crate) fn to_any(address: &str, mut found: Vec<SocketAddr>, silent: usize) -> Result<Connecting> {
        let none =
            Error::new(Code::InvalidRequest, format!("{address} resolves to no address; use host:port"));
        let first = silent % found.len().max(1);
        found.rotate_left(first);
        Connecting::first_of(found.into_iter(), none)
    }

    fn first_of(mut rest: IntoIter<SocketAddr>, mut last: Error) -> Result<Connecting> {
        while let Some(at) = rest.next() {
            match begin(at) {
                Ok(fd) => return Ok(Connecting { stream: TcpStream::from(fd), at, rest }),
                Err(error) => last = unreachable(at, &error.into()),
            }
        }
        Err(last)
    }

    /// Checks the attempt once its socket is ready. After a failure, the next address is tried.
    pub(crate) fn check(self) -> Result<ConnectState> {
        match self.stream.take_error().and_then(|error| error.map_or(Ok(()), Err)) {
            Ok(()) => {
                let ready = self.stream.set_nonblocking(false).and_then(|()| self.stream.set_nodelay(true));
                ready
                    .map(|()| ConnectState::Connected(self.stream))
                    .map_err(|error| failed("configure", &error))
            }
            Err(error) => {
                Connecting::first_of(self.rest, unreachable(self.at, &error)).map(ConnectState::InProgress)
            }
        }
    }
}

/// The state of a connection attempt.
pub(crate) enum ConnectState {
    Connected(TcpStream),
    InProgress(Connecting),
}

fn begin(at: SocketAddr) -> rustix::io::Result<OwnedFd> {
    let family = if at.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let fd = socket_with(family, SocketType::STREAM, flags, None)?;
    match connect(&fd, &at) {
        Ok(()) | Err(Errno::INPROGRESS) => Ok(fd),
        Err(error) => Err(error),
    }
}
