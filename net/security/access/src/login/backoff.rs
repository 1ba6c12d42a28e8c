//! The delay before a refusal, which grows for an address that keeps failing. A correct login is never
//! delayed, so one misconfigured client cannot lock out the others behind its NAT.

use crate::node::NodeSecurity;
use flumen_io::Mono;
use flumen_model::Error;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// Kafka's `connection.failed.authentication.delay.ms`.
const DELAY_MIN: Duration = Duration::from_millis(100);
const DELAY_MAX: Duration = Duration::from_millis(2500);
/// One failure is forgotten per interval.
const FORGET_INTERVAL: Duration = Duration::from_secs(10);
/// The delay doubles with each failure beyond these.
const FAILURES_TOLERATED: u32 = 3;
const FAILURES_MAX: u32 = 10;
const SLOT_BITS: u32 = 10;

/// For each hash of an address, the time at which all its failures are forgotten. Addresses that collide
/// share their failures, which keeps the memory fixed.
pub(super) struct Backoff(Box<[AtomicU64]>);

impl Default for Backoff {
    fn default() -> Backoff {
        Backoff((0..1 << SLOT_BITS).map(|_| AtomicU64::new(0)).collect())
    }
}

impl Backoff {
    /// Whether the address keeps failing.
    pub(super) fn is_failing(&self, address: IpAddr, now: Mono) -> bool {
        self.failures(address, now) > FAILURES_TOLERATED
    }

    /// Records a failure and returns its delay.
    fn record(&self, address: IpAddr, now: Mono) -> Duration {
        let latest = now.plus(FORGET_INTERVAL * FAILURES_MAX);
        let extend = |until: u64| Some(Mono(until).max(now).plus(FORGET_INTERVAL).min(latest).0);
        let _ = self.slot(address).try_update(Relaxed, Relaxed, extend);
        (DELAY_MIN * (1 << self.failures(address, now).saturating_sub(FAILURES_TOLERATED))).min(DELAY_MAX)
    }

    fn failures(&self, address: IpAddr, now: Mono) -> u32 {
        let remaining = Mono(self.slot(address).load(Relaxed)).since(now);
        (remaining.as_nanos().div_ceil(FORGET_INTERVAL.as_nanos()) as u32).min(FAILURES_MAX)
    }

    fn slot(&self, address: IpAddr) -> &AtomicU64 {
        let bits = match address.to_canonical() {
            IpAddr::V4(address) => u64::from(address.to_bits()),
            // One host may have a whole /64.
            IpAddr::V6(address) => (address.to_bits() >> 64) as u64,
        };
        // Fibonacci hashing.
        &self.0[(bits.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (64 - SLOT_BITS)) as usize]
    }
}

impl NodeSecurity {
    /// Counts and audits a failed login that is not part of a session, such as one over HTTP. Returns how
    /// long to delay the refusal.
    pub fn record_failed_login(
        &self,
        peer: SocketAddr,
        mechanism: &str,
        user: Option<&str>,
        error: &Error,
        now: Mono,
    ) -> Duration {
        self.fail_login((peer, None), mechanism, user, error, now)
    }

    /// `client` is the address and the client id.
    pub(super) fn fail_login(
        &self,
        client: (SocketAddr, Option<&str>),
        mechanism: &str,
        user: Option<&str>,
        error: &Error,
        now: Mono,
    ) -> Duration {
        self.audit_failed_login(client, mechanism, user, error, now);
        self.logins.backoff.record(client.0.ip(), now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_doubles_for_one_address_and_is_forgotten() {
        let backoff = Backoff::default();
        let now = Mono(1);
        let [failing, same_host, other] =
            ["fd00:0:0:1::1", "fd00:0:0:1::2", "fd00:0:0:2::1"].map(|ip| ip.parse().unwrap());
        let delays: Vec<_> = (0..100).map(|_| backoff.record(failing, now).as_millis()).collect();
        assert_eq!((&delays[..8], delays[99]), (&[100, 100, 100, 200, 400, 800, 1600, 2500][..], 2500));
        assert!(backoff.is_failing(same_host, now) && !backoff.is_failing(other, now));
        assert_eq!(backoff.record(failing, now.plus(FORGET_INTERVAL * FAILURES_MAX)), DELAY_MIN);
    }
}
