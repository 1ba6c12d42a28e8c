//! `flumen topic …`: creates, lists, describes, alters, compacts, trims and deletes topics.

mod compact;
mod compaction_state;
mod warnings;

pub use compaction_state::is_compacted;

use super::admin_operations;
use super::rights::Rights;
use crate::args::topic::{AlterTopic, CreateTopic, DeleteTopics, TopicCommand, TrimTopic};
use crate::args::values::pattern;
use crate::print::table::{Align, Table};
use crate::print::{self, OutputFormat, json_keys, label, units};
use compaction_state::{Replica, State};
use flumen_access::Resource;
use flumen_admin::health::partitions::{PartitionView, PartitionViews};
use flumen_admin::node_client::{self, NodeClient};
use flumen_admin::tiering;
use flumen_client::Servers;
use flumen_engine::health::{PartitionStatus, StatusCounts};
use flumen_engine::tiering::api::TierReport;
use flumen_model::cluster::AdminOperation;
use flumen_model::node::limits::{FUTURE_TIMESTAMP_MS, Limits};
use flumen_model::node::topic::{
    CLEANUP_POLICY, COMPACTION_KEYS, Effective, TIERING_KEYS, TopicSettings, includes_compact,
};
use flumen_model::security::Operation;
use flumen_model::{Code, Error, NodeId, Result, ShardId, UnixMillis};
use flumen_wire::{
    AlterTopicRequest, CreateTopicRequest, DeleteTopicRequest, GrowTopicRequest, ListOffsetsRequest,
    OffsetOf, PartitionMetadata, PartitionReplicas, ReplicasRequest, TopicMetadata, TrimRequest,
};
use serde::{Serialize, Serializer};

/// A row of `flumen topic list`.
#[derive(Serialize)]
struct TopicSummary {
    name: String,
    id: String,
    partitions: usize,
    records: u64,
    bytes: u64,
    #[serde(flatten)]
    health: Health,
    status: PartitionStatus,
    partitions_by_status: StatusCounts,
    /// Partitions that `records` and `bytes` leave out.
    partitions_unavailable: usize,
    #[serde(skip)]
    is_compacted: bool,
}

#[derive(Serialize)]
struct List<T> {
    topics: Vec<T>,
}

/// The result of `flumen topic describe`.
#[derive(Serialize)]
struct TopicDetails {
    name: String,
    id: String,
    settings: Vec<Setting>,
    partitions: Vec<Partition>,
    /// The replicas of a compacted topic.
    #[serde(skip_serializing_if = "Option::is_none")]
    compaction: Option<Vec<Replica>>,
    /// The partitions of a tiered topic.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    tiering: Vec<Option<TierReport>>,
}

#[derive(Serialize)]
struct Setting {
    key: &'static str,
    /// `None` if the node's limits determine the value.
    value: Option<String>,
    source: &'static str,
    about: &'static str,
}

#[derive(Serialize)]
struct Partition {
    partition: u32,
    #[serde(flatten, serialize_with = "json_keys::raft_group")]
    raft_group: u64,
    shard: u16,
    leader_epoch: u32,
    log_start: u64,
    high_watermark: u64,
    records: u64,
    bytes: u64,
    #[serde(flatten)]
    health: Health,
    #[serde(flatten)]
    view: PartitionView,
    #[serde(flatten, serialize_with = "json_keys::corrupt_from")]
    corrupt_from: Option<u64>,
    /// The first record whose timestamp is more than an hour ahead of this machine's clock.
    future_offset: Option<u64>,
    future_timestamp_ms: Option<i64>,
    #[serde(flatten)]
    placement: Option<Placement>,
}

/// The leader and replicas of a partition in a cluster. Each replica is a node and a shard.
#[derive(Serialize)]
struct Placement {
    leader: Option<u32>,
    replicas: Vec<(u32, u16)>,
    #[serde(flatten, serialize_with = "json_keys::reassigning_from")]
    reassigning_from: Vec<(u32, u16)>,
}

