//! Room for files when the machine refuses to open more: the shard closes some of its own, and who cannot do without
//! waits. That is told once when it begins and once when it is over. Never closes a file that somebody uses.

use super::files::{OpenFiles, ReadFault};
use crate::shortage::{self, Shortage, ShortageError, retry_while_short};
use flumen_io::{IoBackend, Mono};
use std::cell::Cell;
use std::io;
use std::path::Path;
use std::time::Duration;

/// A shortage is over when nothing was refused for so long.
const QUIET_PERIOD: Duration = Duration::from_secs(60);

impl ShortageError for ReadFault {
    fn shortage(&self) -> Option<Shortage> {
        self.shortage.filter(|shortage| *shortage != Shortage::Permission)
    }
}

/// Since when nothing was refused; none before the first time.
#[derive(Default)]
pub(crate) struct ShortageTracker {
    last: Cell<Option<Mono>>,
}

impl ShortageTracker {
    fn note(&self, now: Mono, shortage: Shortage) {
        if self.last.replace(Some(now)).is_none() {
            tracing::warn!(lack = %shortage, "an open was refused: segments are closed to make room, and what needs a file waits");
        }
    }

    /// Whether it has just ended.
    fn ends(&self, now: Mono) -> bool {
        let ends = self.last.get().is_some_and(|last| now.since(last) >= QUIET_PERIOD);
        if ends {
            self.last.set(None);
            tracing::info!("files are opened again without a refusal");
        }
        ends
    }
}

impl<B: IoBackend> OpenFiles<B> {
    /// Does what takes a name or a descriptor, and again as long as closing own files may help. For whoever rather fails
    /// than waits.
    pub(crate) async fn try_with_descriptor<T, E: ShortageError, F: Future<Output = Result<T, E>>>(
        &self,
        backend: &B,
        attempt: impl Fn() -> F,
    ) -> Result<T, E> {
        loop {
            let result = attempt().await;
            let Some(shortage) = result.as_ref().err().and_then(ShortageError::shortage) else {
                return result;
            };
            self.shortage_tracker.note(backend.now(), shortage);
            if !self.close_oldest() {
                return result;
            }
            // Some hosts close a descriptor only once the core has had a turn.
            backend.yield_now().await;
        }
    }

    /// The same for what must be done: waits until the machine gives what it takes.
    pub(crate) async fn with_descriptor<T, E: ShortageError, F: Future<Output = Result<T, E>>>(
        &self,
        backend: &B,
        attempt: impl Fn() -> F,
    ) -> Result<T, E> {
        retry_while_short(backend, || self.try_with_descriptor(backend, &attempt)).await
    }

    /// Makes a directory's names durable. A flush that failed may have lost names of any partition, and a later one might
    /// not tell: it fails the whole shard's.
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

    /// To be called now and then: a shortage that is over is forgotten, and as many files may be open as before.
    pub(crate) fn recover(&self, now: Mono) {
        if self.shortage_tracker.ends(now) {
            self.allow_all();
        }
    }
}
