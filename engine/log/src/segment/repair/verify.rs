//! Verification of all stored data: every index block, chunk and batch, and the order of the offsets. It is
//! used by `flumen check`, by the scrubber, and after a read finds corruption. It reports each corruption and
//! continues after it.

use crate::partition_label::partition_event;
use crate::segment::read::budget::ReadBudget;
use crate::segment::read::view::SegmentView;
use crate::segment::repair::Repairer;
use crate::segment::repair::scan::SegmentScan;
use flumen_io::IoBackend;
use flumen_model::Offset;
use std::path::PathBuf;
use std::time::Duration;

/// Corruption in a segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentCorruption {
    /// The file.
    pub file: PathBuf,
    /// The byte position: the start of a chunk or batch, or the exact position.
    pub position: u64,
    /// The first offset that may be affected.
    pub from: Offset,
    /// The corruption is in the index, which can be rebuilt from the batches.
    pub in_index: bool,
    /// A description of the corruption.
    pub what: String,
}

/// Receives the findings of a verification.
pub trait VerifyVisitor {
    /// Called for each corruption.
    fn on_corruption(&mut self, corruption: SegmentCorruption);

    /// Called with the half-open offset range that the preceding corruption affects. It cannot be served, and
    /// a repair would discard it.
    fn lost(&mut self, _from: Offset, _to: Offset) {}

    /// Called for a half-open offset range that is not stored. It is either an accepted loss or needs
    /// investigation.
    fn gap(&mut self, _from: Offset, _to: Offset) {}

    /// Called with the size of each read. The verification pauses for the returned duration.
    fn read(&mut self, _bytes: usize) -> Duration {
        Duration::ZERO
    }
}

/// Corruption that prevents stored records from being served.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CorruptSegment {
    /// The segment's base offset.
    pub segment: Offset,
    /// The first offset that cannot be served.
    pub from: Offset,
    /// One of the corrupt locations.
    pub corruption: SegmentCorruption,
}

/// A visitor that collects the corruptions and lost ranges of one segment.
#[derive(Default)]
pub(in crate::segment) struct Findings {
    pub(in crate::segment) corruptions: Vec<SegmentCorruption>,
    pub(in crate::segment) lost: Vec<(u64, u64)>,
}

impl VerifyVisitor for Findings {
    fn on_corruption(&mut self, corruption: SegmentCorruption) {
        self.corruptions.push(corruption);
    }

    fn lost(&mut self, from: Offset, to: Offset) {
        self.lost.push((from.0, to.0));
    }
}

/// A visitor that limits the rate of a scan, and notes only whether it has found corruption.
struct PacedScan<P> {
    pace: P,
    is_corrupt: bool,
}

impl<P: FnMut(usize) -> Duration> VerifyVisitor for PacedScan<P> {
    fn on_corruption(&mut self, _: SegmentCorruption) {
        self.is_corrupt = true;
    }

    fn read(&mut self, bytes: usize) -> Duration {
        (self.pace)(bytes)
    }
}

impl Findings {
    /// Whether the index is corrupt.
    pub(in crate::segment) fn in_index(&self) -> bool {
        self.corruptions.iter().any(|corruption| corruption.in_index)
    }
}

impl<B: IoBackend> Repairer<'_, B> {
    /// Verifies all data that is currently stored, except segments that are trimmed or replaced meanwhile.
    pub async fn verify(self, backend: &B, budget: &ReadBudget, visitor: &mut impl VerifyVisitor) {
        self.verify_from(backend, budget, Offset(0), visitor).await;
    }

    /// Like [`Repairer::verify`], but skips the segments that are entirely below `log_start`. A crash may
    /// have come between their deletion and the checkpoint that drops them.
    pub async fn verify_from(
        self,
        backend: &B,
        budget: &ReadBudget,
        log_start: Offset,
        visitor: &mut impl VerifyVisitor,
    ) {
        let mut next_offset = None;
        for view in self.segments.views() {
            if self.segments.inner().trimmed_below.max(log_start.0) >= view.end_offset() {
                continue;
            }

            // A scan sees only its own segment, so the gaps between segments are found here.
            let base_offset = view.base_offset();
            if let Some(expected) = next_offset.filter(|&expected| expected < base_offset) {
                visitor.gap(Offset(expected), Offset(base_offset));
            }
            next_offset = Some(view.end_offset());
            SegmentScan::new(self.segments, backend, budget, view, visitor).run().await;
        }
    }

    /// Verifies the first segment with records from `from` on, and returns its end offset. `pace` gives the
    /// pause after a read of so many bytes. Corruption is left to [`Repairer::find_corruption`].
    pub async fn verify_segment(
        self,
        backend: &B,
        budget: &ReadBudget,
        from: Offset,
        pace: impl FnMut(usize) -> Duration,
    ) -> Option<Offset> {
        let view = self.segments.view_at(from.0).filter(|view| view.end_offset() > from.0)?;
        let (base_offset, end_offset) = (view.base_offset(), view.end_offset());
        let mut scan = PacedScan { pace, is_corrupt: false };
        SegmentScan::new(self.segments, backend, budget, view, &mut scan).run().await;
        self.segments.inner_mut().repair.suspects.extend(scan.is_corrupt.then_some(base_offset));
        Some(Offset(end_offset))
    }

    /// Verifies the segments in which reads have failed since the last call, so that a transient read error
    /// is not mistaken for corruption. Corrupt indexes are rebuilt. Returns `None` if every offset from
    /// `log_start` on can be served.
    pub async fn find_corruption(
        self,
        backend: &B,
        budget: &ReadBudget,
        log_start: Offset,
    ) -> Option<CorruptSegment> {
        let suspects = std::mem::take(&mut self.segments.inner_mut().repair.suspects);
        let views: Vec<SegmentView> =
            self.segments.views().into_iter().filter(|view| suspects.contains(&view.base_offset())).collect();
        for view in views {
            let base_offset = view.base_offset();
            let segment = view.id();
            let mut findings = Findings::default();
            SegmentScan::new(self.segments, backend, budget, view, &mut findings).run().await;
            if !self.segments.is_listed(segment) {
                continue;
            }
            let lost = findings.lost.iter().find(|&&(_, to)| to > log_start.0);
            // If the index is corrupt and cannot be rebuilt, no offset in the segment can be looked up.
            let from = lost.map(|&(from, _)| if findings.in_index() { base_offset } else { from });
            if let Some(from) = from {
                let corruption = findings.corruptions.into_iter().find(|corruption| !corruption.in_index);
                let corruption = corruption.expect("a lost range is reported with its corruption");
                return Some(CorruptSegment {
                    segment: Offset(base_offset),
                    from: Offset(from.max(log_start.0)),
                    corruption,
                });
            }
            if findings.in_index()
                && let Err(error) = self.repair_below(backend, budget, base_offset, log_start).await
            {
                partition_event!(warn, self.segments.label(), %error, base_offset,
                    "failed to rebuild a corrupt segment index");
            }
        }
        None
    }
}
