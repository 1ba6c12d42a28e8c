//! The check that a pass covers every deletion from before the command, so that exit code 0 proves erasure. A
//! pass stops at an open transaction, and at records younger than `min.compaction.lag.ms`.

use crate::args::values::OffsetSpec;
use crate::print;
use flumen_admin::node_client::NodeClient;
use flumen_model::batch::Batches;
use flumen_model::node::limits::ORDINARY_BATCH_BYTES_MAX;
use flumen_model::{Code, Error, Offset, RaftGroupId, Result, records};
use flumen_wire::{FetchRequest, PartitionMetadata, TopicMetadata};
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::{Duration, Instant};

const DECOMPRESSED_BYTES_MAX: usize = 64 << 20;
const NOTE_AFTER: Duration = Duration::from_secs(1);

/// The high watermarks of the available partitions when the command began.
pub(super) struct Coverage(BTreeMap<RaftGroupId, Offset>);

impl Coverage {
    pub(super) fn begin(client: &mut NodeClient, topic: &TopicMetadata) -> Result<Coverage> {
        let available = client.describe(&topic.partitions)?.into_values().filter(|one| one.error.is_none());
        Ok(Coverage(available.map(|one| (one.group, one.high_watermark)).collect()))
    }

    /// Waits for the transactions that were open when the command began.
    pub(super) fn wait_for_transactions(
        &self,
        client: &mut NodeClient,
        topic: &TopicMetadata,
        timeout: Duration,
    ) {
        let began = Instant::now();
        let mut is_noted = false;
        for (number, partition) in topic.partitions.iter().enumerate() {
            let Some(&end) = self.0.get(&partition.group) else { continue };
            while began.elapsed() < timeout
                && client.resolve(partition, OffsetSpec::End).is_ok_and(|stable| stable < end)
            {
                if began.elapsed() > NOTE_AFTER && !std::mem::replace(&mut is_noted, true) {
                    print::note(&format!("waiting for an open transaction in {}/{number}", topic.name));
                }
                std::thread::sleep(super::POLL_INTERVAL);
            }
        }
    }

    /// Why deleted values may remain after a pass that left out some offsets.
    pub(super) fn obstacle(
        &self,
        client: &mut NodeClient,
        partition: &PartitionMetadata,
        left_out: Range<Offset>,
        until: Option<Instant>,
    ) -> Option<String> {
        let range = left_out.start..self.0.get(&partition.group).copied().unwrap_or(left_out.end);
        find_obstacle(client, partition, range, until).unwrap_or_else(|error| {
            Some(format!("failed to check the records after this pass for tombstones: {error}"))
        })
    }
}

fn find_obstacle(
    client: &mut NodeClient,
    partition: &PartitionMetadata,
    mut range: Range<Offset>,
    until: Option<Instant>,
) -> Result<Option<String>> {
    if range.is_empty() {
        return Ok(None);
    }
    let stable = client.resolve(partition, OffsetSpec::End)?;
    if stable < range.end {
        return Ok(Some(format!(
            "a transaction is open at offset {stable}; see `flumen transaction list --open`"
        )));
    }
    range.start = range.start.max(client.resolve(partition, OffsetSpec::Start)?);
    let mut scratch = Vec::new();
    let bytes_max = ORDINARY_BATCH_BYTES_MAX as u32;
    while !range.is_empty() {
        if until.is_some_and(|until| Instant::now() > until) {
            return Err(Error::new(Code::Timeout, "the time is up; raise --timeout"));
        }
        let fetch =
            FetchRequest { group: partition.group, offset: range.start, bytes_max, wait_ms: 0, bytes_min: 0 };
        let batches = client.call_shard(partition.shard, &fetch)?.batches;
        for batch in Batches::new(&batches).filter(|batch| !batch.is_control()) {
            for record in records::open(&batch, &mut scratch, DECOMPRESSED_BYTES_MAX)? {
                let record = record?;
                if record.value.is_none() && range.contains(&record.offset) {
                    return Ok(Some(format!(
                        "the pass ended before the tombstone at offset {}",
                        record.offset
                    )));
                }
            }
        }
        let next =
            Batches::new(&batches).last().map(|batch| batch.next_offset()).filter(|next| *next > range.start);
        range.start = next.ok_or_else(|| Error::new(Code::NotReady, "the leader returned no records"))?;
    }
    Ok(None)
}
