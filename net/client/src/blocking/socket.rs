//! Helpers for blocking sockets: connect, write, read, and the mapping of I/O errors to client errors.

use crate::core::connection::Connection;
use crate::core::outgoing::Outgoing;
use bytes::Buf;
use flumen_model::{Code, Error, Result};
use std::io::{ErrorKind, IoSlice, Read, Write};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::time::Duration;

/// The maximum number of slices in one vectored write.
pub(crate) const SLICES_MAX: usize = 64;
/// A producer may hold batches back behind this many unsent bytes, so it steps again once they are written.
pub(crate) const LARGE_WRITE_BYTES: usize = 1024 * 1024;

/// Connects to the first address that accepts.
pub(crate) fn open_socket(addr: impl ToSocketAddrs, timeout: Duration) -> Result<TcpStream> {
    let addrs = addr.to_socket_addrs().map_err(|error| failed("resolve the address for", &error))?;
    let mut last = Error::new(Code::InvalidRequest, "the server name resolves to no address; use host:port");
    for addr in addrs {
        match TcpStream::connect_timeout(&addr, timeout) {
            Ok(stream) => {
                stream.set_nodelay(true).map_err(|error| failed("configure", &error))?;
                return Ok(stream);
            }
            Err(error) => last = unreachable(addr, &error),
        }
    }
    Err(last)
}

pub(crate) fn set_timeout(stream: &TcpStream, timeout: Option<Duration>) -> Result<()> {
    stream
        .set_read_timeout(timeout)
        .and_then(|()| stream.set_write_timeout(timeout))
        .map_err(|error| failed("configure", &error))
}

/// Writes all queued bytes. Fails with `Timeout` if the socket accepts no more for now.
pub(crate) fn write_all(stream: &mut TcpStream, out: &mut Outgoing) -> Result<()> {
    while out.has_remaining() {
        let mut slices = [IoSlice::new(&[]); SLICES_MAX];
        let count = out.chunks_vectored(&mut slices);
        match stream.write_vectored(&slices[..count]) {
            Ok(0) => return Err(gone()),
            Ok(sent) => out.advance(sent),
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(failed("write to", &error)),
        }
    }
    Ok(())
}

/// Does one successful read. Fails with `Timeout` if no data arrives in time.
pub(crate) fn read_some(stream: &mut TcpStream, core: &mut Connection) -> Result<()> {
    loop {
        match stream.read(core.room()) {
            Ok(0) => return Err(gone()),
            Ok(bytes) => {
                core.received(bytes);
                return Ok(());
            }
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(failed("read from", &error)),
        }
    }
}

/// Whether the operation would block or has timed out.
pub(crate) fn is_pause(error: &std::io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut)
}

#[cold]
pub(crate) fn gone() -> Error {
    Error::new(Code::Closed, "the node closed the connection; reconnect")
}

#[cold]
pub(crate) fn failed(what: &str, error: &std::io::Error) -> Error {
    if is_pause(error) {
        return Error::new(Code::Timeout, "timed out waiting for the node; retry or raise the timeout");
    }
    Error::new(Code::Closed, format!("failed to {what} the connection: {error}; reconnect"))
}

/// Whether an address responds to a Kafka ApiVersions request.
pub(crate) fn speaks_kafka(address: &str) -> bool {
    const WITHIN: Duration = Duration::from_secs(1);
    /// Length, ApiVersions v0, correlation id, no client id.
    const API_VERSIONS: &[u8] = b"\0\0\0\x0a\0\x12\0\0flum\xff\xff";
    let Ok(mut stream) = open_socket(address, WITHIN) else { return false };
    let mut response = [0; 8];
    set_timeout(&stream, Some(WITHIN)).is_ok()
        && stream.write_all(API_VERSIONS).and_then(|()| stream.read_exact(&mut response)).is_ok()
        && response.ends_with(b"flum")
}

#[cold]
pub(crate) fn unreachable(at: SocketAddr, error: &std::io::Error) -> Error {
    Error::new(Code::Closed, format!("failed to connect to {at}: {error}; is the node running?"))
}
