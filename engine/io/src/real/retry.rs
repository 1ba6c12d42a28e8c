//! Patience with a ring that gets no memory. What a closed ring or a killed process had locked comes back late: the
//! kernel frees it after a grace period, on a worker of its own. So a node that starts right after another ended tries
//! again for a while. It must never try again for another reason.

use std::io;
use std::thread::sleep;
use std::time::Duration;

/// How often a start is tried, and what lies between two tries: five seconds in all.
const ATTEMPTS: u32 = 250;
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// Does what begins with a ring, and again while there is no memory for it.
pub(crate) fn retry_on_enomem<T>(attempt: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    retry_with_pauses(attempt, || sleep(RETRY_DELAY))
}

fn retry_with_pauses<T>(
    mut attempt: impl FnMut() -> io::Result<T>,
    mut pause: impl FnMut(),
) -> io::Result<T> {
    for _ in 1..ATTEMPTS {
        match attempt() {
            Err(error) if error.raw_os_error() == Some(libc::ENOMEM) => pause(),
            ended => return ended,
        }
    }
    attempt()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How a start ends that fails so many times for this reason, and how often it paused.
    fn start(failures: u32, errno: i32) -> (io::Result<u32>, u32) {
        let (mut tried, mut pauses) = (0, 0);
        let attempt = || {
            tried += 1;
            if tried > failures { Ok(tried) } else { Err(io::Error::from_raw_os_error(errno)) }
        };
        (retry_with_pauses(attempt, || pauses += 1), pauses)
    }

    #[test]
    fn a_start_without_memory_is_tried_again() {
        assert_eq!(start(3, libc::ENOMEM).0.unwrap(), 4);
        assert_eq!(start(3, libc::ENOMEM).1, 3);
    }

    #[test]
    fn a_start_without_memory_fails_in_the_end() {
        let (ended, pauses) = start(ATTEMPTS, libc::ENOMEM);
        assert_eq!(ended.unwrap_err().raw_os_error(), Some(libc::ENOMEM));
        assert_eq!(pauses, ATTEMPTS - 1);
    }

    #[test]
    fn a_start_that_is_not_allowed_fails_at_once() {
        let (ended, pauses) = start(1, libc::EPERM);
        assert_eq!((ended.unwrap_err().raw_os_error(), pauses), (Some(libc::EPERM), 0));
    }
}
