//! The broker settings that Kafka's tools read, under Kafka's names. Values come from the node's
//! configuration or are constants. All are read-only, unlike those in `live.rs`.

use super::{ConfigEntry, source_of};
use crate::setup::Setup;
use flumen_engine::metadata::ReplicationFactor;
use flumen_model::node::limits::{KAFKA_FRAME_BYTES_MAX, Limits};
use flumen_model::node::topic::{SettingType, Source, TopicSettings};
use flumen_model::{Code, Error, Result};

/// The newest Kafka release whose stable client APIs are all supported, apart from the exceptions in
/// `PROTOCOL.md`. Tools report it as the cluster's version.
const KAFKA_RELEASE: &str = "4.1";
const HOUR_MS: u64 = 3_600_000;
const MINUTE_MS: u64 = 60_000;

/// Kafka's name for the broker default of a topic setting (`ServerTopicConfigSynonyms`), if it has one.
pub(super) fn name_of(topic_setting: &str) -> Option<String> {
    Some(match topic_setting {
        "durability" => return None,
        key if key.starts_with("remote.") || key.ends_with("throttled.replicas") => return None,
        key if key.starts_with("compression.") => key.to_owned(),
        key @ ("min.insync.replicas" | "unclean.leader.election.enable") => key.to_owned(),
        "max.message.bytes" => "message.max.bytes".to_owned(),
        "segment.ms" => "log.roll.ms".to_owned(),
        "segment.jitter.ms" => "log.roll.jitter.ms".to_owned(),
        "segment.index.bytes" => "log.index.size.max.bytes".to_owned(),
        "flush.messages" => "log.flush.interval.messages".to_owned(),
        "flush.ms" => "log.flush.interval.ms".to_owned(),
        "file.delete.delay.ms" => "log.segment.delete.delay.ms".to_owned(),
        "min.cleanable.dirty.ratio" => "log.cleaner.min.cleanable.ratio".to_owned(),
        key @ ("delete.retention.ms" | "min.compaction.lag.ms" | "max.compaction.lag.ms") => {
            format!("log.cleaner.{key}")
        }
        key => format!("log.{key}"),
    })
}

/// The settings of one of this node's brokers, in a cluster of `nodes` nodes. An empty name selects the
/// dynamic cluster-wide defaults, which include none of these.
pub(super) fn settings(
    broker: &str,
    setup: &Setup,
    nodes: usize,
    defaults: &TopicSettings,
    limits: &Limits,
) -> Result<Vec<ConfigEntry>> {
    if broker.is_empty() {
        return Ok(Vec::new());
    }
    let id = broker.parse::<i32>().ok().filter(|id| setup.brokers.iter().any(|known| known.id == *id));
    let id = id.ok_or_else(|| {
        let broker: String = broker.chars().take(16).collect();
        Error::new(
            Code::InvalidRequest,
            format!(
                "this is broker {}, not {broker:?}; each broker describes only its own settings, and \
                 DescribeCluster lists the brokers",
                setup.own().id
            ),
        )
    })?;
    let topic_defaults =
        TopicSettings::default().effective_over(defaults, limits).into_iter().filter_map(|setting| {
            let name = name_of(setting.key)?;
            Some(ConfigEntry { name, read_only: true, ..ConfigEntry::of_topic(setting) })
        });
    let replicas = if limits.default_replicas <= nodes {
        limits.default_replicas
    } else {
        ReplicationFactor::default().replicas(nodes)
    };
    Ok(topic_defaults.chain(broker_settings(id, setup, replicas, defaults, limits)).collect())
}

/// The broker settings that are not topic defaults.
fn broker_settings(
    id: i32,
    setup: &Setup,
    replicas: usize,
    defaults: &TopicSettings,
    limits: &Limits,
) -> Vec<ConfigEntry> {
    let built_in = Limits::production();
    let parts = [
        identity_settings(id, setup, replicas),
        hour_settings(defaults),
        group_settings(limits, &built_in),
        producer_settings(limits, &built_in),
        vec![entry(
            "socket.request.max.bytes",
            SettingType::Int,
            KAFKA_FRAME_BYTES_MAX,
            KAFKA_FRAME_BYTES_MAX,
            "The maximum size of a request.",
        )],
    ];
    parts.into_iter().flatten().collect()
}

