//! Single-core async primitives: an allocation-free notification, a queue, a semaphore, select, join and
//! timeout. They use plain `Rc` and `Cell` and work on any backend. They never cross cores or block, and hold
//! no borrow across an await or a wake-up.

mod map;
mod scan_pacer;
mod semaphore;

pub use map::{Map, map};
pub use scan_pacer::ScanPacer;
pub use semaphore::{Semaphore, SemaphorePermit};

use crate::IoBackend;
use pin_project_lite::pin_project;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::fmt;
use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// The output of whichever future completed first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Either<A, B> {
    /// The first future completed.
    Left(A),
    /// The second future completed.
    Right(B),
}

/// Waits for the first of two futures and drops the other. `a` wins a tie, so pass the future that must not
/// starve as `a`. Both futures must be cancel-safe.
pub fn select2<A: Future, B: Future>(a: A, b: B) -> Select<A, B> {
    Select { a, b }
}

pin_project! {
    /// The future returned by [`select2`]. It stores each future once, unlike an `async` function with pinned
    /// arguments.
    #[must_use = "futures do nothing unless awaited"]
    pub struct Select<A, B> {
        #[pin]
        a: A,
        #[pin]
        b: B,
    }
}

impl<A: Future, B: Future> Future for Select<A, B> {
    type Output = Either<A::Output, B::Output>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let race = self.project();
        if let Poll::Ready(value) = race.a.poll(cx) {
            return Poll::Ready(Either::Left(value));
        }
        race.b.poll(cx).map(Either::Right)
    }
}

/// Runs two futures concurrently and returns both outputs.
pub async fn join2<A, B>(a: impl Future<Output = A>, b: impl Future<Output = B>) -> (A, B) {
    let mut a = pin!(a);
    let mut b = pin!(b);
    let (mut first, mut second) = (None, None);
    poll_fn(|cx| {
        if first.is_none()
            && let Poll::Ready(value) = a.as_mut().poll(cx)
        {
            first = Some(value);
        }
        if second.is_none()
            && let Poll::Ready(value) = b.as_mut().poll(cx)
        {
            second = Some(value);
        }
        if first.is_some() && second.is_some() { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
    (first.expect("the loop ends with both"), second.expect("the loop ends with both"))
}

/// The number of subscribers to wake before [`yield_to_deliveries`]. Each takes about 10 µs.
pub const DELIVERIES_PER_STEP: usize = 8;

/// Yields until the tasks that were just woken have built their responses, and the connections have sent
/// them. The queue of ready tasks then stays short, and an ack passes through it several times.
pub async fn yield_to_deliveries<H: IoBackend>(backend: &H) {
    backend.yield_now().await;
    backend.yield_now().await;
}

/// The error of an expired [`timeout`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Elapsed;

impl fmt::Display for Elapsed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "timed out")
    }
}

impl std::error::Error for Elapsed {}

/// Returns the future's output, or drops the future once `limit` expires. If both happen at once, the output
/// wins.
pub async fn timeout<H: IoBackend, T>(
    backend: &H,
    limit: Duration,
    future: impl Future<Output = T>,
) -> Result<T, Elapsed> {
    match select2(future, backend.sleep(limit)).await {
        Either::Left(value) => Ok(value),
        Either::Right(()) => Err(Elapsed),
    }
}

/// Wakes tasks of one core in FIFO order. Notifying never allocates, and waiting allocates only while the
/// number of waiters grows.
#[derive(Default)]
pub struct Notify {
    waiters: RefCell<VecDeque<(u64, Waker)>>,
    next_id: Cell<u64>,
    permit: Cell<bool>,
    rounds: Cell<u64>,
}

impl Notify {
    /// Creates a `Notify` without waiters or a permit.
    pub fn new() -> Notify {
        Notify::default()
    }

    /// Wakes the longest-waiting task. If there is none, stores a single permit that completes the next wait
    /// immediately.
    #[inline]
    pub fn notify_one(&self) {
        let first = self.waiters.borrow_mut().pop_front();
        match first {
            Some((_, waker)) => waker.wake(),
            None => self.permit.set(true),
        }
    }

    /// Wakes all current waiters, without storing a permit.
    #[inline]
    pub fn notify_all(&self) {
        self.rounds.set(self.rounds.get() + 1);
        let end = self.next_id.get();
        while let Some(waker) = self.pop_before(end) {
            waker.wake();
        }
    }

