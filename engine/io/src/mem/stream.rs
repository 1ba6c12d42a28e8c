//! Listeners and streams of the simulated backend.

use super::backend::MemBackend;
use super::pipe::{End, Sent};
use super::process::Process;
use super::trace::EventKind;
use crate::local::LocalQueue;
use crate::traits::{Listener, Read, Stream};
use bytes::{Bytes, BytesMut};
use std::cell::Cell;
use std::future::poll_fn;
use std::io;
use std::net::{Shutdown, SocketAddr};
use std::rc::Rc;

/// A listening socket of the simulated backend.
pub struct MemListener {
    backend: MemBackend,
    address: SocketAddr,
    queue: LocalQueue<End>,
}

impl MemListener {
    pub(super) fn new(backend: MemBackend, address: SocketAddr, queue: LocalQueue<End>) -> MemListener {
        MemListener { backend, address, queue }
    }
}

impl Listener for MemListener {
    type Stream = MemStream;

    async fn accept(&self) -> io::Result<MemStream> {
        match self.queue.pop().await {
            Some(end) => Ok(MemStream::new(self.backend.clone(), end)),
            None => Err(crate::check::listener_closed()),
        }
    }

    fn local_addr(&self) -> SocketAddr {
        self.address
    }

    fn close(&self) {
        if self.queue.is_closed() {
            return;
        }
        let unaccepted = self.backend.net().unlisten(self.address);
        drop(unaccepted);
    }
}

impl Drop for MemListener {
    fn drop(&mut self) {
        self.close();
    }
}

/// A stream of the simulated backend that is being moved to another core.
pub struct MemParts(pub(super) End);

/// A connected stream of the simulated backend.
pub struct MemStream {
    backend: MemBackend,
    end: End,
    reading: Cell<bool>,
    writing: Cell<bool>,
    _counted: Rc<()>,
}

impl MemStream {
    pub(super) fn new(backend: MemBackend, end: End) -> MemStream {
        MemStream {
            _counted: backend.0.process.streams.clone(),
            backend,
            end,
            reading: Cell::new(false),
            writing: Cell::new(false),
        }
    }

    fn process(&self) -> &Rc<Process> {
        &self.backend.0.process
    }

    /// Adds a line about this connection to the event log, if that is enabled.
    fn log_event(&self, what: impl FnOnce() -> String) {
        let id = self.end.exposure().id;
        let peer = self.end.peer();
        self.process().injector.log_event(|| format!("connection {id} with {peer}: {}", what()));
    }

    async fn send_all(&self, slices: &[Bytes]) -> io::Result<()> {
        for slice in slices {
            let mut rest = slice.clone();
            while !rest.is_empty() {
                let now = self.process().now().0;
                let sent: Sent =
                    poll_fn(|cx| self.end.poll_send(&mut self.backend.net(), now, &rest, cx)).await?;
                self.process().trace.bytes(EventKind::Send, &rest[..sent.bytes]);
                self.log_event(|| format!("sends {} bytes", sent.bytes));
                if let Some(arrives) = sent.arrives {
                    let travel = arrives.saturating_sub(self.process().now().0);
                    self.process().act_even_if_dead(travel, self.end.reader_wake());
                }
                rest = rest.slice(sent.bytes..);
            }
        }
        Ok(())
    }
}

impl Stream for MemStream {
    type Parts = MemParts;

    async fn read(&self, mut buf: BytesMut) -> (io::Result<Read>, BytesMut) {
        assert!(buf.capacity() > buf.len(), "a read needs spare capacity: reserve it first");
        let _only = crate::check::ExclusiveUse::acquire(&self.reading, "two reads at once on one stream");
        let received = poll_fn(|cx| {
            let now = self.process().now().0;
            self.end.poll_receive(&mut self.backend.net(), now, &mut buf, cx)
        })
        .await;
        self.log_event(|| match &received {
            Ok(0) => "reads EOF".to_owned(),
            Ok(bytes) => format!("reads {bytes} bytes"),
            Err(e) => format!("reads an error: {e}"),
        });
        let read = received.map(|bytes| match bytes {
            0 => Read::End,
            bytes => {
                self.process().trace.event(EventKind::Receive, bytes as u64, 0);
                Read::Bytes(bytes)
            }
        });
        (read, buf)
    }

    async fn write(&self, mut slices: Vec<Bytes>) -> (io::Result<()>, Vec<Bytes>) {
        let _only = crate::check::ExclusiveUse::acquire(&self.writing, "two writes at once on one stream");
        let unfinished = crate::check::OnDrop::new(|| self.end.shutdown(Shutdown::Both));
        self.process().socket_writes.update(|count| count + 1);
        let result = self.send_all(&slices).await;
        unfinished.disarm();
        if let Err(e) = &result {
            self.log_event(|| format!("failed to write: {e}"));
        }
        slices.clear();
        (result, slices)
    }

    fn shutdown(&self, how: Shutdown) -> io::Result<()> {
        self.end.shutdown(how);
        Ok(())
    }

    fn has_input_ended(&self) -> bool {
        self.end.has_input_ended()
    }

    fn peer_addr(&self) -> SocketAddr {
        self.end.peer()
    }

    fn detach(self) -> MemParts {
        MemParts(self.end)
    }
}
