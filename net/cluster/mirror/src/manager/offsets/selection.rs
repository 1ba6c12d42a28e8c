//! The part of a source group's offsets that a mirror copies: those in its partitions, up to their high
//! watermarks.

use super::{GroupOutcome, Round, activity, missing};
use crate::api::GroupState;
use crate::manager::refusal;
use crate::source::check_code;
use flumen_engine::metadata::{Partition, Topic};
use flumen_engine::offsets::{Entry, SubscriptionName, check_metadata};
use flumen_io::IoBackend;
use flumen_kafka::source::{GroupOffset, GroupOffsets};
use flumen_model::{Code, Offset, PartitionNumber, RaftGroupId, Result, TopicId};
use std::collections::{BTreeMap, BTreeSet};

/// The offset that KafkaJS commits to reset a group to the start.
const EARLIEST: i64 = -2;
/// The stored leader epoch of a copied offset, which clients see as −1.
pub(super) const COPIED: i32 = -2;

pub(super) type Offsets = BTreeMap<RaftGroupId, Entry>;

#[derive(Default)]
pub(super) struct Selection {
    pub(super) offsets: Offsets,
    /// The partitions in which the source has an offset, even if it cannot be copied yet.
    pub(super) at_source: BTreeSet<(TopicId, PartitionNumber)>,
    pub(super) digests: Vec<(String, u64)>,
}

/// Checks that this cluster can store a group's offsets in one topic.
pub(in crate::manager) fn check_limits(group: &str, offsets: &[GroupOffset]) -> Result<()> {
    SubscriptionName::of_group(group)
        .and_then(|_| offsets.iter().try_for_each(|one| check_metadata(&one.metadata)))
        .map_err(|error| {
            refusal(format!(
                "{}; leave the group out with --exclude-groups, or change it at the source",
                error.message
            ))
        })
}

/// The offsets of a queue's own group are its log start offsets, which the fetchers copy.
pub(super) fn is_own_queue(topic: &Topic, group: &str) -> bool {
    topic.name.as_str() == group && topic.active_link().is_some_and(|link| link.source_settings.is_queue())
}

pub(super) fn select<B: IoBackend>(
    round: &Round<'_, B>,
    group: &str,
    found: GroupOffsets,
    outcome: &mut GroupOutcome,
) -> Result<Selection> {
    // It was deleted after the listing.
    if found.error != Code::UnknownGroup.kafka() {
        check_code(found.error, "Describe on the group")?;
    }
    let mirrored = Vec::from_iter(found.topics.into_iter().filter_map(|(name, offsets)| {
        let topic = *round.topics.get(name.as_str()).filter(|topic| !is_own_queue(topic, group))?;
        offsets
            .iter()
            .any(|one| one.offset >= 0 || one.offset == EARLIEST || one.error != 0)
            .then_some((topic, offsets))
    }));
    outcome.topics.extend(mirrored.iter().map(|(topic, _)| topic.name.to_string()));
    let mut selected = Selection::default();
    for (topic, offsets) in mirrored {
        offsets.iter().try_for_each(|one| check_code(one.error, "Describe on the topic"))?;
        check_limits(group, &offsets)?;
        selected.digests.push((
            topic.name.to_string(),
            activity::digest(offsets.iter().map(|one| (one.partition, one.offset))),
        ));
        for one in offsets {
            let Some(partition) = topic.partitions.get(one.partition as usize) else { continue };
            let offset = match u64::try_from(one.offset) {
                Ok(offset) => Offset(offset),
                // Each round copies it again, so it follows the log start offset.
                Err(_) if one.offset == EARLIEST => {
                    round.reports[&partition.raft_group].as_ref().map_or(Offset(0), |report| report.log_start)
                }
                Err(_) => continue,
            };
            outcome.loss = outcome.loss.take().or_else(|| missing::loss_at(round, topic, partition, offset));
            selected.add(round, (topic, partition), offset, &one.metadata, outcome)?;
        }
    }
    Ok(selected)
}

impl Selection {
    pub(super) fn add<B: IoBackend>(
        &mut self,
        round: &Round<'_, B>,
        (topic, partition): (&Topic, &Partition),
        offset: Offset,
        metadata: &str,
        outcome: &mut GroupOutcome,
    ) -> Result<()> {
        self.at_source.insert((topic.id, partition.number));
        let report = match &round.reports[&partition.raft_group] {
            Err(error) if round.is_complete => return Err(error.clone()),
            // The source may have given these offsets to other records.
            Ok(report) if report.problem.is_some() => None,
            // Offset 0 would be out of range once the partition has the source's log start offset.
            report => report
                .as_ref()
                .ok()
                .filter(|report| report.end > Offset(0) || report.source_end == Some(report.end)),
        };
        if report.is_none_or(|report| offset > report.end && report.source_end != Some(report.end)) {
            outcome.set(GroupState::Behind);
            outcome.unsettled.insert(topic.name.to_string());
        }
        if let Some(report) =
            report.filter(|report| offset > report.end && report.source_end == Some(report.end))
            && outcome.capped.is_none()
            && round.is_complete
            // The report of a busy partition is older than the offset.
            && report.quiet_ms >= 1000
        {
            outcome.capped = Some(format!(
                "its offset {offset} in {}/{} is beyond the end that the source has reported, so it is {} here",
                topic.name, partition.number, report.end
            ));
        }
        self.offsets.extend(report.map(|report| {
            let offset = offset.min(report.end);
            let metadata = metadata.into();
            (
                partition.raft_group,
                Entry {
                    topic: topic.id,
                    partition: partition.number,
                    offset,
                    leader_epoch: COPIED,
                    metadata,
                },
            )
        }));
        Ok(())
    }
}
