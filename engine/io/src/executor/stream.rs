//! Connected sockets. Each operation first tries a non-blocking system call, and the reactor only reports
//! when to retry, so a cancelled read loses no data.

use super::core::Core;
use super::reactor::{Direction, Interest};
use crate::check;
use crate::real::socket;
use crate::traits::{Read, Stream};
use bytes::{Bytes, BytesMut};
use socket2::{Domain, Protocol, SockRef, Socket, Type};
use std::cell::Cell;
use std::future::{Future, poll_fn};
use std::io;
use std::net::{Shutdown, SocketAddr};
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::rc::Rc;

/// A connected stream.
pub struct CoreStream {
    core: Rc<Core>,
    socket: Rc<OwnedFd>,
    peer: SocketAddr,
    interest: Interest,
    /// The last read has emptied the socket, so the next one waits first.
    is_drained: Cell<bool>,
    /// The last read has copied as much as one may, so the next one yields first.
    must_yield: Cell<bool>,
    reading: Cell<bool>,
    writing: Cell<bool>,
}

/// A stream in transit to another core, or the error from duplicating its descriptor.
pub struct CoreParts {
    socket: io::Result<OwnedFd>,
    peer: SocketAddr,
}

impl CoreStream {
    pub(super) fn new(core: &Rc<Core>, socket: OwnedFd, peer: SocketAddr) -> CoreStream {
        CoreStream {
            core: Rc::clone(core),
            socket: Rc::new(socket),
            peer,
            interest: core.reactor.interest(),
            is_drained: Cell::new(false),
            must_yield: Cell::new(false),
            reading: Cell::new(false),
            writing: Cell::new(false),
        }
    }

    pub(super) async fn connect(core: &Rc<Core>, address: SocketAddr) -> io::Result<CoreStream> {
        let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
        socket.set_tcp_nodelay(true)?;
        socket.set_nonblocking(true)?;
        let begun = socket.connect(&address.into());
        let stream = CoreStream::new(core, socket.into(), address);
        match begun {
            Err(e) if e.raw_os_error() == Some(libc::EINPROGRESS) => {
                stream.ready(Direction::Out).await?;
                SockRef::from(&*stream.socket).take_error()?.map_or(Ok(stream), Err)
            }
            begun => begun.map(|()| stream),
        }
    }

    pub(super) fn adopt(core: &Rc<Core>, parts: CoreParts) -> io::Result<CoreStream> {
        Ok(CoreStream::new(core, parts.socket?, parts.peer))
    }

    pub(crate) fn fd(&self) -> RawFd {
        self.socket.as_raw_fd()
    }

    /// Waits until the socket may be ready.
    fn ready(&self, direction: Direction) -> impl Future<Output = io::Result<()>> {
        poll_fn(move |cx| self.interest.poll(&self.socket, direction, cx))
    }
}

impl Stream for CoreStream {
    type Parts = CoreParts;

    async fn read(&self, mut buf: BytesMut) -> (io::Result<Read>, BytesMut) {
        assert!(buf.capacity() > buf.len(), "a read needs spare capacity");
        let _only = check::ExclusiveUse::acquire(&self.reading, "two reads at once on one stream");
        if self.must_yield.take() {
            self.core.yield_now().await;
        }
        let read = loop {
            if self.is_drained.take() {
                // Thousands of idle connections wait here, and only the busy ones get their buffers back.
                let pool = &self.core.receive_buffers;
                let capacity = buf.capacity();
                if buf.is_empty() {
                    pool.put(capacity, std::mem::take(&mut buf));
                }
                let ready = self.ready(Direction::In).await;
                if buf.is_empty() {
                    buf = pool.take(capacity).unwrap_or_else(|| BytesMut::with_capacity(capacity));
                }
                if let Err(e) = ready {
                    break Err(e);
                }
            }
            match socket::receive(self.fd(), &mut buf) {
                Ok(0) => break Ok(Read::End),
                Ok(bytes) => {
                    self.must_yield.set(bytes == socket::BYTES_PER_YIELD);
                    self.is_drained.set(buf.len() < buf.capacity() && !self.must_yield.get());
                    break Ok(Read::Bytes(bytes));
                }
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => self.is_drained.set(true),
                Err(e) => break Err(e),
            }
        };
        (read, buf)
    }

    async fn write(&self, mut slices: Vec<Bytes>) -> (io::Result<()>, Vec<Bytes>) {
        let _only = check::ExclusiveUse::acquire(&self.writing, "two writes at once on one stream");
        let unfinished = check::OnDrop::new(|| {
            let _ = self.shutdown(Shutdown::Both);
        });
        let blocked = async |_: &Bytes| self.ready(Direction::Out).await.map(|()| 0);
        let result =
            socket::send_all(self.fd(), &mut slices, blocked, async || self.core.yield_now().await).await;
        unfinished.disarm();
        slices.clear();
        (result, slices)
    }

    fn shutdown(&self, how: Shutdown) -> io::Result<()> {
        socket::shutdown(self.fd(), how)
    }

    fn has_input_ended(&self) -> bool {
        socket::has_input_ended(self.fd())
    }

    fn peer_addr(&self) -> SocketAddr {
        self.peer
    }

    fn detach(self) -> CoreParts {
        let CoreStream { socket, peer, interest, .. } = self;
        drop(interest);
        // If a poll that is being cancelled still holds the descriptor, send a duplicate.
        let socket = Rc::try_unwrap(socket).or_else(|socket| socket.try_clone());
        CoreParts { socket, peer }
    }
}
