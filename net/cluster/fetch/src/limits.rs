//! The size and time limits of a fetch.

use flumen_io::Mono;
use flumen_model::node::transactions::Isolation;
use std::time::Duration;

/// The delay of a fetch that repeats one that just failed. Some clients never back off by themselves.
pub const REFUSED_WAIT: Duration = Duration::from_millis(100);
/// A wait may be longer by 1/n, up to the maximum.
const SLACK_DIVISOR: u32 = 64;
const SLACK_MAX: Duration = Duration::from_millis(100);

/// The limits of a fetch, for all its partitions together.
#[derive(Clone, Copy, Debug)]
pub struct FetchBounds {
    /// The maximum size of the response. Each shard gets a share, which one batch may exceed.
    pub bytes_max: usize,
    /// The fetch completes before `wait` is over once it has this many bytes.
    pub bytes_min: usize,
    /// The maximum time to wait for `bytes_min`.
    pub wait: Duration,
    /// The client has just received the same partition errors. They then shorten the wait instead of ending
    /// it.
    pub was_refused: bool,
    /// As in [`Fetch`](flumen_rpc::Fetch).
    pub isolation: Isolation,
}

/// The end of a wait, rounded up so that the fetches of idle consumers time out together and share a wake-up.
pub(crate) fn fetch_deadline(began: Mono, wait: Duration) -> Mono {
    let slack = (wait / SLACK_DIVISOR).min(SLACK_MAX).as_nanos() as u64;
    Mono(began.plus(wait).0.next_multiple_of(slack.max(1)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn idle_fetches_share_deadlines_and_never_end_early() {
        let wait = Duration::from_millis(500);
        let starts = (1..=2_000).map(|number| Mono(number * 250_000));
        assert!(
            starts
                .clone()
                .all(|began| (500..508).contains(&fetch_deadline(began, wait).since(began).as_millis()))
        );
        assert_eq!(BTreeSet::from_iter(starts.map(|began| fetch_deadline(began, wait))).len(), 64);
    }
}