impl Placement {
    fn of(reply: &PartitionReplicas) -> Placement {
        let numbers =
            |replicas: &[(NodeId, ShardId)]| replicas.iter().map(|(node, shard)| (node.0, shard.0)).collect();
        Placement {
            leader: reply.leader.map(|node| node.0),
            replicas: numbers(&reply.wanted),
            reassigning_from: numbers(&reply.before),
        }
    }

    fn text(&self) -> String {
        let list = |replicas: &[(u32, u16)]| {
            replicas.iter().map(|(node, shard)| format!("{node}:{shard}")).collect::<Vec<_>>().join(",")
        };
        let from = if self.reassigning_from.is_empty() {
            String::new()
        } else {
            format!(", {} from {}", label("reassigning", "moving"), list(&self.reassigning_from))
        };
        format!(
            ", led by {} on {}{from}",
            self.leader.map_or(label("no node", "nobody").to_owned(), |node| node.to_string()),
            list(&self.replicas)
        )
    }
}

#[derive(Serialize)]
struct CreateResult {
    name: String,
    id: String,
    /// `None` for the node's default, if the user may not describe the topic.
    partitions: Option<u32>,
}

#[derive(Serialize)]
struct TopicName {
    name: String,
}

#[derive(Serialize)]
struct TrimResult {
    name: String,
    partition: u32,
    log_start: u64,
}

/// Whether a topic is a queue.
pub fn is_queue(topic: &TopicMetadata) -> bool {
    topic.settings.iter().any(|(key, value)| key == "queue" && value == "true")
}

/// `flumen topic …`
pub(crate) fn run(command: &TopicCommand, servers: &Servers, output: OutputFormat) -> Result<()> {
    let mut node_client = NodeClient::connect(servers)?;
    match command {
        TopicCommand::Create(args) => create(&mut node_client, args, output),
        TopicCommand::List => list(&mut node_client, output),
        TopicCommand::Describe { name } => describe(&mut node_client, name.as_ref(), output),
        TopicCommand::Alter(args) => alter(&mut node_client, args, output),
        TopicCommand::Compact(args) => compact::run(&mut node_client, servers, args, output),
        TopicCommand::Restore(args) => super::tiering::restore(args, servers, output),
        TopicCommand::Trim(args) => trim(&mut node_client, args, output),
        TopicCommand::Delete(args) => delete(&mut node_client, args, output),
    }
}

fn delete(node_client: &mut NodeClient, args: &DeleteTopics, output: OutputFormat) -> Result<()> {
    let deleted = |topic: &TopicName| format!("deleted {}\n", topic.name);
    if let [name] = &args.topics[..]
        && pattern(name, args.regex)?.is_none()
    {
        node_client.call(&DeleteTopicRequest { name: name.clone() })?;
        output.print(&TopicName { name: name.clone() }, deleted);
        return Ok(());
    }
    let topics: Vec<_> = node_client
        .matching(&args.topics, args.regex)?
        .into_iter()
        .map(|topic| TopicName { name: topic.name })
        .collect();
    if !args.yes {
        topics.iter().for_each(|topic| print::note(&format!("  {}", topic.name)));
        if !print::confirm(&format!(
            "Delete {} and all their records permanently?",
            units::counted(topics.len() as u64, "topic")
        )) {
            return Err(Error::new(
                Code::InvalidRequest,
                "nothing was deleted; confirm on a terminal, or use --yes",
            ));
        }
    }
    let mut done = List { topics: Vec::new() };
    let result = topics.into_iter().try_for_each(|topic| {
        node_client.call(&DeleteTopicRequest { name: topic.name.clone() }).map(|_| done.topics.push(topic))
    });
    output.print(&done, |done| done.topics.iter().map(deleted).collect());
    result
}

