//! The journal at work: appends gather while a write is in flight; when it completes, the next write takes what
//! gathered. A full write is built while the one before it is in flight. One write at a time, no timer on the way
//! of an append, no retry: after a failed write nothing is ever acked again.

use flumen_io::{Access, Buf, Durability, File, IoBackend, Mono};
use flumen_model::node::limits::{BLOCK_BYTES, ORDINARY_BATCH_BYTES_MAX, WRITE_GROUP_BYTES_MAX};
use flumen_model::{Code, Error, Lsn, Result};
use std::cell::RefCell;
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use super::frame::{self, Frame, FrameKind};
use super::queue::{Dequeued, LARGE_WRITE_BYTES, Queue};
use super::report::{FileSpan, ScanReport};
use super::ring::{Ring, WriteTarget};
use super::scan;
use super::spec::{self, JournalSpec};
use super::stats::Stats;
use super::write_builder::{self, WriteBuilder};

/// An append's number. Appends become durable in the order of their tickets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket {
    /// From 1, without gaps.
    pub seq: u64,
}

/// A write is durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Durable {
    /// This append and all before it are durable.
    pub up_to: Ticket,
    /// Number of the file that the write went to.
    pub file_seq: u64,
    /// Where the write begins: the position of every append that this write was the first to cover.
    pub lsn_start: Lsn,
    /// Where the write ends.
    pub lsn_end: Lsn,
}

/// The journal of one shard. Cheap calls on `&self`; share it with `Rc`.
pub struct Journal<H: IoBackend> {
    pub(super) backend: H,
    pub(super) spec: JournalSpec,
    pub(super) files: RefCell<Vec<Option<H::File>>>,
    pub(super) state: RefCell<State>,
}

pub(super) struct State {
    pub(super) queue: Queue,
    /// The journal's shape with the largest append of now: what a file must keep room for at its end.
    shape: JournalSpec,
    allows_large_appends: bool,
    pub(super) ring: Ring,
    pub(super) stats: Stats,
    /// Wakes the writer.
    waker: Option<Waker>,
    /// A write is in flight: the writer is woken once a full one has gathered behind it.
    writing: bool,
    /// When the device got the write that it has not done yet.
    writing_since: Option<Mono>,
    /// Somebody waits for what is queued to be durable.
    expedited: bool,
    /// Something was written since the last mark.
    unmarked: bool,
    running: bool,
    pub(super) closing: bool,
    /// Why nothing is taken any more.
    failed: Option<Error>,
}

/// What the writer does next.
enum WriterAction {
    Write,
    Mark,
    Wait,
    Stop,
}

/// The writer's scratch memory, used again for every write.
#[derive(Default)]
struct Scratch {
    builder: WriteBuilder,
    frames: Vec<Frame>,
}

/// A write that is built and has its place.
struct PreparedWrite<B> {
    buf: B,
    target: WriteTarget,
    /// Bytes before padding.
    measured: usize,
    frames: u64,
    taken: Dequeued,
    durability: Durability,
    mark: bool,
}

impl<H: IoBackend> Journal<H> {
    /// Opens a scanned journal and begins a fresh file: nothing is ever written behind what a crash left.
    ///
    /// # Errors
    /// A file cannot be opened, or the fresh file's header cannot be written.
    pub async fn open(backend: &H, spec: JournalSpec, report: &ScanReport) -> Result<Journal<H>> {
        spec.check();
        let mut files = Vec::new();
        for (slot, file) in
            scan::open_files(backend, &spec, Access { create: false, ..Access::DURABLE }).await?
        {
            files.resize_with(files.len().max(slot + 1), || None);
            files[slot] = Some(file);
        }
        let ordinary = ORDINARY_BATCH_BYTES_MAX + WRITE_GROUP_BYTES_MAX / 2;
        let append_bytes_max = spec.append_bytes_max.min(ordinary);
        let state = State {
            queue: Queue::default(),
            shape: JournalSpec { append_bytes_max, ..spec.clone() },
            allows_large_appends: false,
            ring: Ring::of_report(report, &spec),
            stats: Stats::default(),
            waker: None,
            writing: false,
            writing_since: None,
            expedited: false,
            unmarked: false,
            running: false,
            closing: false,
            failed: None,
        };
        let journal = Journal {
            backend: backend.clone(),
            spec,
            files: RefCell::new(files),
            state: RefCell::new(state),
        };
        journal.begin_file().await?;
        Ok(journal)
    }

