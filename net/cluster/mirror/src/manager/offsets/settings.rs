//! The copy of the settings that brokers keep for groups (KIP-848, KIP-932). `share.isolation.level` decides
//! which records a share group gets, and no client sends it.

use super::{GroupOutcome, Round};
use crate::api::GroupState;
use crate::manager::client::SourceClient;
use crate::source::{Connection, check_code, within};
use flumen_engine::groups::{
    AlterGroupSettings, AlterShareGroup, CONSUMER_SETTINGS_PREFIX, ConsumerSettings, DescribeShareGroups,
    ListGroupSettings, SHARE, ShareChange, ShareGroup,
};
use flumen_io::IoBackend;
use flumen_kafka::Api;
use flumen_kafka::source::{ListConfiguredGroups, ResourceKind, SourceGroup, SourceSettings};
use flumen_model::node::topic::Change;
use flumen_model::{Code, Error, Result};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

/// A round reads the settings of about this many known groups.
const REFRESHED_PER_ROUND: usize = 100;
/// The protocol type of a name that has settings, but no group yet.
const ONLY_SETTINGS: &str = "settings";
const SHARE_SETTINGS_PREFIX: &str = "share.";

/// The settings that a group has at a source.
#[derive(Clone, Default)]
pub(in crate::manager) struct GroupSettings {
    is_share: bool,
    /// The group's settings that this cluster accepts.
    pub(in crate::manager) values: Vec<(String, String)>,
    /// A description of each that is not copied.
    pub(in crate::manager) differences: Vec<String>,
    /// The settings that its share group has only in this cluster.
    only_here: Vec<(String, String)>,
}

fn translate(group: &SourceGroup, (error, source): SourceSettings) -> Result<GroupSettings> {
    let has_share_setting =
        || source.iter().any(|one| !one.is_default && one.key.starts_with(SHARE_SETTINGS_PREFIX));
    let is_share = group.protocol == SHARE || (group.protocol == ONLY_SETTINGS && has_share_setting());
    let mut settings = GroupSettings { is_share, ..GroupSettings::default() };
    match check_code(error, "DescribeConfigs on the group") {
        // Kafka has them from 4.0 on, and those of a consumer group are only timeouts.
        Err(_) if !is_share => return Ok(settings),
        Err(error) if error.code == Code::InvalidRequest => {
            settings.differences.push(format!(
                "its settings, such as share.isolation.level, are not copied: {}",
                error.message
            ));
        }
        result => result?,
    }
    let prefix = if is_share { SHARE_SETTINGS_PREFIX } else { CONSUMER_SETTINGS_PREFIX };
    for one in source.into_iter().filter(|one| !one.is_default && one.key.starts_with(prefix)) {
        let change = vec![(one.key.clone(), Change::Set(one.value.clone()))];
        let checked = match is_share {
            true => ShareGroup::default().altered(&ShareChange::Settings(change)).map(drop),
            false => ConsumerSettings::default().updates_for(&change).map(drop),
        };
        match checked {
            Ok(()) => settings.values.push((one.key, one.value)),
            Err(error) => settings
                .differences
                .push(format!("{:.80}={:.80} is not copied: {:.200}", one.key, one.value, error.message)),
        }
    }
    Ok(settings)
}

/// Reads the settings of groups. A source that cannot have any gets no request.
pub(in crate::manager) async fn read<B: IoBackend>(
    client: &SourceClient<B>,
    groups: &[&SourceGroup],
    mut handle: impl AsyncFnMut(&SourceGroup, Result<GroupSettings>),
) -> Result<()> {
    if groups.is_empty()
        || !client.with_connection(None, async |one| Ok(one.has_api(Api::ConsumerGroupHeartbeat))).await?
    {
        return Ok(());
    }
    let names = Vec::from_iter(groups.iter().map(|group| group.name.as_str()));
    let translated = async |at: usize, described| handle(groups[at], translate(groups[at], described)).await;
    client.settings(ResourceKind::Group, &names, translated).await
}

/// The matching names that have settings, and are not among the `listed` groups. It needs DescribeConfigs on
/// the cluster.
async fn unlisted<B: IoBackend>(
    client: &SourceClient<B>,
    listed: &[&SourceGroup],
) -> Result<Vec<SourceGroup>> {
    let list = async |one: &mut Connection<B>| match one.version::<ListConfiguredGroups>(i16::MAX) {
        Ok(_) => one.call(&ListConfiguredGroups).await,
        Err(_) => Ok(Vec::new()),
    };
    let names =
        if client.groups.may_match() { client.with_connection(None, list).await? } else { Vec::new() };
    let listed = BTreeSet::from_iter(listed.iter().map(|group| &group.name));
    let names = names.into_iter().filter(|name| client.matches_group(name) && !listed.contains(name));
    Ok(names
        .map(|name| SourceGroup { name, protocol: ONLY_SETTINGS.to_owned(), has_members: false })
        .collect())
}

