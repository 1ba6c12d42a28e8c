//! Records that a partition was missing come to it in segments of their own, written beside the others in the same
//! directory, and take their place in the list once they are durable. What is there already is never written again.

use super::segments::{Segments, SegmentsSpec};
use flumen_io::IoBackend;
use flumen_model::{Code, Error, Offset, Result};
use std::rc::Rc;

impl<B: IoBackend> Segments<B> {
    /// Notes which ranges are missing: a segment ends in front of each, so that they fit in later.
    pub fn set_missing(&self, missing: &[(Offset, Offset)]) {
        let cuts = &mut self.inner_mut().cuts;
        cuts.clear();
        cuts.extend(missing.iter().map(|(_, to)| to.0));
    }

    /// Begins a part: segments for missing records. One at a time; it ends with [`Segments::end_part`].
    pub async fn begin_staging(&self) -> Rc<Segments<B>> {
        // Not while files that belong to nobody are looked for.
        let _write_lock = self.write_lock.acquire(1).await;
        let SegmentsSpec { dir, seed, open_files } = &self.spec;
        let spec = SegmentsSpec { dir: dir.clone(), seed: *seed, open_files: open_files.clone() };
        let staged = Rc::new(Segments::empty(spec));
        staged.inner_mut().retired = self.inner().retired;
        *self.staged.borrow_mut() = Some(staged.clone());
        staged
    }

    /// Ends a part. What of it was not taken over stays on disk until the next boot.
    pub fn end_staging(&self) {
        self.staged.take();
    }

    /// Seals what was spread, and makes it durable.
    ///
    /// # Errors
    /// [`Code::DiskFull`] while not all is spread, or what the disk says.
    pub async fn finish(&self, backend: &B) -> Result<()> {
        {
            let _write_lock = self.write_lock.acquire(1).await;
            self.check_failed()?;
            if self.inner().retired {
                return Ok(());
            }
            if self.inner().cache.pending().next().is_some() {
                return Err(Error::new(
                    Code::DiskFull,
                    "some records are in no segment yet, for lack of space",
                ));
            }
            self.seal_active(backend).await?;
        }
        self.sync(backend).await
    }

    /// Takes over the segments of a finished part; false while batches from before it are in no segment yet.
    pub async fn merge_staged(&self, backend: &B, staged: &Segments<B>) -> Result<bool> {
        let _write_lock = self.write_lock.acquire(1).await;
        self.check_failed()?;
        if self.inner().retired {
            return Ok(true);
        }
        let Some(first) = staged.inner().sealed.first().map(|first| first.base_offset) else {
            return Ok(true);
        };
        let is_older = |base_offset: u64| base_offset < first;
        if self.inner().cache.pending().next().is_some_and(|batch| is_older(batch.base_offset)) {
            return Ok(false);
        }
        if self.inner().active.as_ref().is_some_and(|active| is_older(active.base_offset)) {
            self.seal_active(backend).await?;
        }
        let inner = &mut *self.inner_mut();
        let joined = std::mem::take(&mut staged.inner_mut().sealed);
        let end = joined.last().expect("there is a first").end_offset;
        let at = inner.sealed.partition_point(|segment| is_older(segment.base_offset));
        inner.sealed.splice(at..at, joined);
        inner.end_offset = inner.end_offset.max(end);
        inner.cache.note_backfilled(end);
        Ok(true)
    }
}
