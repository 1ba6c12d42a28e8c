//! The copy of a share group's start offsets. Kafka does not expose its acknowledgements beyond them.

use super::selection::Offsets;
use super::{GroupOutcome, Round, has_members};
use crate::api::GroupState;
use crate::manager::status;
use flumen_engine::groups::{AlterShareGroup, DescribeShareGroups, ShareChange};
use flumen_io::IoBackend;
use flumen_model::{Offset, RaftGroupId, Result};
use flumen_rpc::{CountShared, ResetShared};
use std::collections::{BTreeMap, BTreeSet};

/// A start offset follows a rewind only if no local consumer has moved it since it was last one of `common`.
pub(super) async fn copy<B: IoBackend>(
    round: &Round<'_, B>,
    group: &str,
    offsets: &Offsets,
    common: &mut BTreeMap<RaftGroupId, Offset>,
    outcome: &mut GroupOutcome,
) -> Result<()> {
    let count = |raft_groups| CountShared { share: group.into(), raft_groups };
    let local = status::call_leaders(round.context, Vec::from_iter(offsets.keys().copied()), count).await?;
    let mut starts = BTreeMap::new();
    let mut is_needed = false;
    let mut is_ahead = false;
    let mut unfinished = 0;
    for (raft_group, local) in local {
        let local = local?;
        let log_start = round.reports[&raft_group].as_ref().map_or(Offset(0), |report| report.log_start);
        let start = offsets[&raft_group].offset.max(log_start);
        is_needed |= local.is_none();
        match local {
            Some(local) if local.first == start => {
                common.insert(raft_group, start);
                unfinished += local.counts.ready + local.counts.waiting;
            }
            Some(local) if local.first > start && common.get(&raft_group) != Some(&local.first) => {
                is_ahead = true
            }
            _ => drop(starts.insert(raft_group, start)),
        }
    }
    if unfinished > 0 {
        outcome.note(format!(
            "it gets the {unfinished} records from its start offsets on, even those among them that it has \
             acknowledged at the source"
        ));
    }
    if is_ahead {
        outcome.set(GroupState::Local);
        outcome.note(
            "it starts at later offsets in this cluster than at the source, and keeps them; if it was \
             rewound there, reset it here too"
                .to_owned(),
        );
    }
    if starts.is_empty() {
        return Ok(());
    }
    let router = round.context.router()?;
    let described = router.call_coordinator(DescribeShareGroups { groups: vec![group.to_owned()] }).await?;
    if described.into_iter().flatten().any(|local| local.without_members().is_err()) {
        outcome.set(GroupState::Local);
        outcome.note("it has members in this cluster, and keeps their start offsets".to_owned());
        return if is_needed { Err(has_members()) } else { Ok(()) };
    }
    reset_starts(round, group, offsets, &starts, common, outcome).await
}

/// Sets the start offsets of a group that has no members in this cluster.
async fn reset_starts<B: IoBackend>(
    round: &Round<'_, B>,
    group: &str,
    offsets: &Offsets,
    starts: &BTreeMap<RaftGroupId, Offset>,
    common: &mut BTreeMap<RaftGroupId, Offset>,
    outcome: &mut GroupOutcome,
) -> Result<()> {
    let router = round.context.router()?;
    let topics = Vec::from_iter(BTreeSet::from_iter(offsets.values().map(|entry| entry.topic)));
    router
        .call_coordinator(AlterShareGroup { group: group.to_owned(), change: ShareChange::AddTopics(topics) })
        .await?;
    let reset = |some: Vec<_>| ResetShared {
        share: group.into(),
        starts: some.into_iter().map(|one| (one, Some(starts[&one]))).collect(),
    };
    // The next round confirms them, and counts the records.
    outcome.unsettled.extend(outcome.topics.iter().cloned());
    for (raft_group, result) in
        status::call_leaders(round.context, Vec::from_iter(starts.keys().copied()), reset).await?
    {
        result?;
        common.insert(raft_group, starts[&raft_group]);
    }
    Ok(())
}
