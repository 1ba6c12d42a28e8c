//! Rollover to the next journal file. The file is fully preallocated, and its header is durable, before any
//! data is written to it.

use crate::shortage::{retry_while_short, sync_dir};
use flumen_io::{Buf, Durability, File, IoBackend};
use flumen_model::Result;
use flumen_model::node::limits::BLOCK_BYTES;
use std::cell::Cell;
use std::io;
use std::time::Duration;

use super::file::{COPIES, FileHeader};
use super::prewrite;
use super::ring::NextFile;
use super::scan;
use super::writer::Journal;

/// How long a journal that is closing keeps waiting for a file descriptor.
const SHUTDOWN_RETRY_TIMEOUT: Duration = Duration::from_secs(5);

impl<B: IoBackend> Journal<B> {
    /// Starts the next file. The two header copies are made durable one after the other, so that a crash
    /// cannot tear both, and before any data is written.
    pub(super) async fn begin_file(&self) -> Result<()> {
        // The new header tells recovery that everything up to the end of the current file is durable.
        debug_assert!(self.writing_for().is_zero(), "no write is in flight when a file ends");
        let start = self.state.borrow_mut().ring.start();
        self.ensure_preallocated(&start).await?;

        let header = self.header_of(&start);
        let file = self.file(start.slot);
        for copy in 0..COPIES {
            let mut buf = self.backend.buf(BLOCK_BYTES);
            header.encode(buf.bytes_mut());
            let (result, _) = file.write_at(buf, (copy * BLOCK_BYTES) as u64, Durability::Durable).await;
            result.map_err(|error| scan::failed(&self.spec, start.slot, "write", &error))?;
        }

        // Only now may writes go to the file: their checksums are seeded from its header.
        {
            let state = &mut *self.state.borrow_mut();
            state.ring.started(start, header);
            state.rolls_at_mark = false;
            state.stats.files += 1;
        }
        self.file_started.notify_all();

        // Until the new header is durable, recovery could take the deleted file for a lost one.
        if let Some(slot) = start.surplus {
            self.delete_surplus_file(slot).await;
        }
        Ok(())
    }

    /// Starts the next file with the next mark, if a restart would otherwise add a file. A quiet node never
    /// fills the file that it has started with, so no header would record its releases.
    pub(crate) fn record_releases(&self) {
        if self.state.borrow().ring.would_grow_at_restart() {
            self.state.borrow_mut().rolls_at_mark = true;
            self.request_mark();
        }
    }

    /// Allows the ring to grow to `files` files on demand. It shrinks again later, but not below its
    /// formatted size.
    pub fn allow_files(&self, files: usize) {
        self.state.borrow_mut().ring.allow(files);
    }

    /// Deletes a file that was added when the ring grew. The header that was just written tells recovery that
    /// it is not needed.
    async fn delete_surplus_file(&self, slot: usize) {
        self.files.borrow_mut()[slot] = None;
        let path = self.spec.file_path(slot);
        match self.backend.remove_file(&path).await {
            Ok(()) => tracing::info!(path = %path.display(), "deleted a surplus journal file"),
            // After the next restart it is a free file again.
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "failed to delete a surplus journal file")
            }
        }
    }

    pub(super) fn header_of(&self, start: &NextFile) -> FileHeader {
        let mut nonce = [0; 16];
        nonce[..8].copy_from_slice(&self.backend.entropy().to_le_bytes());
        nonce[8..].copy_from_slice(&self.backend.entropy().to_le_bytes());
        FileHeader {
            shard: self.spec.shard,
            directory_id: self.spec.directory_id,
            seq: start.seq,
            nonce,
            first: start.first,
            oldest_live_seq: start.oldest_live_seq,
            previous_nonce: start.previous.0,
            previous_end: start.previous.1,
            created_ms: self.backend.wall_ms(),
            file_bytes: self.spec.file_bytes,
        }
    }

    /// Preallocates the next file if it is new or was truncated. When no file is free, the ring grows instead
    /// of blocking.
    async fn ensure_preallocated(&self, start: &NextFile) -> Result<()> {
        let slot = start.slot;
        let size = if start.added { Ok(0) } else { self.file(slot).size() };
        if size.map_err(|error| scan::failed(&self.spec, slot, "read the size of", &error))?
            >= self.spec.file_bytes
        {
            return Ok(());
        }
        tracing::warn!(path = %self.spec.file_path(slot).display(),
            "no journal file is free; creating an additional one");
        let failed = |error| scan::failed(&self.spec, slot, "create", &error);
        // If no file descriptor is available, all appends wait and none is lost.
        let file =
            self.with_descriptor(|| prewrite::open(&self.backend, &self.spec, slot)).await.map_err(failed)?;
        prewrite::fill(&self.backend, &self.spec, slot, &file, 0, |_| {}).await?;
        self.with_descriptor(|| sync_dir(&self.backend, &self.spec.dir)).await.map_err(failed)?;
        let mut files = self.files.borrow_mut();
        let len = files.len().max(slot + 1);
        files.resize_with(len, || None);
        files[slot] = Some(file);
        Ok(())
    }

    /// Retries an operation until a file descriptor is available. A journal that is closing gives up after a
    /// timeout, which is safe because queued appends were never acknowledged.
    async fn with_descriptor<T, F: Future<Output = io::Result<T>>>(
        &self,
        attempt: impl Fn() -> F,
    ) -> io::Result<T> {
        let closing_since = Cell::new(None);
        retry_while_short(&self.backend, || async {
            let result = attempt().await;
            if result.is_ok() || !self.state.borrow().closing {
                return result;
            }
            let now = self.backend.now();
            let since = closing_since.get().unwrap_or(now);
            closing_since.set(Some(since));
            // Changing the error's kind stops the retries.
            if now.since(since) < SHUTDOWN_RETRY_TIMEOUT { result } else { result.map_err(io::Error::other) }
        })
        .await
    }
}
