//! The copy of a consumer group's committed offsets. It follows a rewind at the source, but never moves back
//! an offset that a consumer has committed here since the mirror began.

use super::selection::{COPIED, Selection};
use super::{GroupOutcome, Round, has_members, local_only};
use crate::api::GroupState;
use flumen_engine::groups::{CommitOffsets, CommittedOffset, DeleteOffsets, FetchOffsets, TopicOffsets};
use flumen_engine::metadata::{MetadataView, Topic};
use flumen_engine::offsets::Entry;
use flumen_io::IoBackend;
use flumen_kafka::source::SourceGroup;
use flumen_model::node::topic::check_name;
use flumen_model::{Code, Result, TopicId};
use std::collections::BTreeMap;

/// The coordinator's clock dates a commit, and the controller's the mirror.
const CLOCK_MARGIN_MS: i64 = 2000;

impl<B: IoBackend> Round<'_, B> {
    /// A topic of this round.
    pub(super) fn topic_by_id(&self, view: &MetadataView, id: TopicId) -> Option<&Topic> {
        self.topics.get(view.topic_by_id(id)?.name.as_str()).copied().filter(|topic| topic.id == id)
    }

    /// An earlier commit is from the time when this cluster was the source.
    pub(super) fn is_local_commit(&self, view: &MetadataView, one: &CommittedOffset) -> bool {
        let began = match self.client.mirror.options.created.0 {
            0 => view
                .topic_by_id(one.topic)
                .and_then(|topic| topic.active_link())
                .map_or(0, |link| link.since.0),
            created => created,
        };
        one.committed.leader_epoch != COPIED && one.committed.time.0 >= began.saturating_sub(CLOCK_MARGIN_MS)
    }
}

pub(super) async fn copy<B: IoBackend>(
    round: &Round<'_, B>,
    group: &SourceGroup,
    selected: Selection,
    outcome: &mut GroupOutcome,
) -> Result<()> {
    let router = round.context.router()?;
    let view = round.context.view()?;
    let local = router.call_coordinator(FetchOffsets { group: group.name.clone(), partitions: None }).await?;
    let by_partition = BTreeMap::from_iter(local.iter().map(|one| ((one.topic, one.partition), one)));
    let only_here =
        Vec::from_iter(local.iter().filter(|one| !selected.at_source.contains(&(one.topic, one.partition))));
    let (deleted, committed_here): (Vec<_>, Vec<_>) =
        only_here.into_iter().partition(|one| one.committed.leader_epoch == COPIED);
    let mut is_needed = false;
    let mut is_ahead = false;
    let mut has_other_metadata = false;
    local_only::report_offsets(round, &group.name, committed_here, outcome)?;
    let is_new = |new: &Entry| match by_partition.get(&(new.topic, new.partition)) {
        Some(own) if round.is_local_commit(&view, own) => {
            is_ahead |= own.committed.offset > new.offset;
            has_other_metadata |=
                own.committed.offset == new.offset && *own.committed.metadata != *new.metadata;
            new.offset > own.committed.offset
        }
        Some(own) if (own.committed.offset, &*own.committed.metadata) == (new.offset, &*new.metadata) => {
            false
        }
        _ => {
            is_needed = true;
            true
        }
    };
    let offsets = Vec::from_iter(selected.offsets.into_values().filter(is_new));
    if is_ahead {
        outcome.set(GroupState::Local);
        outcome.note(
            "it has committed later offsets in this cluster than at the source, and keeps them".to_owned(),
        );
    } else if has_other_metadata {
        outcome.set(GroupState::Local);
        outcome.note(
            "it has committed the source's offset with other metadata in this cluster, and keeps that; to copy \
             the source's, delete the group here"
                .to_owned(),
        );
    }
    if !offsets.is_empty() {
        commit(round, group, offsets, is_needed, outcome).await?;
    }
    drop_deleted(round, &group.name, deleted.into_iter(), outcome).await
}

/// Members in this cluster block the commit. That is an error only if it `is_needed`: the group has not
/// committed one of the partitions here.
async fn commit<B: IoBackend>(
    round: &Round<'_, B>,
    group: &SourceGroup,
    offsets: Vec<Entry>,
    is_needed: bool,
    outcome: &mut GroupOutcome,
) -> Result<()> {
    // A native subscription has no protocol, and must not start to expire.
    let is_native = group.protocol.is_empty() && check_name("group", &group.name).is_ok();
    let commit = CommitOffsets {
        group: group.name.clone(),
        generation: -1,
        member: String::new(),
        instance: None,
        is_native,
        offsets,
    };
    match round.context.router()?.call_coordinator(commit).await {
        Err(error)
            if matches!(
                error.code,
                Code::UnknownMember | Code::GroupNotEmpty | Code::RebalanceInProgress
            ) =>
        {
            if is_needed {
                return Err(has_members());
            }
            outcome.set(GroupState::Local);
            outcome.note(
                "it has members in this cluster, and keeps their offsets, which are behind the source's"
                    .to_owned(),
            );
        }
        result => result?,
    }
    Ok(())
}

/// Handles the copied offsets that a group no longer has at the source.
async fn drop_deleted<B: IoBackend>(
    round: &Round<'_, B>,
    group: &str,
    deleted: impl Iterator<Item = &CommittedOffset>,
    outcome: &mut GroupOutcome,
) -> Result<()> {
    let view = round.context.view()?;
    let mut topics = BTreeMap::new();
    for (one, topic) in deleted.filter_map(|one| Some((one, round.topic_by_id(&view, one.topic)?))) {
        let new = || TopicOffsets { topic: topic.id, name: topic.name.to_string(), partitions: Vec::new() };
        topics.entry(topic.id).or_insert_with(new).partitions.push(one.partition);
    }
    let Some(first) = topics.values().next().map(|topic| topic.name.clone()) else { return Ok(()) };
    if round.client.mirror.options.drops_deleted_groups && round.has_same_topics().await? {
        let request = DeleteOffsets { group: group.to_owned(), topics: topics.into_values().collect() };
        // Members in this cluster keep them.
        if round
            .context
            .router()?
            .call_coordinator(request)
            .await
            .is_ok_and(|all| all.iter().all(Result::is_ok))
        {
            return Ok(());
        }
    }
    outcome.set(GroupState::Deleted);
    outcome.note(format!(
        "the source has deleted offsets of it in {first}, but it continues at the copied ones here"
    ));
    Ok(())
}