fn create(node_client: &mut NodeClient, args: &CreateTopic, output: OutputFormat) -> Result<()> {
    let queue = args.queue.then(|| ("queue".to_owned(), "true".to_owned()));
    let set = args.set.iter().map(|pair| (pair.key.clone(), pair.value.clone()));
    let replicas = args.replicas.map(|replicas| ("replication.factor".to_owned(), replicas.to_string()));
    let policy = args.set.iter().rfind(|pair| pair.key == CLEANUP_POLICY);
    if args.compact && policy.is_some_and(|policy| !includes_compact(&policy.value)) {
        let message = "--compact contradicts a cleanup.policy without compact; omit one of them";
        return Err(Error::new(Code::InvalidRequest, message));
    }
    let compact =
        (args.compact && policy.is_none()).then(|| (CLEANUP_POLICY.to_owned(), "compact".to_owned()));
    let settings = queue.into_iter().chain(compact).chain(replicas).chain(set).collect();
    let request =
        CreateTopicRequest { name: args.name.clone(), partitions: args.partitions.unwrap_or(1), settings };
    let by_default = match args.partitions {
        Some(_) => None,
        None => node_client.call_if_supported(&CreateTopicRequest { partitions: 0, ..request.clone() })?,
    };
    let (id, partitions) = match by_default {
        Some(reply) if !Rights(node_client).has(Operation::Describe, Resource::Topic(&args.name))? => {
            (reply.id.to_string(), None)
        }
        Some(reply) => (reply.id.to_string(), Some(node_client.topic(&args.name)?.partitions.len() as u32)),
        None => (node_client.call(&request)?.id.to_string(), Some(request.partitions)),
    };
    if let Some(warning) = warnings::of_creation(&args.name, &request.settings) {
        print::note(&format!("warning: {warning}"));
    }
    let created = CreateResult { name: args.name.clone(), id, partitions };
    output.print(&created, |topic| {
        let partitions =
            topic.partitions.map(|count| format!(" with {}", units::counted(count.into(), "partition")));
        format!("created {}{}\n", topic.name, partitions.unwrap_or_default())
    });
    Ok(())
}

fn alter(node_client: &mut NodeClient, args: &AlterTopic, output: OutputFormat) -> Result<()> {
    let warnings = warnings::of_change(node_client, args)?;
    let warn =
        |warning: Option<String>| warning.iter().for_each(|text| print::note(&format!("warning: {text}")));
    // Adding partitions or replicas needs another right than changing settings.
    if !args.changes().is_empty() {
        node_client.call(&AlterTopicRequest { name: args.name.clone(), settings: args.changes() })?;
    }
    warn(warnings.settings);
    if let Some(partitions) = args.partitions
        && node_client.topic(&args.name)?.partitions.len() != partitions as usize
    {
        node_client::call_once(
            node_client.server(),
            &GrowTopicRequest { name: args.name.clone(), partitions },
            &node_client::settings(),
        )?;
    }
    warn(warnings.partitions);
    if let Some(replicas) = args.replicas {
        admin_operations::submit_and_wait(
            node_client,
            &AdminOperation::Replicate(args.name.clone(), replicas),
            args.wait,
        )?;
    }
    output.print(&TopicName { name: args.name.clone() }, |topic| format!("changed {}\n", topic.name));
    Ok(())
}

fn trim(node_client: &mut NodeClient, args: &TrimTopic, output: OutputFormat) -> Result<()> {
    let topic = node_client.topic(&args.name)?;
    let partition = NodeClient::partition(&topic, args.partition)?;
    let request = TrimRequest { group: partition.group, before_offset: args.before };
    let log_start = node_client.call_shard(partition.shard, &request)?.log_start.0;
    let trimmed = TrimResult { name: args.name.clone(), partition: args.partition.0, log_start };
    output.print(&trimmed, |it| format!("{}/{} begins at offset {}\n", it.name, it.partition, it.log_start));
    Ok(())
}

