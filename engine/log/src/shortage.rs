//! Transient errors of an open: the process or system is out of file descriptors or memory. They lose no
//! data, so a caller that needs the file retries with backoff. Writes and fsyncs are never retried.

use flumen_io::IoBackend;
use std::fmt;
use std::io;
use std::path::Path;
use std::time::Duration;

/// The initial and the maximum backoff between attempts.
const BACKOFF_MIN: Duration = Duration::from_millis(5);
const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// Linux errno values, which are the same on every supported architecture.
const ENOMEM: i32 = 12;
const ENFILE: i32 = 23;
const EMFILE: i32 = 24;

/// The resource that is exhausted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shortage {
    /// The process's file descriptor limit.
    Descriptors,
    /// The system-wide limit on open files.
    SystemFiles,
    Memory,
    /// The file belongs to another user. Retrying does not help, but the data is not corrupt.
    Permission,
}

impl fmt::Display for Shortage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Shortage::Descriptors => "file descriptors (raise LimitNOFILE)",
            Shortage::SystemFiles => "system-wide file handles (raise the sysctl fs.file-max)",
            Shortage::Memory => "kernel memory",
            Shortage::Permission => "read permission (chown -R the data directory to the node's user)",
        })
    }
}

/// An error that may be caused by a resource shortage.
pub(crate) trait ShortageError {
    /// The shortage, if that is the only cause of the error.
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

/// Retries an operation with backoff while it fails because of a shortage. Returns any other result.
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

/// [`IoBackend::sync_dir`] with only the errors of its open classified as shortages. ENOMEM may come from the
/// fsync itself, which must not be retried.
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
    fn only_descriptor_and_memory_errors_are_shortages() {
        let shortage = |number| io::Error::from_raw_os_error(number).shortage();
        assert_eq!(
            [24, 23, 12].map(shortage),
            [Shortage::Descriptors, Shortage::SystemFiles, Shortage::Memory].map(Some)
        );
        // EIO, EACCES, ENOSPC, EROFS.
        assert_eq!([5, 13, 28, 30].map(shortage), [None; 4]);
        assert_eq!(io::Error::from(io::ErrorKind::OutOfMemory).shortage(), None, "not an OS error");
    }
}
