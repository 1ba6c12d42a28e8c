//! Live settings as Kafka's dynamic broker configs, and the log level as the logger `root`.

use super::{ConfigChange, ConfigEntry, DYNAMIC_BROKER_CONFIG_SOURCE, broker, throttles};
use crate::context::RequestContext;
use flumen_engine::metadata::{Command, SettingsChange};
use flumen_io::IoBackend;
use flumen_model::node::limits::Limits;
use flumen_model::node::live::{LIVE_SETTINGS, LOG_LEVEL, LiveScope, LiveSetting, LiveType, NodeSettings};
use flumen_model::node::topic::{Change, SettingType};
use flumen_model::{Code, Error, NodeId, Result};
use flumen_rpc::ChangeMetadata;

/// The `ConfigSource` of a value that was set for all brokers, and that of a logger's level.
const CLUSTER_CONFIG_SOURCE: i8 = 3;
const LOGGER_CONFIG_SOURCE: i8 = 6;
const ROOT_LOGGER: &str = "root";
const ABOUT: &str = "A live setting; see Flumen's settings reference.";

/// The settings of this broker, or else only those that are set for all brokers.
pub(super) fn live_settings<B: IoBackend>(
    context: &RequestContext<B>,
    is_of_broker: bool,
) -> Vec<ConfigEntry> {
    let view = context.view();
    let configured = context.shard().configured();
    let built_in = NodeSettings::of(Limits::production());
    let describe = |setting: &LiveSetting| {
        let setting_type = match setting.value_type {
            LiveType::AddressLimits | LiveType::Choice(_) | LiveType::Level | LiveType::Racks => {
                SettingType::String
            }
            LiveType::Switch => SettingType::Boolean,
            LiveType::Count(_) | LiveType::Voters => SettingType::Int,
            LiveType::Size(_) | LiveType::Millis(_) => SettingType::Long,
        };
        let mut entry = broker::entry(
            setting.kafka_name,
            setting_type,
            setting.get(&configured),
            setting.get(&built_in),
            ABOUT,
        );
        for (node, source) in
            [(None, CLUSTER_CONFIG_SOURCE), (Some(context.shard().node()), DYNAMIC_BROKER_CONFIG_SOURCE)]
        {
            if let Some(value) = view.settings().get(node, setting.key) {
                entry.values.insert(0, (entry.name.clone(), source, value.to_owned()));
            }
        }
        entry.values.retain(|(_, source, _)| is_of_broker || *source == CLUSTER_CONFIG_SOURCE);
        ConfigEntry { read_only: false, ..entry }
    };
    LIVE_SETTINGS.iter().map(describe).filter(|entry| !entry.values.is_empty()).collect()
}

pub(super) fn loggers<B: IoBackend>(context: &RequestContext<B>, broker: &str) -> Result<Vec<ConfigEntry>> {
    if node_of(context, broker)? != Some(context.shard().node()) {
        return Err(Error::new(Code::InvalidRequest, "each broker describes only its own loggers"));
    }
    let level = context
        .shard()
        .live()
        .log_level
        .rsplit(',')
        .find(|part| !part.contains('='))
        .unwrap_or("error")
        .to_uppercase();
    let values = vec![(ROOT_LOGGER.to_owned(), LOGGER_CONFIG_SOURCE, level)];
    Ok(vec![ConfigEntry {
        name: ROOT_LOGGER.to_owned(),
        setting_type: SettingType::String,
        values,
        about: ABOUT,
        read_only: false,
    }])
}

pub(super) async fn alter_loggers<B: IoBackend>(
    context: &RequestContext<B>,
    mut requested: ConfigChange,
) -> Result<()> {
    match &mut requested.changes[..] {
        [(logger, _)] if logger == ROOT_LOGGER => LOG_LEVEL.clone_into(logger),
        _ => {
            return Err(Error::new(
                Code::InvalidSetting,
                "the only logger is root; the broker setting log_level also takes modules",
            ));
        }
    }
    alter_broker(context, ConfigChange { replace: false, ..requested }).await
}

/// Validates the whole request before it changes anything.
pub(super) async fn alter_broker<B: IoBackend>(
    context: &RequestContext<B>,
    mut requested: ConfigChange,
) -> Result<()> {
    context.router().catch_up(context.shard()).await;
    let view = context.view();
    let node = node_of(context, &requested.name)?;
    let throttles = node
        .and_then(|id| view.node(id))
        .map(|node| throttles::extract(node, view.is_cluster(), &mut requested))
        .transpose()?;
    let pairs = requested.changes.iter().map(|(key, change)| match change {
        Change::Set(value) => Ok((key.as_str(), Some(value.as_str()))),
        Change::Unset => Ok((key.as_str(), None)),
        _ => Err(Error::new(Code::InvalidRequest, "a broker setting can only be set or deleted")),
    });
    let mut change = SettingsChange::parse(node, pairs.collect::<Result<Vec<_>>>()?)?;
    // A tool that replaces Kafka's broker settings does not mean to change the cluster's layout.
    for setting in LIVE_SETTINGS
        .iter()
        .filter(|setting| setting.scope == LiveScope::Anywhere)
        .filter(|setting| requested.replace && view.settings().get(node, setting.key).is_some())
    {
        if change.values.iter().all(|(key, _)| key != setting.key) {
            change.values.push((setting.key.to_owned(), None));
        }
    }
    if requested.validate_only {
        return Ok(());
    }
    if !change.values.is_empty() {
        context.router().call_controller(ChangeMetadata(Box::new(Command::Settings(change.clone())))).await?;
        context.access.audit("change settings", &change.to_string());
    }
    for throttle in throttles.unwrap_or_default() {
        context.router().call_controller(ChangeMetadata(Box::new(throttle.into()))).await?;
        context.access.audit("alter replication throttle", &format!("node {}", requested.name));
    }
    context.router().catch_up(context.shard()).await;
    Ok(())
}

/// The node of a broker id. An empty id means all brokers.
fn node_of<B: IoBackend>(context: &RequestContext<B>, broker: &str) -> Result<Option<NodeId>> {
    match broker.parse::<i32>() {
        _ if broker.is_empty() => Ok(None),
        Ok(id) if context.setup.brokers.iter().any(|own| own.id == id) => Ok(Some(context.shard().node())),
        Ok(id) if context.view().node(NodeId(id as u32)).is_some() => Ok(Some(NodeId(id as u32))),
        _ => Err(Error::new(
            Code::InvalidRequest,
            "there is no broker with this id; DescribeCluster lists the brokers",
        )),
    }
}
