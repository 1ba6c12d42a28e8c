//! The plan's checks of the source's groups: what would block a promotion, or change what their consumers
//! get.

use super::Planner;
use crate::api::ROWS_MAX;
use crate::manager::client::SourceView;
use crate::manager::offsets::{
    GroupSettings, NO_GROUP_MATCHES, UnmatchedGroups, check_limits, read_group_settings,
};
use crate::manager::refusal;
use crate::source::{check_code, within};
use flumen_engine::groups::{GroupListing, GroupStatus, ListGroups, SHARE};
use flumen_io::IoBackend;
use flumen_kafka::source::{GroupOffsets, SourceGroup};
use flumen_model::Result;
use std::collections::BTreeMap;

/// Whether a group has offsets in the matching topics. An error is why they cannot be copied.
fn has_offsets(
    source: &SourceView,
    group: &SourceGroup,
    found: &GroupOffsets,
    local: Option<&GroupListing>,
) -> Result<bool> {
    check_code(found.error, "Describe on the group")?;
    let matching = found.topics.iter().filter(|(topic, offsets)| {
        source.topic(topic).is_some() && offsets.iter().any(|one| one.offset >= 0)
    });
    let matching = Vec::from_iter(matching.map(|(_, offsets)| offsets));
    matching.iter().try_for_each(|offsets| check_limits(&group.name, offsets))?;
    match local.filter(|_| !matching.is_empty()) {
        Some(local) if (&*local.protocol_type == SHARE) != (group.protocol == SHARE) => Err(refusal(
            "this cluster has another kind of group with its name; leave it out with --exclude-groups",
        )),
        Some(local) if local.status != GroupStatus::Empty => {
            Err(refusal("it has members in this cluster; stop them for a few seconds"))
        }
        _ => Ok(!matching.is_empty()),
    }
}

impl<B: IoBackend> Planner<'_, B> {
    pub(super) async fn check_groups(&mut self, source: &SourceView) {
        // A queue's own group has the name of its topic, and needs no pattern.
        let is_relevant = |topic: &str, group: &str| source.topic(topic).is_some() && topic != group;
        let unmatched = Box::pin(UnmatchedGroups::find(self.client, source, is_relevant)).await;
        self.plan.problems.extend(unmatched.blocker(|_| true));
        if !self.client.groups.may_match() {
            return self.differs(None, "committed offsets are not copied, because no group is selected");
        }
        match source.coordinators.clone() {
            Ok(warning) => warning.into_iter().for_each(|warning| self.differs(None, warning)),
            Err(error) => self.note(Err(error)),
        }
        let local = async { self.context.router()?.call_coordinator(ListGroups).await }.await;
        self.note(local.clone().map(drop));
        let local = BTreeMap::from_iter(local.into_iter().flatten().map(|one| (one.group.clone(), one)));
        let mut groups = local.len();
        let groups_max = self.context.shard.limits().consumer_groups_max;
        for broker in self.client.source.brokers() {
            let added = Box::pin(self.check_coordinator(source, broker, &local)).await;
            groups += added.as_ref().unwrap_or(&0);
            self.note(added.map(drop));
        }
        if self.plan.groups.is_empty() {
            self.differs(None, NO_GROUP_MATCHES);
        }
        if groups > groups_max {
            self.note(Err(refusal(format!(
                "the {groups} groups exceed limits.consumer_groups_max; raise it, or use --exclude-groups"
            ))));
        }
    }

    /// Returns how many groups it would add to this cluster.
    async fn check_coordinator(
        &mut self,
        source: &SourceView,
        broker: i32,
        local: &BTreeMap<Box<str>, GroupListing>,
    ) -> Result<usize> {
        let client = self.client;
        let mut added = 0;
        let groups = Vec::from_iter(
            client.groups(broker).await?.into_iter().filter(|group| client.matches_group(&group.name)),
        );
        for group in &groups {
            match group.protocol.as_str() {
                SHARE => self.differs(
                    None,
                    "a share group keeps only its start offset, so later records are redelivered",
                ),
                "streams" => {
                    self.differs(None, "Kafka Streams needs group.protocol=classic; its offsets are kept")
                }
                _ => {}
            }
            if self.plan.groups.len() < ROWS_MAX {
                self.plan.groups.push(format!("{:.255}", group.name));
            }
        }
        let check = async |group: &SourceGroup, found: GroupOffsets| {
            let local = local.get(group.name.as_str());
            let checked = has_offsets(source, group, &found, local);
            added += usize::from(local.is_none() && checked.as_ref().is_ok_and(|has_offsets| *has_offsets));
            self.note(
                checked.map(drop).map_err(|error| within(format_args!("group {:.80}", group.name), error)),
            );
        };
        client.offsets(broker, &groups, false, check).await?;
        let describe = async |group: &SourceGroup, settings: Result<GroupSettings>| match settings {
            Ok(settings) => settings
                .differences
                .iter()
                .for_each(|text| self.differs(None, &format!("group {:.80}: {text}", group.name))),
            Err(error) => self.note(Err(within(format_args!("group {:.80}", group.name), error))),
        };
        read_group_settings(client, &Vec::from_iter(&groups), describe).await?;
        Ok(added)
    }
}
