//! Deletion of orphans: the files in a partition's directory that belong to no segment.

use crate::partition_label::partition_event;
use crate::segment::files::{FileKind, SegmentId, generation_of};
use crate::segment::retention::Retention;
use crate::segment::retention::delete::{Pace, list, remove_tree};
use flumen_io::IoBackend;
use flumen_model::Result;
use std::collections::BTreeSet;
use std::path::PathBuf;

impl<B: IoBackend> Retention<'_, B> {
    /// Deletes the leftovers of a crash or a failed backfill. Files that the journal references are kept. At
    /// startup, call it after [`Retention::trim`].
    ///
    /// In a compacted partition, the checkpoint before the newest may still list the orphans. They are then
    /// left to [`ShardLog::delete_replaced`](crate::ShardLog::delete_replaced).
    pub async fn remove_orphans(self, backend: &B) -> Result<()> {
        let _write_lock = self.segments.write_lock.acquire(1).await;
        if self.segments.inner().writer.is_retired() {
            // The files may belong to another replica by now.
            return Ok(());
        }
        if self.segments.backfill_output().is_some() {
            partition_event!(
                debug,
                self.segments.label(),
                "postponed the removal of orphaned files for a backfill"
            );
            self.segments.staging().has_postponed_orphans.set(true);
            return Ok(());
        }
        let files = &self.segments.spec.open_files;
        let entries = list(backend, files, &self.segments.spec.dir).await?;
        if !entries.is_empty() {
            self.segments.inner_mut().writer.note_existing_files();
        }
        let orphans = self.orphans_among(&entries);
        if orphans.is_empty() {
            return Ok(());
        }
        if let Some(missing) = self.missing_after_compaction(&entries) {
            self.segments.inner_mut().compaction_mut().orphans_kept_for = Some(missing);
            let path = self.segments.path_of(missing, FileKind::Log);
            partition_event!(warn, self.segments.label(), path = %path.display(), files = orphans.len(),
                "a segment file is missing; keeping the unlisted files, which may have replaced it");
            return Ok(());
        }
        if let Some(state) =
            self.segments.inner_mut().compaction.as_mut().filter(|state| state.is_list_recent)
        {
            state.has_orphans = true;
            return Ok(());
        }
        for orphan in orphans {
            remove_tree(backend, files, orphan, Pace::Unlimited).await?;
        }
        Ok(())
    }

    /// Repeats a [`Retention::remove_orphans`] that could not tell orphans from the files of a running
    /// backfill.
    pub async fn remove_postponed_orphans(self, backend: &B) -> Result<()> {
        match self.segments.staging().has_postponed_orphans.take() {
            true => self.remove_orphans(backend).await,
            false => Ok(()),
        }
    }

    fn orphans_among(self, entries: &[PathBuf]) -> Vec<&PathBuf> {
        let inner = self.segments.inner();
        // A flush that ran out of disk space has created the next segment's files, and continues with them
        // while they are open.
        let written =
            inner.unsealed_from().into_iter().chain(inner.bypass.segments().collect::<BTreeSet<_>>());
        let known: BTreeSet<PathBuf> = (inner.sealed.iter().map(|segment| segment.id()))
            .chain(written.map(|base_offset| self.segments.id(base_offset)))
            .chain(inner.compaction.iter().flat_map(|state| state.to_delete()))
            .flat_map(|segment| {
                [FileKind::Log, FileKind::Index].map(|kind| self.segments.path_of(segment, kind))
            })
            .collect();
        let output = self.segments.replacement_output().map(|output| output.generation());
        entries
            .iter()
            .filter(|entry| !known.contains(*entry) && Some(generation_of(entry)) != output)
            .collect()
    }

    /// A listed segment whose data file is missing from a directory with files of a replacement. The
    /// newer checkpoints may be lost, and those files may then have the only copy of its records.
    fn missing_after_compaction(self, entries: &[PathBuf]) -> Option<SegmentId> {
        entries.iter().find(|entry| generation_of(entry) > 0)?;
        let inner = self.segments.inner();
        let present = entries.iter().collect::<BTreeSet<_>>();
        let active = inner.active.iter().filter(|active| active.flushed_bytes > 0);
        (inner.sealed.iter().map(|segment| segment.id()))
            .chain(active.map(|active| self.segments.id(active.base_offset)))
            .find(|segment| !present.contains(&self.segments.path_of(*segment, FileKind::Log)))
    }
}
