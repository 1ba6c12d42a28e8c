//! The check that the active segment's path still names its file. Writes to a deleted, moved or replaced file
//! succeed, but the next start would not find them. So a batch counts as stored in a segment only if this check
//! passes after its write. Until then it stays pending, and the journal or a checkpoint has it.

use crate::segment::files::FileKind;
use crate::segment::write::Writer;
use crate::segment::write::flush::FlushStats;
use flumen_io::{File, IoBackend};
use flumen_model::Result;
use std::io::ErrorKind;
use std::path::Path;

impl<B: IoBackend> Writer<'_, B> {
    /// Whether a segment's data file is in place. An error proves nothing, and counts as yes.
    pub(super) async fn is_in_place(self, backend: &B, base_offset: u64) -> bool {
        let segments = self.segments;
        let path = segments.path(base_offset, FileKind::Log);
        match segments.spec.open_files.get(segments.owner, segments.id(base_offset), FileKind::Log) {
            Some(file) => !matches!(file.is_at(&path), Ok(false)),
            None => !is_missing(backend, &path).await,
        }
    }

    /// Ends the segment whose file is not in place, so that the pending batches go to a new one.
    pub(super) async fn leave_displaced(
        self,
        backend: &B,
        base_offset: u64,
        done: &mut FlushStats,
    ) -> Result<()> {
        let segments = self.segments;
        let path = segments.path(base_offset, FileKind::Log);
        let flushed_bytes = segments.inner().active.as_ref().map_or(0, |active| active.flushed_bytes);
        // A deleted or moved file stays open, so that it still serves reads and is whole if it is put back.
        if flushed_bytes == 0 || !is_missing(backend, &path).await {
            segments.spec.open_files.forget(segments.owner, segments.id(base_offset));
            segments.inner_mut().writer.allocated = None;
            // The file at the path may be an older copy.
            segments.repairer().suspect_segment(base_offset);
        }
        if segments.inner().active.is_none() {
            return Ok(());
        }
        let what = format!("{} is no longer the file that the node has open", path.display());
        self.seal_corrupt_active(backend, &what, done).await
    }
}

async fn is_missing<B: IoBackend>(backend: &B, path: &Path) -> bool {
    backend.path_kind(path).await.is_err_and(|error| error.kind() == ErrorKind::NotFound)
}
