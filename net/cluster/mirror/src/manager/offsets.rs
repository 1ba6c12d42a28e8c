//! The rounds that copy where the source's consumers continue: committed offsets, the start offsets of share
//! groups and queues, and the settings of groups.

mod activity;
mod consumers;
mod deleted;
mod finished_jobs;
mod local_only;
mod missing;
mod outcome;
mod queues;
mod selection;
mod settings;
mod shares;
mod unmatched;

pub(super) use activity::QUIET_WITH_MEMBERS;
pub(super) use outcome::Outcome;
pub(super) use selection::check_limits;
pub(super) use settings::{GroupSettings, read as read_group_settings};
pub(super) use unmatched::UnmatchedGroups;

use super::client::{SourceClient, SourceView};
use super::{Manager, status};
use crate::Context;
use crate::api::{GroupKind, GroupState};
use crate::source::within;
use activity::Activity;
use deleted::DeletedGroups;
use flumen_engine::groups::SHARE;
use flumen_engine::metadata::Topic;
use flumen_engine::offset_gaps::OffsetGaps;
use flumen_io::IoBackend;
use flumen_kafka::source::{GroupOffsets, SourceGroup};
use flumen_model::{Offset, RaftGroupId, Result};
use local_only::LocalOnlyGroups;
use outcome::GroupOutcome;
use queues::QueueSync;
use settings::SettingsSync;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

pub(super) const NO_GROUP_MATCHES: &str = "no group matches; a pattern must match the whole name, and the \
    source hides groups that its user may not describe";

/// A round in the background, or of a forced promotion, looks up this many groups that no broker lists any
/// more.
const CONFIRMED_PER_ROUND: usize = 100;
const ROUNDS_PER_SCAN: usize = 15;

/// A group that has had offsets in the mirror's topics.
#[derive(Clone)]
struct KnownGroup {
    listing: SourceGroup,
    activity: Activity,
    /// For a share group, the start offsets that this cluster last had in common with the source.
    share_starts: BTreeMap<RaftGroupId, Offset>,
}

#[derive(Default)]
pub(super) struct OffsetSync {
    rounds: Cell<usize>,
    known: RefCell<BTreeMap<String, KnownGroup>>,
    settings: SettingsSync,
    queues: QueueSync,
    deleted: DeletedGroups,
    local_only: LocalOnlyGroups,
    latest: RefCell<Rc<Outcome>>,
}

/// How much a round reads.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Depth {
    /// A part of the settings and of the deleted groups.
    Background,
    Complete,
    /// Everything, and an offset that an open transaction may change is an error.
    Final,
    /// Like `Final`, but within the short timeout of a forced promotion, so it reads only a part of the
    /// deleted groups.
    Forced,
}

/// What the steps of one round share.
struct Round<'a, B: IoBackend> {
    context: &'a Context<B>,
    client: &'a SourceClient<B>,
    source: &'a SourceView,
    topics: BTreeMap<&'a str, &'a Topic>,
    reports: status::Reports,
    number: usize,
    gaps: BTreeMap<RaftGroupId, OffsetGaps>,
    missing: BTreeMap<RaftGroupId, Range<Offset>>,
    is_complete: bool,
    require_stable: bool,
    /// It has the time for all deleted groups and finished jobs.
    is_exhaustive: bool,
}

impl OffsetSync {
    /// The outcome of the last round over all topics.
    pub(super) fn latest(&self) -> Rc<Outcome> {
        self.latest.borrow().clone()
    }

