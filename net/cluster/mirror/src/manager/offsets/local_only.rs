//! The offsets that only this cluster has, and that a mirror never removes: those of local consumers, and
//! those from the time when this cluster was the source. After a promotion, their groups skip what they would
//! get at the source.

use super::selection::is_own_queue;
use super::{GroupOutcome, Outcome, Round};
use crate::api::{GroupKind, GroupState};
use flumen_engine::groups::{CommittedOffset, DescribeShareGroups, FetchOffsets, ListGroups, SHARE};
use flumen_io::IoBackend;
use flumen_model::Result;
use std::cell::RefCell;
use std::collections::BTreeSet;

/// The matching groups of this cluster about which the source says nothing.
#[derive(Default)]
pub(super) struct LocalOnlyGroups(RefCell<Vec<GroupOutcome>>);

impl LocalOnlyGroups {
    /// Adds the local-only groups to the outcome of a round that has read all of the source's groups.
    pub(super) async fn run<B: IoBackend>(&self, round: &Round<'_, B>, outcome: &mut Outcome) -> Result<()> {
        let reported = BTreeSet::from_iter(outcome.groups.iter().map(|group| group.status.name.clone()));
        let is_relevant = |name: &str| round.client.matches_group(name) && !reported.contains(name);
        if round.scans_local_groups() {
            let local = round.context.router()?.call_coordinator(ListGroups).await?;
            let mut found = Vec::new();
            for one in local.iter().filter(|one| is_relevant(&one.group)) {
                found.push(match *one.protocol_type == *SHARE {
                    true => of_share_group(round, &one.group).await?,
                    false => of_consumer_group(round, &one.group).await?,
                });
            }
            // A group that has only ever consumed here is the standby's own.
            let own = found.iter().filter(|group| group.status.state == GroupState::Local);
            outcome.not_compared.extend(own.flat_map(|group| {
                group.status.notes.iter().map(|note| format!("{}: {note}", group.title()))
            }));
            found.retain(|group| group.status.state == GroupState::Deleted);
            self.0.replace(found);
        }
        outcome
            .groups
            .extend(self.0.borrow().iter().filter(|group| is_relevant(&group.status.name)).cloned());
        Ok(())
    }
}

async fn of_share_group<B: IoBackend>(round: &Round<'_, B>, name: &str) -> Result<GroupOutcome> {
    let request = DescribeShareGroups { groups: vec![name.to_owned()] };
    let described = round.context.router()?.call_coordinator(request).await?;
    let view = round.context.view()?;
    let mut outcome = GroupOutcome::new(name, GroupKind::Share);
    let mut topics = described.iter().flatten().flat_map(|group| &group.stored.topics);
    if topics.any(|topic| round.topic_by_id(&view, *topic).is_some()) {
        outcome.set(GroupState::Deleted);
        outcome.note("the source has no start offsets for it, but it continues at those here".to_owned());
    }
    Ok(outcome)
}

async fn of_consumer_group<B: IoBackend>(round: &Round<'_, B>, name: &str) -> Result<GroupOutcome> {
    let request = FetchOffsets { group: name.to_owned(), partitions: None };
    let offsets = round.context.router()?.call_coordinator(request).await?;
    let mut outcome = GroupOutcome::new(name, GroupKind::Consumer);
    report_offsets(round, name, offsets.iter().collect(), &mut outcome).map(|()| outcome)
}

/// Names the first of a group's offsets that the source lacks.
pub(super) fn report_offsets<B: IoBackend>(
    round: &Round<'_, B>,
    group: &str,
    offsets: Vec<&CommittedOffset>,
    outcome: &mut GroupOutcome,
) -> Result<()> {
    let view = round.context.view()?;
    let mut mirrored =
        offsets.into_iter().filter_map(|one| Some((one, round.topic_by_id(&view, one.topic)?)));
    if let Some((one, topic)) = mirrored.find(|(_, topic)| !is_own_queue(topic, group)) {
        outcome.set(if round.is_local_commit(&view, one) { GroupState::Local } else { GroupState::Deleted });
        outcome.note(format!(
            "the source has no offset for it in {}/{}, but it continues at {} here; to start over, reset or \
             delete it in this cluster",
            topic.name, one.partition, one.committed.offset
        ));
    }
    Ok(())
}