fn list(node_client: &mut NodeClient, output: OutputFormat) -> Result<()> {
    let topics = node_client.topics()?;
    let views = PartitionViews::fetch(node_client, &topics)?;
    let listed = |topic: TopicMetadata| {
        let views = Vec::from_iter(topic.partitions.iter().map(|partition| views.of(partition.group)));
        let described = || views.iter().filter_map(|view| view.description.as_ref());
        let mut statuses = StatusCounts::default();
        views.iter().for_each(|view| statuses.add(view.status, 1));
        TopicSummary {
            is_compacted: is_compacted(&topic),
            name: topic.name,
            id: topic.id.to_string(),
            partitions: views.len(),
            records: views.iter().map(|view| view.records).sum(),
            bytes: described().map(|state| state.bytes).sum(),
            health: views
                .iter()
                .map(|view| Health::of(view.status))
                .find(|health| *health != Health::Healthy)
                .unwrap_or(Health::Healthy),
            status: statuses.worst(),
            partitions_by_status: statuses,
            partitions_unavailable: views.len() - described().count(),
        }
    };
    let list = List { topics: topics.into_iter().map(listed).collect() };
    output.print(&list, |list| {
        let mut table = Table::new(&[
            ("TOPIC", Align::Left),
            ("PARTITIONS", Align::Right),
            ("RECORDS", Align::Right),
            ("BYTES", Align::Right),
            ("STATE", Align::Left),
        ]);
        for topic in &list.topics {
            table.row([
                topic.name.clone(),
                units::count(topic.partitions as u64),
                units::if_known(
                    topic.partitions_unavailable == 0,
                    record_count(topic.records, topic.bytes, topic.is_compacted),
                ),
                units::if_known(topic.partitions_unavailable == 0, units::bytes(topic.bytes)),
                status_text(topic.status).to_owned(),
            ]);
        }
        table.to_string()
    });
    Ok(())
}

fn describe(node_client: &mut NodeClient, name: Option<&String>, output: OutputFormat) -> Result<()> {
    let topics = match name {
        Some(name) => node_client.matching(std::slice::from_ref(name), false)?,
        None => node_client.topics()?,
    };
    for topic in &topics {
        if !Rights(node_client).has(Operation::DescribeConfigs, Resource::Topic(&topic.name))? {
            print::note(&format!(
                "note: the user lacks DescribeConfigs on {}, so this shows defaults in place of its settings",
                topic.name
            ));
        }
    }
    let all = List { topics: topics.iter().map(|topic| details(node_client, topic)).collect::<Result<_>>()? };
    match &all.topics[..] {
        [only] if Some(&only.name) == name => output.print(only, TopicDetails::text),
        _ => {
            output.print(&all, |all| all.topics.iter().map(TopicDetails::text).collect::<Vec<_>>().join("\n"))
        }
    }
    Ok(())
}

fn details(node_client: &mut NodeClient, topic: &TopicMetadata) -> Result<TopicDetails> {
    let views = PartitionViews::fetch(node_client, std::slice::from_ref(topic))?;
    let placement = node_client
        .call_if_supported(&ReplicasRequest { topic: topic.name.clone() })?
        .map(|reply| reply.partitions)
        .unwrap_or_default();
    let mut partitions = Vec::with_capacity(topic.partitions.len());
    for (number, partition) in topic.partitions.iter().enumerate() {
        let mut shown = Partition::of(number as u32, partition, views.of(partition.group));
        shown.placement = placement.get(number).map(Placement::of);
        if shown.records > 0 {
            let of = OffsetOf::Time(UnixMillis(node_client::now().0 + FUTURE_TIMESTAMP_MS));
            // A partition that cannot be searched, such as a corrupt one, is still described.
            if let Ok(found) =
                node_client.call_shard(partition.shard, &ListOffsetsRequest { group: partition.group, of })
            {
                shown.future_offset = found.offset.map(|offset| offset.0);
                shown.future_timestamp_ms = found.offset.and(found.timestamp).map(|time| time.0);
            }
        }
        partitions.push(shown);
    }
    let compaction = is_compacted(topic).then(|| {
        compaction_state::fetch(node_client, topic).unwrap_or_else(|error| {
            print::note(&format!(
                "note: failed to get the state of compaction of {}: {}",
                topic.name, error.message
            ));
            Vec::new()
        })
    });
    Ok(TopicDetails {
        tiering: tiering::reports(node_client, topic)?,
        compaction: compaction.map(|all| all.iter().map(|one| Replica::new(one, State::of(one))).collect()),
        name: topic.name.clone(),
        id: topic.id.to_string(),
        settings: settings(&topic.settings),
        partitions,
    })
}

