//! Segment repair. A corrupt index is rebuilt from the batches as soon as a read detects it. Corrupt records
//! are discarded only by [`Repairer::repair`], at an operator's request, or if they are below the log start
//! offset. Repair writes to a data file only to seal the active segment.

mod file_check;
pub(super) mod index_rebuild;
pub(super) mod missing_timestamps;
mod rewrite;
pub(super) mod scan;
pub(super) mod verify;

use crate::partition_label::partition_event;
use crate::segment::files::{Checked, FileKind, ReadFault};
use crate::segment::read::budget::ReadBudget;
use crate::segment::read::view::SegmentView;
use crate::segment::repair::index_rebuild::IndexRebuild;
use crate::segment::repair::rewrite::RewriteRange;
use crate::segment::repair::scan::SegmentScan;
use crate::segment::repair::verify::Findings;
use crate::segment::segments::Segments;
use flumen_io::IoBackend;
use flumen_model::{Code, Error, Offset, Result};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::PathBuf;

/// The result of repairing one partition's segments.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RepairReport {
    /// The half-open offset ranges that were discarded because their bytes are corrupt.
    pub lost: Vec<(Offset, Offset)>,
    /// The index files that were rebuilt from the batches, without loss of records.
    pub indexes: Vec<PathBuf>,
}

impl RepairReport {
    /// Whether nothing was corrupt.
    pub fn is_empty(&self) -> bool {
        self.lost.is_empty() && self.indexes.is_empty()
    }
}

/// The state of a partition's [`Repairer`].
#[derive(Default)]
pub(super) struct RepairState {
    /// The base offsets of segments in which a read found corruption, and which were not verified since.
    suspects: BTreeSet<u64>,
    /// The segments to rewrite from another replica, each with its corrupt range once that is known.
    rewrites: BTreeMap<u64, Option<RewriteRange>>,
    /// The end offset of the last segment whose file is missing, on the only replica.
    missing_below: u64,
}

impl RepairState {
    /// Forgets the corruption in a range of offsets whose segments were replaced.
    pub(super) fn forget_replaced(&mut self, range: Range<u64>) {
        self.suspects.retain(|base_offset| !range.contains(base_offset));
        self.rewrites.retain(|base_offset, _| !range.contains(base_offset));
    }

    /// Cancels the rewrites of trimmed segments.
    pub(super) fn forget_trimmed(&mut self, base_offsets: &[u64]) {
        self.rewrites.retain(|base_offset, _| !base_offsets.contains(base_offset));
    }
}

/// Verifies segments, rebuilds their indexes, and rewrites or discards corrupt records.
pub struct Repairer<'a, B: IoBackend> {
    segments: &'a Segments<B>,
}

impl<B: IoBackend> Copy for Repairer<'_, B> {}

impl<B: IoBackend> Clone for Repairer<'_, B> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<B: IoBackend> Segments<B> {
    /// The verification and repair of this partition.
    pub fn repairer(&self) -> Repairer<'_, B> {
        Repairer { segments: self }
    }
}

