//! One connection of the simulated network: two ordered byte pipes with bounded buffers. A pipe breaks bytes up
//! as it likes, never reorders them, and loses them only with the whole connection. What befalls a connection is
//! drawn elsewhere; here is what it does to both ends.

use super::net::Net;
use bytes::{Bytes, BytesMut};
use std::collections::VecDeque;
use std::io;
use std::net::{Shutdown, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::task::{Context, Poll, Waker};

/// What one direction of a connection holds before its writer waits.
const PIPE_BYTES: usize = 256 * 1024;
/// When something arrives that is held back.
const NEVER: u64 = u64::MAX;

/// One direction of a connection.
#[derive(Debug, Default)]
pub(super) struct PipeState {
    chunks: VecDeque<(u64, Bytes)>,
    bytes: usize,
    last_arrival: u64,
    ended: bool,
    /// The reader wants no more: it is gone or has shut down.
    refused: bool,
    reset: bool,
    /// It ended in the middle of a send: behind what is there comes a reset.
    broken: bool,
    /// While anything holds it, it brings neither bytes nor news.
    held: [bool; 3],
    /// A machine at one end has started anew and knows nothing of it.
    forgotten: bool,
    route: Route,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

/// A pipe that both ends hold. Streams travel between cores and must be `Send`, hence the lock, which is never
/// contended.
#[derive(Clone, Debug, Default)]
pub(super) struct Pipe(Arc<Mutex<PipeState>>);

/// What holds a pipe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Hold {
    /// A fault that was drawn.
    Fault,
    /// What lies between two machines.
    Wire,
    /// A machine that is off.
    Power,
}

/// What a way between two machines adds to a pipe.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Route {
    pub(super) delay_nanos: u64,
    /// At most so much more, drawn for each send.
    pub(super) spread_nanos: u64,
    /// Zero is no time at all.
    pub(super) nanos_per_kib: u64,
}

/// A pipe as others than its ends see it: there as long as an end holds it.
#[derive(Clone, Debug)]
pub(super) struct PipeHandle(Weak<Mutex<PipeState>>);

impl PipeHandle {
    fn pipe(&self) -> Option<Pipe> {
        self.0.upgrade().map(Pipe)
    }

    pub(super) fn is_there(&self) -> bool {
        self.0.strong_count() > 0
    }

    pub(super) fn hold(&self, hold: Hold) {
        self.pipe().into_iter().for_each(|pipe| pipe.state().held[hold as usize] = true);
    }

    /// When nothing else holds it, what was held back arrives.
    pub(super) fn release(&self, hold: Hold) {
        self.pipe().into_iter().for_each(|pipe| pipe.set(|state| state.release(hold)));
    }

    pub(super) fn set_route(&self, route: Route) {
        self.pipe().into_iter().for_each(|pipe| pipe.state().route = route);
    }

    /// Whether a machine at one end has started anew, and knows nothing of it.
    pub(super) fn set_forgotten(&self, is_forgotten: bool) {
        self.pipe().into_iter().for_each(|pipe| pipe.state().forgotten = is_forgotten);
    }

    /// Whether the reader's machine, which is back, would answer with a reset.
    pub(super) fn is_forgotten(&self) -> bool {
        self.pipe().is_some_and(|pipe| pipe.is_forgotten())
    }

    /// Whether bytes are held back.
    pub(super) fn is_waiting(&self) -> bool {
        self.pipe().is_some_and(|pipe| pipe.state().last_arrival == NEVER)
    }

    /// Both ends learn of it, and what was on its way is lost.
    pub(super) fn reset(&self) {
        self.pipe().into_iter().for_each(|pipe| pipe.reset());
    }
}

/// Closes an end as the kernel does: unread bytes reset the connection, else the peer reads what was sent and then the
/// end.
pub(super) fn close(tx: &PipeHandle, rx: &PipeHandle) {
    let (Some(tx), Some(rx)) = (tx.pipe(), rx.pipe()) else { return };
    close_pipes(&tx, &rx);
}

fn close_pipes(tx: &Pipe, rx: &Pipe) {
    let unread = rx.state().bytes > 0;
    rx.set(|pipe| {
        pipe.refused = true;
        pipe.reset |= unread;
    });
    tx.set(|pipe| {
        pipe.ended = true;
        pipe.reset |= unread;
    });
}

impl PipeState {
    fn is_held(&self) -> bool {
        self.held.contains(&true)
    }