/// Every setting with its effective value. Values that depend on the node's limits are not known here.
fn settings(set: &[(String, String)]) -> Vec<Setting> {
    let none = TopicSettings::default();
    let is_compacted = set.iter().any(|(key, value)| key == CLEANUP_POLICY && includes_compact(value));
    let is_tiered = tiering::is_tiered(set);
    let some = Limits::production();
    let others = Limits { segment_bytes: 1, batch_bytes_max: 1, ..Limits::small() };
    let defaults = none.effective(&some).into_iter().zip(none.effective(&others));
    let setting = |(one, other): (Effective, Effective)| {
        // Shown as the node reports it: the node may hold values that this version does not accept.
        let set = set.iter().find(|(key, _)| key == one.key).map(|(_, value)| value.clone());
        let is_known = one.value == other.value;
        let source = match set {
            Some(_) => "topic",
            None if is_known => "default",
            None => "node",
        };
        let applies = one.has_effect
            && (is_compacted || !COMPACTION_KEYS.contains(&one.key))
            && (is_tiered || !TIERING_KEYS.contains(&one.key));
        (applies || set.is_some()).then(|| Setting {
            key: one.key,
            value: set.or_else(|| is_known.then_some(one.value)),
            source,
            about: one.about,
        })
    };
    defaults.filter_map(setting).collect()
}

/// The values of the JSON keys `state` and `health`, which are older than `status` and ignore the followers.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Health {
    Healthy,
    Corrupt,
    /// Its disk is full.
    Full,
    /// Its shard reported an error.
    Unavailable,
}

impl Health {
    fn of(status: PartitionStatus) -> Health {
        match status {
            PartitionStatus::Unavailable => Health::Unavailable,
            PartitionStatus::Corrupt => Health::Corrupt,
            PartitionStatus::Full => Health::Full,
            _ => Health::Healthy,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Health::Healthy => "healthy",
            Health::Corrupt => "corrupt",
            Health::Full => "full",
            Health::Unavailable => "unavailable",
        }
    }

    fn released_name(self) -> &'static str {
        if self == Health::Corrupt { "damaged" } else { self.name() }
    }
}

fn status_text(status: PartitionStatus) -> &'static str {
    match status {
        PartitionStatus::Corrupt => label("corrupt", "damaged"),
        PartitionStatus::Reassigning => label("reassigning", "healthy"),
        status => status.name(),
    }
}

impl Serialize for Health {
    fn serialize<S: Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        serializer.collect_map([("state", self.released_name()), ("health", self.name())])
    }
}

/// A difference of offsets as a number of records. For a compacted topic it is an upper bound.
fn record_count(offsets: u64, bytes: u64, is_compacted: bool) -> String {
    let count = units::record_count(offsets, bytes);
    if is_compacted && offsets > 0 && count != units::UNKNOWN { format!("<={count}") } else { count }
}

impl Partition {
    fn of(number: u32, partition: &PartitionMetadata, view: PartitionView) -> Partition {
        let state = view.description.as_ref();
        Partition {
            partition: number,
            raft_group: partition.group.0,
            shard: partition.shard.0,
            leader_epoch: state.map_or(partition.leader_epoch, |state| state.leader_epoch),
            log_start: state.map_or(0, |state| state.log_start.0),
            high_watermark: state.map_or(0, |state| state.high_watermark.0),
            records: view.records,
            bytes: state.map_or(0, |state| state.bytes),
            health: Health::of(view.status),
            corrupt_from: state.and_then(|state| state.damaged_from).map(|offset| offset.0),
            future_offset: None,
            future_timestamp_ms: None,
            placement: None,
            view,
        }
    }

