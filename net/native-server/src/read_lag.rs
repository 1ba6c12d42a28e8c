//! The time for which a connection's requests wait before its reader handles them. The reader yields between requests,
//! so on a saturated core that can exceed a short lock. No I/O.

use flumen_connection::RECEIVE_BYTES_MIN;
use flumen_io::Mono;
use std::time::Duration;

/// A shorter lag is harmless even to the shortest lock.
const REPORTED_MIN: Duration = Duration::from_millis(20);
const REPORT_INTERVAL: Duration = Duration::from_millis(250);

pub(crate) struct ReadLag {
    read_at: Mono,
    handled_at: Mono,
    /// The longest time for which the requests of the last read may have waited in the socket.
    before_read: Duration,
    /// The last read may have left requests in the socket.
    has_left_some: bool,
    report_at: Mono,
}

impl ReadLag {
    pub(crate) fn starting_at(now: Mono) -> ReadLag {
        ReadLag {
            read_at: now,
            handled_at: now,
            before_read: Duration::ZERO,
            has_left_some: false,
            report_at: now,
        }
    }

    pub(crate) fn note_read(&mut self, bytes: usize, is_buffer_full: bool, now: Mono) {
        let earlier = if self.has_left_some { self.before_read } else { Duration::ZERO };
        self.before_read = earlier + self.handled_at.since(self.read_at);
        // Over TLS, a large read can leave some without filling the buffer.
        self.has_left_some = is_buffer_full || bytes >= RECEIVE_BYTES_MIN;
        (self.read_at, self.handled_at) = (now, now);
    }

    /// Returns the longest time for which a later request may have waited, if a report of that is due.
    pub(crate) fn note_request(&mut self, now: Mono) -> Option<Duration> {
        self.handled_at = now;
        let lag = self.before_read + now.since(self.read_at);
        (lag >= REPORTED_MIN && now >= self.report_at).then(|| {
            self.report_at = now.plus(REPORT_INTERVAL);
            lag
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The lag in milliseconds after each read, whose requests take 300 ms. The connection is idle between reads.
    fn lags(read_bytes: [usize; 4]) -> [u128; 4] {
        let (mut lag, mut now) = (ReadLag::starting_at(Mono(0)), Mono(0));
        read_bytes.map(|bytes| {
            now = now.plus(Duration::from_secs(10));
            lag.note_read(bytes, false, now);
            lag.note_request(now.plus(Duration::from_millis(300))).unwrap().as_millis()
        })
    }

    #[test]
    fn a_request_waits_for_the_previous_read_and_for_all_that_have_left_it_in_the_socket() {
        assert_eq!(lags([100, 100, 100, 100]), [300, 600, 600, 600]);
        assert_eq!(lags([60_000, 60_000, 100, 100]), [300, 600, 900, 600]);
    }
}
