//! Settings of consumer groups (`consumer.*`) and share groups (`share.*`). Both may be set before the group
//! has had a member; a share setting creates the share group. Both remain after the group is deleted.

use super::ConfigEntry;
use crate::context::RequestContext;
use crate::handlers::share_fetch::isolation::lease_on;
use crate::handlers::share_groups::{alter_share_group, share_group};
use flumen_engine::groups::{
    AlterGroupSettings, CONSUMER_SETTINGS, CONSUMER_SETTINGS_PREFIX, ConsumerSettings, ListGroupSettings,
    SHARE_SETTINGS, ShareChange, ShareGroup, check_named,
};
use flumen_engine::offsets::SubscriptionName;
use flumen_io::IoBackend;
use flumen_model::node::topic::{Change, SettingType, Source};
use flumen_model::{Code, Result};

fn config_entry(
    key: &str,
    own: Option<String>,
    default: (String, SettingType),
    about: &'static str,
) -> ConfigEntry {
    let own = own.map(|value| (key.to_owned(), super::GROUP_CONFIG_SOURCE, value));
    let values =
        own.into_iter().chain([(key.to_owned(), super::source_of(Source::Default), default.0)]).collect();
    ConfigEntry { name: key.to_owned(), setting_type: default.1, values, about, read_only: false }
}

/// The effective settings of a group.
pub(super) async fn group_settings<B: IoBackend>(
    context: &RequestContext<B>,
    name: &str,
) -> Result<Vec<ConfigEntry>> {
    let consumer = consumer_settings_of(context, name).await?;
    let share = share_settings_of(context, name, &consumer).await?;
    let of_consumers = CONSUMER_SETTINGS.iter().map(|setting| {
        let own = consumer.get(setting.key).map(|value| value.to_string());
        config_entry(setting.key, own, (setting.default.to_string(), SettingType::Int), setting.about)
    });
    let of_share_group = SHARE_SETTINGS.iter().map(|setting| {
        config_entry(
            setting.key,
            share.setting(setting.key).map(str::to_owned),
            setting.default_value(),
            setting.about,
        )
    });
    Ok(of_consumers.chain(of_share_group).collect())
}

/// The stored `consumer.*` settings of one group or of all groups.
pub(super) async fn consumer_settings<B: IoBackend>(
    context: &RequestContext<B>,
    group: Option<&str>,
) -> Result<Vec<(String, ConsumerSettings)>> {
    context.router().call_coordinator(ListGroupSettings { group: group.map(str::to_owned) }).await
}

async fn consumer_settings_of<B: IoBackend>(
    context: &RequestContext<B>,
    group: &str,
) -> Result<ConsumerSettings> {
    Ok(consumer_settings(context, Some(group)).await?.pop().map(|(_, settings)| settings).unwrap_or_default())
}

/// The share group, or else the settings that were kept for its name.
async fn share_settings_of<B: IoBackend>(
    context: &RequestContext<B>,
    group: &str,
    stored: &ConsumerSettings,
) -> Result<ShareGroup> {
    match share_group(context, group).await {
        Err(error) if error.code == Code::UnknownGroup => Ok(ShareGroup::with_kept_settings(stored)),
        described => described.map(|group| group.stored),
    }
}

/// Changes a group's settings. A request that is invalid or changes nothing creates no group and enables no
/// feature.
pub(super) async fn alter_group<B: IoBackend>(
    context: &RequestContext<B>,
    name: &str,
    changes: Vec<(String, Change)>,
    replace: bool,
    validate_only: bool,
) -> Result<()> {
    let keys = CONSUMER_SETTINGS.iter().map(|setting| setting.key);
    let keys = keys.chain(SHARE_SETTINGS.iter().map(|setting| setting.key));
    let unset = keys.filter(|_| replace).map(|key| (key.to_owned(), Change::Unset));
    let (of_consumers, of_share_group): (Vec<_>, Vec<_>) =
        unset.chain(changes).partition(|(key, _)| key.starts_with(CONSUMER_SETTINGS_PREFIX));
    let consumer = consumer_settings_of(context, name).await?;
    let updates = consumer.updates_for(&of_consumers)?;
    if !updates.is_empty() {
        check_named(name)?;
        SubscriptionName::of_group(name)?;
    }
    let before = share_settings_of(context, name, &consumer).await?;
    let change = ShareChange::Settings(of_share_group);
    let after = before.clone().altered(&change)?;
    if after != before && !validate_only {
        alter_share_group(context, name, change).await?;
        if after.terms().reads_committed != before.terms().reads_committed {
            context.server.backend().sleep(lease_on(before.terms().reads_committed)).await;
        }
    }
    if updates.is_empty() || validate_only {
        return Ok(());
    }
    context.router().call_coordinator(AlterGroupSettings { group: name.to_owned(), updates }).await
}
