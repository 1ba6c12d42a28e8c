//! The consumer groups that a mirror has copied, and that its source has deleted. Copied offsets never
//! expire, so over the years they would fill a standby.

use super::selection::COPIED;
use super::{GroupOutcome, Outcome, Round};
use crate::advice;
use crate::api::{GroupKind, GroupState};
use flumen_engine::groups::{DeleteGroups, FetchOffsets, GroupStatus, ListGroups};
use flumen_io::IoBackend;
use flumen_kafka::source::SourceGroup;
use flumen_model::Result;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

/// The deleted groups that a round drops together. They share their requests to the source, except for
/// FindCoordinator.
const DROPPED_PER_ROUND: usize = 100;
const WARNING_PERCENT: usize = 80;

#[derive(Default)]
pub(super) struct DeletedGroups {
    is_scan_due: Cell<bool>,
    names: RefCell<BTreeSet<String>>,
    /// The groups that their coordinator has confirmed as deleted. A source also leaves a group out of its
    /// listing if the mirror's user has lost the right to it.
    confirmed: RefCell<BTreeSet<String>>,
    /// All groups of this cluster at the last scan.
    local_groups: Cell<usize>,
}

impl DeletedGroups {
    pub(super) fn confirm(&self, group: &str) {
        self.confirmed.borrow_mut().insert(group.to_owned());
        self.is_scan_due.update(|is_due| is_due || !self.names.borrow().contains(group));
    }

    /// The copied groups that are not among the source's `listed` ones, and need a request to their
    /// coordinator.
    pub(super) async fn unconfirmed<B: IoBackend>(
        &self,
        round: &Round<'_, B>,
        listed: &BTreeSet<&str>,
    ) -> Result<Vec<SourceGroup>> {
        self.scan(round, listed).await?;
        let names = self.names.borrow();
        let mut confirmed = self.confirmed.borrow_mut();
        confirmed.retain(|name| names.contains(name) && !round.is_exhaustive);
        Ok(names.difference(&confirmed).cloned().map(listing).collect())
    }

    /// A failure here loses nothing, so it is only a warning.
    pub(super) async fn run<B: IoBackend>(&self, round: &Round<'_, B>, outcome: &mut Outcome) {
        let mirror = &round.client.mirror;
        let groups_max = round.context.shard.limits().consumer_groups_max;
        if let Err(error) = self.drop_confirmed(round).await {
            outcome
                .warnings
                .push(format!("failed to drop the groups that the source has deleted: {}", error.message));
        }
        self.report(outcome);
        let groups = self.local_groups.get();
        if groups * 100 >= groups_max * WARNING_PERCENT {
            let remedy = match self.names.borrow().len() {
                deleted @ 1.. if !mirror.options.drops_deleted_groups => format!(
                    "{} deletes the offsets of the {deleted} that the source no longer has",
                    advice::command("mirror alter", &[&mirror.name], "--drop-deleted-groups")
                ),
                _ => "raise limits.consumer_groups_max".to_owned(),
            };
            outcome.warnings.push(format!(
                "this cluster has {groups} of at most {groups_max} groups, and copies no further ones at the \
                 limit; {remedy}"
            ));
        }
    }

    /// Adds the groups that have offsets only here.
    fn report(&self, outcome: &mut Outcome) {
        let reported = BTreeSet::from_iter(outcome.groups.iter().map(|group| group.status.name.clone()));
        for name in self.names.borrow().difference(&reported) {
            let mut group = GroupOutcome::new(name, GroupKind::Consumer);
            group.set(GroupState::Deleted);
            group.note("the source no longer has it, but it continues at the copied offsets here".to_owned());
            outcome.groups.push(group);
        }
    }

