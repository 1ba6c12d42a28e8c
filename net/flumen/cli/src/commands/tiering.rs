//! `flumen tiering` and `flumen topic restore`.

mod tasks;

use crate::args::tiering::{RestoreTopic, TieringCommand};
use crate::print::table::{Align, Table};
use crate::print::{self, OutputFormat, units};
use flumen_admin::node_client::{self, NodeClient};
use flumen_admin::tiering::call;
use flumen_admin::{credentials, escape};
use flumen_client::{Servers, Settings};
use flumen_engine::tiering::api::{
    Operation, RestoreProgress, RestoreRequest, Status, StoredTopic, TierReport, TierTotals,
};
use flumen_model::{Code, Error, Result};
use std::time::Duration;

/// The node waits for the store, and for all other nodes.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The node also lists a whole store.
const LISTING_TIMEOUT: Duration = Duration::from_secs(600);
const RETRY_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

fn connect(servers: &Servers, request_timeout: Duration) -> Result<NodeClient> {
    NodeClient::connect_as(
        servers,
        Settings { request_timeout, ..node_client::settings() },
        credentials::security(),
        RETRY_TIMEOUT,
    )
}

fn checked(url: &str) -> Result<String> {
    flumen_store::normalize_url(url).map_err(|why| Error::new(Code::InvalidRequest, why))
}

pub(super) fn run(command: &TieringCommand, servers: &Servers, output: OutputFormat) -> Result<()> {
    let operation = match command {
        TieringCommand::Set { url, accept_loss: false } => Operation::Set(checked(url)?),
        TieringCommand::Set { url, accept_loss: true } => Operation::SetAcceptingLoss(checked(url)?),
        TieringCommand::Detach => Operation::Detach,
        TieringCommand::Attach { accept_loss } => Operation::Attach { accept_loss: *accept_loss },
        TieringCommand::Verify { topics, checksums } => {
            return tasks::verify(servers, topics, *checksums, output);
        }
        TieringCommand::Flush { topics } => return tasks::flush(servers, topics, output),
        TieringCommand::List { from } => {
            return list(servers, from.as_deref().map(checked).transpose()?, output);
        }
        TieringCommand::Status => Operation::Status,
    };
    let timeout = if matches!(operation, Operation::Set(_)) { LISTING_TIMEOUT } else { TIMEOUT };
    let mut client = connect(servers, timeout)?;
    let waiting = print::progress::waiting("checking the store from every node");
    let status = call::<Status>(&mut client, &operation);
    waiting.finish_and_clear();
    output.print(&status?, status_text);
    Ok(())
}

fn list(servers: &Servers, url: Option<String>, output: OutputFormat) -> Result<()> {
    let mut client = connect(servers, LISTING_TIMEOUT)?;
    let waiting = print::progress::waiting("listing the store");
    let topics = call::<Vec<StoredTopic>>(&mut client, &Operation::List(url));
    waiting.finish_and_clear();
    let topics = topics?;
    let mut table = Table::new(&["TOPIC", "PARTITIONS", "ID", "CLUSTER"].map(|title| (title, Align::Left)));
    for one in &topics {
        table.row([
            escape::line(&one.name).to_string(),
            one.partitions.to_string(),
            one.id.clone(),
            one.cluster.clone(),
        ]);
    }
    let none =
        "the store has no topics; its URL must have the path that the cluster had in `flumen tiering set`\n";
    output.print(&serde_json::json!({ "topics": topics }), |_| {
        if topics.is_empty() { none.to_owned() } else { table.to_string() }
    });
    Ok(())
}

/// Ranges of offsets that are without their ends.
fn offsets_text(ranges: &[(u64, u64)]) -> String {
    Vec::from_iter(ranges.iter().map(|(from, to)| format!("{from} to {}", to.saturating_sub(1)))).join(", ")
}

