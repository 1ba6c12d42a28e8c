//! Warnings about saved records whose timestamps or partitions do not suit the topic that they are produced
//! to.

use flumen_admin::node_client::now;
use flumen_cli::print;
use flumen_client::NewRecord;
use flumen_model::node::topic::TopicSettings;
use flumen_model::{PartitionNumber, UnixMillis, partitioner};
use flumen_wire::TopicMetadata;
use std::num::NonZeroU32;

/// Each field becomes `None` when its warning is printed.
pub(super) struct JsonWarnings {
    expired_before: Option<UnixMillis>,
    partitions: Option<NonZeroU32>,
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
        if let (Some(key), Some(partition)) = (&record.key, record.partition)
            && self.partitions.take_if(|count| !is_hashed_to(key, *count, partition)).is_some()
        {
            print::note(
                "warning: a record's partition is not the one that its key hashes to, so later records with \
                 that key may go elsewhere; if the topic had another number of partitions, --repartition chooses them \
                 by key, as Java's producer does",
            );
        }
    }
}

/// Whether the default partitioner of a common client puts a key into this partition.
fn is_hashed_to(key: &[u8], partitions: NonZeroU32, partition: PartitionNumber) -> bool {
    let of_librdkafka = crc32fast::hash(key) % partitions;
    // sarama and kafka-go take the remainder of a signed FNV-1a hash.
    let fnv =
        key.iter().fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193));
    let of_go = fnv.cast_signed().unsigned_abs() % partitions;
    partitioner::of_key(key, partitions) == partition || [of_librdkafka, of_go].contains(&partition.0)
}