    /// A failed group or broker does not keep the others from being copied.
    pub(super) async fn run<B: IoBackend>(
        &self,
        manager: &Manager<B>,
        source: &SourceView,
        topics: &[Arc<Topic>],
        depth: Depth,
    ) -> Result<Rc<Outcome>> {
        let client = manager.client();
        let mut outcome = Outcome { is_read: true, ..Outcome::default() };
        let has_all_topics = topics.len() == manager.unpromoted()?.len();
        let reports = status::reports(&manager.context, topics, false).await?;
        // The offsets in a deleted or recreated topic say nothing about the copy.
        let topics = topics.iter().filter(|topic| source.source_of(topic).is_some());
        let mut round = Round {
            context: &manager.context,
            client: &client,
            source,
            topics: topics.map(|topic| (topic.name.as_str(), &**topic)).collect(),
            gaps: status::gaps(&manager.context, &reports).await?,
            reports,
            missing: BTreeMap::new(),
            number: self.rounds.replace(self.rounds.get() + 1),
            is_complete: depth != Depth::Background,
            require_stable: matches!(depth, Depth::Final | Depth::Forced),
            is_exhaustive: matches!(depth, Depth::Complete | Depth::Final),
        };
        round.missing = Box::pin(missing::find(&round)).await;
        outcome.remarks = missing::notices(&round);
        if client.groups.may_match() {
            outcome
                .warnings
                .extend(source.coordinators.iter().flatten().map(|warning| (*warning).to_owned()));
            outcome.note(source.coordinators.clone().map(drop));
        }
        let mut listed = list_groups(&client, &mut outcome).await;
        // Queues come before the selection, because they need the redrive groups, which no pattern matches.
        Box::pin(self.queues.run(&round, &listed, &mut outcome)).await;
        // A forced promotion has no time for it, and only warns of the groups that are known.
        outcome.unmatched = if depth != Depth::Forced && round.scans_local_groups() {
            let is_relevant = |topic: &str, group: &str| {
                round.topics.get(topic).is_some_and(|topic| !selection::is_own_queue(topic, group))
            };
            Box::pin(UnmatchedGroups::find(&client, source, is_relevant)).await
        } else {
            self.latest().unmatched.still_undecided(&client)
        };
        listed.iter_mut().for_each(|(_, groups)| groups.retain(|group| client.matches_group(&group.name)));
        self.copy_groups(&round, &listed, &mut outcome).await;
        outcome.groups.sort_by(|one, other| {
            (one.status.state, &one.status.name).cmp(&(other.status.state, &other.status.name))
        });
        let outcome = Rc::new(outcome);
        if has_all_topics {
            self.latest.replace(outcome.clone());
        }
        Ok(outcome)
    }

    async fn copy_groups<B: IoBackend>(
        &self,
        round: &Round<'_, B>,
        listed: &[(i32, Vec<SourceGroup>)],
        outcome: &mut Outcome,
    ) {
        let all = Vec::from_iter(listed.iter().flat_map(|(_, groups)| groups));
        let settings = Box::pin(self.settings.run(round, &all, &mut outcome.warnings)).await;
        outcome.note(settings);
        for (broker, groups) in listed {
            let copy = async |group: &SourceGroup, found| {
                outcome.groups.extend(Box::pin(self.copy(round, group, found)).await)
            };
            let result = Box::pin(round.client.offsets(*broker, groups, round.require_stable, copy)).await;
            outcome.note(result);
        }
        // Only complete listings show that a group is missing at the source.
        if outcome.failure.is_none() && !listed.is_empty() {
            let names = BTreeSet::from_iter(all.iter().map(|group| group.name.as_str()));
            Box::pin(self.look_up_unlisted(round, &names, outcome)).await;
            Box::pin(self.deleted.run(round, outcome)).await;
            let result = Box::pin(self.local_only.run(round, outcome)).await;
            outcome.note(result);
            if all.is_empty() && outcome.groups.is_empty() {
                outcome.remarks.push(NO_GROUP_MATCHES.to_owned());
            }
        }
    }

