//! Connected sockets of the glommio backend. Each operation first tries a non-blocking system call, and
//! glommio only reports when to retry. One task may read while another writes, because no borrow outlives a
//! poll.

use super::backend::yield_to_reactor;
use super::io_error;
use crate::check;
use crate::real::socket;
use crate::traits::{Read, Stream};
use bytes::{Bytes, BytesMut};
use futures_lite::io::{AsyncRead, AsyncWrite};
use glommio::net::{AcceptedTcpStream, TcpStream};
use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io;
use std::net::{Shutdown, SocketAddr};
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, IntoRawFd, OwnedFd, RawFd};
use std::pin::Pin;
use std::task::{Context, Poll};

/// The size of the first read, which needs zeroed memory. Most requests fit, and zeroing costs tens of
/// nanoseconds. A second call reads the rest into uninitialized memory.
const FIRST_READ_BYTES: usize = 4096;
/// A connected stream.
pub struct GlommioStream {
    socket: RefCell<TcpStream>,
    peer: SocketAddr,
    reading: Cell<bool>,
    writing: Cell<bool>,
    /// An error that occurred after some bytes were read. The kernel reports it only once.
    read_error: Cell<Option<io::Error>>,
}

/// A stream in transit to another core, or the error from duplicating its descriptor.
pub struct GlommioParts {
    socket: io::Result<OwnedFd>,
    peer: SocketAddr,
}

impl GlommioStream {
    pub(super) fn new(socket: TcpStream, peer: SocketAddr) -> GlommioStream {
        GlommioStream {
            socket: RefCell::new(socket),
            peer,
            reading: Cell::new(false),
            writing: Cell::new(false),
            read_error: Cell::new(None),
        }
    }

    pub(super) async fn connect(address: SocketAddr) -> io::Result<GlommioStream> {
        let socket = TcpStream::connect(address).await.map_err(io_error)?;
        socket.set_nodelay(true).map_err(io_error)?;
        Ok(GlommioStream::new(socket, address))
    }

    pub(super) fn accepted(connection: AcceptedTcpStream) -> io::Result<GlommioStream> {
        // Do this first: until then, the accepted descriptor has no owner that would close it.
        let socket = connection.bind_to_executor();
        set_cloexec(socket.as_raw_fd())?;
        socket.set_nodelay(true).map_err(io_error)?;
        let peer = socket.peer_addr().map_err(io_error)?;
        Ok(GlommioStream::new(socket, peer))
    }

    pub(super) fn adopt(parts: GlommioParts) -> io::Result<GlommioStream> {
        // SAFETY: the descriptor is a connected socket with no other owner.
        let socket = unsafe { TcpStream::from_raw_fd(parts.socket?.into_raw_fd()) };
        Ok(GlommioStream::new(socket, parts.peer))
    }

    pub(super) fn fd(&self) -> RawFd {
        self.socket.borrow().as_raw_fd()
    }

    fn poll_read(&self, buf: &mut BytesMut, cx: &mut Context<'_>) -> Poll<io::Result<Read>> {
        if let Some(e) = self.read_error.take() {
            return Poll::Ready(Err(e));
        }
        let before = buf.len();
        let spare = buf.capacity() - before;
        let first = spare.min(FIRST_READ_BYTES);
        buf.resize(before + first, 0);
        let polled = Pin::new(&mut *self.socket.borrow_mut()).poll_read(cx, &mut buf[before..]);
        let got = match &polled {
            Poll::Ready(Ok(bytes)) => *bytes,
            _ => 0,
        };
        buf.truncate(before + got);
        if got == first && spare > first {
            self.read_rest(buf);
        }
        polled.map_ok(|bytes| if bytes == 0 { Read::End } else { Read::Bytes(buf.len() - before) })
    }

    /// Reads the available bytes into the remaining capacity, without blocking.
    fn read_rest(&self, buf: &mut BytesMut) {
        if let Err(e) = socket::receive(self.fd(), buf)
            && !matches!(e.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted)
        {
            self.read_error.set(Some(e));
        }
    }

    async fn write_all(&self, slices: &mut [Bytes]) -> io::Result<()> {
        let blocked = async |slice: &Bytes| {
            poll_fn(|cx| Pin::new(&mut *self.socket.borrow_mut()).poll_write(cx, slice)).await
        };
        socket::send_all(self.fd(), slices, blocked, async || yield_to_reactor().await).await
    }
}

fn set_cloexec(fd: RawFd) -> io::Result<()> {
    // SAFETY: takes no pointers; the descriptor is the caller's.
    match unsafe { libc::fcntl(fd, libc::F_SETFD, libc::FD_CLOEXEC) } {
        -1 => Err(io::Error::last_os_error()),
        _ => Ok(()),
    }
}

impl Stream for GlommioStream {
    type Parts = GlommioParts;

    async fn read(&self, mut buf: BytesMut) -> (io::Result<Read>, BytesMut) {
        assert!(buf.capacity() > buf.len(), "a read needs spare capacity");
        let _only = check::ExclusiveUse::acquire(&self.reading, "two reads at once on one stream");
        let read = poll_fn(|cx| self.poll_read(&mut buf, cx)).await;
        (read, buf)
    }

    async fn write(&self, mut slices: Vec<Bytes>) -> (io::Result<()>, Vec<Bytes>) {
        let _only = check::ExclusiveUse::acquire(&self.writing, "two writes at once on one stream");
        let unfinished = check::OnDrop::new(|| {
            let _ = self.shutdown(Shutdown::Both);
        });
        let result = self.write_all(&mut slices).await;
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

    fn detach(self) -> GlommioParts {
        let socket = self.socket.into_inner();
        // glommio does not release its descriptor, so send a duplicate and let it close the original.
        //
        // SAFETY: the descriptor stays open until `socket` is dropped, below.
        let socket = unsafe { BorrowedFd::borrow_raw(socket.as_raw_fd()) }.try_clone_to_owned();
        GlommioParts { socket, peer: self.peer }
    }
}