    fn state_text(&self) -> String {
        let mut text = status_text(self.view.status).to_owned();
        if let Some(offset) = self.corrupt_from {
            return format!("{text} from offset {offset}");
        }
        let Some(placement) = &self.placement else { return text };
        text += &placement.text();
        // The piped row of a healthy partition stays as it was released.
        if label(true, self.view.status > PartitionStatus::Reassigning) {
            for (title, nodes) in [("ISR", &self.view.isr), ("offline", &self.view.offline_replicas)] {
                let nodes = Vec::from_iter(nodes.iter().flatten().map(u32::to_string));
                text.extend((!nodes.is_empty()).then(|| format!(", {title} {}", nodes.join(","))));
            }
        }
        text
    }
}

impl TopicDetails {
    fn text(&self) -> String {
        let mut settings = Table::new(&[
            ("SETTING", Align::Left),
            ("VALUE", Align::Left),
            ("FROM", Align::Left),
            ("MEANING", Align::Left),
        ]);
        for setting in &self.settings {
            let value = setting.value.clone().unwrap_or_else(|| "the node's limit".to_owned());
            settings.row([
                setting.key.to_owned(),
                value,
                setting.source.to_owned(),
                setting.about.to_owned(),
            ]);
        }
        let mut partitions = Table::new(&[
            ("PARTITION", Align::Right),
            ("SHARD", Align::Right),
            (label("RAFT GROUP", "GROUP"), Align::Right),
            ("LOG START", Align::Right),
            ("END", Align::Right),
            ("RECORDS", Align::Right),
            ("BYTES", Align::Right),
            ("STATE", Align::Left),
        ]);
        for partition in &self.partitions {
            let known = |text| units::if_known(partition.health != Health::Unavailable, text);
            partitions.row([
                partition.partition.to_string(),
                partition.shard.to_string(),
                partition.raft_group.to_string(),
                known(partition.log_start.to_string()),
                known(partition.high_watermark.to_string()),
                known(record_count(partition.records, partition.bytes, self.compaction.is_some())),
                known(units::bytes(partition.bytes)),
                partition.state_text(),
            ]);
        }
        let compaction =
            self.compaction.as_ref().map(|replicas| format!("\n{}", compaction_state::table(replicas)));
        let compaction = compaction.unwrap_or_default();
        let tiering = super::tiering::partitions_text(&self.tiering);
        format!(
            "{}  {}\n\n{settings}\n{partitions}{compaction}{tiering}{}",
            self.name,
            self.id,
            self.future_timestamps()
        )
    }

    fn future_timestamps(&self) -> String {
        let record = |one: &Partition| {
            let time = units::time(UnixMillis(one.future_timestamp_ms?));
            Some(format!("partition {} offset {} ({time})", one.partition, one.future_offset?))
        };
        let records: Vec<String> = self.partitions.iter().filter_map(record).collect();
        if records.is_empty() {
            return String::new();
        }
        format!(
            "\nwarning: records stamped over an hour ahead delay retention: {}\n\
             set message.timestamp.after.max.ms on the topic to refuse such records\n",
            units::names(&records, records.len() as u64)
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_corrupt_partition_keeps_its_released_state_in_json() {
        assert_eq!(
            serde_json::to_string(&Health::Corrupt).unwrap(),
            r#"{"state":"damaged","health":"corrupt"}"#
        );
    }

    #[test]
    fn a_value_that_is_no_longer_accepted_is_shown_as_the_node_reports_it() {
        let key = "message.timestamp.before.max.ms";
        let shown = settings(&[(key.to_owned(), "-2".to_owned())]);
        let setting = shown.iter().find(|setting| setting.key == key).unwrap();
        assert_eq!((setting.value.as_deref(), setting.source), (Some("-2"), "topic"));
    }
}
