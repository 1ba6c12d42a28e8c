//! The reactor of the plain backend. epoll reports socket readiness. Urgent durable writes run on a dedicated
//! thread, so that they never queue behind other file operations.

use crate::check::OnDrop;
use crate::executor::{Direction, Helper};
use slab::Slab;
use std::cell::{Cell, RefCell};
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// The maximum number of events per `epoll_wait` call.
const EVENTS: usize = 256;
/// The key of the eventfd through which other threads wake this core.
const WOKEN: u64 = u64::MAX;

const NO_EVENT: libc::epoll_event = libc::epoll_event { events: 0, u64: 0 };

/// One direction of a socket.
#[derive(Default)]
struct Side {
    /// An event has arrived since the last wait began.
    is_ready: bool,
    /// The end of the stream may share its event with the last bytes, so it stays ready.
    has_ended: bool,
    waker: Option<Waker>,
}

struct Registration {
    socket: Rc<OwnedFd>,
    input: Side,
    output: Side,
}

impl Registration {
    fn side(&mut self, direction: Direction) -> &mut Side {
        match direction {
            Direction::In => &mut self.input,
            Direction::Out => &mut self.output,
        }
    }
}

/// The reactor of one core.
pub(crate) struct Poller {
    epoll: OwnedFd,
    events: RefCell<Box<[libc::epoll_event; EVENTS]>>,
    registrations: RefCell<Slab<Registration>>,
    writer: Helper,
    urgent: Cell<usize>,
}

impl Poller {
    /// `event` is the eventfd that ends a sleep, and must outlive the poller. `writer` must have one thread.
    pub(crate) fn new(event: RawFd, writer: Helper) -> io::Result<Poller> {
        // SAFETY: takes no pointers.
        let epoll = unsafe { libc::epoll_create1(libc::EPOLL_CLOEXEC) };
        if epoll < 0 {
            return Err(io::Error::last_os_error());
        }
        let poller = Poller {
            // SAFETY: the descriptor is new and has no other owner.
            epoll: unsafe { OwnedFd::from_raw_fd(epoll) },
            events: RefCell::new(Box::new([NO_EVENT; EVENTS])),
            registrations: RefCell::default(),
            writer,
            urgent: Cell::new(0),
        };
        // The eventfd is never read; each write is a separate edge.
        poller.control(libc::EPOLL_CTL_ADD, event, libc::EPOLLIN, WOKEN)?;
        Ok(poller)
    }

    /// Calls `epoll_ctl`, always edge-triggered.
    fn control(&self, change: libc::c_int, fd: RawFd, events: libc::c_int, key: u64) -> io::Result<()> {
        let mut event = libc::epoll_event { events: (events | libc::EPOLLET) as u32, u64: key };
        // SAFETY: the kernel only reads `event`, which outlives the call.
        match unsafe { libc::epoll_ctl(self.epoll.as_raw_fd(), change, fd, &raw mut event) } {
            0 => Ok(()),
            _ => Err(io::Error::last_os_error()),
        }
    }

    /// Registers a socket until [`Poller::deregister`]. Existing readiness counts as an event.
    pub(super) fn register(&self, socket: &Rc<OwnedFd>) -> io::Result<usize> {
        let mut registrations = self.registrations.borrow_mut();
        let entry = registrations.vacant_entry();
        let key = entry.key();
        let events = libc::EPOLLIN | libc::EPOLLOUT | libc::EPOLLRDHUP;
        self.control(libc::EPOLL_CTL_ADD, socket.as_raw_fd(), events, key as u64)?;
        entry.insert(Registration {
            socket: Rc::clone(socket),
            input: Side::default(),
            output: Side::default(),
        });
        Ok(key)
    }

    /// Waits for an event in one direction. An event since the last wait counts.
    pub(super) fn poll(&self, key: usize, direction: Direction, cx: &mut Context<'_>) -> Poll<()> {
        let mut registrations = self.registrations.borrow_mut();
        let side = registrations[key].side(direction);
        if std::mem::take(&mut side.is_ready) || side.has_ended {
            return Poll::Ready(());
        }
        match &mut side.waker {
            Some(waker) => waker.clone_from(cx.waker()),
            none => *none = Some(cx.waker().clone()),
        }
        Poll::Pending
    }

