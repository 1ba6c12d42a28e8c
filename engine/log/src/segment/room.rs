//! Room for files when the machine refuses to open more: the shard closes some of its own, and who cannot do without
//! waits. That is told once when it begins and once when it is over. Never closes a file that somebody uses.

use super::files::{Fault, OpenFiles};
use crate::shortage::{self, Lack, Refusal, wait_out};
use flumen_io::{IoBackend, Mono};
use std::cell::Cell;
use std::io;
use std::path::Path;
use std::time::Duration;

/// A shortage is over when nothing was refused for so long.
const CALM: Duration = Duration::from_secs(60);

impl Refusal for Fault {
    fn lack(&self) -> Option<Lack> {
        self.lack.filter(|lack| *lack != Lack::Right)
    }
}

/// Since when nothing was refused; none before the first time.
#[derive(Default)]
pub(crate) struct Shortage {
    last: Cell<Option<Mono>>,
}

impl Shortage {
    fn note(&self, now: Mono, lack: Lack) {
        if self.last.replace(Some(now)).is_none() {
            tracing::warn!(%lack, "an open was refused: segments are closed to make room, and what needs a file waits");
        }
    }

    /// Whether it has just ended.
    fn ends(&self, now: Mono) -> bool {
        let ends = self.last.get().is_some_and(|last| now.since(last) >= CALM);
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
    pub(crate) async fn ask<T, E: Refusal, F: Future<Output = Result<T, E>>>(
        &self,
        backend: &B,
        attempt: impl Fn() -> F,
    ) -> Result<T, E> {
        loop {
            let result = attempt().await;
            let Some(lack) = result.as_ref().err().and_then(Refusal::lack) else { return result };
            self.shortage.note(backend.now(), lack);
            if !self.make_room() {
                return result;
            }
            // Some hosts close a descriptor only once the core has had a turn.
            backend.yield_now().await;
        }
    }

    /// The same for what must be done: waits until the machine gives what it takes.
    pub(crate) async fn insist<T, E: Refusal, F: Future<Output = Result<T, E>>>(
        &self,
        backend: &B,
        attempt: impl Fn() -> F,
    ) -> Result<T, E> {
        wait_out(backend, || self.ask(backend, &attempt)).await
    }

    /// Makes a directory's names durable. A flush that failed may have lost names of any partition, and a later one might
    /// not tell: it fails the whole shard's.
    pub(crate) async fn sync_dir(&self, backend: &B, dir: &Path) -> io::Result<()> {
        let began = self.dir_syncs.begin();
        let flushed = self.insist(backend, || shortage::sync_dir(backend, dir)).await;
        match &flushed {
            Ok(()) => self.dir_syncs.succeeded(dir, began),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(_) => self.dir_sync_failed.set(true),
        }
        flushed
    }

    /// To be called now and then: a shortage that is over is forgotten, and as many files may be open as before.
    pub(crate) fn recover(&self, now: Mono) {
        if self.shortage.ends(now) {
            self.allow_all();
        }
    }
}
