//! One connection of the simulated network: two ordered byte pipes with bounded buffers. A pipe fragments
//! bytes arbitrarily, never reorders them, and loses them only with the whole connection. Faults are drawn
//! elsewhere; this module applies their effects to both ends.

use super::net::Net;
use bytes::{Bytes, BytesMut};
use std::collections::VecDeque;
use std::io;
use std::net::{Shutdown, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::task::{Context, Poll, Waker};

/// The buffer size of one direction; beyond it the writer waits.
const PIPE_BYTES: usize = 256 * 1024;
/// The arrival time of bytes that are held back.
const NEVER: u64 = u64::MAX;
/// A pipe keeps this many of its first bytes, by which a script tells connections apart.
const HEAD_BYTES: usize = 16;

/// One direction of a connection.
#[derive(Debug, Default)]
pub(super) struct PipeState {
    chunks: VecDeque<(u64, Bytes)>,
    bytes: usize,
    last_arrival: u64,
    ended: bool,
    /// The reader has closed or shut down its side.
    refused: bool,
    reset: bool,
    /// The connection broke in the middle of a send: a reset follows the buffered bytes.
    broken: bool,
    /// While any [`Hold`] is set, the pipe delivers no bytes, EOF or reset.
    held: [bool; 4],
    /// The first bytes that were sent.
    head: Vec<u8>,
    /// The machine at one end has rebooted and no longer knows the connection.
    forgotten: bool,
    route: Route,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

/// A pipe that both ends share. Streams move between cores and must be `Send`, hence the lock, which is never
/// contended.
#[derive(Clone, Debug, Default)]
pub(super) struct Pipe(Arc<Mutex<PipeState>>);

/// A reason why a pipe delivers nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Hold {
    /// A random network fault.
    Fault,
    /// A cut link between two machines.
    Wire,
    /// A machine without power.
    Power,
    /// A fault of this one connection.
    Connection,
}

/// The latency and bandwidth that a link between two machines adds to a pipe.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Route {
    pub(super) delay_nanos: u64,
    /// The maximum random jitter, drawn for each send.
    pub(super) spread_nanos: u64,
    /// The transfer time; zero is unlimited bandwidth.
    pub(super) nanos_per_kib: u64,
}

/// A weak handle to a pipe, valid as long as one of its ends exists.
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

    /// Clears a hold. If it was the last one, the held data arrives.
    pub(super) fn release(&self, hold: Hold) {
        self.pipe().into_iter().for_each(|pipe| pipe.set(|state| state.release(hold)));
    }

    pub(super) fn set_route(&self, route: Route) {
        self.pipe().into_iter().for_each(|pipe| pipe.state().route = route);
    }

    /// Sets whether the machine at one end has rebooted and no longer knows the connection.
    pub(super) fn set_forgotten(&self, is_forgotten: bool) {
        self.pipe().into_iter().for_each(|pipe| pipe.state().forgotten = is_forgotten);
    }

    /// Whether the reader's machine has rebooted and would respond with a reset.
    pub(super) fn is_forgotten(&self) -> bool {
        self.pipe().is_some_and(|pipe| pipe.is_forgotten())
    }

    /// The first [`HEAD_BYTES`] that were sent, or fewer.
    pub(super) fn head(&self) -> Vec<u8> {
        self.pipe().map(|pipe| pipe.state().head.clone()).unwrap_or_default()
    }

    /// Whether the pipe has neither ended nor been reset.
    pub(super) fn is_open(&self) -> bool {
        self.pipe().is_some_and(|pipe| {
            let state = pipe.state();
            !state.ended && !state.reset
        })
    }

    /// Whether bytes are held back.
    pub(super) fn is_waiting(&self) -> bool {
        self.pipe().is_some_and(|pipe| pipe.state().last_arrival == NEVER)
    }

    /// Resets the pipe: both ends see the reset, and the bytes in flight are lost.
    pub(super) fn reset(&self) {
        self.pipe().into_iter().for_each(|pipe| pipe.reset());
    }
}

