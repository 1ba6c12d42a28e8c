//! The layout of `flumen topic describe` in a pipe. Scripts parse it, so it never changes.

use super::{Partition, Placement, TopicDetails, node_list};
use crate::commands::topic::partition_state::status_text;
use crate::print::table::{Align, Table};
use flumen_engine::health::PartitionStatus;

pub(super) fn text(topic: &TopicDetails) -> String {
    let mut settings = Table::new(&[
        ("SETTING", Align::Left),
        ("VALUE", Align::Left),
        ("FROM", Align::Left),
        ("MEANING", Align::Left),
    ]);
    for setting in &topic.settings {
        let value = setting.value.clone().unwrap_or_else(|| "the node's limit".to_owned());
        settings.row([setting.key.to_owned(), value, setting.source.to_owned(), setting.about.to_owned()]);
    }
    let mut partitions = Table::new(&[
        ("PARTITION", Align::Right),
        ("SHARD", Align::Right),
        ("GROUP", Align::Right),
        ("LOG START", Align::Right),
        ("END", Align::Right),
        ("RECORDS", Align::Right),
        ("BYTES", Align::Right),
        ("STATE", Align::Left),
    ]);
    for partition in &topic.partitions {
        let [start, end, records, bytes] = partition.size_cells(topic.compaction.is_some());
        partitions.row([
            partition.partition.to_string(),
            partition.shard.to_string(),
            partition.raft_group.to_string(),
            start,
            end,
            records,
            bytes,
            state_text(partition),
        ]);
    }
    let storage = topic.storage_text();
    format!("{}  {}\n\n{settings}\n{partitions}{storage}{}", topic.name, topic.id, topic.future_timestamps())
}

fn state_text(partition: &Partition) -> String {
    let view = &partition.view;
    let mut text = status_text(view.status).to_owned();
    if let Some(offset) = partition.corrupt_from {
        return format!("{text} from offset {offset}");
    }
    let Some(placement) = &partition.placement else { return text };
    text += &placement_text(placement);
    if view.status > PartitionStatus::Reassigning {
        for (title, nodes) in [("ISR", &view.isr), ("offline", &view.offline_replicas)] {
            let nodes = node_list(nodes.iter().flatten());
            if !nodes.is_empty() {
                text += &format!(", {title} {nodes}");
            }
        }
    }
    text
}

fn placement_text(placement: &Placement) -> String {
    let list = |replicas: &[(u32, u16)]| {
        replicas.iter().map(|(node, shard)| format!("{node}:{shard}")).collect::<Vec<_>>().join(",")
    };
    let leader = placement.leader.map_or("nobody".to_owned(), |node| node.to_string());
    let mut text = format!(", led by {leader} on {}", list(&placement.replicas));
    if !placement.reassigning_from.is_empty() {
        text += &format!(", moving from {}", list(&placement.reassigning_from));
    }
    text
}
