//! The server of the backend baselines. It reads requests, writes them durably with group commit (one write
//! in flight), and responds in order. This is the minimum that a node must do on a backend, so it must not
//! gain any engine features.

use super::scratch::Ring;
use super::{REQUEST_BYTES, RESPONSE_BYTES};
use bytes::{Buf as _, Bytes, BytesMut};
use flumen_io::{Access, Buf, Durability, File, IoBackend, Listener, Read, Stream};
use flumen_model::node::limits::{BLOCK_BYTES, WRITE_GROUP_BYTES_MAX};
use std::future::{Future, poll_fn};
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::pin::{Pin, pin};
use std::sync::mpsc;
use std::task::Poll;

/// The read buffer size, which holds a whole window of the pipelined baseline.
const READ_BYTES: usize = 64 * 1024;
/// The most requests that fit in one disk write.
const REQUESTS_MAX: usize = WRITE_GROUP_BYTES_MAX / REQUEST_BYTES;

static RESPONSES: [u8; REQUESTS_MAX * RESPONSE_BYTES] = [0; REQUESTS_MAX * RESPONSE_BYTES];

/// An event that the server sends to the thread that started it.
#[derive(Debug)]
pub(crate) enum ServerEvent {
    /// The server listens on this address.
    Listening(SocketAddr),
    /// The server has exited.
    Ended(io::Result<()>),
}

/// One run of the server: serves one connection until the client closes it.
#[derive(Debug)]
pub struct BackendServer {
    /// The preallocated file for durable writes. With `None` the server responds at once, which measures the
    /// round trip.
    pub(crate) file: Option<PathBuf>,
    pub(crate) events: mpsc::Sender<ServerEvent>,
}

impl BackendServer {
    /// The main future of the server's core.
    pub async fn main<B: IoBackend>(self, backend: B) {
        let ended = self.serve(&backend).await;
        // The receiver is gone if the client failed first.
        let _ = self.events.send(ServerEvent::Ended(ended));
    }

    async fn serve<B: IoBackend>(&self, backend: &B) -> io::Result<()> {
        let disk = match &self.file {
            Some(path) => Some(Journal::open(backend, path.clone()).await?),
            None => None,
        };
        let listener = backend.listen(SocketAddr::from(([127, 0, 0, 1], 0))).await?;
        let _ = self.events.send(ServerEvent::Listening(listener.local_addr()));
        let stream = listener.accept().await?;
        listener.close();
        match disk {
            Some(disk) => durable(&stream, disk).await,
            None => echo(&stream).await,
        }
    }
}

/// The file that is written as a ring, and one reusable buffer of each size. A buffer is absent while its
/// write is in flight.
struct Journal<B: IoBackend> {
    backend: B,
    file: B::File,
    ring: Ring,
    buffers: Vec<Option<B::Buf>>,
}

impl<B: IoBackend> Journal<B> {
    async fn open(backend: &B, path: PathBuf) -> io::Result<Journal<B>> {
        let access = Access { create: false, ..Access::DURABLE };
        let file = backend.open(&path, access).await?;
        let ring = Ring::new(file.size()?);
        let buffers = (0..=WRITE_GROUP_BYTES_MAX / BLOCK_BYTES).map(|_| None).collect();
        Ok(Journal { backend: backend.clone(), file, ring, buffers })
    }

    /// Moves whole requests from `pending` into a buffer. Returns their count, the buffer and its file
    /// position.
    fn pack(&mut self, pending: &mut BytesMut) -> (usize, B::Buf, u64) {
        let requests = (pending.len() / REQUEST_BYTES).min(REQUESTS_MAX);
        let bytes = requests * REQUEST_BYTES;
        let blocks = bytes.div_ceil(BLOCK_BYTES);
        let mut buffer =
            self.buffers[blocks].take().unwrap_or_else(|| self.backend.buf(blocks * BLOCK_BYTES));
        buffer.bytes_mut()[..bytes].copy_from_slice(&pending[..bytes]);
        buffer.bytes_mut()[bytes..].fill(0);
        pending.advance(bytes);
        (requests, buffer, self.ring.take((blocks * BLOCK_BYTES) as u64))
    }

    fn keep(&mut self, buffer: B::Buf) {
        let blocks = buffer.bytes().len() / BLOCK_BYTES;
        self.buffers[blocks] = Some(buffer);
    }
}

/// The operation that completed first.
enum First<W, R> {
    Written(W),
    Read(R),
}

/// Waits for the write or the read. The write is polled first, because responses depend on it.
async fn first<W: Future, R: Future>(
    mut write: Pin<&mut W>,
    mut read: Pin<&mut R>,
) -> First<W::Output, R::Output> {
    poll_fn(|context| {
        if let Poll::Ready(written) = write.as_mut().poll(context) {
            return Poll::Ready(First::Written(written));
        }
        read.as_mut().poll(context).map(First::Read)
    })
    .await
}

/// Serves with durable writes. The read stays in flight across writes, so that no received bytes are lost.
async fn durable<B: IoBackend>(stream: &B::Stream, mut disk: Journal<B>) -> io::Result<()> {
    let mut pending = BytesMut::with_capacity(READ_BYTES);
    let mut read = pin!(stream.read(BytesMut::with_capacity(READ_BYTES)));
    let mut open = true;
    loop {
        while open && pending.len() < REQUEST_BYTES {
            let (outcome, mut received) = read.as_mut().await;
            open = append_received(outcome, &mut received, &mut pending)?;
            read.set(stream.read(received));
        }
        if pending.len() < REQUEST_BYTES {
            return Ok(());
        }
        let (requests, buffer, position) = disk.pack(&mut pending);
        let mut write = pin!(disk.file.write_at(buffer, position, Durability::Durable));
        let (outcome, buffer) = loop {
            if !open {
                break write.as_mut().await;
            }
            match first(write.as_mut(), read.as_mut()).await {
                First::Written(written) => break written,
                First::Read((outcome, mut received)) => {
                    open = append_received(outcome, &mut received, &mut pending)?;
                    read.set(stream.read(received));
                }
            }
        };
        outcome?;
        disk.keep(buffer);
        respond(stream, requests).await?;
    }
}

/// Serves without a disk.
async fn echo(stream: &impl Stream) -> io::Result<()> {
    let mut pending = BytesMut::with_capacity(READ_BYTES);
    let mut received = BytesMut::with_capacity(READ_BYTES);
    loop {
        let (outcome, back) = stream.read(received).await;
        received = back;
        if !append_received(outcome, &mut received, &mut pending)? {
            return Ok(());
        }
        let requests = (pending.len() / REQUEST_BYTES).min(REQUESTS_MAX);
        pending.advance(requests * REQUEST_BYTES);
        if requests > 0 {
            respond(stream, requests).await?;
        }
    }
}

/// Appends the received bytes to `pending`. Returns whether the stream is still open.
fn append_received(
    outcome: io::Result<Read>,
    received: &mut BytesMut,
    pending: &mut BytesMut,
) -> io::Result<bool> {
    let more = outcome? != Read::End;
    pending.extend_from_slice(received);
    received.clear();
    received.reserve(READ_BYTES);
    Ok(more)
}

async fn respond(stream: &impl Stream, requests: usize) -> io::Result<()> {
    stream.write(vec![Bytes::from_static(&RESPONSES[..requests * RESPONSE_BYTES])]).await.0
}

#[cfg(test)]
#[path = "backend_server_tests.rs"]
mod tests;