    /// Queues one atomic append and wakes the writer. No I/O. On a closed or failed journal the frames are
    /// dropped, and the ticket never becomes durable.
    ///
    /// # Panics
    /// When there are no frames, more than [`JournalSpec::append_bytes_max`] or than is taken of it yet (see
    /// [`Journal::take_large`]), or kinds that are the journal's.
    pub fn append(&self, frames: impl IntoIterator<Item = Frame>) -> Ticket {
        self.push(frames, false)
    }

    /// Like [`Journal::append`], but asks for no write of its own: it goes with the next append's or with the
    /// mark of an idle journal.
    pub fn append_lazy(&self, frames: impl IntoIterator<Item = Frame>) -> Ticket {
        self.push(frames, true)
    }

    fn push(&self, frames: impl IntoIterator<Item = Frame>, lazy: bool) -> Ticket {
        let mut state = self.state.borrow_mut();
        let state = &mut *state;
        if state.failed.is_some() || (state.closing && !state.running) {
            return Ticket { seq: state.queue.skip() };
        }
        let seq = state.queue.push(frames, lazy, state.shape.append_bytes_max);
        if !state.writing || state.queue.fills(self.spec.write_bytes_max) {
            state.wake();
        }
        Ticket { seq }
    }

    /// Somebody waits for what was appended so far. Without that a write is durable too, and may take its time.
    pub fn expedite(&self) {
        self.state.borrow_mut().expedited = true;
    }

    /// Whether there is room for an append of this many bytes ([`frame_bytes`](frame::frame_bytes) of its
    /// frames) behind everything queued, with two files left for checkpoints. Checkpoints need not ask.
    pub fn admits(&self, bytes: usize) -> bool {
        let state = self.state.borrow();
        state.queue.cost() + spec::cost(bytes, 1) <= state.ring.admissible(&state.shape)
    }

    /// From now on appends may be as large as [`JournalSpec::append_bytes_max`]. Before, only those with an ordinary batch
    /// are taken, and files are filled further.
    pub fn allow_large_appends(&self) {
        let state = &mut *self.state.borrow_mut();
        state.shape = self.spec.clone();
        state.allows_large_appends = true;
    }

    /// Whether that was said.
    pub fn allows_large_appends(&self) -> bool {
        self.state.borrow().allows_large_appends
    }

    /// The largest append that it takes now, in bytes of frames.
    pub fn append_bytes_max(&self) -> usize {
        self.state.borrow().shape.append_bytes_max
    }

    /// Writes what is appended until [`Journal::close`], and reports every write that took appends once it is
    /// durable.
    ///
    /// # Errors
    /// A write failed. It is never retried; the journal takes and acks nothing any more.
    ///
    /// # Panics
    /// When it is already running.
    pub async fn run_writer(&self, mut on_durable: impl FnMut(Durable)) -> Result<()> {
        let _running = Running::new(&self.state);
        let mut scratch = Scratch::default();
        let mut ready = None;
        loop {
            if let Some(error) = &self.state.borrow().failed {
                return Err(error.clone());
            }
            let written = match ready.take() {
                Some(built) => self.write(built, &mut scratch, &mut on_durable).await,
                None => match self.next_work().await {
                    WriterAction::Write => {
                        if self.state.borrow().queue.fills(LARGE_WRITE_BYTES) {
                            // Whoever was just told of an ack goes first.
                            self.backend.yield_now().await;
                        }
                        self.write_next(&mut scratch, false, &mut on_durable).await
                    }
                    WriterAction::Mark => self.write_next(&mut scratch, true, &mut on_durable).await,
                    WriterAction::Wait => continue,
                    WriterAction::Stop => return Ok(()),
                },
            };
            match written {
                Ok(next) => ready = next,
                Err(error) => {
                    self.fail(error.clone());
                    return Err(error);
                }
            }
        }
    }

    /// Asks the writer to write what is queued, with a mark behind it, and to stop.
    pub fn close(&self) {
        let mut state = self.state.borrow_mut();
        state.closing = true;
        state.wake();
    }

