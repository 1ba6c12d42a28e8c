//! The table of `flumen topic list`.

use super::partition_state::{Health, record_count};
use super::{List, is_compacted};
use crate::print::table::{Align, Table};
use crate::print::{OutputFormat, units};
use flumen_admin::health::partitions::PartitionViews;
use flumen_admin::node_client::NodeClient;
use flumen_engine::health::{PartitionStatus, StatusCounts};
use flumen_model::Result;
use flumen_wire::TopicMetadata;
use serde::Serialize;

/// A row of `flumen topic list`.
#[derive(Serialize)]
struct TopicSummary {
    name: String,
    id: String,
    partitions: usize,
    records: u64,
    bytes: u64,
    health: Health,
    status: PartitionStatus,
    partitions_by_status: StatusCounts,
    /// Partitions that `records` and `bytes` leave out.
    partitions_unavailable: usize,
    #[serde(skip)]
    is_compacted: bool,
}

pub(super) fn run(node_client: &mut NodeClient, output: OutputFormat) -> Result<()> {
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
                topic.status.name().to_owned(),
            ]);
        }
        table.to_string()
    });
    Ok(())
}
