//! The cleaner's sequential reader of a replica's batches. It reads one piece ahead, so that the disk works
//! while the previous piece is filtered.

use crate::partition::Partition;
use bytes::Bytes;
use flumen_io::IoBackend;
use flumen_log::segment::ReadBudget;
use flumen_model::batch::Batches;
use flumen_model::{Code, Offset, Result};
use std::ops::Range;
use std::pin::Pin;
use std::rc::Rc;

const PIECE_BYTES: usize = 1 << 20;

type PendingRead = Pin<Box<dyn Future<Output = Result<Vec<Bytes>>>>>;

/// A reader of one range of offsets.
pub(super) struct BatchReader<B: IoBackend> {
    backend: B,
    budget: ReadBudget,
    partition: Rc<Partition<B>>,
    end: Offset,
    pending: Option<PendingRead>,
}

impl<B: IoBackend> BatchReader<B> {
    pub(super) fn new(
        backend: &B,
        budget: &ReadBudget,
        partition: &Rc<Partition<B>>,
        range: Range<Offset>,
    ) -> Self {
        let backend = backend.clone();
        let budget = budget.clone();
        let partition = partition.clone();
        let mut reader = BatchReader { backend, budget, partition, end: range.end, pending: None };
        reader.read_from(range.start);
        reader
    }

    /// The next runs of whole batches; `None` at the end. Batches below the log start offset are skipped.
    pub(super) async fn next(&mut self) -> Result<Option<Vec<Bytes>>> {
        let Some(pending) = self.pending.take() else { return Ok(None) };
        let runs = pending.await?;
        let Some(last) = runs.last().and_then(|run| Batches::new(run).last()) else { return Ok(None) };
        self.read_from(last.next_offset());
        Ok(Some(runs))
    }

    fn read_from(&mut self, from: Offset) {
        let backend = self.backend.clone();
        let budget = self.budget.clone();
        let partition = self.partition.clone();
        let end = self.end;
        let read = async move {
            let segments = partition.log.segments().expect("a partition has segments");
            loop {
                let first = from.max(partition.log_start());
                if first >= end.min(segments.end_offset()) {
                    return Ok(Vec::new());
                }
                match segments.reader().read(&backend, &budget, first, end, PIECE_BYTES).await {
                    Err(error) if error.code == Code::OffsetOutOfRange && partition.log_start() > first => {}
                    read => return read,
                }
            }
        };
        self.pending = (from < end).then(|| Box::pin(self.backend.spawn(read)) as PendingRead);
    }
}
