//! `flumen config get`, `set` and `unset`.

use super::top::{monitor, warn_of_missing_nodes};
use crate::args::operations::ConfigCommand;
use crate::args::values::KeyValue;
use crate::print::table::{Align::Left, Table};
use crate::print::{self, OutputFormat};
use flumen_admin::monitor::{Overview, Sample, SettingRow};
use flumen_admin::node_client::NodeClient;
use flumen_client::Servers;
use flumen_config::{advice_for_kafka_name, documented_key, with_unit};
use flumen_model::node::live::LiveSetting;
use flumen_model::{Code, Error, NodeId, Result};
use flumen_wire::node::ChangeSettingsRequest;
use serde_json::json;

pub(super) fn run(command: &ConfigCommand, servers: &Servers, output: OutputFormat) -> Result<()> {
    let (node, set, unset) = match command {
        ConfigCommand::Import { .. } => unreachable!("the flumen crate dispatches it"),
        ConfigCommand::Get { key } => return get(key.as_deref(), servers, output),
        ConfigCommand::Set { values, node } => match &values[..] {
            [key, value] if !key.contains('=') => (node, vec![parse(&format!("{key}={value}"))?], Vec::new()),
            _ => (node, values.iter().map(|pair| parse(pair)).collect::<Result<_>>()?, Vec::new()),
        },
        ConfigCommand::Unset { keys, node } => {
            (node, Vec::new(), keys.iter().map(|key| Ok(named(key)?.key.to_owned())).collect::<Result<_>>()?)
        }
    };
    let keys: Vec<String> = set.iter().map(|(key, _)| key).chain(&unset).cloned().collect();
    let mut node_client = NodeClient::connect(servers)?;
    node_client.call_node(&ChangeSettingsRequest { node: node.map(NodeId), set, unset })?;
    let scope = node.map_or_else(|| "the cluster".to_owned(), |node| format!("node {node}"));
    output.print(&json!({ "keys": keys, "node": node }), |_| {
        format!("changed {} for {scope}\n", keys.join(", "))
    });
    // The user may lack the right to see these.
    if let Some(Ok(overview)) = node.is_none().then(|| overview(servers)) {
        for row in overview.settings.iter().filter(|row| row.source == "node" && keys.contains(&row.key)) {
            for node in &row.nodes {
                print::note(&format!(
                    "note: node {node} keeps its own value; run `flumen config unset {} --node {node}`",
                    row.key
                ));
            }
        }
    }
    Ok(())
}

fn named(key: &str) -> Result<&'static LiveSetting> {
    LiveSetting::named(&documented_key(key)).map_err(|error| match advice_for_kafka_name(key) {
        Some(advice) => Error::new(error.code, format!("{}; {advice}", error.message)),
        None => error,
    })
}

fn parse(pair: &str) -> Result<(String, String)> {
    let invalid = |message| Error::new(Code::InvalidSetting, message);
    let KeyValue { key, value } =
        pair.parse().map_err(|_| invalid(format!("{pair:?} must be KEY=VALUE, such as log_level=debug")))?;
    let setting = named(&key)?;
    let value = setting.parse(&value)?;
    with_unit(setting.key, &value).map_err(|cause| invalid(format!("{key} {cause}")))?;
    Ok((setting.key.to_owned(), value))
}

fn overview(servers: &Servers) -> Result<Overview> {
    Ok(Overview::between(&Sample::default(), &monitor(servers).sample()?))
}

fn get(key: Option<&str>, servers: &Servers, output: OutputFormat) -> Result<()> {
    let only = key.map(named).transpose()?;
    let mut overview = overview(servers)?;
    warn_of_missing_nodes(&overview)?;
    overview.settings.retain(|row| only.is_none_or(|only| only.key == row.key));
    output.print(&json!({ "settings": overview.settings }), |_| {
        let mut table = Table::new(&[("KEY", Left), ("VALUE", Left), ("SOURCE", Left), ("NODES", Left)]);
        for SettingRow { key, value, source, nodes } in overview.settings {
            table.row([key, value, source, Vec::from_iter(nodes.iter().map(u64::to_string)).join(",")]);
        }
        table.to_string()
    });
    Ok(())
}
