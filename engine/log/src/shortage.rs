//! Errors which only say that the machine has no descriptor or no memory for an open at the moment. Nothing is lost with
//! them: whoever must have the file waits. Never for a write or a flush: these are not tried again.

use flumen_io::IoBackend;
use std::fmt;
use std::io;
use std::path::Path;
use std::time::Duration;

/// Between two tries, at first and at most.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Linux' numbers, the same on every architecture that we run on.
const ENOMEM: i32 = 12;
const ENFILE: i32 = 23;
const EMFILE: i32 = 24;

/// What the machine has none of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lack {
    /// Of this process.
    Descriptors,
    /// Of the whole machine.
    Files,
    Memory,
    /// Somebody else owns the file. Waiting does not help, and yet nothing is damaged.
    Right,
}

impl fmt::Display for Lack {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Lack::Descriptors => "file descriptors: raise LimitNOFILE",
            Lack::Files => "open files of the whole machine: raise the sysctl fs.file-max",
            Lack::Memory => "memory of the kernel",
            Lack::Right => "the right to read it: give the data directory to the node's user (chown -R)",
        })
    }
}

/// An error that may say so.
pub(crate) trait Refusal {
    /// What lacks, when that is all that is wrong.
    fn lack(&self) -> Option<Lack>;
}

impl Refusal for io::Error {
    fn lack(&self) -> Option<Lack> {
        match self.raw_os_error()? {
            EMFILE => Some(Lack::Descriptors),
            ENFILE => Some(Lack::Files),
            ENOMEM => Some(Lack::Memory),
            _ => None,
        }
    }
}

/// Tries until the machine gives what it takes; any other end is the caller's.
pub(crate) async fn wait_out<B: IoBackend, T, E: Refusal, F: Future<Output = Result<T, E>>>(
    backend: &B,
    attempt: impl Fn() -> F,
) -> Result<T, E> {
    let mut pause = PAUSE_MIN;
    loop {
        match attempt().await {
            Err(error) if error.lack().is_some() => backend.sleep(pause).await,
            done => return done,
        }
        pause = (pause * 2).min(PAUSE_MAX);
    }
}

/// [`Host::sync_dir`], whose refusals are those of its open: out of memory may be the flush's own word.
pub(crate) async fn sync_dir<B: IoBackend>(backend: &B, dir: &Path) -> io::Result<()> {
    backend.sync_dir(dir).await.map_err(|error| match error.lack() {
        Some(Lack::Memory) => io::Error::other(error),
        _ => error,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lack_of_descriptors_or_memory_is_for_the_moment() {
        let lack = |number| io::Error::from_raw_os_error(number).lack();
        assert_eq!([24, 23, 12].map(lack), [Lack::Descriptors, Lack::Files, Lack::Memory].map(Some));
        // EIO, EACCES, ENOSPC, EROFS.
        assert_eq!([5, 13, 28, 30].map(lack), [None; 4]);
        assert_eq!(io::Error::from(io::ErrorKind::OutOfMemory).lack(), None, "not the system's word");
    }
}
