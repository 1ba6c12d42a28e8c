//! The writer task of a connection. It sends all output that is ready in one vectored write.

use crate::close::stop;
use crate::protocol::Protocol;
use bytes::Bytes;
use flumen_io::{IoBackend, Stream};
use std::net::Shutdown;

/// Writes output until the connection is closed and flushed, a write fails, or the connection migrates.
/// Except for a migration, it then shuts the socket down.
pub(crate) async fn run<P: Protocol>(connection: &P) {
    let transport = connection.transport();
    loop {
        let taken = transport.responses_mut().out.take();
        match taken {
            _ if transport.is_aborted.get() => break,
            Some(slices) => {
                let bytes = slices.iter().map(Bytes::len).sum();
                transport.writing_since.set(Some(connection.backend().recent()));
                connection.on_write_started(bytes);
                let (result, emptied) = transport.stream.write(slices).await;
                transport.writing_since.set(None);
                transport.drained.notify_all();
                connection.on_write_finished(result.is_ok().then_some(bytes));
                if result.is_err() {
                    break;
                }
                transport.responses_mut().out.reuse(emptied);
            }
            // The socket stays open for the next core.
            None if transport.is_migrating() => return,
            // A closed connection still sends the output that is ready.
            None if transport.is_closed() => break,
            None => transport.writable.notified().await,
        }
    }

    stop(connection);
    transport.stream.finish().await;

    // A lingering connection keeps reading. Unread input would reset it, and the client could lose its last
    // response.
    let how = if transport.is_lingering.get() { Shutdown::Write } else { Shutdown::Both };
    let _ = transport.stream.shutdown(how);
}
