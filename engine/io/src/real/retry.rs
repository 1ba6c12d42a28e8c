//! Retries for io_uring setup that fails with `ENOMEM`. The kernel frees the locked memory of a closed ring
//! or a killed process late, on a worker after a grace period. A node that starts right after another has
//! stopped therefore retries for a while. No other error is retried.

use std::io;
use std::thread::sleep;
use std::time::Duration;

/// The number of attempts and the delay between them: five seconds in total.
const ATTEMPTS: u32 = 250;
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// Runs an operation that creates a ring, retrying on `ENOMEM`.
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

    /// The result and the number of pauses when the first `failures` attempts fail with `errno`.
    fn start(failures: u32, errno: i32) -> (io::Result<u32>, u32) {
        let (mut tried, mut pauses) = (0, 0);
        let attempt = || {
            tried += 1;
            if tried > failures { Ok(tried) } else { Err(io::Error::from_raw_os_error(errno)) }
        };
        (retry_with_pauses(attempt, || pauses += 1), pauses)
    }

    #[test]
    fn enomem_is_retried() {
        assert_eq!(start(3, libc::ENOMEM).0.unwrap(), 4);
        assert_eq!(start(3, libc::ENOMEM).1, 3);
    }

    #[test]
    fn enomem_is_returned_after_the_last_attempt() {
        let (ended, pauses) = start(ATTEMPTS, libc::ENOMEM);
        assert_eq!(ended.unwrap_err().raw_os_error(), Some(libc::ENOMEM));
        assert_eq!(pauses, ATTEMPTS - 1);
    }

    #[test]
    fn other_errors_are_not_retried() {
        let (ended, pauses) = start(1, libc::EPERM);
        assert_eq!((ended.unwrap_err().raw_os_error(), pauses), (Some(libc::EPERM), 0));
    }
}