    /// What to do, waiting for it when there is nothing.
    async fn next_work(&self) -> WriterAction {
        let wants_mark = self.state.borrow().wants_mark();
        let mut idle = pin!(async {
            match wants_mark {
                true => self.backend.sleep(self.spec.mark_idle).await,
                false => std::future::pending().await,
            }
        });
        poll_fn(|cx| {
            let mut state = self.state.borrow_mut();
            if let Some(work) = state.failed.as_ref().map(|_| WriterAction::Wait).or(state.work(wants_mark)) {
                return Poll::Ready(work);
            }
            state.waker = Some(cx.waker().clone());
            drop(state);
            idle.as_mut().poll(cx).map(|()| WriterAction::Mark)
        })
        .await
    }

    /// One write of what is queued, with a mark when asked.
    async fn write_next(
        &self,
        scratch: &mut Scratch,
        mark: bool,
        on_durable: &mut impl FnMut(Durable),
    ) -> Result<Option<PreparedWrite<H::Buf>>> {
        let built = match self.build(scratch, mark) {
            Some(built) => built,
            None => {
                self.begin_file().await?;
                self.build(scratch, mark).expect("a fresh file holds the largest append")
            }
        };
        self.write(built, scratch, on_durable).await
    }

    /// Builds the next write of what is queued; none when the file has no room for it.
    fn build(&self, scratch: &mut Scratch, mark: bool) -> Option<PreparedWrite<H::Buf>> {
        scratch.frames.clear();
        let taken = self.take(scratch, mark)?;
        let durability = self.state.borrow_mut().take_durability();
        if mark {
            scratch.frames.push(write_builder::internal_frame(FrameKind::Mark));
        }
        let measured = scratch.builder.measure(&scratch.frames);
        let bytes = measured.next_multiple_of(BLOCK_BYTES);
        let target = self.state.borrow_mut().ring.allocate(bytes as u64);
        let mut buf = self.backend.buf_unzeroed(bytes);
        scratch.builder.fill(buf.bytes_mut(), &scratch.frames, target.lsn, target.seed);
        let frames = scratch.frames.len() as u64 - u64::from(mark);
        // The payloads are in the buffer: let go of them before the wait.
        scratch.frames.clear();
        Some(PreparedWrite { buf, target, measured, frames, taken, durability, mark })
    }

    /// Writes, and reports what is durable. Returns the next write when a full one has gathered meanwhile.
    async fn write(
        &self,
        built: PreparedWrite<H::Buf>,
        scratch: &mut Scratch,
        on_durable: &mut impl FnMut(Durable),
    ) -> Result<Option<PreparedWrite<H::Buf>>> {
        let PreparedWrite { buf, target, measured, frames, taken, durability, mark } = built;
        let bytes = buf.bytes().len();
        let mut write = pin!(self.file(target.slot).write_at(buf, target.position, durability));
        let mut next = None;
        let began = self.backend.now();
        self.state.borrow_mut().writing_since = Some(began);
        let (result, _) = poll_fn(|cx| {
            let written = write.as_mut().poll(cx);
            if written.is_pending() && next.is_none() {
                next = self.build_full(scratch, cx);
            }
            written
        })
        .await;
        let took = self.backend.now().since(began);
        {
            let state = &mut *self.state.borrow_mut();
            state.writing = false;
            state.writing_since = None;
            state.stats.count_time(took);
        }
        result.map_err(|error| scan::failed(&self.spec, target.slot, "written", &error))?;
        self.count(bytes, measured, frames, taken, mark);
        self.report(target, bytes, taken, on_durable);
        Ok(next)
    }

    /// How long the device has been busy with one write.
    pub fn writing_for(&self) -> Duration {
        let since = self.state.borrow().writing_since;
        since.map_or(Duration::ZERO, |since| self.backend.now().since(since))
    }

    /// Builds the next write when a full one has gathered; else asks to be woken then.
    fn build_full(&self, scratch: &mut Scratch, cx: &mut Context<'_>) -> Option<PreparedWrite<H::Buf>> {
        let fills = self.state.borrow().queue.fills(self.spec.write_bytes_max);
        if fills && let Some(built) = self.build(scratch, false) {
            return Some(built);
        }
        let state = &mut *self.state.borrow_mut();
        state.writing = true;
        state.waker = (!fills).then(|| cx.waker().clone());
        None
    }

    fn take(&self, scratch: &mut Scratch, mark: bool) -> Option<Dequeued> {
        let mut state = self.state.borrow_mut();
        let free_bytes = state.ring.free_bytes();
        let own = if mark { frame::frame_bytes(0) } else { 0 };
        state.queue.take(own, self.spec.write_bytes_max as u64, free_bytes, &mut scratch.frames)
    }

