//! Deletion of the files that segment replacements leave behind. They are never recycled, since they hold the
//! records that compaction has removed.

use crate::segment::compaction::Compaction;
use crate::segment::files::SegmentId;
use flumen_io::IoBackend;
use flumen_model::{Offset, Result};

/// The replaced segments that can be deleted after two more checkpoints.
pub(crate) struct Deletable {
    segments: Vec<SegmentId>,
    /// The number of swaps that those checkpoints include.
    replacements: u64,
}

impl<B: IoBackend> Compaction<'_, B> {
    /// Deletes all files that the current state does not need, for a backup whose journal has that state.
    pub async fn delete_unneeded(self, backend: &B, log_start: Offset) -> Result<()> {
        self.segments.retention().trim(backend, log_start).await?;
        if let Some(state) = &mut self.segments.inner_mut().compaction {
            state.replaced = Vec::new();
            state.aborted = Vec::new();
            state.is_list_recent = false;
        }
        self.segments.retention().remove_orphans(backend).await
    }

    /// Deletes the output of aborted replacements.
    pub async fn delete_aborted(self, backend: &B) -> Result<()> {
        let aborted = self.segments.inner().compaction.as_ref().map(|state| state.aborted.clone());
        self.delete_unlisted(backend, aborted.unwrap_or_default()).await
    }

    /// What two checkpoints from this applied index on would allow to delete; `None` if nothing. A file stays
    /// while the journal references a later batch in it.
    pub(crate) fn deletable(self, applied: u64) -> Option<Deletable> {
        let inner = self.segments.inner();
        let state = inner.compaction.as_ref()?;
        let is_referenced = |segment: &SegmentId| {
            segment.generation == 0
                && inner.bypass.last_into(|base| base == segment.base_offset) > Some(applied)
        };
        let segments: Vec<_> = state.replaced.iter().copied().filter(|one| !is_referenced(one)).collect();
        (self.has_orphans_to_delete() || !segments.is_empty())
            .then_some(Deletable { segments, replacements: state.replacements })
    }

    /// Deletes replaced segments and orphans, once the two checkpoints are durable.
    pub(crate) async fn delete_checkpointed(self, backend: &B, deletable: Deletable) -> Result<()> {
        if deletable.replacements == self.replacements() {
            self.segments.inner_mut().compaction_mut().is_list_recent = false;
        }
        self.delete_unlisted(backend, deletable.segments).await?;
        if !self.has_orphans_to_delete() {
            return Ok(());
        }
        if let Some(state) = &mut self.segments.inner_mut().compaction {
            state.has_orphans = false;
            state.orphans_kept_for = None;
        }
        self.segments.retention().remove_orphans(backend).await
    }

    pub(super) fn has_orphans_to_delete(self) -> bool {
        self.segments.inner().compaction.as_ref().is_some_and(|state| {
            state.has_orphans
                || state.orphans_kept_for.is_some_and(|missing| !self.segments.is_listed(missing))
        })
    }

    async fn delete_unlisted(self, backend: &B, segments: Vec<SegmentId>) -> Result<()> {
        for segment in segments {
            self.segments.retention().delete_files(backend, segment).await?;
            let inner = &mut *self.segments.inner_mut();
            let state = inner.compaction_mut();
            state.replaced.retain(|one| *one != segment);
            state.aborted.retain(|one| *one != segment);
        }
        Ok(())
    }
}
