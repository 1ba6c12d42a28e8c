//! Warnings about saved records whose timestamps or partitions do not suit the topic that they are produced
//! to.

use flumen_admin::node_client::now;
use flumen_cli::print;
use flumen_client::NewRecord;
use flumen_model::node::topic::TopicSettings;
use flumen_model::{PartitionNumber, UnixMillis, partitioner};
use flumen_wire::TopicMetadata;
use std::num::NonZeroU32;

/// The default partitioners of the common clients.
const PARTITIONERS: [Partitioner; 3] = [partitioner::of_key, of_librdkafka, of_go_clients];

type Partitioner = fn(&[u8], NonZeroU32) -> PartitionNumber;

/// Each option becomes `None` when its warning is printed.
pub(super) struct JsonWarnings {
    expired_before: Option<UnixMillis>,
    partitions: Option<NonZeroU32>,
    /// The partitioners that explain all records so far.
    partitioners: Vec<Partitioner>,
}

impl JsonWarnings {
    pub(super) fn of(topic: &TopicMetadata) -> JsonWarnings {
        let pairs = topic.settings.iter().map(|(key, value)| (key.as_str(), value.as_str()));
        let settings = TopicSettings::default().altered(pairs).ok();
        let retention_ms =
            settings.filter(TopicSettings::deletes_by_retention).and_then(|one| one.retention_ms());
        JsonWarnings {
            expired_before: retention_ms.map(|ms| UnixMillis(now().0.saturating_sub_unsigned(ms))),
            partitions: NonZeroU32::new(topic.partitions.len() as u32),
            partitioners: PARTITIONERS.into(),
        }
    }

    pub(super) fn check(&mut self, record: &NewRecord) {
        if let Some(timestamp) = record.timestamp
            && self.expired_before.take_if(|cutoff| timestamp < *cutoff).is_some()
        {
            print::note(
                "warning: a timestamp is older than the topic's retention.ms, so records may be deleted \
                 within minutes; raise retention.ms now, and check that timestamps are in milliseconds",
            );
        }
        let (Some(key), Some(partition), Some(count)) = (&record.key, record.partition, self.partitions)
        else {
            return;
        };
        self.partitioners.retain(|partitioner| partitioner(key, count) == partition);
        if self.partitioners.is_empty() {
            self.partitions = None;
            print::note(
                "warning: a record's partition is not the one that its key hashes to, so later records with \
                 that key may go elsewhere; if the topic had another number of partitions, --repartition \
                 chooses them by key, as Java's producer does",
            );
        }
    }
}

fn of_librdkafka(key: &[u8], partitions: NonZeroU32) -> PartitionNumber {
    PartitionNumber(crc32fast::hash(key) % partitions)
}

/// sarama and kafka-go take the remainder of a signed FNV-1a hash.
fn of_go_clients(key: &[u8], partitions: NonZeroU32) -> PartitionNumber {
    let hash =
        key.iter().fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193));
    PartitionNumber(hash.cast_signed().unsigned_abs() % partitions)
}
