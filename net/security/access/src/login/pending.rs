//! The limits for connections that must log in and have not: on their requests, and on their number. When
//! there are too many, the oldest are closed first. Refusing only new ones would let a few idle sockets lock
//! every client out.

use crate::access::Access;
use flumen_io::IoBackend;
use flumen_model::{Code, Error, Result};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// The maximum size of a request before the login, including its framing.
const FRAME_BYTES_MAX: usize = 64 * 1024;
/// The maximum number of requests before the login, which bounds the unread responses. A login needs at most
/// five.
const REQUESTS_MAX: u32 = 16;
/// The oldest connections are closed above this number, or above a quarter of `connections_max`. At twice the
/// number, new connections are refused.
const CONNECTIONS_MAX: usize = 2048;

/// The connections of a node that wait for their login.
#[derive(Default)]
pub(super) struct PendingConnections {
    open: AtomicUsize,
    arrivals: AtomicUsize,
}

/// One connection's place among the [`PendingConnections`].
pub(super) struct Pending {
    all: Arc<PendingConnections>,
    arrival: usize,
    /// The number of connections that were already waiting.
    ahead: usize,
    requests: u32,
}

impl Drop for Pending {
    fn drop(&mut self) {
        self.all.open.fetch_sub(1, Relaxed);
    }
}

impl<B: IoBackend> Access<B> {
    /// Starts the limits for a new connection, if it must log in.
    pub fn await_login(&self) {
        if self.needs_login() {
            self.with_session(|session, _| {
                let all = session.node.logins.pending.clone();
                let arrival = all.arrivals.fetch_add(1, Relaxed);
                let ahead = all.open.fetch_add(1, Relaxed);
                session.login.pending = Some(Pending { all, arrival, ahead, requests: 0 });
            });
        }
    }

    /// Checks a frame of `bytes` bytes against the limits before the login. Call it before each read, and
    /// once when the frame is complete.
    ///
    /// # Errors
    /// `AuthenticationFailed` or `Busy`, after which the connection must be closed.
    #[inline]
    pub fn check_frame(&self, bytes: usize, is_complete: bool) -> Result<()> {
        // A large frame is always checked, because enforcing may have begun after the connection was opened.
        let is_limited = self
            .session
            .borrow()
            .as_ref()
            .is_some_and(|session| session.login.pending.is_some() || bytes > FRAME_BYTES_MAX);
        if is_limited { self.check_limits(bytes, is_complete) } else { Ok(()) }
    }

    #[cold]
    fn check_limits(&self, bytes: usize, is_complete: bool) -> Result<()> {
        if !self.is_awaiting_login() {
            return Ok(());
        }
        let refuse = |limit: &str| {
            let message = format!(
                "a client that has not logged in may send {limit}; configure SASL or a client certificate"
            );
            Err(Error::new(Code::AuthenticationFailed, message))
        };
        if bytes > FRAME_BYTES_MAX {
            return refuse("requests of at most 64 KiB");
        }
        self.with_login(|session, _| {
            let Some(pending) = &mut session.login.pending else { return Ok(()) };
            pending.requests += u32::from(is_complete);
            if pending.ahead >= 2 * self.pending_max() {
                Err(too_many())
            } else if pending.requests > REQUESTS_MAX {
                refuse(&format!("at most {REQUESTS_MAX} requests"))
            } else {
                Ok(())
            }
        })?
    }

    /// Fails if too many connections wait for their login, and this is one of the oldest.
    pub(crate) fn check_pending(&self) -> Result<()> {
        let is_displaced = |pending: &Pending| {
            let newer = pending.all.arrivals.load(Relaxed) - pending.arrival - 1;
            pending.all.open.load(Relaxed) > self.pending_max() && newer >= self.pending_max()
        };
        let must_close = self.is_awaiting_login()
            && self
                .session
                .borrow()
                .as_ref()
                .and_then(|session| session.login.pending.as_ref())
                .is_some_and(is_displaced);
        if must_close { Err(too_many()) } else { Ok(()) }
    }

    /// As [`Access::needs_login`], and ends the limits once the node no longer enforces.
    fn is_awaiting_login(&self) -> bool {
        let needs_login = self.needs_login();
        if !needs_login && let Some(session) = self.session.borrow_mut().as_mut() {
            session.login.pending = None;
        }
        needs_login
    }

    fn pending_max(&self) -> usize {
        (self.shard.live().limits.connections_max / 4).clamp(1, CONNECTIONS_MAX)
    }
}

fn too_many() -> Error {
    Error::new(Code::Busy, "too many connections to this node have not logged in; retry later")
}