    /// Waits for a notification. The future observes [`Notify::notify_all`] from this call on, and
    /// [`Notify::notify_one`] from its first poll on. If dropped, it passes an unused notification to the
    /// next waiter.
    pub fn notified(&self) -> Notified<'_> {
        Notified { notify: self, id: None, round: self.rounds.get(), done: false }
    }

    #[inline]
    fn pop_before(&self, end: u64) -> Option<Waker> {
        let mut waiters = self.waiters.borrow_mut();
        if waiters.front().is_some_and(|(id, _)| *id < end) {
            return waiters.pop_front().map(|(_, waker)| waker);
        }
        None
    }

    fn wait(&self, waker: &Waker) -> u64 {
        let id = self.next_id.get();
        self.next_id.set(id + 1);
        let mut waiters = self.waiters.borrow_mut();
        if waiters.capacity() == 0 {
            // There are thousands of these, and most have one waiter.
            waiters.reserve_exact(1);
        }
        waiters.push_back((id, waker.clone()));
        id
    }

    /// Whether the waiter is still queued. If so, updates its waker.
    fn still_waits(&self, id: u64, waker: &Waker) -> bool {
        let mut waiters = self.waiters.borrow_mut();
        match waiters.binary_search_by_key(&id, |(id, _)| *id) {
            Ok(place) => {
                waiters[place].1.clone_from(waker);
                true
            }
            Err(_) => false,
        }
    }

    fn forget(&self, id: u64) -> bool {
        let mut waiters = self.waiters.borrow_mut();
        match waiters.binary_search_by_key(&id, |(id, _)| *id) {
            Ok(place) => waiters.remove(place).is_some(),
            Err(_) => false,
        }
    }
}

impl fmt::Debug for Notify {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Notify({} waiting)", self.waiters.borrow().len())
    }
}

/// The future returned by [`Notify::notified`].
#[derive(Debug)]
pub struct Notified<'a> {
    notify: &'a Notify,
    id: Option<u64>,
    round: u64,
    done: bool,
}

impl Future for Notified<'_> {
    type Output = ();

    #[inline]
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let ready = match self.id {
            _ if self.round != self.notify.rounds.get() => true,
            Some(id) => !self.notify.still_waits(id, cx.waker()),
            None if self.notify.permit.replace(false) => true,
            None => {
                self.id = Some(self.notify.wait(cx.waker()));
                false
            }
        };
        if !ready {
            return Poll::Pending;
        }
        self.done = true;
        Poll::Ready(())
    }
}

impl Drop for Notified<'_> {
    #[inline]
    fn drop(&mut self) {
        let Some(id) = self.id else { return };
        if self.done || self.notify.forget(id) {
            return;
        }
        // Notified, but dropped before it ran. A `notify_one` must be passed to the next waiter; a
        // `notify_all` has already reached it.
        if self.round == self.notify.rounds.get() {
            self.notify.notify_one();
        }
    }
}

struct QueueState<T> {
    items: RefCell<VecDeque<T>>,
    capacity: usize,
    closed: Cell<bool>,
    filled: Notify,
    freed: Notify,
}

/// A FIFO queue between tasks of one core. Clones share the queue.
pub struct LocalQueue<T>(Rc<QueueState<T>>);

impl<T> Clone for LocalQueue<T> {
    fn clone(&self) -> Self {
        LocalQueue(Rc::clone(&self.0))
    }
}

impl<T> LocalQueue<T> {
    /// A queue of at most `capacity` items. Memory is allocated as it fills.
    pub fn bounded(capacity: usize) -> LocalQueue<T> {
        assert!(capacity > 0, "a queue needs a capacity of at least 1");
        LocalQueue(Rc::new(QueueState {
            items: RefCell::new(VecDeque::new()),
            capacity,
            closed: Cell::new(false),
            filled: Notify::new(),
            freed: Notify::new(),
        }))
    }

    /// A queue without a limit. Its producers must be bounded by other means.
    pub fn unbounded() -> LocalQueue<T> {
        LocalQueue::bounded(usize::MAX)
    }

    /// Pushes an item, or returns it if the queue is full or closed.
    pub fn try_push(&self, item: T) -> Result<(), T> {
        if self.is_closed() || self.len() >= self.0.capacity {
            return Err(item);
        }
        self.0.items.borrow_mut().push_back(item);
        self.0.filled.notify_one();
        Ok(())
    }

    /// Pushes an item, waiting for capacity. Returns the item if the queue is closed.
    pub async fn push(&self, item: T) -> Result<(), T> {
        let mut item = item;
        loop {
            item = match self.try_push(item) {
                Ok(()) => return Ok(()),
                Err(item) if self.is_closed() => return Err(item),
                Err(item) => item,
            };
            self.0.freed.notified().await;
        }
    }

    /// Pops the oldest item, if there is one.
    pub fn try_pop(&self) -> Option<T> {
        let item = self.0.items.borrow_mut().pop_front()?;
        self.0.freed.notify_one();
        Some(item)
    }

    /// Pops the oldest item, waiting for one. Returns `None` once the queue is closed and empty. Cancel-safe.
    pub async fn pop(&self) -> Option<T> {
        loop {
            if let Some(item) = self.try_pop() {
                return Some(item);
            }
            if self.is_closed() {
                return None;
            }
            self.0.filled.notified().await;
        }
    }

    /// Rejects further pushes and wakes all waiters. Queued items can still be popped.
    pub fn close(&self) {
        self.0.closed.set(true);
        self.0.filled.notify_all();
        self.0.freed.notify_all();
    }

    /// Whether [`LocalQueue::close`] was called.
    pub fn is_closed(&self) -> bool {
        self.0.closed.get()
    }

    /// The number of queued items.
    pub fn len(&self) -> usize {
        self.0.items.borrow().len()
    }

    /// Whether the queue is empty.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl<T> fmt::Debug for LocalQueue<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "LocalQueue({} items)", self.len())
    }
}
