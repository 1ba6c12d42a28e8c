//! Mending what the batches can mend, and giving up what they cannot. An index is made anew as soon as a read finds
//! it damaged; stored records are given up only in [`Segments::repair`], when an operator has said so, or when they lie
//! below the log start. Never writes to a file of batches, but to seal an active segment.

use super::budget::ReadBudget;
use super::files::{Checked, FileKind, ReadFault};
use super::patch::IndexRebuild;
use super::segments::Segments;
use super::verify::Findings;
use super::view::SegmentView;
use super::walk::SegmentScan;
use flumen_io::IoBackend;
use flumen_model::{Code, Error, Offset, Result};
use std::path::PathBuf;

/// What a repair did to one partition's segments.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RepairReport {
    /// Offsets that were given up, as half-open ranges: their bytes are damaged.
    pub lost: Vec<(Offset, Offset)>,
    /// Index files that were made anew from the batches: no record was lost with them.
    pub indexes: Vec<PathBuf>,
}

impl RepairReport {
    /// Nothing was damaged.
    pub fn is_empty(&self) -> bool {
        self.lost.is_empty() && self.indexes.is_empty()
    }
}

impl<B: IoBackend> Segments<B> {
    /// After a read has failed on a segment's index: makes it anew when all batches are intact, so that the read
    /// can be tried again. An active segment is sealed for it. Else gives back what is wrong.
    pub(super) async fn rebuild_index_after_fault(
        &self,
        backend: &B,
        budget: &ReadBudget,
        view: &SegmentView,
        fault: ReadFault,
    ) -> Checked<()> {
        let base_offset = view.base_offset();
        let path = self.path(base_offset, FileKind::Index);
        if fault.file != path || fault.shortage.is_some() {
            return Err(fault);
        }
        let _write_lock = self.write_lock.acquire(1).await;
        let Some(view) = self.view_of(base_offset).filter(|_| self.may_write()) else { return Err(fault) };
        let (findings, rebuild) = self.scan_segment(backend, budget, view).await;
        if let Some(corruption) = findings.corruptions.iter().find(|corruption| !corruption.in_index) {
            return Err(ReadFault::new(&corruption.file, corruption.position, &corruption.what));
        }
        if findings.corruptions.is_empty() {
            // Somebody else has mended it meanwhile.
            return Ok(());
        }
        if !rebuild.is_own {
            return Err(fault);
        }
        tracing::warn!(path = %path.display(), what = fault.what, "the index is made anew from the batches");
        let failed = |error: Error| ReadFault::new(&path, fault.position, error.message);
        self.rebuild_index(backend, budget, base_offset).await.map_err(failed)
    }

    /// Makes the indexes anew that are damaged and gives up the records that are: the offsets that
    /// [`super::Visitor::lost`] names. From then on reads leave them out. Durable with the next checkpoint.
    ///
    /// # Errors
    /// What the disk says; what was done until then stays and is right.
    pub async fn repair(&self, backend: &B, budget: &ReadBudget, log_start: Offset) -> Result<RepairReport> {
        let _write_lock = self.write_lock.acquire(1).await;
        self.check_failed()?;
        let mut repaired = RepairReport::default();
        for view in self.views() {
            if self.inner().trimmed_below.max(log_start.0) < view.end_offset() {
                self.repair_segment(backend, budget, view, u64::MAX, &mut repaired).await?;
            }
        }
        Ok(repaired)
    }

    /// The same for one segment that has lost nothing but records below the log start. Nobody reads these any more, but
    /// they keep its index from being made anew.
    pub(super) async fn repair_below(
        &self,
        backend: &B,
        budget: &ReadBudget,
        base_offset: u64,
        log_start: Offset,
    ) -> Result<()> {
        let _write_lock = self.write_lock.acquire(1).await;
        self.check_failed()?;
        let Some(view) = self.view_of(base_offset) else { return Ok(()) };
        self.repair_segment(backend, budget, view, log_start.0, &mut RepairReport::default()).await
    }

    /// Repairs a segment, unless that would give up records at or behind `kept_from`. The caller has the turn.
    async fn repair_segment(
        &self,
        backend: &B,
        budget: &ReadBudget,
        view: SegmentView,
        kept_from: u64,
        repaired: &mut RepairReport,
    ) -> Result<()> {
        let (base_offset, is_active) = (view.base_offset(), !view.is_sealed());
        let (mut findings, _) = self.scan_segment(backend, budget, view).await;
        let is_too_much = findings.lost.iter().any(|&(_, to)| to > kept_from);
        if findings.corruptions.is_empty() || is_too_much || !self.may_write() {
            return Ok(());
        }
        if findings.in_index() || is_active {
            self.rebuild_index(backend, budget, base_offset).await?;
            repaired.indexes.extend(findings.in_index().then(|| self.path(base_offset, FileKind::Index)));
            let view = self.view_of(base_offset).expect("nothing is trimmed while the turn is taken");
            findings = self.scan_segment(backend, budget, view).await.0;
        }
        for (from, to) in findings.lost {
            self.inner_mut().accept_loss(from, to);
            repaired.lost.push((Offset(from), Offset(to)));
        }
        Ok(())
    }

    /// Writes a segment's index from its intact entries and its batches; an active one is sealed first.
    pub(super) async fn rebuild_index(
        &self,
        backend: &B,
        budget: &ReadBudget,
        base_offset: u64,
    ) -> Result<()> {
        let find = || self.view_of(base_offset).expect("nothing is trimmed while the turn is taken");
        if !find().is_sealed() {
            self.seal_active(backend).await?;
        }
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
        &self,
        backend: &B,
        budget: &ReadBudget,
        view: SegmentView,
    ) -> (Findings, IndexRebuild) {
        let mut findings = Findings::default();
        let rebuild = SegmentScan::new(self, backend, budget, view, &mut findings).run().await;
        (findings, rebuild)
    }

    pub(super) fn may_write(&self) -> bool {
        let inner = self.inner();
        !inner.retired && self.check_failed().is_ok()
    }
}
