//! The audit log: logins, denials and administrative changes, as `info` events of this module. Each class has
//! its own rate limit, so that a flood of denials cannot hide a change. Client-supplied text goes into
//! fields, which the log formatter escapes.

use crate::node::NodeSecurity;
use crate::resource::Resource;
use crate::session::Session;
use flumen_io::Mono;
use flumen_model::Error;
use flumen_model::security::Operation;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

const WINDOW: Duration = Duration::from_secs(10);
const DENIALS_PER_WINDOW: u64 = 100;
/// For each of failed logins and closed connections.
const REFUSALS_PER_WINDOW: u64 = 100;
/// For each of logins, changes and the console's reads, which only authenticated clients cause.
const ACTIONS_PER_WINDOW: u64 = 10_000;
/// An event that recurs with every HTTP request or health check is written once in this time.
const REPEAT_INTERVAL: Duration = Duration::from_secs(300);
/// One connection logs at most one denial in this time, which leaves most of the limit to other clients.
const DENIAL_INTERVAL: Duration = Duration::from_secs(1);

/// A limit on the log lines of one class in ten seconds, for all cores together.
#[derive(Debug, Default)]
pub struct LogLimiter {
    window: AtomicU64,
    lines: AtomicU64,
    suppressed: AtomicU64,
}

impl LogLimiter {
    /// If another line may be written, the number of lines that were suppressed since the last one.
    pub fn admit(&self, lines_max: u64, now: Mono) -> Option<u64> {
        let window = now.0 / WINDOW.as_nanos() as u64;
        if self.window.fetch_max(window, Relaxed) < window {
            self.lines.store(0, Relaxed);
        }
        if self.lines.fetch_add(1, Relaxed) < lines_max {
            return Some(self.suppressed.swap(0, Relaxed));
        }
        self.suppressed.fetch_add(1, Relaxed);
        None
    }
}

/// The rate limits of a node's audit log.
#[derive(Default)]
pub(crate) struct AuditLog {
    denials: LogLimiter,
    http_denials: LogLimiter,
    changes: LogLimiter,
    logins: LogLimiter,
    failed_logins: LogLimiter,
    closings: LogLimiter,
    reads: LogLimiter,
    /// The hashes of recent events. When two share a slot, they are only written more often.
    recent: [[AtomicU64; 32]; 32],
}

impl AuditLog {
    fn is_repeat(&self, principal: &str, subject: &str, peer: SocketAddr, now: Mono) -> bool {
        let event = (principal, subject, peer.ip(), now.0 / REPEAT_INTERVAL.as_nanos() as u64);
        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(event);
        let slots = self.recent.as_flattened();
        slots[hash as usize % slots.len()].swap(hash, Relaxed) == hash
    }
}

impl NodeSecurity {
    fn audit_login(
        &self,
        principal: &str,
        mechanism: &str,
        (peer, client_id): (SocketAddr, Option<&str>),
        now: Mono,
    ) {
        let Some(suppressed) = self.audit.logins.admit(ACTIONS_PER_WINDOW, now) else { return };
        tracing::info!(
            principal, mechanism, client_id, %peer, suppressed = (suppressed > 0).then_some(suppressed),
            "accepted login"
        );
    }

    /// Audits the login of a client that logs in for each request.
    pub fn audit_repeated_login(&self, principal: &str, mechanism: &str, peer: SocketAddr, now: Mono) {
        if !self.audit.is_repeat(principal, mechanism, peer, now) {
            self.audit_login(principal, mechanism, (peer, None), now);
        }
    }

    /// Audits that the console reads a topic for a user. Its own connections have the node's credentials.
    pub fn audit_console_read(&self, principal: &str, topic: &str, peer: SocketAddr, now: Mono) {
        let topic = Resource::Topic(topic).short_name();
        if !self.audit.is_repeat(principal, &format!("read {topic}"), peer, now)
            && let Some(suppressed) = self.audit.reads.admit(ACTIONS_PER_WINDOW, now)
        {
            let suppressed = (suppressed > 0).then_some(suppressed);
            tracing::info!(principal, topic, %peer, suppressed, "read records in the console");
        }
    }

    /// Audits a request on the HTTP port that is denied, or that would be if the node enforced security.
    pub fn audit_http_denial(
        &self,
        (principal, peer): (&str, SocketAddr),
        (operation, resource): (Operation, Resource<'_>),
        reason: &str,
        is_enforced: bool,
        now: Mono,
    ) {
        let Some(suppressed) = self.audit.http_denials.admit(DENIALS_PER_WINDOW, now) else { return };
        tracing::info!(
            principal, %operation, resource_type = %resource.resource_type(),
            resource = resource.short_name(), %peer,
            reason, suppressed = (suppressed > 0).then_some(suppressed),
            "{} an HTTP request", if is_enforced { "denied" } else { "enforce would deny" }
        );
    }

    pub(crate) fn audit_failed_login(
        &self,
        (peer, client_id): (SocketAddr, Option<&str>),
        mechanism: &str,
        user: Option<&str>,
        error: &Error,
        now: Mono,
    ) {
        self.counters.login_failures.add(1);
        let Some(suppressed) = self.audit.failed_logins.admit(REFUSALS_PER_WINDOW, now) else { return };
        tracing::info!(
            user, mechanism, client_id, %peer, %error, suppressed = (suppressed > 0).then_some(suppressed),
            "refused login"
        );
    }
}

impl Session {
    pub(crate) fn audit_login(&self, mechanism: &str, now: Mono) {
        self.node.audit_login(self.principal(), mechanism, (self.peer, Some(&self.client_id)), now);
    }

    pub(crate) fn audit_closing(&self, error: &Error, now: Mono) {
        let Some(suppressed) = self.node.audit.closings.admit(REFUSALS_PER_WINDOW, now) else { return };
        tracing::info!(
            principal = self.principal(), client_id = self.client_id, peer = %self.peer, %error,
            suppressed = (suppressed > 0).then_some(suppressed), "closed connection"
        );
    }

    pub(crate) fn audit_denial(&mut self, operation: Operation, resource: Resource<'_>, now: Mono) {
        self.node.counters.denials.add(1);
        let limiter = &self.node.audit.denials;
        if self.denial_logged.is_some_and(|logged| now.since(logged) < DENIAL_INTERVAL) {
            limiter.suppressed.fetch_add(1, Relaxed);
            return;
        }
        let Some(suppressed) = limiter.admit(DENIALS_PER_WINDOW, now) else { return };
        self.denial_logged = Some(now);
        tracing::info!(
            principal = self.principal(), %operation, resource_type = %resource.resource_type(),
            resource = resource.short_name(), client_id = self.client_id, peer = %self.peer,
            suppressed = (suppressed > 0).then_some(suppressed), "denied access"
        );
    }

    pub(crate) fn audit_change(&self, action: &str, object: &str, now: Mono) {
        let Some(suppressed) = self.node.audit.changes.admit(ACTIONS_PER_WINDOW, now) else { return };
        tracing::info!(
            principal = self.principal(), action, object = &object[..object.floor_char_boundary(4096)],
            client_id = self.client_id, peer = %self.peer,
            suppressed = (suppressed > 0).then_some(suppressed),
            "administrative change"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_line_of_a_window_reports_the_suppressed_ones() {
        let limiter = LogLimiter::default();
        let now = Mono(0);
        assert_eq!([(); 5].map(|()| limiter.admit(2, now)), [Some(0), Some(0), None, None, None]);
        assert_eq!([(); 3].map(|()| limiter.admit(2, now.plus(WINDOW))), [Some(3), Some(0), None]);
    }
}
