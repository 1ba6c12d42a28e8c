//! Socket system calls: listening, and non-blocking send and receive. The backend decides when to retry.

use bytes::{Buf, Bytes, BytesMut};
use socket2::{Domain, Protocol, Socket, Type};
use std::io;
use std::net::{Shutdown, SocketAddr};
use std::os::fd::RawFd;
use std::time::Duration;

const BACKLOG: i32 = 4096;
/// The pause before the next accept when the process is out of descriptors or memory.
pub(crate) const EXHAUSTED_WAIT: Duration = Duration::from_millis(50);
/// The maximum number of slices per system call.
const SLICES_PER_CALL: usize = 64;
/// The bytes sent or received before yielding to other tasks: about 50 µs of copying.
pub(crate) const BYTES_PER_YIELD: usize = 256 * 1024;

/// Creates a listening socket, and returns it with its bound address.
pub(crate) fn listen(address: SocketAddr) -> io::Result<(Socket, SocketAddr)> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    // This does not allow two listeners on one port, only a restart while old connections linger.
    socket.set_reuse_address(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    let address = socket.local_addr()?.as_socket().ok_or_else(|| io::Error::other("not an IP socket"))?;
    Ok((socket, address))
}

/// Whether the process is temporarily out of descriptors or memory.
pub(crate) fn is_exhausted(e: &io::Error) -> bool {
    matches!(e.raw_os_error(), Some(libc::EMFILE | libc::ENFILE | libc::ENOBUFS | libc::ENOMEM))
}

/// Whether accept(2) failed for one connection, and not for the listening socket.
pub(crate) fn is_per_connection_error(e: &io::Error) -> bool {
    let of_connection = [
        libc::ECONNABORTED,
        libc::EINTR,
        libc::EPROTO,
        libc::EPERM,
        libc::ENETDOWN,
        libc::ENOPROTOOPT,
        libc::EHOSTDOWN,
        libc::ENONET,
        libc::EHOSTUNREACH,
        libc::ENETUNREACH,
    ];
    e.raw_os_error().is_some_and(|errno| of_connection.contains(&errno))
}

/// Receives up to [`BYTES_PER_YIELD`] into the spare capacity of `buf`, without blocking. Returns 0 at end of
/// stream.
pub(crate) fn receive(fd: RawFd, buf: &mut BytesMut) -> io::Result<usize> {
    let spare = buf.spare_capacity_mut();
    let len = spare.len().min(BYTES_PER_YIELD);
    // SAFETY: the pointer and length are within the spare capacity, which the kernel only writes to.
    let got = unsafe { libc::recv(fd, spare.as_mut_ptr().cast(), len, libc::MSG_DONTWAIT) };
    let got = usize::try_from(got).map_err(|_| io::Error::last_os_error())?;
    // SAFETY: the kernel has written these bytes, and they are within the spare capacity.
    unsafe { buf.set_len(buf.len() + got) };
    Ok(got)
}

/// Sends all slices in order. `blocked` waits until the socket is writable and returns the bytes that it sent
/// itself. `yield_now` lets other tasks run.
pub(crate) async fn send_all(
    fd: RawFd,
    slices: &mut [Bytes],
    mut blocked: impl AsyncFnMut(&Bytes) -> io::Result<usize>,
    mut yield_now: impl AsyncFnMut(),
) -> io::Result<()> {
    let mut rest = slices;
    let mut since_yield = 0;
    loop {
        rest = skip_empty(rest);
        if rest.is_empty() {
            return Ok(());
        }
        let sent = match send(fd, rest) {
            Err(e) if e.kind() == io::ErrorKind::Interrupted => 0,
            Err(e) if e.kind() == io::ErrorKind::WouldBlock => {
                since_yield = 0;
                blocked(&rest[0]).await?
            }
            sent => sent?,
        };
        advance(rest, sent);
        since_yield += sent;
        if since_yield >= BYTES_PER_YIELD {
            since_yield = 0;
            yield_now().await;
        }
    }
}

#[inline]
fn skip_empty(slices: &mut [Bytes]) -> &mut [Bytes] {
    let first = slices.iter().position(|slice| !slice.is_empty()).unwrap_or(slices.len());
    &mut slices[first..]
}

#[inline]
fn advance(slices: &mut [Bytes], mut sent: usize) {
    for slice in slices {
        let part = sent.min(slice.len());
        slice.advance(part);
        sent -= part;
        if sent == 0 {
            return;
        }
    }
}

/// Sends as much of the leading slices as the kernel accepts without blocking.
fn send(fd: RawFd, slices: &[Bytes]) -> io::Result<usize> {
    const FLAGS: libc::c_int = libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL;
    // Most responses are one slice, for which the kernel need not copy a header and a vector.
    if let [only] = slices {
        // SAFETY: the pointer and length are within the slice, which the kernel only reads.
        let sent = unsafe { libc::send(fd, only.as_ptr().cast(), only.len().min(BYTES_PER_YIELD), FLAGS) };
        return usize::try_from(sent).map_err(|_| io::Error::last_os_error());
    }
    let mut vectors = [libc::iovec { iov_base: std::ptr::null_mut(), iov_len: 0 }; SLICES_PER_CALL];
    let mut count = 0;
    let mut bytes = 0;
    for (vector, slice) in vectors.iter_mut().zip(slices) {
        let len = slice.len().min(BYTES_PER_YIELD - bytes);
        *vector = libc::iovec { iov_base: slice.as_ptr().cast_mut().cast(), iov_len: len };
        count += 1;
        bytes += len;
        if bytes == BYTES_PER_YIELD {
            break;
        }
    }
    // SAFETY: all zeros is a valid, empty message header.
    let mut message: libc::msghdr = unsafe { std::mem::zeroed() };
    message.msg_iov = vectors.as_mut_ptr();
    message.msg_iovlen = count;
    // SAFETY: the header points to `count` vectors, each within a slice that outlives the call; the kernel
    // only reads them.
    let sent = unsafe { libc::sendmsg(fd, &message, FLAGS) };
    usize::try_from(sent).map_err(|_| io::Error::last_os_error())
}

/// Whether the peer has closed its direction, or the connection has failed.
pub(crate) fn has_input_ended(fd: RawFd) -> bool {
    // The kernel also reports errors and hangups, without a request.
    let mut polled = libc::pollfd { fd, events: libc::POLLRDHUP, revents: 0 };
    // SAFETY: `polled` is one valid entry, and outlives the call, which does not wait.
    unsafe { libc::poll(&raw mut polled, 1, 0) > 0 }
}

/// Shuts down one or both directions. Succeeds if the peer has already disconnected.
pub(crate) fn shutdown(fd: RawFd, how: Shutdown) -> io::Result<()> {
    let how = match how {
        Shutdown::Read => libc::SHUT_RD,
        Shutdown::Write => libc::SHUT_WR,
        Shutdown::Both => libc::SHUT_RDWR,
    };
    // SAFETY: takes no pointers; an invalid descriptor is an error, not undefined behaviour.
    if unsafe { libc::shutdown(fd, how) } == 0 {
        return Ok(());
    }
    let e = io::Error::last_os_error();
    if e.kind() == io::ErrorKind::NotConnected { Ok(()) } else { Err(e) }
}
