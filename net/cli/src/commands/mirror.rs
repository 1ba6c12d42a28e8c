//! `flumen mirror`: creates, observes and promotes mirrors.

use crate::args::mirror::MirrorCommand;
use crate::print::table::{Align, Table};
use crate::print::{self, OutputFormat, units};
use flumen_admin::node_client::{self, NodeClient};
use flumen_admin::{credentials, escape, mirrors};
use flumen_client::{Servers, Settings};

use flumen_mirror::api::{MirrorStatus, NewMirror, Operation, Plan, Progress, State};
use flumen_model::Result;
use serde_json::json;
use std::time::Duration;

/// The controller reads every topic and group of the source for one request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(600);
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);

fn operation(command: MirrorCommand) -> Operation {
    match command {
        MirrorCommand::Create { name, from, topics, groups, source_credentials, acls, dry_run } => {
            let servers = from.iter().map(|server| server.trim().to_owned()).collect();
            Operation::Create(NewMirror {
                name,
                servers,
                credentials: source_credentials.unwrap_or_default(),
                topics,
                groups,
                acls,
                dry_run,
            })
        }
        MirrorCommand::List => Operation::List,
        MirrorCommand::Status { name } => Operation::Status { name },
        MirrorCommand::Acls { name, dry_run } => Operation::Acls { name, dry_run },
        MirrorCommand::Pause { name } => Operation::Pause { name },
        MirrorCommand::Resume { name, accept_loss } => Operation::Resume { name, accept_loss },
        MirrorCommand::Promote { name, topics, accept_loss } => {
            Operation::Promote { name, topics, accept_loss }
        }
        MirrorCommand::Delete { name, accept_loss } => Operation::Delete { name, accept_loss },
    }
}

pub(super) fn run(command: &MirrorCommand, servers: &Servers, output: OutputFormat) -> Result<()> {
    let operation = operation(command.clone());
    let mut client = match operation.is_read_only() {
        true => NodeClient::connect(servers)?,
        false => {
            let settings = Settings { request_timeout: REQUEST_TIMEOUT, ..node_client::settings() };
            NodeClient::connect_as(servers, settings, credentials::security(), RETRY_TIMEOUT)?
        }
    };
    let waiting = print::progress::waiting("waiting for the controller");
    let response = mirrors::call(&mut client, &operation);
    waiting.finish_and_clear();
    let mut response = response?;
    if !response.promoted_with_loss.is_empty() {
        let topics = response.promoted_with_loss.join(", ");
        print::note(&format!(
            "warning: these topics may lack records of the source, so their offsets continue after a gap: {topics}"
        ));
    }
    let plan = response.plan.unwrap_or_default();
    match operation {
        Operation::List => output.print(&json!({ "mirrors": response.mirrors }), |_| {
            table("MIRROR", response.mirrors.iter().map(|one| (&one.name, &one.progress)))
        }),
        Operation::Create(new) => output.print(&plan, |plan| plan_text(plan, &new)),
        Operation::Acls { dry_run, .. } => {
            output.print(&json!({ "acls": plan.acls }), |_| match plan.acls.is_empty() {
                true => "no ACL is missing\n".to_owned(),
                false => acls_text(&plan, dry_run).trim_start().to_owned(),
            })
        }
        Operation::Delete { name, .. } => {
            output.print(&json!({ "deleted": name }), |_| format!("deleted mirror {name}; its topics stay\n"))
        }
        _ => output.print(&response.mirrors.pop().unwrap_or_default(), status_text),
    }
    Ok(())
}

fn section(title: &str, lines: &[String]) -> String {
    let lines = String::from_iter(lines.iter().map(|line| format!("  {}\n", escape::line(line))));
    if lines.is_empty() { lines } else { format!("\n{title}:\n{lines}") }
}

fn state_name(state: State) -> String {
    format!("{state:?}").to_lowercase()
}

fn seconds(seconds: u64) -> String {
    if seconds < 60 { format!("{seconds} s") } else { units::duration(Duration::from_secs(seconds)) }
}

