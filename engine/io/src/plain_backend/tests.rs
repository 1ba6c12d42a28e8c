//! Poller tests beyond the contract: events are neither lost nor repeated, and a deregistered socket produces
//! none.

use super::{Interest, Poller};
use crate::executor::{Direction, Helper};
use std::io::{Read, Write};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

fn poller() -> (Rc<Poller>, UnixStream) {
    let (event, other) = UnixStream::pair().unwrap();
    // Never signalled; the poller only needs it to be open.
    let poller = Poller::new(event.as_raw_fd(), Helper::start("writer", 1).unwrap()).unwrap();
    std::mem::forget(event);
    (Rc::new(poller), other)
}

fn is_ready(interest: &Interest, socket: &Rc<OwnedFd>, direction: Direction) -> bool {
    match interest.poll(socket, direction, &mut Context::from_waker(Waker::noop())) {
        Poll::Ready(ready) => ready.is_ok(),
        Poll::Pending => false,
    }
}

#[test]
fn an_event_between_an_attempt_and_its_wait_is_not_lost() {
    let (poller, _event) = poller();
    let (near, mut far) = UnixStream::pair().unwrap();
    near.set_nonblocking(true).unwrap();
    let mut reader = near.try_clone().unwrap();
    let socket = Rc::new(OwnedFd::from(near));
    let interest = Interest::new(&poller);
    poller.poll_events();
    // Once before the socket is registered, then while it is.
    for round in 0..3 {
        assert!(reader.read(&mut [0; 8]).is_err(), "nothing is there yet");
        far.write_all(b"x").unwrap();
        if !is_ready(&interest, &socket, Direction::In) {
            assert!(poller.poll_events() > 0, "round {round}");
            assert!(is_ready(&interest, &socket, Direction::In), "round {round}");
        }
        assert_eq!(reader.read(&mut [0; 8]).unwrap(), 1);
        poller.poll_events();
        assert!(!is_ready(&interest, &socket, Direction::In), "one event ends one wait");
    }
    drop(far);
    poller.poll_events();
    assert!(is_ready(&interest, &socket, Direction::In) && is_ready(&interest, &socket, Direction::Out));
}

#[test]
fn a_deregistered_socket_produces_no_events() {
    let (poller, _event) = poller();
    let (near, mut far) = UnixStream::pair().unwrap();
    let socket = Rc::new(OwnedFd::from(near));
    let interest = Interest::new(&poller);
    assert!(!is_ready(&interest, &socket, Direction::In));
    // A second descriptor, as on another core, keeps the socket itself open.
    let elsewhere = socket.try_clone().unwrap();
    drop(interest);
    assert_eq!(Rc::strong_count(&socket), 1);
    drop(socket);
    poller.poll_events();
    far.write_all(b"x").unwrap();
    assert_eq!(poller.poll_events(), 0);
    drop(elsewhere);
}

#[test]
fn a_sleep_is_never_shorter_than_requested() {
    let (poller, _event) = poller();
    poller.poll_events();
    for micros in [50, 300, 2_500] {
        let limit = Duration::from_micros(micros);
        let start = Instant::now();
        poller.wait(Some(limit));
        assert!(start.elapsed() >= limit, "{:?} instead of {limit:?}", start.elapsed());
    }
}