/// Closes an end as the kernel does: unread bytes reset the connection; otherwise the peer reads the sent
/// bytes and then EOF.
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
        self.0.lock().expect("the lock is not poisoned")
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

    /// Whether the only hold is the power loss of a machine that has since rebooted.
    fn is_forgotten(&self) -> bool {
        let state = self.state();
        state.forgotten && state.held == [false, false, true, false]
    }

    fn handle(&self) -> PipeHandle {
        PipeHandle(Arc::downgrade(&self.0))
    }

    fn cut(&self) -> PipeHandle {
        self.state().held[Hold::Fault as usize] = true;
        self.handle()
    }

    /// Resets the pipe: both ends see the reset, and the bytes in flight are lost.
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

/// A connection's identity, and the draw that decides whether it is exposed to faults.
#[derive(Clone, Copy, Debug)]
pub(super) struct Exposure {
    /// The connection's number within the run.
    pub(super) id: u64,
    /// A number below a million. Connections with the lowest draws are exposed.
    pub(super) draw: u32,
    /// The server's port.
    pub(super) port: u16,
}

/// The result of a send: the number of bytes accepted, and their arrival time unless they are held back.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sent {
    pub(super) bytes: usize,
    pub(super) arrives: Option<u64>,
}

/// The effect of a fault on a send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SendFault {
    /// The send is delayed by this many nanoseconds.
    Stall(u64),
    /// Both ends are reset.
    Reset,
    /// This many bytes arrive, then both ends are reset.
    Break(usize),
    /// The direction closes after the send.
    HalfClose,
    /// The direction stops delivering.
    Cut,
    /// Both directions stop delivering.
    CutBoth,
}

/// One end of a connection. Dropping it closes it as the kernel does: unread bytes reset the connection;
/// otherwise the peer reads the sent bytes and then EOF.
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
        let up = Pipe::default();
        let down = Pipe::default();
        let near = End { tx: up.clone(), rx: down.clone(), peer: server, exposure };
        (near, End { tx: down, rx: up, peer: client, exposure })
    }

    pub(super) fn peer(&self) -> SocketAddr {
        self.peer
    }

    pub(super) fn exposure(&self) -> Exposure {
        self.exposure
    }

    /// Whether a direction is already cut, in which case no further fault is drawn.
    pub(super) fn is_cut(&self) -> bool {
        self.tx.is_held() || self.rx.is_held()
    }

    /// The sending pipe and the receiving pipe.
    pub(super) fn pipes(&self) -> (PipeHandle, PipeHandle) {
        (self.tx.handle(), self.rx.handle())
    }

    /// The error of a send, if it must fail. A close or reset by the peer is invisible while the receiving
    /// direction is held.
    fn cannot_send(&self) -> Option<io::Error> {
        let is_rx_held = self.rx.is_held();
        let pipe = self.tx.state();
        if pipe.broken || pipe.reset && !is_rx_held {
            return Some(io::ErrorKind::ConnectionReset.into());
        }
        let is_over = pipe.ended || (pipe.refused && !is_rx_held);
        is_over.then(|| io::ErrorKind::BrokenPipe.into())
    }

    /// Sends a prefix of `chunk`, or waits for buffer space.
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
        let mut late = 0;
        let mut ends = false;
        let mut breaks = false;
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

    /// Queues bytes and returns their arrival time.
    fn push(&self, bytes: Bytes, earliest: u64) -> u64 {
        let mut pipe = self.tx.state();
        let transfer = pipe.route.nanos_per_kib * bytes.len() as u64 / 1024;
        let arrives = if pipe.is_held() { NEVER } else { pipe.last_arrival.max(earliest) + transfer };
        pipe.last_arrival = arrives;
        pipe.bytes += bytes.len();
        let missing = HEAD_BYTES - pipe.head.len();
        pipe.head.extend(bytes.iter().take(missing));
        pipe.chunks.push_back((arrives, bytes));
        arrives
    }

    /// Returns the action that wakes the reader when bytes arrive.
    pub(super) fn reader_wake(&self) -> impl FnOnce() + 'static {
        let pipe = self.tx.clone();
        move || {
            let waker = pipe.state().reader.take();
            waker.into_iter().for_each(Waker::wake);
        }
    }

    /// Appends the bytes that have arrived to `buf`, up to its capacity. Returns 0 at EOF.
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

    pub(super) fn has_input_ended(&self) -> bool {
        let pipe = self.rx.state();
        pipe.refused || (!pipe.is_held() && (pipe.reset || pipe.broken || pipe.ended))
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

/// Moves `wanted` available bytes to the reader.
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