    async fn scan<B: IoBackend>(&self, round: &Round<'_, B>, listed: &BTreeSet<&str>) -> Result<()> {
        let router = round.context.router()?;
        self.names
            .borrow_mut()
            .retain(|name| !listed.contains(name.as_str()) && round.client.matches_group(name));
        let is_growing = listed.len() + self.names.borrow().len() > self.local_groups.get();
        if self.is_scan_due.get() || is_growing || round.scans_local_groups() {
            let local = router.call_coordinator(ListGroups).await?;
            let mut names = BTreeSet::new();
            self.local_groups.set(local.len());
            // A group that has had members here has a protocol type.
            for one in
                local.iter().filter(|one| one.protocol_type.is_empty() && one.status == GroupStatus::Empty)
            {
                let name = &*one.group;
                if !listed.contains(name)
                    && round.client.matches_group(name)
                    && (self.names.borrow().contains(name) && !round.is_complete
                        || has_only_copies(round, name).await?)
                {
                    names.insert(name.to_owned());
                }
            }
            self.names.replace(names);
            self.is_scan_due.set(false);
        }
        Ok(())
    }

    async fn drop_confirmed<B: IoBackend>(&self, round: &Round<'_, B>) -> Result<()> {
        if !round.client.mirror.options.drops_deleted_groups {
            return Ok(());
        }
        let groups =
            Vec::from_iter(self.names.borrow().intersection(&self.confirmed.borrow()).cloned().map(listing));
        for some in groups.chunks(DROPPED_PER_ROUND).take(if round.is_exhaustive { usize::MAX } else { 1 }) {
            self.drop_some(round, some).await?;
        }
        Ok(())
    }

    /// Takes groups off the list, and deletes those whose coordinator confirms that they are still gone.
    async fn drop_some<B: IoBackend>(&self, round: &Round<'_, B>, groups: &[SourceGroup]) -> Result<()> {
        let mut responses = Vec::new();
        let collect = async |group: &SourceGroup, found: Result<Option<_>>| {
            responses.push((group.name.clone(), found.map(|found| found.is_none())))
        };
        round.client.confirm_groups(groups, false, collect).await?;
        let has_same_topics = round.has_same_topics().await?;
        // One group's error must not keep the others.
        responses.sort_by_key(|(_, is_gone)| is_gone.is_err());
        for (name, is_gone) in responses {
            self.confirmed.borrow_mut().remove(&name);
            if is_gone? && has_same_topics && is_unused(round, &name).await? {
                let request = DeleteGroups { groups: vec![name.clone()] };
                round
                    .context
                    .router()?
                    .call_coordinator(request)
                    .await?
                    .into_iter()
                    .collect::<Result<()>>()?;
                self.local_groups.update(|count| count.saturating_sub(1));
                let mirror = &round.client.mirror.name;
                tracing::info!(mirror, group = ?name, "deleted a copied group that the source has deleted");
            }
            self.names.borrow_mut().remove(&name);
        }
        Ok(())
    }
}

fn listing(name: String) -> SourceGroup {
    SourceGroup { name, protocol: String::new(), has_members: false }
}

/// Whether a group has offsets, and this mirror has copied them all.
async fn has_only_copies<B: IoBackend>(round: &Round<'_, B>, group: &str) -> Result<bool> {
    let router = round.context.router()?;
    let view = round.context.view()?;
    let offsets = router.call_coordinator(FetchOffsets { group: group.to_owned(), partitions: None }).await?;
    Ok(!offsets.is_empty()
        && offsets
            .iter()
            .all(|one| one.committed.leader_epoch == COPIED && round.topic_by_id(&view, one.topic).is_some()))
}

/// The check right before a deletion.
async fn is_unused<B: IoBackend>(round: &Round<'_, B>, group: &str) -> Result<bool> {
    let request = flumen_engine::groups::DescribeGroups { groups: vec![group.to_owned()] };
    let described = round.context.router()?.call_coordinator(request).await?;
    Ok(described.into_iter().flatten().any(|one| one.protocol_type.is_empty())
        && has_only_copies(round, group).await?)
}
