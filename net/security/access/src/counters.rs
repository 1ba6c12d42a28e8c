//! The node's counters of security events, for metrics. Requests that are allowed and not throttled touch
//! none.

use std::sync::atomic::{AtomicU64, Ordering};

/// A counter that all cores share.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    /// Increases the counter.
    pub fn add(&self, amount: u64) {
        self.0.fetch_add(amount, Ordering::Relaxed);
    }

    /// The total so far.
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// The security events since the node started.
#[derive(Debug, Default)]
pub struct Counters {
    /// Completed TLS handshakes with clients.
    pub handshakes: Counter,
    /// Failed TLS handshakes with clients, including plaintext clients that were rejected.
    pub handshake_failures: Counter,
    /// Successful SASL logins and re-authentications.
    pub logins: Counter,
    /// Failed logins.
    pub login_failures: Counter,
    /// Operations that the ACLs denied.
    pub denials: Counter,
    /// Requests that put a client over its quota.
    pub throttled_requests: Counter,
    /// The total throttle time of the requests that put a client over its quota.
    pub throttle_ms: Counter,
}