/// By group: the settings that were last copied, and why the last attempt has failed.
#[derive(Default)]
pub(super) struct SettingsSync(RefCell<BTreeMap<String, (GroupSettings, Option<Error>)>>);

impl SettingsSync {
    /// It adds warnings about the names that have only settings. [`SettingsSync::report`] has those of
    /// groups.
    pub(super) async fn run<B: IoBackend>(
        &self,
        round: &Round<'_, B>,
        listed: &[&SourceGroup],
        warnings: &mut Vec<String>,
    ) -> Result<()> {
        let unlisted = unlisted(round.client, listed).await?;
        self.copy(round, &Vec::from_iter(listed.iter().copied().chain(&unlisted))).await?;
        for (name, (settings, error)) in
            unlisted.iter().filter_map(|group| Some((&group.name, self.0.borrow().get(&group.name)?.clone())))
        {
            let error = error.map(|error| format!("failed to copy its settings: {}", error.message));
            warnings.extend(
                settings
                    .differences
                    .into_iter()
                    .chain(error)
                    .map(|text| format!("group {name:.255}: {text}")),
            );
        }
        Ok(())
    }

    async fn copy<B: IoBackend>(&self, round: &Round<'_, B>, groups: &[&SourceGroup]) -> Result<()> {
        let names = BTreeSet::from_iter(groups.iter().map(|group| &group.name));
        self.0.borrow_mut().retain(|name, _| names.contains(name));
        let period = if round.is_complete { 1 } else { groups.len().div_ceil(REFRESHED_PER_ROUND) };
        let is_due = |(at, group): &(usize, &&SourceGroup)| {
            (at + round.number).is_multiple_of(period)
                || self.0.borrow().get(&group.name).is_none_or(|(_, error)| error.is_some())
        };
        let due = Vec::from_iter(groups.iter().enumerate().filter(is_due).map(|(_, group)| *group));
        read(round.client, &due, async |group, new| {
            let old = self.0.borrow().get(&group.name).map(|(old, _)| old.clone()).unwrap_or_default();
            let applied = async { apply(round, group, &old, new?).await };
            let entry =
                Box::pin(applied).await.map_or_else(|error| (old.clone(), Some(error)), |new| (new, None));
            self.0.borrow_mut().insert(group.name.clone(), entry);
        })
        .await
    }

    /// Adds what differs to the outcome of a group that has mirrored topics.
    pub(super) fn report(&self, group: &str, outcome: &mut GroupOutcome) -> Result<()> {
        let all = self.0.borrow();
        let Some((settings, error)) = all.get(group).filter(|_| !outcome.topics.is_empty()) else {
            return Ok(());
        };
        settings.differences.iter().for_each(|difference| outcome.note(difference.clone()));
        for (key, value) in &settings.only_here {
            outcome.set(GroupState::Local);
            outcome.note(format!("it has {key}={value} only in this cluster"));
        }
        error.clone().map_or(Ok(()), |error| Err(within("failed to copy its settings", error)))
    }
}

/// Sets what the source has, and removes what it had before.
async fn apply<B: IoBackend>(
    round: &Round<'_, B>,
    group: &SourceGroup,
    old: &GroupSettings,
    mut new: GroupSettings,
) -> Result<GroupSettings> {
    let removed = old.values.iter().filter(|(key, _)| new.values.iter().all(|(kept, _)| kept != key));
    let set = new.values.iter().map(|(key, value)| (key.clone(), Change::Set(value.clone())));
    let changes = Vec::from_iter(removed.map(|(key, _)| (key.clone(), Change::Unset)).chain(set));
    if changes.is_empty() && !new.is_share {
        return Ok(new);
    }
    let router = round.context.router()?;
    let name = group.name.clone();
    if new.is_share || old.is_share {
        let described = router.call_coordinator(DescribeShareGroups { groups: vec![name.clone()] }).await?;
        let stored = described.into_iter().flatten().next().map(|local| local.stored).unwrap_or_default();
        let change = ShareChange::Settings(changes);
        let altered = stored.clone().altered(&change)?;
        if altered != stored {
            router.call_coordinator(AlterShareGroup { group: name, change }).await?;
        }
        // Otherwise the source may have them too.
        if new.differences.is_empty() {
            new.only_here = altered.settings;
            new.only_here.retain(|(key, _)| {
                key.starts_with(SHARE_SETTINGS_PREFIX) && new.values.iter().all(|(copied, _)| copied != key)
            });
        }
        return Ok(new);
    }
    let stored = router.call_coordinator(ListGroupSettings { group: Some(name.clone()) }).await?.pop();
    let updates = stored.map(|(_, settings)| settings).unwrap_or_default().updates_for(&changes)?;
    if !updates.is_empty() {
        router.call_coordinator(AlterGroupSettings { group: name, updates }).await?;
    }
    Ok(new)
}