    /// Copies the known groups that no broker has listed, unless their coordinator confirms that they are
    /// deleted.
    async fn look_up_unlisted<B: IoBackend>(
        &self,
        round: &Round<'_, B>,
        listed: &BTreeSet<&str>,
        outcome: &mut Outcome,
    ) {
        // An earlier controller may have copied them.
        match self.deleted.unconfirmed(round, listed).await {
            Ok(groups) => groups.into_iter().for_each(|listing| {
                let known =
                    KnownGroup { listing, activity: Activity::default(), share_starts: BTreeMap::new() };
                self.known.borrow_mut().entry(known.listing.name.clone()).or_insert(known);
            }),
            Err(error) => outcome.note(Err(error)),
        }
        self.known.borrow_mut().retain(|name, _| round.client.matches_group(name));
        let unlisted = Vec::from_iter(
            self.known
                .borrow()
                .iter()
                .filter(|(name, _)| !listed.contains(name.as_str()))
                .map(|(_, known)| known.listing.clone())
                .take(if round.is_exhaustive { usize::MAX } else { CONFIRMED_PER_ROUND }),
        );
        let handle = async |group: &SourceGroup, confirmed| match confirmed {
            Ok(Some(found)) => outcome.groups.extend(Box::pin(self.copy(round, group, found)).await),
            Ok(None) => {
                self.known.borrow_mut().remove(&group.name);
                self.deleted.confirm(&group.name);
            }
            Err(error) => {
                let mut failed = GroupOutcome::new(&group.name, kind_of(group));
                failed.fail(within("no broker lists it", error));
                outcome.groups.push(failed);
            }
        };
        let result = round.client.confirm_groups(&unlisted, round.require_stable, handle).await;
        outcome.note(result);
    }

    /// `None` for a group that has nothing to do with the mirror's topics.
    async fn copy<B: IoBackend>(
        &self,
        round: &Round<'_, B>,
        group: &SourceGroup,
        found: GroupOffsets,
    ) -> Option<GroupOutcome> {
        let mut outcome = GroupOutcome::new(&group.name, kind_of(group));
        let known = self.known.borrow().get(&group.name).cloned();
        let was_known = known.is_some();
        let (activity, share_starts) =
            known.map(|known| (known.activity, known.share_starts)).unwrap_or_default();
        let mut known = KnownGroup { listing: group.clone(), activity, share_starts };
        let copied = async {
            let selected = selection::select(round, &group.name, found, &mut outcome)?;
            for (topic, digest) in &selected.digests {
                known.activity.observe(topic, *digest, group.has_members, round.context.now(), &mut outcome);
            }
            if group.protocol == SHARE {
                shares::copy(round, &group.name, &selected.offsets, &mut known.share_starts, &mut outcome)
                    .await?;
            } else if was_known || !selected.offsets.is_empty() {
                consumers::copy(round, group, selected, &mut outcome).await?;
            }
            // A queue's own share group has settings too.
            if group.protocol == SHARE && round.topics.contains_key(group.name.as_str()) {
                outcome.topics.insert(group.name.clone());
            }
            self.settings.report(&group.name, &mut outcome)
        };
        if let Err(error) = copied.await {
            outcome.fail(error);
        }
        if group.has_members && !outcome.topics.is_empty() {
            outcome.note(
                "it has members at the source; stop them, or both sides will process its records".to_owned(),
            );
        }
        if !outcome.topics.is_empty() {
            self.known.borrow_mut().insert(group.name.clone(), known);
        }
        (!outcome.topics.is_empty() || outcome.status.state != GroupState::Copied).then_some(outcome)
    }
}

impl<B: IoBackend> Round<'_, B> {
    fn scans_local_groups(&self) -> bool {
        self.is_complete || self.number.is_multiple_of(ROUNDS_PER_SCAN)
    }

    /// The check before offsets are deleted. A source also drops those of a topic that it has just deleted.
    async fn has_same_topics(&self) -> Result<bool> {
        let source = self.client.metadata().await?;
        Ok(self.topics.values().all(|topic| source.source_of(topic).is_some()))
    }
}

/// Each broker's groups.
async fn list_groups<B: IoBackend>(
    client: &SourceClient<B>,
    outcome: &mut Outcome,
) -> Vec<(i32, Vec<SourceGroup>)> {
    let mut listed = Vec::new();
    if !client.groups.may_match() {
        return listed;
    }
    for broker in client.source.brokers() {
        match client.groups(broker).await {
            Ok(groups) => listed.push((broker, groups)),
            Err(error) => outcome.note(Err(error)),
        }
    }
    listed
}

fn kind_of(group: &SourceGroup) -> GroupKind {
    if group.protocol == SHARE { GroupKind::Share } else { GroupKind::Consumer }
}

fn has_members() -> flumen_model::Error {
    super::refusal("it has members in this cluster; stop them for a few seconds")
}