fn identity_settings(id: i32, setup: &Setup, replicas: usize) -> Vec<ConfigEntry> {
    use SettingType::{Boolean, Int, String};
    let config = &setup.config;
    vec![
        entry("broker.id", Int, id, id, "The id of this broker."),
        entry("node.id", Int, id, id, "The id of this broker."),
        entry(
            "inter.broker.protocol.version",
            String,
            KAFKA_RELEASE,
            KAFKA_RELEASE,
            "The Kafka release whose protocol is supported.",
        ),
        entry(
            "replica.selector.class",
            String,
            "",
            "",
            "Not set: consumers fetch from leaders regardless of client.rack.",
        ),
        entry(
            "log.dirs",
            String,
            Vec::from_iter(setup.data.iter().map(|(path, _)| path.as_str())).join(","),
            "",
            "The data directories.",
        ),
        entry(
            "auto.create.topics.enable",
            Boolean,
            config.auto_create_topics,
            true,
            "Whether a Metadata request for an unknown topic creates it.",
        ),
        entry("delete.topic.enable", Boolean, true, true, "Topics can be deleted."),
        entry(
            "num.partitions",
            Int,
            config.default_partitions,
            1,
            "The default number of partitions of a new topic.",
        ),
        entry(
            "default.replication.factor",
            Int,
            replicas,
            replicas,
            "The default replication factor of a new topic.",
        ),
    ]
}

/// Settings that Kafka also exposes in hours.
fn hour_settings(defaults: &TopicSettings) -> Vec<ConfigEntry> {
    use SettingType::Int;
    let unset = TopicSettings::default();
    let retention = |of: &TopicSettings| of.retention_ms().map_or(-1, |ms| whole_units(ms, HOUR_MS));
    let roll = |of: &TopicSettings| whole_units(of.segment_ms(), HOUR_MS);
    vec![
        entry(
            "log.retention.hours",
            Int,
            retention(defaults),
            retention(&unset),
            "log.retention.ms in whole hours; -1 keeps records forever.",
        ),
        entry("log.roll.hours", Int, roll(defaults), roll(&unset), "log.roll.ms in whole hours."),
    ]
}

fn group_settings(limits: &Limits, built_in: &Limits) -> Vec<ConfigEntry> {
    use SettingType::Int;
    let kept = |of: &Limits| whole_units(of.group_retention_ms, MINUTE_MS);
    vec![
        entry(
            "offsets.retention.minutes",
            Int,
            kept(limits),
            kept(built_in),
            "How long committed offsets are kept after a group's last member has left.",
        ),
        entry(
            "group.min.session.timeout.ms",
            Int,
            limits.group_session_ms_min,
            built_in.group_session_ms_min,
            "The minimum session timeout that a member may request.",
        ),
        entry(
            "group.max.session.timeout.ms",
            Int,
            limits.group_session_ms_max,
            built_in.group_session_ms_max,
            "The maximum session timeout that a member may request.",
        ),
        entry(
            "group.initial.rebalance.delay.ms",
            Int,
            limits.group_initial_rebalance_delay_ms,
            built_in.group_initial_rebalance_delay_ms,
            "How long the first rebalance of an empty group waits for more members.",
        ),
        entry(
            "group.max.size",
            Int,
            limits.group_members_max,
            built_in.group_members_max,
            "The maximum number of members in one group.",
        ),
    ]
}

fn producer_settings(limits: &Limits, built_in: &Limits) -> Vec<ConfigEntry> {
    let millis = |name, of: fn(&Limits) -> u64, about| {
        entry(name, SettingType::Int, whole_units(of(limits), 1), whole_units(of(built_in), 1), about)
    };
    vec![
        millis(
            "transactional.id.expiration.ms",
            |of| of.transactional_id_retention_ms,
            "How long an unused transactional id is kept.",
        ),
        millis(
            "producer.id.expiration.ms",
            |of| of.producer_id_retention_ms,
            "How long a partition keeps the state of an idle producer.",
        ),
    ]
}

/// Rounds a duration up to whole units, at least 1, because 0 has a special meaning. Saturates at Kafka's 32
/// bits.
fn whole_units(ms: u64, unit_ms: u64) -> i32 {
    i32::try_from(ms.div_ceil(unit_ms)).unwrap_or(i32::MAX).max(1)
}

pub(super) fn entry(
    name: &str,
    setting_type: SettingType,
    value: impl ToString,
    built_in: impl ToString,
    about: &'static str,
) -> ConfigEntry {
    let value = value.to_string();
    let built_in = built_in.to_string();
    let is_default = value == built_in;
    let mut values = vec![(name.to_owned(), source_of(Source::Default), built_in)];
    if !is_default {
        values.insert(0, (name.to_owned(), source_of(Source::Node), value));
    }
    ConfigEntry { name: name.to_owned(), setting_type, values, about, read_only: true }
}
