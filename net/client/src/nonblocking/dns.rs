//! A connection attempt to a DNS name. It connects to the first addresses while it waits for those of the
//! other family (RFC 8305).

mod exchange;
mod message;
mod query;
mod search;
#[cfg(test)]
mod tests;

pub(super) use search::SearchPlan;

use super::socket::Socket;
use crate::blocking::socket::failed;
use crate::core::moment::Moment;
use crate::nonblocking::connecting::{ConnectState, Connecting};
use flumen_model::{Error, Result};
use rustix::event::epoll::{self, CreateFlags, EventData, EventFlags};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use search::Search;
use std::os::fd::{AsFd, OwnedFd};

#[derive(Debug)]
pub(super) struct Lookup {
    /// Readable when a socket of the search or of an attempt is ready.
    pub(super) epoll: OwnedFd,
    search: Box<Search>,
    /// At most one for each address family.
    attempts: Vec<Connecting>,
    connect_error: Option<Error>,
}

impl Lookup {
    pub(super) fn begin(plan: SearchPlan, now: Moment) -> Result<Lookup> {
        let search = Box::new(Search::begin(plan, now));
        Ok(Lookup { epoll: watch(&search, &[])?, search, attempts: Vec::new(), connect_error: None })
    }

    pub(super) fn deadline(&self) -> Option<Moment> {
        self.search.deadline()
    }

    pub(super) fn advance(mut self, address: &str, abandoned: usize, now: Moment) -> Result<Socket> {
        let found = self.search.poll(now);
        let added = (!found.is_empty()).then(|| Connecting::to_any(address, found, abandoned));
        for attempt in std::mem::take(&mut self.attempts).into_iter().map(Ok).chain(added) {
            match attempt.and_then(check_if_ready) {
                Ok(ConnectState::Connected(stream)) => {
                    return Ok(Socket::connected(stream));
                }
                Ok(ConnectState::InProgress(attempt)) => self.attempts.push(attempt),
                Err(error) => self.connect_error = Some(error),
            }
        }
        if self.attempts.is_empty() && self.search.deadline().is_none() {
            return Err(self.connect_error.unwrap_or_else(|| self.search.error()));
        }
        self.epoll = watch(&self.search, &self.attempts)?;
        Ok(Socket::Resolving(self))
    }
}

fn check_if_ready(attempt: Connecting) -> Result<ConnectState> {
    match poll(&mut [PollFd::new(&attempt.stream, PollFlags::OUT)], Some(&Timespec::default())) {
        Ok(1) => attempt.check(),
        _ => Ok(ConnectState::InProgress(attempt)),
    }
}

/// Each step gets a new epoll set, because a closed socket stays in the old one while a forked child has a
/// copy.
fn watch(search: &Search, attempts: &[Connecting]) -> Result<OwnedFd> {
    let attempts = attempts.iter().map(|attempt| (attempt.stream.as_fd(), EventFlags::OUT));
    let watched = epoll::create(CreateFlags::CLOEXEC).and_then(|epoll| {
        for (socket, interest) in search.exchanges().map(exchange::Exchange::interest).chain(attempts) {
            epoll::add(&epoll, socket, EventData::new_u64(0), interest)?;
        }
        Ok(epoll)
    });
    watched.map_err(|error| failed("watch", &error.into()))
}