impl<B: IoBackend> Repairer<'_, B> {
    /// Marks a segment for a full verification, unless the read failed because of a resource shortage.
    pub(super) fn suspect(self, view: &SegmentView, fault: ReadFault) -> Error {
        let inner = &mut *self.segments.inner_mut();
        if fault.shortage.is_none() && !inner.repair.rewrites.contains_key(&view.base_offset()) {
            inner.repair.suspects.insert(view.base_offset());
        }
        self.segments.label().annotate(fault.into())
    }

    /// Handles a read fault. If it is in the index and all batches are intact, this rebuilds the index
    /// (sealing an active segment first) so that the read can be retried. Otherwise it returns the fault.
    pub(super) async fn rebuild_index_after_fault(
        self,
        backend: &B,
        budget: &ReadBudget,
        view: &SegmentView,
        fault: ReadFault,
    ) -> Checked<()> {
        let base_offset = view.base_offset();
        let path = self.segments.path_of(view.id(), FileKind::Index);
        if fault.file != path || fault.shortage.is_some() {
            return Err(fault);
        }
        let _write_lock = self.segments.write_lock.acquire(1).await;
        let current = self.segments.view_of(base_offset).filter(|current| current.id() == view.id());
        let Some(view) = current.filter(|_| self.segments.may_write()) else { return Err(fault) };
        let (findings, rebuild) = self.scan_segment(backend, budget, view).await;
        if let Some(corruption) = findings.corruptions.iter().find(|corruption| !corruption.in_index) {
            return Err(ReadFault::new(&corruption.file, corruption.position, &corruption.what));
        }
        if findings.corruptions.is_empty() {
            // Another task has rebuilt the index meanwhile.
            return Ok(());
        }
        if !rebuild.is_own {
            return Err(fault);
        }
        partition_event!(warn, self.segments.label(), path = %path.display(), cause = fault.what,
            "segment index is corrupt; rebuilding it from the batches");
        let failed = |error: Error| ReadFault::new(&path, fault.position, error.message);
        self.rebuild_index(backend, budget, base_offset).await.map_err(failed)
    }

    /// Rebuilds corrupt indexes and discards corrupt records, which are the offsets that
    /// [`verify::VerifyVisitor::lost`] reports. Later reads skip them. Durable with the next checkpoint.
    ///
    /// # Errors
    /// An I/O error. The repairs made until then remain valid.
    pub async fn repair(self, backend: &B, budget: &ReadBudget, log_start: Offset) -> Result<RepairReport> {
        let _write_lock = self.segments.write_lock.acquire(1).await;
        self.segments.check_failed()?;
        let mut repaired = RepairReport::default();
        for view in self.segments.views() {
            if self.segments.inner().trimmed_below.max(log_start.0) < view.end_offset() {
                self.repair_segment(backend, budget, view, u64::MAX, &mut repaired).await?;
            }
        }
        Ok(repaired)
    }

    /// Repairs one segment whose only corrupt records are below the log start offset. They are no longer
    /// read, but they prevent its index from being rebuilt.
    pub(super) async fn repair_below(
        self,
        backend: &B,
        budget: &ReadBudget,
        base_offset: u64,
        log_start: Offset,
    ) -> Result<()> {
        let _write_lock = self.segments.write_lock.acquire(1).await;
        self.segments.check_failed()?;
        let Some(view) = self.segments.view_of(base_offset) else { return Ok(()) };
        self.repair_segment(backend, budget, view, log_start.0, &mut RepairReport::default()).await
    }

    /// Repairs a segment, unless that would discard records at or after `kept_from`. The caller holds the
    /// write lock.
    async fn repair_segment(
        self,
        backend: &B,
        budget: &ReadBudget,
        view: SegmentView,
        kept_from: u64,
        repaired: &mut RepairReport,
    ) -> Result<()> {
        let base_offset = view.base_offset();
        let is_active = !view.is_sealed();
        let index_path = self.segments.path_of(view.id(), FileKind::Index);
        let (mut findings, _) = self.scan_segment(backend, budget, view).await;
        let is_too_much = findings.lost.iter().any(|&(_, to)| to > kept_from);
        if findings.corruptions.is_empty() || is_too_much || !self.segments.may_write() {
            return Ok(());
        }

        // The index determines where intact records resume. So the lost ranges come from a scan with the new
        // one.
        if findings.in_index() || is_active {
            self.rebuild_index(backend, budget, base_offset).await?;
            repaired.indexes.extend(findings.in_index().then_some(index_path));
            let view = self
                .segments
                .view_of(base_offset)
                .expect("no segment is trimmed while the write lock is held");
            findings = self.scan_segment(backend, budget, view).await.0;
        }

        for (from, to) in findings.lost {
            self.segments.inner_mut().accept_loss(from, to);
            repaired.lost.push((Offset(from), Offset(to)));
        }
        Ok(())
    }

    /// Rebuilds a segment's index from its intact entries and its batches. An active segment is sealed first.
    pub(super) async fn rebuild_index(
        self,
        backend: &B,
        budget: &ReadBudget,
        base_offset: u64,
    ) -> Result<()> {
        let find = || {
            self.segments.view_of(base_offset).expect("no segment is trimmed while the write lock is held")
        };
        if !find().is_sealed() {
            self.segments.writer().seal_active(backend).await?;
        }

        // The seal has written more of the index, so only a scan after it shows what is corrupt.
        let view = find();
        let (findings, rebuild) = self.scan_segment(backend, budget, view.clone()).await;
        let SegmentView::Sealed(segment) = view else { unreachable!("it was sealed") };
        if !findings.in_index() {
            return Ok(());
        }
        self.write_rebuilt_index(backend, &segment, &rebuild)
            .await
            .map_err(|fault| Error::new(Code::LogFailed, format!("{}: {}", fault.file.display(), fault.what)))
    }

    pub(super) async fn scan_segment(
        self,
        backend: &B,
        budget: &ReadBudget,
        view: SegmentView,
    ) -> (Findings, IndexRebuild) {
        let mut findings = Findings::default();
        let rebuild = SegmentScan::new(self.segments, backend, budget, view, &mut findings).run().await;
        (findings, rebuild)
    }
}