    /// Deregisters a socket without waking its waiters.
    pub(super) fn deregister(&self, key: usize) {
        let gone = self.registrations.borrow_mut().remove(key);
        // Deregister explicitly: a duplicate descriptor on another core would keep the registration alive.
        let forgotten = self.control(libc::EPOLL_CTL_DEL, gone.socket.as_raw_fd(), 0, 0);
        debug_assert!(forgotten.is_ok(), "the socket was registered: {forgotten:?}");
    }

    /// Dispatches pending events without blocking, and returns their number.
    pub(crate) fn poll_events(&self) -> usize {
        let mut events = self.events.borrow_mut();
        // SAFETY: the kernel writes at most `EVENTS` events into an array of that length, which outlives the
        // call.
        let got = unsafe {
            libc::epoll_wait(self.epoll.as_raw_fd(), events.as_mut_ptr(), EVENTS as libc::c_int, 0)
        };
        let Ok(got) = usize::try_from(got) else {
            let error = io::Error::last_os_error();
            assert_eq!(error.kind(), io::ErrorKind::Interrupted, "epoll_wait failed: {error}");
            return 0;
        };
        for event in &events[..got] {
            let key = event.u64;
            let happened = event.events as libc::c_int;
            if key != WOKEN {
                self.dispatch(key as usize, happened);
            }
        }
        got
    }

    fn dispatch(&self, key: usize, events: libc::c_int) {
        let either = libc::EPOLLERR | libc::EPOLLHUP;
        let of = [
            (Direction::In, either | libc::EPOLLIN | libc::EPOLLRDHUP),
            (Direction::Out, either | libc::EPOLLOUT),
        ];
        for (direction, _) in of.into_iter().filter(|(_, mask)| events & mask != 0) {
            let mut registrations = self.registrations.borrow_mut();
            // An earlier wake-up in this batch may have deregistered the socket.
            let Some(one) = registrations.get_mut(key) else { return };
            let side = one.side(direction);
            side.is_ready = true;
            side.has_ended |= direction == Direction::In && events & libc::EPOLLRDHUP != 0;
            let waker = side.waker.take();
            drop(registrations);
            if let Some(waker) = waker {
                waker.wake();
            }
        }
    }

    /// Sleeps until an event arrives or `limit` expires, then dispatches events.
    pub(crate) fn wait(&self, limit: Option<Duration>) {
        let limit = limit.map(|limit| libc::timespec {
            tv_sec: limit.as_secs().try_into().unwrap_or(libc::time_t::MAX),
            tv_nsec: limit.subsec_nanos().into(),
        });
        let limit = limit.as_ref().map_or(std::ptr::null(), std::ptr::from_ref);
        let mut epoll = libc::pollfd { fd: self.epoll.as_raw_fd(), events: libc::POLLIN, revents: 0 };
        // Use `ppoll`: `epoll_wait` has only millisecond resolution, and older seccomp profiles forbid
        // `epoll_pwait2`. The result is ignored, since the loop polls again in any case.
        //
        // SAFETY: `epoll` and the timeout outlive the call; no signal mask is given.
        unsafe { libc::ppoll(&raw mut epoll, 1, limit, std::ptr::null()) };
        self.poll_events();
    }

    /// Whether an urgent durable write is in flight.
    pub(crate) fn has_urgent_write(&self) -> bool {
        self.urgent.get() > 0
    }

    /// Runs an urgent call on the writer thread, where it queues only behind other urgent calls.
    pub(crate) async fn run_urgent<T: Send + 'static>(&self, call: impl FnOnce() -> T + Send + 'static) -> T {
        self.urgent.set(self.urgent.get() + 1);
        let _over = OnDrop::new(|| self.urgent.set(self.urgent.get() - 1));
        self.writer.call(call).await
    }

    /// Waits for the writes in flight.
    pub(crate) fn drain(&self) {
        self.writer.end();
    }
}
