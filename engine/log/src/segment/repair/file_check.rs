//! The comparison of a partition's list of segments with the names and sizes of its files. It reads no data,
//! so it is cheap enough for every start. Nothing else would notice a deleted file before a read needs it.

use crate::ShardLog;
use crate::segment::files::FileKind;
use crate::segment::read::view::SegmentView;
use crate::segment::repair::Repairer;
use crate::segment::repair::verify::{CorruptSegment, SegmentCorruption};
use flumen_io::{IoBackend, PathKind};
use flumen_model::Offset;
use std::io::ErrorKind;

impl<B: IoBackend> ShardLog<B> {
    /// Whether a write has found a segment file that is short or not in place, since the last call.
    pub fn take_file_check_request(&self) -> bool {
        self.open_files.needs_file_check.take()
    }
}

impl<B: IoBackend> Repairer<'_, B> {
    /// The segments with records from `log_start` on whose data files are missing or too short.
    pub async fn missing_files(self, backend: &B, log_start: Offset) -> Vec<CorruptSegment> {
        let mut missing = Vec::new();
        for view in self.segments.views() {
            if view.disk_bytes() == 0 || !self.is_needed(&view, log_start) {
                continue;
            }
            let file = self.segments.path_of(view.id(), FileKind::Log);
            let (position, what) = match backend.path_kind(&file).await {
                Ok(PathKind::File(bytes)) if bytes < view.disk_bytes() => (bytes, "the file is too short"),
                Err(error) if error.kind() == ErrorKind::NotFound => (0, "the file is missing"),
                // Any other error proves nothing about the file.
                _ => continue,
            };
            // Retention or compaction may have deleted it meanwhile.
            if self.segments.is_listed(view.id()) && self.is_needed(&view, log_start) {
                let segment = Offset(view.base_offset());
                let from = segment.max(log_start);
                let corruption =
                    SegmentCorruption { file, position, from, in_index: false, what: what.to_owned() };
                missing.push(CorruptSegment { segment, from, corruption });
            }
        }
        missing
    }

    /// Whether a segment's last record is neither deleted nor an accepted loss. A short file lacks that one.
    fn is_needed(self, view: &SegmentView, log_start: Offset) -> bool {
        let inner = self.segments.inner();
        let last = view.end_offset().saturating_sub(1);
        inner.trimmed_below.max(log_start.0) <= last && inner.lost.skip(last) == last
    }

    /// Records a missing file that no other replica can supply. Returns false if that adds nothing.
    pub fn note_missing_file(self, missing: &CorruptSegment) -> bool {
        let end = self.segments.view_of(missing.segment.0).map_or(0, |view| view.end_offset());
        let known = &mut self.segments.inner_mut().repair.missing_below;
        let is_new = end > *known;
        *known = end.max(*known);
        is_new
    }

    /// The index that a checkpoint must cover to end the journal's references into missing files.
    pub fn last_reference_into(self, missing: &[CorruptSegment]) -> Option<u64> {
        self.segments.inner().bypass.last_into(|segment| missing.iter().any(|one| one.segment.0 == segment))
    }

    /// Marks a segment for [`Repairer::find_corruption`].
    pub(in crate::segment) fn suspect_segment(self, base_offset: u64) {
        self.segments.inner_mut().repair.suspects.insert(base_offset);
    }

    /// Whether [`Repairer::find_corruption`] has a segment to verify.
    pub fn has_suspects(self) -> bool {
        !self.segments.inner().repair.suspects.is_empty()
    }

    /// Whether such a file has records from `log_start` on.
    pub fn lacks_files(self, log_start: Offset) -> bool {
        self.segments.inner().repair.missing_below > log_start.0
    }
}
