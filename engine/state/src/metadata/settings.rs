//! The overrides of live settings. They are stored as text and validated before they are proposed, so a
//! release can apply the keys of a later one, which it then ignores.

use super::flat::{Reader, put_count, put_list, put_option, put_string};
use bytes::{BufMut, BytesMut};
use flumen_model::node::live::{LIVE_SETTINGS, LiveScope, LiveSetting, NodeSettings};
use flumen_model::{Code, Error, NodeId, Result};
use std::collections::BTreeMap;

/// An atomic change of live settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SettingsChange {
    /// The node; `None` for the cluster.
    pub node: Option<NodeId>,
    /// The values by key; `None` removes an override.
    pub values: Vec<(String, Option<String>)>,
}

impl SettingsChange {
    /// Validates a user's keys and values.
    ///
    /// # Errors
    /// A key is not live or is repeated, or a value is invalid.
    pub fn parse<'a>(
        node: Option<NodeId>,
        pairs: impl IntoIterator<Item = (&'a str, Option<&'a str>)>,
    ) -> Result<SettingsChange> {
        let mut values = BTreeMap::new();
        for (name, text) in pairs {
            let setting = LiveSetting::named(name)?;
            let remedy = match (setting.scope, node) {
                (LiveScope::Cluster, Some(_)) => Some("the whole cluster; do not name a node"),
                (LiveScope::Node, None) => Some("one node; name it"),
                _ => None,
            };
            if let Some(remedy) = remedy {
                return Err(Error::new(Code::InvalidRequest, format!("{} applies to {remedy}", setting.key)));
            }
            if values
                .insert(setting.key.to_owned(), text.map(|text| setting.parse(text)).transpose()?)
                .is_some()
            {
                return Err(Error::new(
                    Code::InvalidRequest,
                    format!("{} appears twice; give it only once", setting.key),
                ));
            }
        }
        let value = |key: &str| values.get(key).and_then(Option::as_deref).unwrap_or_default();
        if value("limits.connections_per_address_max") == "0"
            && value("limits.connections_per_address_overrides").is_empty()
        {
            let message = "a limit of 0 connections per address admits only the overrides; set those in \
                           the same request, or unset the limit";
            return Err(Error::new(Code::InvalidSetting, message));
        }
        Ok(SettingsChange { node, values: values.into_iter().collect() })
    }

    pub(super) fn put(&self, out: &mut BytesMut) {
        put_node(out, self.node);
        put_list(out, &self.values, |out, (key, value)| {
            put_string(out, key);
            put_option(out, value.as_deref(), put_string);
        });
    }

    pub(super) fn read(reader: &mut Reader<'_>) -> Result<SettingsChange> {
        Ok(SettingsChange {
            node: read_node(reader)?,
            values: reader.list(|reader| Ok((read_text(reader)?, reader.option(read_text)?)))?,
        })
    }
}

impl std::fmt::Display for SettingsChange {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for (key, value) in &self.values {
            write!(out, "{key}={} ", value.as_deref().unwrap_or("(unset)"))?;
        }
        match self.node {
            Some(node) => write!(out, "for node {node}"),
            None => write!(out, "for the cluster"),
        }
    }
}

/// The values by node and key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SettingOverrides(BTreeMap<(Option<NodeId>, String), String>);

impl SettingOverrides {
    /// Whether nothing is overridden.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The override of one node, or with `None` that of the cluster.
    pub fn get(&self, node: Option<NodeId>, key: &str) -> Option<&str> {
        self.0.get(&(node, key.to_owned())).map(String::as_str)
    }

    /// A node's effective settings.
    pub fn over(&self, node: NodeId, configured: &NodeSettings) -> NodeSettings {
        let mut settings = configured.clone();
        for setting in &LIVE_SETTINGS {
            [None, Some(node)]
                .iter()
                .filter_map(|scope| self.get(*scope, setting.key))
                .for_each(|value| setting.set(&mut settings, value));
        }
        settings
    }

    /// The overrides of the cluster and of some nodes.
    pub(super) fn of_nodes(&self, is_kept: impl Fn(NodeId) -> bool) -> SettingOverrides {
        SettingOverrides(
            self.0.clone().into_iter().filter(|((node, _), _)| node.is_none_or(&is_kept)).collect(),
        )
    }

    pub(super) fn change(&mut self, change: &SettingsChange) {
        for (key, value) in change.values.iter().cloned() {
            match value {
                Some(value) => self.0.insert((change.node, key), value),
                None => self.0.remove(&(change.node, key)),
            };
        }
    }

    pub(super) fn put(&self, out: &mut BytesMut) {
        put_count(out, self.0.len());
        for ((node, key), value) in &self.0 {
            put_node(out, *node);
            put_string(out, key);
            put_string(out, value);
        }
    }

    pub(super) fn read(reader: &mut Reader<'_>) -> Result<SettingOverrides> {
        let rows = reader.sorted(
            |reader| Ok(((read_node(reader)?, read_text(reader)?), read_text(reader)?)),
            |row| &row.0,
        )?;
        Ok(SettingOverrides(rows.into_iter().collect()))
    }
}

fn put_node(out: &mut BytesMut, node: Option<NodeId>) {
    put_option(out, node, |out, node| out.put_u32_le(node.0));
}

fn read_node(reader: &mut Reader<'_>) -> Result<Option<NodeId>> {
    reader.option(|reader| reader.u32().map(NodeId))
}

fn read_text(reader: &mut Reader<'_>) -> Result<String> {
    reader.string().map(str::to_owned)
}
