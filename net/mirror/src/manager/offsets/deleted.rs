//! The consumer groups that a mirror has copied, and that its source has deleted. Copied offsets never expire, so over the
//! years they would fill a standby.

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

const ROUNDS_PER_SCAN: usize = 15;
/// These share their requests to the source, except for FindCoordinator.
const DROPPED_PER_ROUND: usize = 100;
const WARNING_PERCENT: usize = 80;

#[derive(Default)]
pub(super) struct DeletedGroups {
    is_scan_due: Cell<bool>,
    names: RefCell<BTreeSet<String>>,
    /// All groups of this cluster at the last scan.
    local_groups: Cell<usize>,
}

impl DeletedGroups {
    pub(super) fn scan_soon(&self) {
        self.is_scan_due.set(true);
    }

    /// `listed` has the source's matching groups. A failure here loses nothing, so it is only a warning.
    pub(super) async fn run<B: IoBackend>(
        &self,
        round: &Round<'_, B>,
        listed: &BTreeSet<&str>,
        outcome: &mut Outcome,
    ) {
        let (mirror, groups_max) = (&round.client.mirror, round.context.shard.limits().consumer_groups_max);
        if let Err(error) = self.update(round, listed).await {
            outcome.warnings.push(format!(
                "failed to look for the groups that the source has deleted: {}",
                error.message
            ));
        }
        outcome.groups.extend(self.names.borrow().iter().map(|name| {
            let mut group = GroupOutcome::new(name, GroupKind::Consumer);
            group.set(GroupState::Deleted);
            group.note("the source no longer has it, but it continues at the copied offsets here".to_owned());
            group
        }));
        let groups = self.local_groups.get();
        if groups * 100 >= groups_max * WARNING_PERCENT {
            let remedy = match self.names.borrow().len() {
                deleted @ 1.. if !mirror.options.drops_deleted_groups => format!(
                    "{} deletes the offsets of the {deleted} that the source no longer has",
                    advice::command("mirror alter", &[&mirror.name], "--drop-deleted-groups")
                ),
                _ => "raise limits.consumer_groups_max".to_owned(),
            };
            outcome.warnings.push(format!("this cluster has {groups} of at most {groups_max} groups, and copies no further ones at the limit; {remedy}"));
        }
    }

    async fn update<B: IoBackend>(&self, round: &Round<'_, B>, listed: &BTreeSet<&str>) -> Result<()> {
        let router = round.context.router()?;
        self.names
            .borrow_mut()
            .retain(|name| !listed.contains(name.as_str()) && round.client.matches_group(name));
        let is_growing = listed.len() + self.names.borrow().len() > self.local_groups.get();
        if self.is_scan_due.get()
            || is_growing
            || round.is_complete
            || round.number.is_multiple_of(ROUNDS_PER_SCAN)
        {
            let (local, mut names) = (router.call_coordinator(ListGroups).await?, BTreeSet::new());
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
        while round.client.mirror.options.drops_deleted_groups && !self.names.borrow().is_empty() {
            self.drop_some(round).await?;
            if !round.drops_all_deleted {
                break;
            }
        }
        Ok(())
    }

    /// Takes the first names off the list, and deletes the groups whose coordinator confirms that they are gone.
    async fn drop_some<B: IoBackend>(&self, round: &Round<'_, B>) -> Result<()> {
        let listing = |name| SourceGroup { name, protocol: String::new(), has_members: false };
        let groups = Vec::from_iter(self.names.borrow().iter().take(DROPPED_PER_ROUND).cloned().map(listing));
        let mut responses = Vec::new();
        let collect = async |group: &SourceGroup, found: Result<Option<_>>| {
            responses.push((group.name.clone(), found.map(|found| found.is_none())))
        };
        round.client.confirm_groups(&groups, false, collect).await?;
        let has_same_topics = round.has_same_topics().await?;
        // One group's error must not keep the others.
        responses.sort_by_key(|(_, is_gone)| is_gone.is_err());
        for (name, is_gone) in responses {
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

/// Whether a group has offsets, and this mirror has copied them all.
async fn has_only_copies<B: IoBackend>(round: &Round<'_, B>, group: &str) -> Result<bool> {
    let (router, view) = (round.context.router()?, round.context.view()?);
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
