//! The result of `flumen topic describe`.

mod layout;

use super::List;
use super::compaction_state::{self, Replica, State, is_compacted};
use super::partition_state::{Health, record_count};
use super::settings::{self, Setting};
use crate::commands::rights::Rights;
use crate::print::{self, OutputFormat, units};
use flumen_access::Resource;
use flumen_admin::health::partitions::{PartitionView, PartitionViews};
use flumen_admin::node_client::{self, NodeClient};
use flumen_admin::tiering;
use flumen_engine::tiering::api::TierReport;
use flumen_model::node::limits::FUTURE_TIMESTAMP_MS;
use flumen_model::security::Operation;
use flumen_model::{NodeId, Result, ShardId, UnixMillis};
use flumen_wire::{
    ListOffsetsRequest, OffsetOf, PartitionMetadata, PartitionReplicas, ReplicasRequest, TopicMetadata,
};
use serde::Serialize;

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
struct Partition {
    partition: u32,
    raft_group: u64,
    shard: u16,
    leader_epoch: u32,
    log_start: u64,
    high_watermark: u64,
    records: u64,
    bytes: u64,
    health: Health,
    #[serde(flatten)]
    view: PartitionView,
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
}

pub(super) fn run(node_client: &mut NodeClient, name: Option<&String>, output: OutputFormat) -> Result<()> {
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
    let mut all =
        List { topics: topics.iter().map(|topic| details(node_client, topic)).collect::<Result<Vec<_>>>()? };
    let batch_bytes_max = batch_bytes_max(node_client);
    for setting in all.topics.iter_mut().flat_map(|topic| &mut topic.settings) {
        if setting.key == "max.message.bytes" && setting.value.is_none() {
            setting.node_value.clone_from(&batch_bytes_max);
        }
    }
    match &all.topics[..] {
        [only] if Some(&only.name) == name => output.print(only, layout::text),
        _ => output.print(&all, |all| all.topics.iter().map(layout::text).collect::<Vec<_>>().join("\n")),
    }
    Ok(())
}

/// The node's own limit, if the user may see its status. A denied request would be audited.
fn batch_bytes_max(node_client: &mut NodeClient) -> Option<String> {
    if !Rights(node_client).has(Operation::Describe, Resource::Cluster).ok()? {
        return None;
    }
    let status = flumen_admin::status::of_shard(node_client, ShardId(0)).ok()?;
    Some(status["batch_bytes_max"].as_u64()?.to_string())
}

fn details(node_client: &mut NodeClient, topic: &TopicMetadata) -> Result<TopicDetails> {
    let views = PartitionViews::fetch(node_client, std::slice::from_ref(topic))?;
    let placement = node_client.call_node(&ReplicasRequest { topic: topic.name.clone() })?.partitions;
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
        settings: settings::effective(&topic.settings),
        partitions,
    })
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

    /// The cells for the log start offset, the end offset, the records and the bytes.
    fn size_cells(&self, is_compacted: bool) -> [String; 4] {
        let cells = [
            self.log_start.to_string(),
            self.high_watermark.to_string(),
            record_count(self.records, self.bytes, is_compacted),
            units::bytes(self.bytes),
        ];
        cells.map(|text| units::if_known(self.health != Health::Unavailable, text))
    }
}

/// `1,2,3`
fn node_list<'a>(nodes: impl IntoIterator<Item = &'a u32>) -> String {
    Vec::from_iter(nodes.into_iter().map(u32::to_string)).join(",")
}

impl TopicDetails {
    /// The tables of compaction and tiering, for a topic that has them.
    fn storage_text(&self) -> String {
        let compaction =
            self.compaction.as_ref().map(|replicas| format!("\n{}", compaction_state::table(replicas)));
        compaction.unwrap_or_default() + &crate::commands::tiering::partitions_text(&self.tiering)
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
            "\nnote: records stamped over an hour ahead age from their append: {}\n",
            units::names(&records, records.len() as u64)
        )
    }
}
