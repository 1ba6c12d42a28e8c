//! The ids of a producer's batches, and the memory of completed ones, which later batches reuse.

use bytes::BytesMut;

/// The memory of one batch.
#[derive(Debug, Default)]
pub(crate) struct BatchMemory {
    /// One per record. A conditional append of several records has one result, under the tag of the first.
    pub(crate) tags: Vec<Option<u64>>,
    pub(crate) buffer: BytesMut,
}

impl BatchMemory {
    fn bytes(&self) -> usize {
        self.buffer.capacity() + self.tags.capacity() * size_of::<Option<u64>>()
    }
}

#[derive(Debug)]
pub(crate) struct BatchPool {
    pub(crate) next_id: u64,
    spare: Vec<BatchMemory>,
    spare_bytes: usize,
    spare_bytes_max: usize,
}

impl BatchPool {
    pub(crate) fn new(spare_bytes_max: usize) -> BatchPool {
        BatchPool { next_id: 0, spare: Vec::new(), spare_bytes: 0, spare_bytes_max }
    }

    pub(crate) fn take(&mut self) -> BatchMemory {
        let memory = self.spare.pop().unwrap_or_default();
        self.spare_bytes -= memory.bytes();
        memory
    }

    pub(crate) fn put(&mut self, mut memory: BatchMemory) {
        memory.tags.clear();
        // Regains the part that the batch occupied, unless a connection still holds it.
        let _ = memory.buffer.try_reclaim(memory.buffer.capacity() + 1);
        if self.spare_bytes < self.spare_bytes_max {
            self.spare_bytes += memory.bytes();
            self.spare.push(memory);
        }
    }
}
