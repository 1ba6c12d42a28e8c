//! Errors which only say that the machine has no descriptor or no memory for an open at the moment. Nothing is lost with
//! them: whoever must have the file waits. Never for a write or a flush: these are not tried again.

use flumen_io::IoBackend;
use std::fmt;
use std::io;
use std::path::Path;
use std::time::Duration;

/// Between two tries, at first and at most.
const BACKOFF_MIN: Duration = Duration::from_millis(5);
const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// Linux' numbers, the same on every architecture that we run on.
const ENOMEM: i32 = 12;
const ENFILE: i32 = 23;
const EMFILE: i32 = 24;

/// What the machine has none of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shortage {
    /// Of this process.
    Descriptors,
    /// Of the whole machine.
    SystemFiles,
    Memory,
    /// Somebody else owns the file. Waiting does not help, and yet nothing is damaged.
    Permission,
}

impl fmt::Display for Shortage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Shortage::Descriptors => "file descriptors: raise LimitNOFILE",
            Shortage::SystemFiles => "open files of the whole machine: raise the sysctl fs.file-max",
            Shortage::Memory => "memory of the kernel",
            Shortage::Permission => {
                "the right to read it: give the data directory to the node's user (chown -R)"
            }
        })
    }
}

/// An error that may say so.
pub(crate) trait ShortageError {
    /// What lacks, when that is all that is wrong.
    fn shortage(&self) -> Option<Shortage>;
}

impl ShortageError for io::Error {
    fn shortage(&self) -> Option<Shortage> {
        match self.raw_os_error()? {
            EMFILE => Some(Shortage::Descriptors),
            ENFILE => Some(Shortage::SystemFiles),
            ENOMEM => Some(Shortage::Memory),
            _ => None,
        }
    }
}

/// Tries until the machine gives what it takes; any other end is the caller's.
pub(crate) async fn retry_while_short<B: IoBackend, T, E: ShortageError, F: Future<Output = Result<T, E>>>(
    backend: &B,
    attempt: impl Fn() -> F,
) -> Result<T, E> {
    let mut backoff = BACKOFF_MIN;
    loop {
        match attempt().await {
            Err(error) if error.shortage().is_some() => backend.sleep(backoff).await,
            done => return done,
        }
        backoff = (backoff * 2).min(BACKOFF_MAX);
    }
}

/// [`Host::sync_dir`], whose refusals are those of its open: out of memory may be the flush's own word.
pub(crate) async fn sync_dir<B: IoBackend>(backend: &B, dir: &Path) -> io::Result<()> {
    backend.sync_dir(dir).await.map_err(|error| match error.shortage() {
        Some(Shortage::Memory) => io::Error::other(error),
        _ => error,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lack_of_descriptors_or_memory_is_for_the_moment() {
        let shortage = |number| io::Error::from_raw_os_error(number).shortage();
        assert_eq!(
            [24, 23, 12].map(shortage),
            [Shortage::Descriptors, Shortage::SystemFiles, Shortage::Memory].map(Some)
        );
        // EIO, EACCES, ENOSPC, EROFS.
        assert_eq!([5, 13, 28, 30].map(shortage), [None; 4]);
        assert_eq!(io::Error::from(io::ErrorKind::OutOfMemory).shortage(), None, "not the system's word");
    }
}
