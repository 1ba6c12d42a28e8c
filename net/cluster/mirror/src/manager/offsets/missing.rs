//! The first records that a copy has deleted and its source still has, after a trim or under a shorter
//! retention. The lag does not show them, and a mirror cannot copy them again.

use super::Round;
use flumen_engine::metadata::{Partition, Topic};
use flumen_io::IoBackend;
use flumen_kafka::source::Bound;
use flumen_model::node::topic::DEAD_LETTER_PREFIX;
use flumen_model::{Offset, RaftGroupId};
use std::collections::BTreeMap;
use std::ops::Range;

/// The source is read after the reports, so a copy that follows its log start offset misses nothing.
pub(super) async fn find<B: IoBackend>(round: &Round<'_, B>) -> BTreeMap<RaftGroupId, Range<Offset>> {
    let local_start = |partition: &Partition| {
        round.reports[&partition.raft_group].as_ref().map_or(Offset(0), |report| report.log_start)
    };
    // Each side's redrives delete its dead letters.
    let trimmed = Vec::from_iter(round.topics.values().filter(|topic| {
        !topic.name.as_str().starts_with(DEAD_LETTER_PREFIX)
            && topic.partitions.iter().any(|one| local_start(one) > Offset(0))
    }));
    let sources = Vec::from_iter(trimmed.iter().filter_map(|topic| round.source.source_of(topic)));
    let starts = round.client.bounds(Bound::Start, &sources).await;
    let mut missing = BTreeMap::new();
    for topic in trimmed {
        for partition in topic.partitions.iter() {
            if let Ok(start) = starts.of(topic.name.as_str(), partition.number)
                && start < local_start(partition)
            {
                missing.insert(partition.raft_group, start..local_start(partition));
            }
        }
    }
    missing
}

/// One notice for each such topic. The two sides delete other segments, so some difference is normal.
pub(super) fn notices<B: IoBackend>(round: &Round<'_, B>) -> Vec<String> {
    let notice = |topic: &&Topic| {
        let (number, Range { start, end }) = topic
            .partitions
            .iter()
            .find_map(|one| Some((one.number, round.missing.get(&one.raft_group)?)))?;
        Some(format!(
            "{}/{number}: it starts at offset {end} here, and at {start} at the source; `flumen mirror verify` shows whether \
             retention explains that",
            topic.name
        ))
    };
    round.topics.values().filter_map(notice).collect()
}

/// The loss of a group that continues at `offset`.
pub(super) fn loss_at<B: IoBackend>(
    round: &Round<'_, B>,
    topic: &Topic,
    partition: &Partition,
    offset: Offset,
) -> Option<String> {
    let missing = round.missing.get(&partition.raft_group).filter(|missing| offset < missing.end)?;
    Some(format!(
        "it skips the offsets {} to {} of {}/{}, which only the source still has; let it read them there, or \
         copy the topic again before the promotion",
        offset.max(missing.start),
        missing.end.0 - 1,
        topic.name,
        partition.number,
    ))
}
