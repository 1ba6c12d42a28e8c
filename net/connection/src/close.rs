//! The ways to end a connection: gracefully, immediately, or with an error that the client must still be able
//! to read.

use crate::link::Link;
use crate::protocol::Protocol;
use bytes::{Bytes, BytesMut};
use flumen_io::local::timeout;
use flumen_io::{IoBackend, Read, Stream};
use std::net::Shutdown;
use std::time::Duration;

/// How long a rejected client has to read the error.
const LINGER: Duration = Duration::from_secs(1);
/// The maximum amount of input that is discarded in that time.
const LINGER_BYTES_MAX: usize = 8 * 1024 * 1024;
const LINGER_BUFFER_BYTES: usize = 16 * 1024;

/// Stops reading requests. Output that is ready is still written, and then the socket is closed.
pub fn close<P: Protocol>(connection: &P) {
    if stop(connection) {
        let _ = connection.transport().stream.shutdown(Shutdown::Read);
    }
}

/// Closes the connection immediately, discarding its output.
pub(crate) fn abort<P: Protocol>(connection: &P) {
    close(connection);
    let transport = connection.transport();
    if transport.stream.is_tls() && transport.writing_since.get().is_none() {
        // The writer sends close_notify, and then shuts the socket down.
        transport.is_aborted.set(true);
    } else {
        let _ = transport.stream.shutdown(Shutdown::Both);
    }
}

/// Marks the connection as closed and wakes all its tasks. Returns false if it was already closed.
pub(crate) fn stop<P: Protocol>(connection: &P) -> bool {
    let transport = connection.transport();
    if transport.is_closed.replace(true) {
        return false;
    }
    transport.wake_writer();
    transport.drained.notify_all();
    connection.on_closed();
    true
}

/// Stops a connection whose output ends with an error frame, and gives the client time to read it.
pub(crate) async fn stop_and_linger<P: Protocol>(connection: &P) {
    let transport = connection.transport();
    transport.is_lingering.set(true);
    stop(connection);
    linger(connection.backend(), &transport.stream).await;
    transport.is_lingering.set(false);
}

/// Sends an error frame on a link that was not admitted, and shuts it down. `limit` bounds the write.
pub async fn reject<B: IoBackend>(backend: &B, link: &Link<B>, error_frame: Bytes, limit: Duration) {
    send_and_linger(backend, link, error_frame, limit, async || link.finish().await).await;
}

/// Writes a stream's last bytes, runs `finish`, and shuts the stream down once the other end has had time to
/// read them.
pub(crate) async fn send_and_linger<B: IoBackend>(
    backend: &B,
    stream: &impl Stream,
    last_bytes: Bytes,
    limit: Duration,
    finish: impl AsyncFnOnce(),
) {
    let _ = timeout(backend, limit, stream.write(vec![last_bytes])).await;
    finish().await;
    let _ = stream.shutdown(Shutdown::Write);
    linger(backend, stream).await;
    let _ = stream.shutdown(Shutdown::Both);
}

/// Discards input until the client disconnects, within limits on time and size. Closing a socket with unread
/// input makes the kernel reset the connection, and the client would lose the error.
async fn linger<B: IoBackend>(backend: &B, stream: &impl Stream) {
    let discard = async {
        let mut buf = BytesMut::with_capacity(LINGER_BUFFER_BYTES);
        let mut discarded = 0;
        while discarded < LINGER_BYTES_MAX {
            buf.clear();
            buf.reserve(LINGER_BUFFER_BYTES);
            let (read, back) = stream.read(buf).await;
            buf = back;
            match read {
                Ok(Read::Bytes(bytes)) => discarded += bytes,
                _ => break,
            }
        }
    };
    let _ = timeout(backend, LINGER, discard).await;
}
