//! Tests of log compaction on simulated nodes, and the fixture that they share.

mod cleaner;
mod keys;
mod readers;

use crate::common::{MemHost, NativeClient};
use bytes::Bytes;
use flumen_io::IoBackend;
use flumen_model::batch::{BatchBuilder, Batches, Compression};
use flumen_model::records::Records;
use flumen_model::{Offset, RaftGroupId, Result, UnixMillis};
use flumen_wire::{Acks, AlterTopicRequest, CreateTopicRequest, FetchRequest, ProduceRequest};
use std::time::Duration;

/// Settings under which everything is compacted within [`PASSES`]. Tombstones stay.
pub const EAGER: [(&str, &str); 2] = [("cleanup.policy", "compact"), ("max.compaction.lag.ms", "200")];
/// Long enough for several orders and their passes.
pub const PASSES: Duration = Duration::from_secs(3);

/// A key and its value; `None` is a tombstone.
pub type Update<'a> = (&'a str, Option<&'a str>);
/// A stored record: its offset, key and value. A missing key is empty.
pub type Stored = (u64, String, Option<String>);

pub fn keyed_batch(timestamp: i64, updates: &[Update<'_>]) -> Bytes {
    let mut builder = BatchBuilder::new(1 << 20, Compression::None).unwrap();
    for (key, value) in updates {
        builder.append(UnixMillis(timestamp), Some(key.as_bytes()), value.map(str::as_bytes), &[]).unwrap();
    }
    builder.finish()
}

fn owned(settings: &[(&str, &str)]) -> Vec<(String, String)> {
    settings.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect()
}

impl NativeClient {
    /// Creates a topic with these settings, and returns its partitions.
    pub async fn create_with(
        &self,
        name: &str,
        partitions: u32,
        settings: &[(&str, &str)],
    ) -> Vec<RaftGroupId> {
        self.call(&CreateTopicRequest { name: name.into(), partitions, settings: owned(settings) })
            .await
            .unwrap();
        self.groups(name).await
    }

    pub async fn alter_settings(&self, name: &str, settings: &[(&str, &str)]) {
        self.call(&AlterTopicRequest { name: name.into(), settings: owned(settings) }).await.unwrap();
    }

    pub async fn produce_batch(&self, raft_group: RaftGroupId, batch: Bytes) -> Result<Offset> {
        Ok(self.call(&ProduceRequest { group: raft_group, acks: Acks::Quorum, batch }).await?.base_offset)
    }

    /// Produces one batch with the current time.
    pub async fn put(&self, backend: &MemHost, raft_group: RaftGroupId, updates: &[Update<'_>]) {
        self.produce_batch(raft_group, keyed_batch(backend.wall_ms(), updates)).await.unwrap();
    }

    /// All records from an offset on. Their batches must be uncompressed.
    pub async fn stored(&self, raft_group: RaftGroupId, from: u64) -> Vec<Stored> {
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
        let mut stored = Vec::new();
        let mut offset = Offset(from);
        loop {
            let request =
                FetchRequest { group: raft_group, offset, bytes_max: 64 * 1024, wait_ms: 0, bytes_min: 0 };
            let batches = self.call(&request).await.unwrap().batches;
            if batches.is_empty() {
                return stored;
            }
            for batch in Batches::new(&batches) {
                batch.check_crc().unwrap();
                let records = Records::new(&batch, batch.payload()).map(Result::unwrap);
                stored.extend(records.filter(|record| record.offset >= offset).map(|record| {
                    (record.offset.0, text(record.key.unwrap_or_default()), record.value.map(text))
                }));
                offset = batch.next_offset();
            }
        }
    }

    /// The offsets of all records in a partition whose log starts at 0.
    pub async fn stored_offsets(&self, raft_group: RaftGroupId) -> Vec<u64> {
        self.stored(raft_group, 0).await.iter().map(|(offset, ..)| *offset).collect()
    }
}
