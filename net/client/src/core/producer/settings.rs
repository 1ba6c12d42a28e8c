//! The producer's settings.

use flumen_model::batch::Compression;
use flumen_model::limits::{BATCH_BYTES_HARD_MAX, ORDINARY_BATCH_BYTES_MAX, PRODUCER_BATCHES_KEPT};
use flumen_model::{Code, Error, Result};
use flumen_wire::Acks;
use std::time::Duration;

/// A producer's settings, with Kafka's meaning where Kafka has one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProducerSettings {
    /// The durability that an ack stands for.
    pub acks: Acks,
    /// Whether the node drops duplicates, so that retries never duplicate or reorder records. Requires `acks`
    /// other than none.
    pub idempotence: bool,
    /// How long a record may wait for others to join its batch. Even with zero, batches fill up while the
    /// maximum number is in flight.
    pub linger: Duration,
    /// A batch is closed at this size, before compression. A larger record gets its own batch. Values up to
    /// [`BATCH_BYTES_HARD_MAX`] are accepted, but a batch is closed at [`ORDINARY_BATCH_BYTES_MAX`] at the
    /// latest: a frame of the native protocol holds no more.
    pub batch_bytes: usize,
    /// The compression codec for batches.
    pub compression: Compression,
    /// The maximum number of unacknowledged batches per partition. At most 5 with idempotence, since the node
    /// remembers no more. Without idempotence, more than 1 lets retries reorder records.
    pub batches_in_flight_max: usize,
    /// The maximum size of unacknowledged records in all partitions. Further records wait for buffer space.
    pub buffer_bytes_max: usize,
}

impl Default for ProducerSettings {
    fn default() -> ProducerSettings {
        ProducerSettings {
            acks: Acks::Quorum,
            idempotence: true,
            linger: Duration::ZERO,
            batch_bytes: 256 * 1024,
            compression: Compression::None,
            batches_in_flight_max: PRODUCER_BATCHES_KEPT,
            buffer_bytes_max: 32 * 1024 * 1024,
        }
    }
}

impl ProducerSettings {
    /// The size at which a batch is closed.
    pub(crate) fn effective_batch_bytes(&self) -> usize {
        self.batch_bytes.min(ORDINARY_BATCH_BYTES_MAX)
    }

    /// Rejects contradictory settings.
    pub(crate) fn check(&self) -> Result<()> {
        let wrong = if self.idempotence && self.acks == Acks::None {
            "idempotence requires acks other than none; change one of the two settings".to_string()
        } else if self.idempotence && self.batches_in_flight_max > PRODUCER_BATCHES_KEPT {
            format!(
                "with idempotence, batches_in_flight_max must be at most {PRODUCER_BATCHES_KEPT}, \
                 since the node remembers no more"
            )
        } else if self.batches_in_flight_max == 0 {
            "batches_in_flight_max must be at least 1".to_string()
        } else if self.batch_bytes > BATCH_BYTES_HARD_MAX {
            format!("batch_bytes must be at most {BATCH_BYTES_HARD_MAX}")
        } else {
            return Ok(());
        };
        Err(Error::new(Code::InvalidSetting, wrong))
    }
}
