//! The refusal of a conditional append.

use super::Partition;
use crate::ack::Ack;
use flumen_io::IoBackend;
use flumen_model::{Error, Offset, Result};

impl<B: IoBackend> Partition<B> {
    /// Refuses an append at `expected`, once `end` is certain. A refusal is final, so it must not rest on a
    /// deposed leader's log or on uncommitted batches: an earlier attempt of the same append may win in their
    /// place.
    #[cold]
    pub(super) fn refuse_at(&self, expected: Offset, end: Offset, ack: Ack) -> Result<()> {
        let refusal = self.named(Error::offset_mismatch(expected, end));
        if self.readable_end()? == self.log_end() {
            return Err(refusal);
        }
        self.waiters.refuse_after(self.proposed.get(), refusal, Ack { timer: None, ..ack });
        Ok(())
    }
}
