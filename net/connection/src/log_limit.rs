//! A rate limit for log events that unauthenticated clients cause. No I/O.

use flumen_io::Mono;
use std::cell::{Cell, RefCell};
use std::net::IpAddr;
use std::time::Duration;

const WINDOW: Duration = Duration::from_secs(60);
const EVENTS_PER_WINDOW_MAX: usize = 32;
/// One address cannot use up the window by varying its errors.
const EVENTS_PER_ADDRESS_MAX: usize = 4;

/// Admits each reason once per address and minute, so that a client that retries does not hide the others.
#[derive(Debug, Default)]
pub struct LogLimit {
    window_start: Cell<Option<Mono>>,
    logged: RefCell<Vec<(IpAddr, String)>>,
    suppressed: Cell<u64>,
}

impl LogLimit {
    /// If the event should be logged, returns the number of events that were suppressed since the last one.
    pub fn admit(&self, now: Mono, address: IpAddr, reason: &str) -> Option<u64> {
        let mut logged = self.logged.borrow_mut();
        if self.window_start.get().is_none_or(|start| now.since(start) >= WINDOW) {
            self.window_start.set(Some(now));
            logged.clear();
        }
        let of_address = || logged.iter().filter(|(from, _)| *from == address);
        if logged.len() == EVENTS_PER_WINDOW_MAX
            || of_address().count() == EVENTS_PER_ADDRESS_MAX
            || of_address().any(|(_, known)| known == reason)
        {
            self.suppressed.set(self.suppressed.get() + 1);
            return None;
        }
        logged.push((address, reason.to_owned()));
        Some(self.suppressed.take())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_noisy_client_is_logged_a_few_times_per_minute_and_hides_no_other() {
        let limit = LogLimit::default();
        let start = Mono(1);
        let address = |host| IpAddr::from([10, 0, 0, host]);
        let logged = (0..100).filter_map(|n| limit.admit(start, address(1), &format!("reason {}", n / 10)));
        assert_eq!(logged.collect::<Vec<_>>(), [0, 9, 9, 9]);
        assert_eq!(limit.admit(start, address(2), "reason 0"), Some(69));
        assert_eq!((3..100).filter_map(|host| limit.admit(start, address(host), "")).count(), 27);
        assert_eq!(limit.admit(start.plus(WINDOW), address(1), "reason 0"), Some(70));
    }
}
