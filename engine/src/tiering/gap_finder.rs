//! The search for offset gaps among a partition's uploaded records, so that record counts and lag can leave
//! them out. Only an object that spans more offsets than it can have records is read, and only one block of
//! it for each gap.

use super::Context;
use super::cache::Lookup;
use super::catalog::Catalog;
use crate::Partition;
use crate::offset_gaps::OffsetGaps;
use crate::tiered::Extent;
use flumen_io::IoBackend;
use flumen_model::batch::Batches;
use flumen_model::{Mono, Offset, Result};
use std::cell::Cell;
use std::rc::Rc;

pub(super) struct GapFinder<B: IoBackend> {
    context: Rc<Context<B>>,
    partition: Rc<Partition<B>>,
    is_running: Cell<bool>,
    retry_at: Cell<Mono>,
}

impl<B: IoBackend> GapFinder<B> {
    pub(super) fn new(context: &Rc<Context<B>>, partition: &Rc<Partition<B>>) -> Rc<Self> {
        Rc::new(GapFinder {
            context: context.clone(),
            partition: partition.clone(),
            is_running: Cell::default(),
            retry_at: Cell::default(),
        })
    }

    fn unsearched_start(&self) -> Offset {
        self.partition.remote_gaps.borrow().searched_to.max(self.partition.log_start())
    }

    /// Starts a search if the new uploads may have a gap.
    pub(super) fn visit(self: &Rc<Self>) {
        let shard = &self.context.shard;
        if self.is_running.get() || shard.backend.now() < self.retry_at.get() {
            return;
        }
        let end = self.partition.remote().end();
        if !OffsetGaps::may_be_in(self.unsearched_start()..end) {
            self.partition.remote_gaps.borrow_mut().extend_to(end, Vec::new());
            return;
        }
        self.is_running.set(true);
        let this = self.clone();
        shard.spawn(async move {
            // The cache reports a failed download.
            if this.search(end).await.is_err() {
                this.retry_at.set(this.context.shard.backend.now().plus(this.context.check_interval()));
            }
            this.is_running.set(false);
        });
    }

    async fn search(&self, end: Offset) -> Result<()> {
        while let Some(object) = self.context.wait(|| self.next_object()).await? {
            let gaps = self.context.wait(|| self.gaps_in(object)).await?;
            self.partition.remote_gaps.borrow_mut().extend_to(object.end, gaps);
        }
        self.partition.remote_gaps.borrow_mut().extend_to(end, Vec::new());
        Ok(())
    }

    fn next_object(&self) -> Lookup<Option<Extent>> {
        Catalog::of(&self.context, &self.partition)
            .find(self.unsearched_start(), |extent| OffsetGaps::may_be_in(extent.base..extent.end))
    }

    fn gaps_in(&self, object: Extent) -> Lookup<Vec<(Offset, Offset)>> {
        let catalog = Catalog::of(&self.context, &self.partition);
        let mut gaps = Vec::new();
        let mut next = object.base;
        for block in &catalog.index(object)?.blocks {
            if OffsetGaps::may_be_in(next..block.end) {
                let bytes = catalog.blocks(object, &[*block], false)?;
                // An extent can end before its object does.
                for batch in Batches::new(&bytes).take_while(|batch| batch.base_offset() < object.end) {
                    if OffsetGaps::may_be_in(next..batch.base_offset()) {
                        gaps.push((next, batch.base_offset()));
                    }
                    next = batch.next_offset();
                }
            }
            next = block.end;
        }
        Ok(gaps)
    }
}
