//! The text of `flumen topic describe`.

use super::{Partition, TopicDetails, node_list};
use crate::commands::topic::settings::{Setting, readable};
use crate::print::table::Align::{self, Left, Right};
use crate::print::table::Table;
use std::io::IsTerminal;

const TERMINAL_WIDTH: usize = 100;

type Columns = &'static [(&'static str, Align)];
const NUMBER: Columns = &[("PARTITION", Right)];
const PLACEMENT: Columns = &[("LEADER", Right), ("REPLICAS", Left), ("ISR", Left), ("STATE", Left)];
const SIZES: Columns = &[("LOG START", Right), ("END", Right), ("RECORDS", Right), ("BYTES", Right)];

pub(super) fn text(topic: &TopicDetails) -> String {
    // A line break would hide a phrase from `grep`.
    let width = if std::io::stdout().is_terminal() { TERMINAL_WIDTH } else { usize::MAX };
    let sections = [
        format!("{}  {}\n\n", topic.name, topic.id),
        partitions(topic, width),
        topic.partitions.iter().flat_map(remarks).collect(),
        topic.storage_text(),
        format!("\n{}", settings(&topic.settings)),
        "\n--json adds the meaning of each setting, and the shards of each partition.\n".to_owned(),
        topic.future_timestamps(),
    ];
    sections.concat().lines().map(|line| wrapped(line, width)).collect()
}

/// One table, or two if long offsets or node ids make it too wide.
fn partitions(topic: &TopicDetails, width: usize) -> String {
    let mut whole = Table::new(&[NUMBER, PLACEMENT, SIZES].concat());
    let mut placement = Table::new(&[NUMBER, PLACEMENT].concat());
    let mut sizes = Table::new(&[NUMBER, SIZES].concat());
    for partition in &topic.partitions {
        let number = &partition.partition.to_string();
        let [leader, replicas, isr, state] = &placement_cells(partition);
        let [start, end, records, bytes] = &partition.size_cells(topic.compaction.is_some());
        whole.row([number, leader, replicas, isr, state, start, end, records, bytes].map(String::clone));
        placement.row([number, leader, replicas, isr, state].map(String::clone));
        sizes.row([number, start, end, records, bytes].map(String::clone));
    }
    let whole = whole.to_string();
    if whole.lines().all(|line| line.len() <= width) { whole } else { format!("{placement}\n{sizes}") }
}

fn placement_cells(partition: &Partition) -> [String; 4] {
    let isr = node_list(partition.view.isr.iter().flatten());
    let state = partition.view.status.name().to_owned();
    let cells = match &partition.placement {
        Some(placement) => [node_list(&placement.leader), nodes_of(&placement.replicas), isr, state],
        // A standalone node reports no placement: it is the leader and the only replica.
        None => [isr.clone(), isr.clone(), isr, state],
    };
    cells.map(|cell| if cell.is_empty() { "-".to_owned() } else { cell })
}

fn nodes_of(replicas: &[(u32, u16)]) -> String {
    node_list(replicas.iter().map(|(node, _)| node))
}

/// The lines for what is too rare to have a column.
fn remarks(partition: &Partition) -> Vec<String> {
    let number = partition.partition;
    let mut lines = Vec::new();
    if let Some(offset) = partition.corrupt_from {
        lines.push(format!("partition {number}: corrupt from offset {offset}\n"));
    }
    if let Some(nodes) = partition.view.offline_replicas.as_ref().filter(|nodes| !nodes.is_empty()) {
        lines.push(format!("partition {number}: offline replicas {}\n", node_list(nodes)));
    }
    if let Some(placement) = partition.placement.as_ref().filter(|one| !one.reassigning_from.is_empty()) {
        let from = nodes_of(&placement.reassigning_from);
        lines.push(format!("partition {number}: reassigning from {from}\n"));
    }
    lines
}

/// The value is the last column, so that a long one does not widen the other rows.
fn settings(settings: &[Setting]) -> Table {
    let mut table = Table::new(&[("SETTING", Left), ("FROM", Left), ("VALUE", Left)]);
    for Setting { key, value, node_value, source, .. } in settings {
        let value = value
            .as_ref()
            .or(node_value.as_ref())
            .map_or("the node's limit".to_owned(), |value| readable(key, value));
        table.row([(*key).to_owned(), (*source).to_owned(), value]);
    }
    table
}

/// Breaks a long line, at spaces where it has any.
fn wrapped(mut line: &str, width: usize) -> String {
    let mut text = String::new();
    while let Some((limit, _)) = line.char_indices().nth(width) {
        let (first, rest) = line.split_at(line[..limit].rfind(' ').unwrap_or(limit));
        text += first.trim_end();
        text.push('\n');
        line = rest.trim_start();
    }
    text + line + "\n"
}
