//! One request to one name server, on a non-blocking socket of its own. Some firewalls drop the second
//! request from a port.

use super::message::{DATAGRAM_BYTES_MAX, Request, Response};
use rustix::event::epoll::EventFlags;
use rustix::io::Errno;
use rustix::net::{
    AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, connect, recv, send, socket_with,
};
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

const READS_PER_CALL_MAX: usize = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Transport {
    /// UDP with EDNS, which allows responses above 512 bytes.
    Edns,
    Udp,
    Tcp,
}

#[derive(Debug)]
pub(super) struct Exchange {
    pub(super) server: SocketAddr,
    pub(super) transport: Transport,
    request: Request,
    socket: OwnedFd,
    unsent: Vec<u8>,
    /// The start of a response over TCP.
    received: Vec<u8>,
}

impl Exchange {
    pub(super) fn begin(request: Request, server: SocketAddr, transport: Transport) -> io::Result<Exchange> {
        let bytes = request.encode(transport == Transport::Edns)?;
        let (kind, unsent) = match transport {
            Transport::Tcp => {
                (SocketType::STREAM, [&(bytes.len() as u16).to_be_bytes()[..], &bytes].concat())
            }
            _ => (SocketType::DGRAM, bytes),
        };
        let family = if server.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
        let socket = socket_with(family, kind, SocketFlags::CLOEXEC | SocketFlags::NONBLOCK, None)?;
        match connect(&socket, &server) {
            Ok(()) | Err(Errno::INPROGRESS) => {}
            Err(error) => return Err(error.into()),
        }
        let mut exchange = Exchange { server, transport, request, socket, unsent, received: Vec::new() };
        exchange.write().map(|()| exchange)
    }

    pub(super) fn interest(&self) -> (BorrowedFd<'_>, EventFlags) {
        (self.socket.as_fd(), if self.unsent.is_empty() { EventFlags::IN } else { EventFlags::OUT })
    }

    pub(super) fn poll(&mut self) -> io::Result<Option<Response>> {
        self.write()?;
        let mut buffer = [0; DATAGRAM_BYTES_MAX as usize];
        for _ in 0..READS_PER_CALL_MAX {
            let response = match recv(&self.socket, &mut buffer[..], RecvFlags::empty()) {
                Ok((bytes, _)) if self.transport == Transport::Tcp => self.assemble(&buffer[..bytes])?,
                Ok((bytes, _)) => self.request.decode_response(&buffer[..bytes]),
                Err(Errno::AGAIN | Errno::INTR) => break,
                Err(error) => return Err(error.into()),
            };
            if response.is_some() {
                return Ok(response);
            }
        }
        Ok(None)
    }

    fn write(&mut self) -> io::Result<()> {
        while !self.unsent.is_empty() {
            match send(&self.socket, &self.unsent, SendFlags::NOSIGNAL) {
                Ok(bytes) => drop(self.unsent.drain(..bytes)),
                Err(Errno::AGAIN | Errno::INTR) => break,
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    fn assemble(&mut self, more: &[u8]) -> io::Result<Option<Response>> {
        if more.is_empty() {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        self.received.extend_from_slice(more);
        let framed = self.received.split_first_chunk();
        let whole = framed.and_then(|(size, rest)| rest.get(..usize::from(u16::from_be_bytes(*size))));
        whole
            .map(|bytes| self.request.decode_response(bytes).ok_or(ErrorKind::InvalidData.into()))
            .transpose()
    }
}