fn copied(progress: &Progress) -> String {
    progress.lag_records.map_or("?".to_owned(), |lag| match lag {
        0 => "100%".to_owned(),
        _ => format!(
            "{}%",
            100 * u128::from(progress.records) / (u128::from(progress.records) + u128::from(lag))
        ),
    })
}

fn table<'a>(title: &'static str, rows: impl Iterator<Item = (&'a String, &'a Progress)>) -> String {
    let numbers = ["PARTITIONS", "COPIED", "LAG", "BEHIND"].map(|title| (title, Align::Right));
    let mut table = Table::new(&[&[(title, Align::Left), ("STATE", Align::Left)][..], &numbers].concat());
    for (name, progress) in rows {
        let lag = progress.lag_records.map_or("?".to_owned(), |lag| lag.to_string());
        let cells = [copied(progress), lag, seconds(progress.lag_ms / 1000)];
        let [copied, lag, behind] =
            cells.map(|cell| if progress.state == State::Promoted { "-".to_owned() } else { cell });
        table.row([
            name.clone(),
            state_name(progress.state),
            progress.partitions.to_string(),
            copied,
            lag,
            behind,
        ]);
    }
    table.to_string()
}

fn more_topics(count: u64, shown: usize) -> String {
    if count > shown as u64 { format!("and {} more topics\n", count - shown as u64) } else { String::new() }
}

fn status_text(status: &MirrorStatus) -> String {
    let MirrorStatus { name, progress, .. } = status;
    let mut text = format!(
        "mirror {name} from {}: {}\n",
        escape::line(&status.servers.join(",")),
        state_name(progress.state)
    );
    if progress.state != State::Promoted {
        let left = status.seconds_left.map_or("unknown".to_owned(), seconds);
        text += &format!("copied: {}, time left: {left}, groups: {}\n", copied(progress), status.groups);
    }
    text +=
        &format!("\n{}", table("TOPIC", status.topics.iter().map(|topic| (&topic.name, &topic.progress))));
    text += &more_topics(status.topic_count, status.topics.len());
    if progress.state == State::Mirroring && status.blockers.is_empty() {
        text += &format!("\nready for `flumen mirror promote {name}`\n");
    }
    text + &section("promotion is blocked", &status.blockers)
}

fn acls_text(plan: &Plan, dry_run: bool) -> String {
    section(if dry_run { "ACLs to add" } else { "added ACLs" }, &plan.acls)
}

fn plan_text(plan: &Plan, new: &NewMirror) -> String {
    let mut table =
        Table::new(&[("TOPIC", Align::Left), ("PARTITIONS", Align::Right), ("SIZE", Align::Right)]);
    for topic in &plan.topics {
        let size = match (topic.is_estimate, new.dry_run) {
            (false, _) => units::bytes(topic.bytes),
            (true, true) => format!("about {}", units::bytes(topic.bytes)),
            (true, false) => "?".to_owned(),
        };
        table.row([topic.name.clone(), topic.partitions.to_string(), size]);
    }
    let differences = plan.differences.iter().map(|one| match one.topic_count - one.topics.len() as u64 {
        _ if one.topics.is_empty() => one.text.clone(),
        0 => format!("{} ({})", one.text, one.topics.join(", ")),
        more => format!("{} ({} and {more} more)", one.text, one.topics.join(", ")),
    });
    let verdict = match (new.dry_run, plan.problems.is_empty()) {
        (false, _) => format!("created mirror {0}; follow it with `flumen mirror status {0}`", new.name),
        (true, is_possible) => format!(
            "disk space for all replicas: {} needed, {} free\n{}; nothing was changed",
            units::bytes(plan.bytes_needed),
            units::bytes(plan.bytes_free),
            if is_possible { "these topics can be moved" } else { "the problems prevent a complete copy" }
        ),
    };
    let sections = [
        more_topics(plan.topic_count, plan.topics.len()),
        section("groups", &plan.groups),
        acls_text(plan, new.dry_run),
        section("different in Flumen", &Vec::from_iter(differences)),
        section("problems", &plan.problems),
    ];
    format!("{table}{}\n{verdict}\n", sections.concat())
}