    fn release(&mut self, hold: Hold) {
        self.held[hold as usize] = false;
        if self.is_held() {
            return;
        }
        for (arrives, _) in self.chunks.iter_mut().filter(|(arrives, _)| *arrives == NEVER) {
            *arrives = 0;
        }
        if self.last_arrival == NEVER {
            self.last_arrival = 0;
        }
    }
}

impl Pipe {
    fn state(&self) -> MutexGuard<'_, PipeState> {
        self.0.lock().expect("nobody panics under this lock")
    }

    fn wake_both(&self) {
        let (reader, writer) = {
            let mut state = self.state();
            (state.reader.take(), state.writer.take())
        };
        reader.into_iter().chain(writer).for_each(Waker::wake);
    }

    fn set(&self, change: impl FnOnce(&mut PipeState)) {
        change(&mut self.state());
        self.wake_both();
    }

    fn is_held(&self) -> bool {
        self.state().is_held()
    }

    /// Whether nothing but a machine that is back holds it, and knows nothing of it.
    fn is_forgotten(&self) -> bool {
        let state = self.state();
        state.forgotten && state.held == [false, false, true]
    }

    fn handle(&self) -> PipeHandle {
        PipeHandle(Arc::downgrade(&self.0))
    }

    fn cut(&self) -> PipeHandle {
        self.state().held[Hold::Fault as usize] = true;
        self.handle()
    }

    /// Both ends learn of it, and what was on its way is lost.
    fn reset(&self) {
        self.set(|state| {
            state.reset = true;
            state.held[Hold::Power as usize] = false;
            state.bytes = 0;
            state.chunks.clear();
        });
    }

    fn free_capacity(&self) -> usize {
        PIPE_BYTES - self.state().bytes
    }
}

/// Which connection this is, and how lucky.
#[derive(Clone, Copy, Debug)]
pub(super) struct Exposure {
    /// Counted from the first of the run.
    pub(super) id: u64,
    /// Of a million; the connections that can be hit are those with the lowest.
    pub(super) draw: u32,
    /// The server's port.
    pub(super) port: u16,
}

/// What a write got rid of: how many bytes, and when they arrive, if they do.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sent {
    pub(super) bytes: usize,
    pub(super) arrives: Option<u64>,
}

/// What the network does to a send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SendFault {
    /// It takes so many nanoseconds longer.
    Stall(u64),
    /// Both ends are reset.
    Reset,
    /// So many bytes of it arrive, then both ends are reset.
    Break(usize),
    /// The direction ends behind it.
    HalfClose,
    /// The direction brings nothing any more.
    Cut,
    /// Neither direction brings anything any more.
    CutBoth,
}

/// One end of a connection. Dropping it closes it as the kernel does: unread bytes reset the connection, else
/// the peer reads what was sent and then the end.
#[derive(Debug)]
pub(super) struct End {
    tx: Pipe,
    rx: Pipe,
    peer: SocketAddr,
    exposure: Exposure,
}

impl End {
    /// Both ends of a new connection, the client's first.
    pub(super) fn pair(client: SocketAddr, server: SocketAddr, exposure: Exposure) -> (End, End) {
        let (up, down) = (Pipe::default(), Pipe::default());
        let near = End { tx: up.clone(), rx: down.clone(), peer: server, exposure };
        (near, End { tx: down, rx: up, peer: client, exposure })
    }

    pub(super) fn peer(&self) -> SocketAddr {
        self.peer
    }

    pub(super) fn exposure(&self) -> Exposure {
        self.exposure
    }

    /// Whether a direction is cut already: nothing worse can come.
    pub(super) fn is_cut(&self) -> bool {
        self.tx.is_held() || self.rx.is_held()
    }

    /// What it sends through, and what it reads from.
    pub(super) fn pipes(&self) -> (PipeHandle, PipeHandle) {
        (self.tx.handle(), self.rx.handle())
    }

    /// Why nothing can be sent. What the peer did is not known here while nothing comes from it.
    fn cannot_send(&self) -> Option<io::Error> {
        let is_deaf = self.rx.is_held();
        let pipe = self.tx.state();
        if pipe.broken || pipe.reset && !is_deaf {
            return Some(io::ErrorKind::ConnectionReset.into());
        }
        let is_over = pipe.ended || (pipe.refused && !is_deaf);
        is_over.then(|| io::ErrorKind::BrokenPipe.into())
    }

