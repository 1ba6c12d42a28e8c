//! The reactor of the plain host: epoll says which sockets can be tried again, and a thread of its own does the writes that
//! somebody waits for, so that they stand behind no other work on files.

use crate::check::OnDrop;
use crate::executor::{Direction, Helper};
use slab::Slab;
use std::cell::{Cell, RefCell};
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// Events that one call takes; the rest comes with the next.
const EVENTS: usize = 256;
/// The event that another thread woke this core.
const WOKEN: u64 = u64::MAX;

const NO_EVENT: libc::epoll_event = libc::epoll_event { events: 0, u64: 0 };

/// One direction of a socket.
#[derive(Default)]
struct Side {
    /// Something has happened since the last wait began.
    is_ready: bool,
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
    /// `event` ends a sleep when it is counted up, and stays open as long as the poller. `writer` has one thread.
    pub(crate) fn new(event: RawFd, writer: Helper) -> io::Result<Poller> {
        // SAFETY: takes no pointers.
        let epoll = unsafe { libc::epoll_create1(libc::EPOLL_CLOEXEC) };
        if epoll < 0 {
            return Err(io::Error::last_os_error());
        }
        let poller = Poller {
            // SAFETY: the descriptor is new, and nobody else's.
            epoll: unsafe { OwnedFd::from_raw_fd(epoll) },
            events: RefCell::new(Box::new([NO_EVENT; EVENTS])),
            registrations: RefCell::default(),
            writer,
            urgent: Cell::new(0),
        };
        // Nobody reads the event: each count is an edge of its own.
        poller.control(libc::EPOLL_CTL_ADD, event, libc::EPOLLIN, WOKEN)?;
        Ok(poller)
    }

    /// Changes what is watched, always by its edges.
    fn control(&self, change: libc::c_int, fd: RawFd, events: libc::c_int, key: u64) -> io::Result<()> {
        let mut event = libc::epoll_event { events: (events | libc::EPOLLET) as u32, u64: key };
        // SAFETY: the kernel only reads `event`, which outlives the call.
        match unsafe { libc::epoll_ctl(self.epoll.as_raw_fd(), change, fd, &raw mut event) } {
            0 => Ok(()),
            _ => Err(io::Error::last_os_error()),
        }
    }

    /// Watches a socket until [`Poller::forget`]. What is ready already counts as an event.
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

    /// Waits for an event of a direction; one that came since the last wait counts.
    pub(super) fn poll(&self, key: usize, direction: Direction, cx: &mut Context<'_>) -> Poll<()> {
        let mut registrations = self.registrations.borrow_mut();
        let side = registrations[key].side(direction);
        if std::mem::take(&mut side.is_ready) {
            return Poll::Ready(());
        }
        match &mut side.waker {
            Some(waker) => waker.clone_from(cx.waker()),
            none => *none = Some(cx.waker().clone()),
        }
        Poll::Pending
    }

    /// Lets a socket go. Nobody is woken.
    pub(super) fn deregister(&self, key: usize) {
        let gone = self.registrations.borrow_mut().remove(key);
        // By name: its second descriptor on another core would keep it watched.
        let forgotten = self.control(libc::EPOLL_CTL_DEL, gone.socket.as_raw_fd(), 0, 0);
        debug_assert!(forgotten.is_ok(), "it was watched: {forgotten:?}");
    }

    /// Takes what has happened, without waiting; says how many events that were.
    pub(crate) fn poll_events(&self) -> usize {
        let mut events = self.events.borrow_mut();
        // SAFETY: the kernel writes at most so many events, into an array of that length, which outlives the call.
        let got = unsafe {
            libc::epoll_wait(self.epoll.as_raw_fd(), events.as_mut_ptr(), EVENTS as libc::c_int, 0)
        };
        let Ok(got) = usize::try_from(got) else {
            let error = io::Error::last_os_error();
            assert_eq!(error.kind(), io::ErrorKind::Interrupted, "epoll is broken: {error}");
            return 0;
        };
        for event in &events[..got] {
            let (key, happened) = (event.u64, event.events as libc::c_int);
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
            // One that was woken before it in this round may have let it go.
            let Some(one) = registrations.get_mut(key) else { return };
            let side = one.side(direction);
            side.is_ready = true;
            let waker = side.waker.take();
            drop(registrations);
            if let Some(waker) = waker {
                waker.wake();
            }
        }
    }

    /// Sleeps until something happens or the time is over, and takes it.
    pub(crate) fn wait(&self, limit: Option<Duration>) {
        let limit = limit.map(|limit| libc::timespec {
            tv_sec: limit.as_secs().try_into().unwrap_or(libc::time_t::MAX),
            tv_nsec: limit.subsec_nanos().into(),
        });
        let limit = limit.as_ref().map_or(std::ptr::null(), std::ptr::from_ref);
        let mut epoll = libc::pollfd { fd: self.epoll.as_raw_fd(), events: libc::POLLIN, revents: 0 };
        // epoll's own wait counts in milliseconds, or is forbidden where its newer kind is not known yet.
        // SAFETY: `epoll` and the time outlive the call; no signal mask is given. Whatever ends the wait, the loop
        // comes again.
        unsafe { libc::ppoll(&raw mut epoll, 1, limit, std::ptr::null()) };
        self.poll_events();
    }

    /// Whether somebody waits for a durable write.
    pub(crate) fn has_urgent_write(&self) -> bool {
        self.urgent.get() > 0
    }

    /// Runs a call that somebody waits for, behind nothing but its like.
    pub(crate) async fn run_urgent<T: Send + 'static>(&self, call: impl FnOnce() -> T + Send + 'static) -> T {
        self.urgent.set(self.urgent.get() + 1);
        let _over = OnDrop::new(|| self.urgent.set(self.urgent.get() - 1));
        self.writer.call(call).await
    }

    /// Waits for the writes that were begun.
    pub(crate) fn drain(&self) {
        self.writer.end();
    }
}
