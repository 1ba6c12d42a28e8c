//! `flumen cluster recover`: shows what a forced reconfiguration without some nodes may lose, and performs it
//! if the loss is accepted.

use crate::print::table::{Align, Table};
use crate::print::{self, OutputFormat, units};
use flumen_admin::node_client::{call_once, settings};
use flumen_client::{Servers, Settings};
use flumen_model::cluster::QuorumLoss;
use flumen_model::{Code, Kind, NodeId, RaftGroupId, Result};
use flumen_wire::{RECOVERY_CLIENT_ID, RecoverRequest};
use serde::Serialize;
use std::time::Duration;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Serialize)]
struct Recovery {
    done: bool,
    losses: Vec<Row>,
}

#[derive(Serialize)]
struct Row {
    description: String,
    surviving_node: Option<u32>,
    possible_loss: String,
    /// Whether records are known to be lost. Otherwise a replica survives with every record that it knows of,
    /// and may have missed none.
    certain: bool,
}

pub(super) fn run(
    servers: &Servers,
    lost: &[NodeId],
    accepts_loss: bool,
    output: OutputFormat,
) -> Result<()> {
    let mut recovery = request_recovery(servers, lost, false)?;
    if accepts_loss {
        print::note(&recovery.table());
        recovery = request_recovery(servers, lost, true)?;
    }
    output.print(&recovery, |recovery| match recovery.done {
        true => "the cluster continues without the lost nodes, and rebuilds replicas where it can; see \
             `flumen cluster status`\n"
            .to_owned(),
        false if lost.is_empty() => {
            recovery.table() + "\nnothing was changed; use --accept-loss to recover\n"
        }
        false => {
            recovery.table() + "\nnothing was changed; use --accept-loss to remove those nodes permanently\n"
        }
    });
    Ok(())
}

fn request_recovery(servers: &Servers, lost: &[NodeId], is_confirmed: bool) -> Result<Recovery> {
    let settings =
        Settings { client_id: RECOVERY_CLIENT_ID.to_owned(), request_timeout: REQUEST_TIMEOUT, ..settings() };
    let request = RecoverRequest { lost: lost.to_vec(), is_confirmed };
    let mut servers = servers.addresses().iter().peekable();
    loop {
        match call_once(servers.next().expect("there is at least one server"), &request, &settings) {
            Err(error)
                if (error.kind() == Kind::Closed || error.code == Code::Tls) && servers.peek().is_some() => {}
            response => {
                return Ok(Recovery {
                    done: is_confirmed,
                    losses: response?.losses.iter().map(Row::of).collect(),
                });
            }
        }
    }
}

impl Row {
    fn of(loss: &QuorumLoss) -> Row {
        let partition = format!("{}/{}", loss.topic, loss.partition);
        let end = loss.end;
        let (description, possible_loss) = match (loss.group, loss.keeper, loss.records_missing) {
            (RaftGroupId::METADATA, ..) => {
                ("metadata".to_owned(), "the last changes of topics and nodes".to_owned())
            }
            (RaftGroupId::OFFSETS, ..) => (
                "offsets of groups".to_owned(),
                "the last commits: consumers read some records again".to_owned(),
            ),
            (_, None, _) => (
                partition,
                "all records: it restarts empty, unless it is tiered and has uploaded some".to_owned(),
            ),
            (.., 0) => (partition, format!("records from offset {end} on, if there were any")),
            (.., missing) => (
                partition,
                format!(
                    "{} older records that no other node has, and records from offset {end} on, if there \
                     were any",
                    units::count(missing)
                ),
            ),
        };
        let certain = loss.keeper.is_none() || loss.records_missing > 0;
        Row { description, surviving_node: loss.keeper.map(|node| node.0), possible_loss, certain }
    }
}

impl Recovery {
    fn table(&self) -> String {
        if self.losses.is_empty() {
            return "every partition still has a majority of its replicas, so nothing would be lost\n"
                .to_owned();
        }
        let (lost, at_risk): (Vec<_>, Vec<_>) = self.losses.iter().partition(|row| row.certain);
        let mut text = match lost.is_empty() {
            true => "no record is known to be lost\n".to_owned(),
            false => table_of("LOSES", &lost),
        };
        if !at_risk.is_empty() {
            text += "\n\
                these continue from a surviving replica, and lose nothing unless it was lagging or \
                offline:\n";
            text += &table_of("AT RISK", &at_risk);
        }
        text
    }
}

fn table_of(heading: &'static str, rows: &[&Row]) -> String {
    let mut table =
        Table::new(&[("PARTITION", Align::Left), ("SURVIVOR", Align::Right), (heading, Align::Left)]);
    for Row { description, surviving_node, possible_loss, .. } in rows {
        table.row([
            description.clone(),
            surviving_node.map_or("-".to_owned(), |node| node.to_string()),
            possible_loss.clone(),
        ]);
    }
    table.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use flumen_model::{Offset, PartitionNumber};

    fn row(topic: &str, keeper: Option<NodeId>, records_missing: u64) -> Row {
        let raft_group = RaftGroupId::FIRST_DATA;
        let partition = PartitionNumber(0);
        let end = Offset(7);
        Row::of(&QuorumLoss {
            group: raft_group,
            topic: topic.to_owned(),
            partition,
            keeper,
            end,
            records_missing,
        })
    }

    #[test]
    fn a_partition_with_a_complete_surviving_replica_is_not_listed_among_the_losses() {
        let keeper = Some(NodeId::FIRST);
        let losses = vec![row("intact", keeper, 0), row("gone", None, 0), row("partial", keeper, 3)];
        assert_eq!(losses.iter().map(|row| row.certain).collect::<Vec<_>>(), [false, true, true]);
        let text = Recovery { done: false, losses }.table();
        let (lost, at_risk) = text.split_once("\n\n").expect("two sections");
        assert!(
            lost.contains("gone/0") && lost.contains("partial/0") && !lost.contains("intact/0"),
            "{text}"
        );
        assert!(at_risk.contains("intact/0"), "{text}");
    }
}
