//! The admission of expensive login checks to the compute thread. TLS handshakes share that thread, so only a
//! few checks are submitted at a time. Addresses that keep failing have their own queue, and do not hold up
//! other clients.

use crate::access::Access;
use flumen_io::IoBackend;
use flumen_model::{Code, Error, Result};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

const RUNNING_MAX: u64 = 4;
const RUNNING_MAX_OF_FAILING: u64 = 1;
/// A waiter sleeps this long for each check ahead of it, which is less than a PBKDF2 takes.
const WAIT_PER_CHECK: Duration = Duration::from_micros(500);

#[derive(Default)]
pub(super) struct Queues {
    ordinary: Queue,
    failing: Queue,
}

/// A ticket queue, which all cores can share without a lock.
#[derive(Default)]
struct Queue {
    issued: AtomicU64,
    returned: AtomicU64,
}

struct Ticket<'a> {
    queue: &'a Queue,
    number: u64,
}

impl Queue {
    fn join(&self) -> Ticket<'_> {
        Ticket { queue: self, number: self.issued.fetch_add(1, Relaxed) }
    }
}

impl Ticket<'_> {
    fn checks_ahead(&self) -> u64 {
        self.number.saturating_sub(self.queue.returned.load(Relaxed))
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        self.queue.returned.fetch_add(1, Relaxed);
    }
}

impl<B: IoBackend> Access<B> {
    /// Runs `check` on the compute thread, after the checks that arrived earlier.
    pub(super) async fn compute<T: Send + 'static>(
        &self,
        check: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T> {
        let (node, host) = self.with_login(|session, _| (session.node.clone(), session.host()))?;
        let (ticket, running_max) = match node.logins.backoff.is_failing(host, self.now()) {
            true => (node.logins.queues.failing.join(), RUNNING_MAX_OF_FAILING),
            false => (node.logins.queues.ordinary.join(), RUNNING_MAX),
        };
        let until = self.now().plus(Duration::from_millis(self.shard.limits().handshake_ms_max));
        while ticket.checks_ahead() >= running_max {
            if self.now() >= until {
                return Err(Error::new(
                    Code::Busy,
                    "failed to check the login: too many are waiting; retry later",
                ));
            }
            self.shard.backend().sleep(WAIT_PER_CHECK * (ticket.checks_ahead().min(1000) as u32 + 1)).await;
        }
        Ok(self.shard.backend().compute(check).await)
    }
}