    /// Sends some of `chunk`, or waits for room.
    pub(super) fn poll_send(
        &self,
        net: &mut Net,
        now: u64,
        chunk: &Bytes,
        cx: &Context<'_>,
    ) -> Poll<io::Result<Sent>> {
        if self.tx.is_forgotten() && self.rx.is_forgotten() {
            self.tx.reset();
            self.rx.reset();
        }
        if let Some(e) = self.cannot_send() {
            return Poll::Ready(Err(e));
        }
        let mut bytes = chunk.len().min(self.tx.free_capacity());
        if bytes == 0 && !chunk.is_empty() {
            self.tx.state().writer = Some(cx.waker().clone());
            return Poll::Pending;
        }
        let (mut late, mut ends, mut breaks) = (0, false, false);
        match net.send_fault(self, bytes) {
            Some((_, SendFault::Reset)) => {
                self.tx.reset();
                self.rx.reset();
                return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
            }
            Some((_, SendFault::Break(part))) => (bytes, breaks) = (part, true),
            Some((fault, SendFault::Cut)) => net.was_cut(fault, self.tx.cut()),
            Some((fault, SendFault::CutBoth)) => {
                net.was_cut(fault, self.tx.cut());
                net.was_cut(fault, self.rx.cut());
            }
            Some((_, SendFault::Stall(nanos))) => late = nanos,
            Some((_, SendFault::HalfClose)) => ends = true,
            None => {}
        }
        if breaks {
            self.tx.set(|pipe| pipe.broken = true);
            self.rx.reset();
        }
        if breaks && bytes == 0 {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        late += net.extra_delay(self.tx.state().route);
        let arrives = self.push(chunk.slice(..bytes), now.saturating_add(net.delay() + late));
        self.tx.state().ended |= ends;
        Poll::Ready(Ok(Sent { bytes, arrives: (arrives != NEVER).then_some(arrives) }))
    }

    /// Puts bytes on their way; gives the moment when they arrive.
    fn push(&self, bytes: Bytes, earliest: u64) -> u64 {
        let mut pipe = self.tx.state();
        let transfer = pipe.route.nanos_per_kib * bytes.len() as u64 / 1024;
        let arrives = if pipe.is_held() { NEVER } else { pipe.last_arrival.max(earliest) + transfer };
        pipe.last_arrival = arrives;
        pipe.bytes += bytes.len();
        pipe.chunks.push_back((arrives, bytes));
        arrives
    }

    /// Called when bytes arrive.
    pub(super) fn reader_wake(&self) -> impl FnOnce() + 'static {
        let pipe = self.tx.clone();
        move || {
            let waker = pipe.state().reader.take();
            waker.into_iter().for_each(Waker::wake);
        }
    }

    /// Appends what has arrived to `buf`, at most up to its capacity; 0 is the end.
    pub(super) fn poll_receive(
        &self,
        net: &mut Net,
        now: u64,
        buf: &mut BytesMut,
        cx: &Context<'_>,
    ) -> Poll<io::Result<usize>> {
        let mut pipe = self.rx.state();
        if pipe.reset && !pipe.is_held() {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        if pipe.refused {
            return Poll::Ready(Ok(0));
        }
        let arrived: usize =
            pipe.chunks.iter().take_while(|(at, _)| *at <= now).map(|(_, bytes)| bytes.len()).sum();
        if arrived == 0 {
            let is_over = !pipe.is_held() && pipe.chunks.is_empty();
            if is_over && pipe.broken {
                return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
            }
            if is_over && pipe.ended {
                return Poll::Ready(Ok(0));
            }
            pipe.reader = Some(cx.waker().clone());
            return Poll::Pending;
        }
        let wanted = net.fragment(arrived.min(buf.capacity() - buf.len()));
        take(&mut pipe, wanted, buf);
        let writer = pipe.writer.take();
        drop(pipe);
        writer.into_iter().for_each(Waker::wake);
        Poll::Ready(Ok(wanted))
    }

    pub(super) fn shutdown(&self, how: Shutdown) {
        if how != Shutdown::Read {
            self.tx.set(|pipe| pipe.ended = true);
        }
        if how != Shutdown::Write {
            self.rx.set(|pipe| pipe.refused = true);
        }
    }
}

/// Moves `wanted` bytes that are there to the reader.
fn take(pipe: &mut PipeState, wanted: usize, buf: &mut BytesMut) {
    let mut left = wanted;
    while left > 0 {
        let (_, chunk) = pipe.chunks.front_mut().expect("counted before");
        let part = chunk.split_to(left.min(chunk.len()));
        buf.extend_from_slice(&part);
        left -= part.len();
        if chunk.is_empty() {
            pipe.chunks.pop_front();
        }
    }
    pipe.bytes -= wanted;
}

impl Drop for End {
    fn drop(&mut self) {
        close_pipes(&self.tx, &self.rx);
    }
}
