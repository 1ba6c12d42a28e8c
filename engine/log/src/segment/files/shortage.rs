//! Handling of file descriptor shortages. When an open fails, the shard closes some cached segment files, and
//! operations that cannot fail wait. The start and the end of a shortage are each logged once. A file that is
//! in use is never closed.

use crate::segment::files::{OpenFiles, ReadFault};
use crate::shortage::{self, Shortage, ShortageError, retry_while_short};
use flumen_io::{IoBackend, Mono};
use std::cell::Cell;
use std::io;
use std::path::Path;
use std::time::Duration;

/// A shortage is over when no open has failed for this long.
const QUIET_PERIOD: Duration = Duration::from_secs(60);

impl ShortageError for ReadFault {
    fn shortage(&self) -> Option<Shortage> {
        self.shortage.filter(|shortage| *shortage != Shortage::Permission)
    }
}

/// The time of the last failed open during a shortage; `None` outside of one.
#[derive(Default)]
pub(crate) struct ShortageTracker {
    last: Cell<Option<Mono>>,
}

impl ShortageTracker {
    fn note(&self, now: Mono, shortage: Shortage) {
        if self.last.replace(Some(now)).is_none() {
            tracing::warn!(%shortage,
                "failed to open a file for lack of resources; closing cached segment files and retrying");
        }
    }

    /// Whether the shortage has just ended.
    fn ends(&self, now: Mono) -> bool {
        let ends = self.last.get().is_some_and(|last| now.since(last) >= QUIET_PERIOD);
        if ends {
            self.last.set(None);
            tracing::info!("the shortage of file descriptors or memory is over");
        }
        ends
    }
}

impl<B: IoBackend> OpenFiles<B> {
    /// Runs an operation that needs a file descriptor, and retries it as long as there are cached files to
    /// close. For callers that prefer failing to waiting.
    pub(crate) async fn try_with_descriptor<T, E: ShortageError, F: Future<Output = Result<T, E>>>(
        &self,
        backend: &B,
        attempt: impl Fn() -> F,
    ) -> Result<T, E> {
        loop {
            let busy = self.filesystem_work.enter(backend);
            let result = attempt().await;
            drop(busy);
            let Some(shortage) = result.as_ref().err().and_then(ShortageError::shortage) else {
                return result;
            };
            self.shortage_tracker.note(backend.now(), shortage);
            if !self.close_oldest() {
                return result;
            }
            // Some I/O backends close a descriptor only after the task yields.
            backend.yield_now().await;
        }
    }

    /// Like [`OpenFiles::try_with_descriptor`], but waits until the shortage is over.
    pub(crate) async fn with_descriptor<T, E: ShortageError, F: Future<Output = Result<T, E>>>(
        &self,
        backend: &B,
        attempt: impl Fn() -> F,
    ) -> Result<T, E> {
        retry_while_short(backend, || self.try_with_descriptor(backend, &attempt)).await
    }

    /// Fsyncs a directory. A failed fsync may have lost entries of any partition, and a later one might not
    /// report that, so it fails the segments of the whole shard.
    pub(crate) async fn sync_dir(&self, backend: &B, dir: &Path) -> io::Result<()> {
        let began = self.dir_syncs.begin();
        let flushed = self.with_descriptor(backend, || shortage::sync_dir(backend, dir)).await;
        match &flushed {
            Ok(()) => self.dir_syncs.succeeded(dir, began),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(_) => self.dir_sync_failed.set(true),
        }
        flushed
    }

    /// Restores the cache's capacity once a shortage is over. Call it periodically.
    pub(crate) fn recover(&self, now: Mono) {
        if self.shortage_tracker.ends(now) {
            self.allow_all();
        }
    }
}