fn sizes_table(first: &[(&'static str, Align)]) -> Table {
    Table::new(
        &[first, &["LOCAL", "REMOTE", "NOT UPLOADED", "UPLOAD LAG"].map(|title| (title, Align::Right))]
            .concat(),
    )
}

fn sizes(totals: &TierTotals) -> [String; 4] {
    let lag = match totals.upload_lag_ms / 1000 {
        seconds @ ..60 => format!("{seconds} s"),
        seconds => units::duration(Duration::from_secs(seconds)),
    };
    [
        units::bytes(totals.local_bytes),
        units::bytes(totals.remote_bytes),
        units::bytes(totals.upload_lag_bytes),
        lag,
    ]
}

fn problem_line(object: String, problem: &Option<String>) -> Option<String> {
    let problem = problem.as_ref()?.trim_start_matches(&format!("partition {object}: "));
    Some(format!("{object}: {}\n", escape::line(problem)))
}

fn status_text(status: &Status) -> String {
    let Some(url) = &status.url else {
        return "no object store is set; run `flumen tiering set URL`\n".to_owned();
    };
    let reached = status.nodes.iter().filter(|node| node.problem.is_none()).count();
    let mut text = format!(
        "{}: reachable from {reached} of {}\n",
        escape::line(url),
        units::counted(status.nodes.len() as u64, "node")
    );
    text.extend(
        status.nodes.iter().filter_map(|one| problem_line(format!("node {}", one.node), &one.problem)),
    );
    text.extend(problem_line("warning".to_owned(), &status.notice));
    if status.topics.is_empty() {
        return text
            + "to use it, run `flumen topic alter NAME --set remote.storage.enable=true --set \
                local.retention.ms=1h`\n";
    }
    let mut table = sizes_table(&[("TOPIC", Align::Left), ("STATE", Align::Left)]);
    for topic in &status.topics {
        let states = [
            (topic.problem.is_some(), "failing"),
            (topic.partitions_unavailable > 0, "unavailable"),
            (status.detached, "detached"),
            (topic.paused, "paused"),
        ];
        let state = states.into_iter().find(|(holds, _)| *holds).map_or("healthy", |(_, name)| name);
        let [local, remote, pending, lag] =
            sizes(&topic.totals).map(|cell| units::if_known(topic.partitions_unavailable == 0, cell));
        table.row([topic.name.clone(), state.to_owned(), local, remote, pending, lag]);
    }
    text += &format!("\n{table}");
    text.extend(
        status
            .topics
            .iter()
            .filter(|one| one.problem != status.notice)
            .filter_map(|one| problem_line(format!("topic {}", one.name), &one.problem)),
    );
    text
}

/// The part of `flumen topic describe` about a tiered topic.
pub(super) fn partitions_text(reports: &[Option<TierReport>]) -> String {
    let mut table =
        sizes_table(&["PARTITION", "LOCAL START", "UPLOADED TO"].map(|title| (title, Align::Right)));
    let mut problems = String::new();
    for (number, report) in
        reports.iter().enumerate().filter_map(|(number, report)| Some((number, report.as_ref()?)))
    {
        let [local, remote, pending, lag] = sizes(&report.totals);
        table.row([
            number.to_string(),
            report.local_start.to_string(),
            report.remote_end.to_string(),
            local,
            remote,
            pending,
            lag,
        ]);
        problems.extend(problem_line(format!("partition {number}"), &report.problem));
    }
    if reports.is_empty() { String::new() } else { format!("\n{table}{problems}") }
}

pub(super) fn restore(args: &RestoreTopic, servers: &Servers, output: OutputFormat) -> Result<()> {
    let from = checked(&args.from)?;
    let name = args.new_name.as_ref().unwrap_or(&args.name);
    let mut client = connect(servers, TIMEOUT)?;
    let settings = args.set.iter().map(|pair| (pair.key.clone(), pair.value.clone())).collect();
    if call::<Status>(&mut client, &Operation::Status)?.url.is_none() {
        call::<Status>(&mut client, &Operation::Set(from.clone()))?;
        print::note(&format!("note: this cluster had no object store, and now uses {from}"));
    }
    let operation = Operation::Restore(RestoreRequest {
        name: args.name.clone(),
        new_name: name.clone(),
        from,
        id: args.id.clone(),
        history: args.history.clone(),
        settings,
        accept_loss: args.accept_loss,
    });
    let bar = print::progress::bytes("copying", 0);
    let restored = loop {
        let progress: RestoreProgress =
            call(&mut client, &operation).inspect_err(|_| bar.finish_and_clear())?;
        if progress.done {
            break progress;
        }
        bar.set_length(progress.bytes);
        bar.set_position(progress.bytes_copied);
        std::thread::sleep(POLL_INTERVAL);
    };
    bar.finish_and_clear();
    output.print(&restored, |restored| {
        let mut table = Table::new(&["PARTITION", "LOG START", "END"].map(|title| (title, Align::Right)));
        let mut losses = String::new();
        for one in &restored.partitions {
            if !one.lost.is_empty() {
                losses +=
                    &format!("partition {}: skipped offsets {}\n", one.partition, offsets_text(&one.lost));
            }
            if one.without_manifest {
                losses += &format!(
                    "partition {}: its manifest is lost, so records after its end may be missing\n",
                    one.partition
                );
            }
            table.row([one.partition.into(), one.log_start, one.end].map(|number| number.to_string()));
        }
        format!(
            "restored {name} ({}); new records follow after a gap in the offsets\n\n{table}{losses}",
            units::bytes(restored.bytes)
        )
    });
    if let Some(ms) = restored.retention_ms {
        print::note(&format!(
            "note: records older than {} will expire; `flumen topic alter {name} --set retention.ms=-1` \
             keeps them",
            units::duration(Duration::from_millis(ms))
        ));
    }
    Ok(())
}