    fn count(&self, bytes: usize, measured: usize, frames: u64, taken: Dequeued, mark: bool) {
        let mut state = self.state.borrow_mut();
        state.unmarked = !mark;
        state.stats.count_write(bytes, bytes - measured);
        state.stats.appends += taken.appends;
        state.stats.frames += frames;
        state.stats.marks += u64::from(mark);
    }

    fn report(
        &self,
        target: WriteTarget,
        bytes: usize,
        taken: Dequeued,
        on_durable: &mut impl FnMut(Durable),
    ) {
        if taken.appends > 0 {
            on_durable(Durable {
                up_to: Ticket { seq: taken.up_to },
                file_seq: target.seq,
                lsn_start: target.lsn,
                lsn_end: target.lsn.plus(bytes as u64),
            });
        }
    }

    pub(super) fn file(&self, slot: usize) -> H::File {
        self.files.borrow()[slot].clone().expect("every place of the ring that has a file is open")
    }

    /// Nothing is taken or acked any more; the writer ends with the error.
    pub(crate) fn fail(&self, error: Error) {
        let mut state = self.state.borrow_mut();
        state.queue.clear();
        state.failed.get_or_insert(error);
        state.wake();
    }

    /// Why the journal takes nothing any more, if a write failed.
    pub fn failed(&self) -> Option<Error> {
        self.state.borrow().failed.clone()
    }

    /// The oldest live file; the one being written when no other is live.
    pub fn oldest(&self) -> Option<FileSpan> {
        Some(self.state.borrow().ring.oldest())
    }

    /// The oldest live file is no longer needed and may be written over.
    ///
    /// # Panics
    /// When it is not the oldest, or is the one being written.
    pub fn release(&self, seq: u64) {
        self.state.borrow_mut().ring.release(seq);
    }

    /// The number of the file being written.
    pub fn current_seq(&self) -> u64 {
        self.state.borrow().ring.current_seq()
    }

    /// The position behind everything written or being written.
    pub fn end(&self) -> Lsn {
        self.state.borrow().ring.end()
    }

    /// Live files, the one being written included.
    pub fn live_files(&self) -> usize {
        self.state.borrow().ring.live_files()
    }

    /// Files that may be written over.
    pub fn free_files(&self) -> usize {
        self.state.borrow().ring.free_files()
    }

    /// How many times the ring has gone round since it was formatted.
    pub fn turns(&self) -> u64 {
        let state = self.state.borrow();
        (state.ring.current_seq() - 1) / state.ring.slots() as u64
    }

    /// What the writer has done since the journal was opened.
    pub fn stats(&self) -> Stats {
        self.state.borrow().stats
    }
}

impl State {
    fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    /// How the write must go that has just taken from the queue. Who waits may wait for what is left there.
    pub(super) fn take_durability(&mut self) -> Durability {
        let durability = if self.expedited { Durability::Durable } else { Durability::Background };
        self.expedited &= !self.queue.is_empty();
        durability
    }

    /// Whether an idle journal must write a mark: something was written since the last, or lazy appends wait.
    fn wants_mark(&self) -> bool {
        self.unmarked || !self.queue.is_empty()
    }

    /// What there is to do at once. `timed` says whether the caller's wait ends with a mark.
    fn work(&self, timed: bool) -> Option<WriterAction> {
        if self.queue.is_urgent() {
            Some(WriterAction::Write)
        } else if self.closing {
            Some(if self.wants_mark() { WriterAction::Mark } else { WriterAction::Stop })
        } else if self.wants_mark() && !timed {
            Some(WriterAction::Wait)
        } else {
            None
        }
    }
}

/// The one running writer. A writer that is dropped in the middle leaves a write of unknown fate behind, so it
/// fails the journal like a failed write.
struct Running<'j>(&'j RefCell<State>);

impl Running<'_> {
    fn new(state: &RefCell<State>) -> Running<'_> {
        assert!(!std::mem::replace(&mut state.borrow_mut().running, true), "a journal has one writer");
        Running(state)
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        let mut state = self.0.borrow_mut();
        state.running = false;
        if !state.closing && state.failed.is_none() {
            state.queue.clear();
            state.failed =
                Some(Error::new(Code::LogFailed, "the journal's writer was dropped; restart the node"));
        }
    }
}
