//! The records without a key in a produced batch. A compacted topic refuses a batch that has any.

use crate::batch::{BatchView, Compression};
use crate::error::{Code, Error, Result};
use crate::records::Records;

/// The most records that are reported individually: a full batch with librdkafka's defaults.
pub const KEYLESS_INDEXES_MAX: usize = 10_000;

/// The records of one batch that have a null key. An empty key is a key.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct KeylessRecords {
    count: u32,
    indexes: Vec<u32>,
}

impl KeylessRecords {
    /// Finds them in an uncompressed batch, up to its first malformed record. It finds none in a compressed
    /// batch, which takes a `CompressedValidator`.
    pub fn of_uncompressed(batch: &BatchView<'_>) -> KeylessRecords {
        let mut keyless = KeylessRecords::default();
        if batch.compression() == Compression::None {
            let records = (0..).zip(Records::new(batch, batch.payload()).map_while(Result::ok));
            records.filter(|(_, record)| record.key.is_none()).for_each(|(index, _)| keyless.push(index));
        }
        keyless
    }

    pub(crate) fn push(&mut self, index: u32) {
        self.count += 1;
        if self.indexes.len() < KEYLESS_INDEXES_MAX {
            self.indexes.push(index);
        }
    }

    /// Whether every record has a key.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Fails with `InvalidBatch` if there is such a record.
    pub fn check(&self) -> Result<()> {
        let Some(first) = self.indexes.first() else { return Ok(()) };
        let records = match self.count {
            1 => format!("record {first} of the batch has none"),
            count => format!("{count} records of the batch have none, starting with record {first}"),
        };
        let message = format!(
            "a compacted topic needs a key in every record, but {records}; nothing of the batch was stored; \
             set a key, or use a topic with cleanup.policy=delete"
        );
        Err(Error::new(Code::InvalidBatch, message))
    }

    /// The ascending indexes in the batch of the first [`KEYLESS_INDEXES_MAX`] records without a key.
    pub fn into_indexes(self) -> Vec<u32> {
        self.indexes
    }
}
