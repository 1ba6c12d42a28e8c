//! `flumen transaction`: lists, describes and aborts transactions.

use crate::args::transaction::TransactionCommand;
use crate::print::table::{Align, Table};
use crate::print::{OutputFormat, escape, units};
use flumen_admin::node_client::NodeClient;
use flumen_client::Servers;
use flumen_model::node::transaction_report::TransactionSummary;
use flumen_model::{PartitionNumber, Result};
use flumen_wire::node::{AbortTransactionRequest, DescribeTransactionRequest, ListTransactionsRequest};
use serde::Serialize;
use std::cmp::Reverse;
use std::time::Duration;

/// One transactional id in the output.
#[derive(Serialize)]
struct Row {
    transactional_id: String,
    state: &'static str,
    producer_id: i64,
    producer_epoch: i16,
    timeout_ms: u32,
    started_ms: Option<i64>,
    age_ms: Option<u64>,
}

impl From<TransactionSummary> for Row {
    fn from(summary: TransactionSummary) -> Row {
        Row {
            transactional_id: summary.id,
            state: summary.status.name(),
            producer_id: summary.producer.id.0,
            producer_epoch: summary.producer.epoch,
            timeout_ms: summary.timeout_ms,
            started_ms: summary.started.map(|time| time.0),
            age_ms: summary.started.map(|_| summary.age_ms),
        }
    }
}

#[derive(Serialize)]
struct List {
    transactions: Vec<Row>,
}

#[derive(Serialize)]
struct Partition {
    topic: String,
    partition: u32,
}

#[derive(Serialize)]
struct Description {
    #[serde(flatten)]
    row: Row,
    partitions: Vec<Partition>,
    groups: Vec<String>,
    pending_markers: Vec<Partition>,
}

/// After an abort, prints the state that the id has now.
pub(super) fn run(command: &TransactionCommand, servers: &Servers, output: OutputFormat) -> Result<()> {
    let mut node_client = NodeClient::connect(servers)?;
    match command {
        TransactionCommand::List { open } => {
            output.print(&list(&mut node_client, *open)?, |list| table(&list.transactions))
        }
        TransactionCommand::Describe { id } => {
            output.print(&describe(&mut node_client, id)?, Description::text)
        }
        TransactionCommand::Abort { id } => {
            node_client.call_node(&AbortTransactionRequest { id: id.clone() })?;
            output.print(&describe(&mut node_client, id)?, |state| {
                format!("aborted the transaction\n{}", state.text())
            });
        }
    }
    Ok(())
}

fn list(node_client: &mut NodeClient, only_open: bool) -> Result<List> {
    let mut transactions = Vec::<Row>::new();
    let mut after = String::new();
    loop {
        let page = node_client.call_node(&ListTransactionsRequest { after })?.transactions;
        let Some(last) = page.last() else { break };
        after = last.id.clone();
        transactions
            .extend(page.into_iter().filter(|one| !only_open || one.started.is_some()).map(Row::from));
    }
    transactions.sort_by_key(|row| Reverse(row.age_ms));
    Ok(List { transactions })
}

fn describe(node_client: &mut NodeClient, id: &str) -> Result<Description> {
    let reply = node_client.call_node(&DescribeTransactionRequest { id: id.to_owned() })?;
    let named = |all: Vec<(String, PartitionNumber)>| {
        all.into_iter().map(|(topic, number)| Partition { topic, partition: number.0 }).collect()
    };
    Ok(Description {
        row: reply.summary.into(),
        partitions: named(reply.partitions),
        groups: reply.groups,
        pending_markers: named(reply.unmarked),
    })
}

impl Description {
    fn text(&self) -> String {
        let names = |all: &[Partition]| {
            Vec::from_iter(all.iter().map(|one| format!("{}/{}", one.topic, one.partition)))
        };
        let lists = [
            ("partitions", names(&self.partitions)),
            ("consumer groups", self.groups.clone()),
            ("waiting to write a marker to", names(&self.pending_markers)),
        ];
        let lists = lists.iter().filter(|(_, items)| !items.is_empty());
        lists.fold(table(std::slice::from_ref(&self.row)), |text, (title, items)| {
            format!("{text}{title}: {}\n", escape::line(&items.join(", ")))
        })
    }
}

fn table(rows: &[Row]) -> String {
    let duration = |ms| units::duration(Duration::from_millis(ms));
    let mut table = Table::new(&[
        ("TRANSACTIONAL ID", Align::Left),
        ("STATE", Align::Left),
        ("OPEN FOR", Align::Right),
        ("TIMEOUT", Align::Right),
        ("PRODUCER ID", Align::Right),
        ("EPOCH", Align::Right),
    ]);
    for row in rows {
        table.row([
            row.transactional_id.clone(),
            row.state.to_owned(),
            row.age_ms.map_or("-".to_owned(), duration),
            duration(row.timeout_ms.into()),
            row.producer_id.to_string(),
            row.producer_epoch.to_string(),
        ]);
    }
    table.to_string()
}
