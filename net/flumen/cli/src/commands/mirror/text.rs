//! The text that `flumen mirror` prints.

use crate::print::table::{Align, Table};
use crate::print::units;
use flumen_admin::escape;
use flumen_mirror::api::{Adoption, GroupStatus, MirrorStatus, NewMirror, Plan, Progress, Response, State};
use std::time::Duration;

/// The JSON has more.
const GROUPS_SHOWN_MAX: usize = 50;

pub(super) fn section(title: &str, lines: &[String]) -> String {
    let lines = String::from_iter(lines.iter().map(|line| format!("  {}\n", escape::line(line))));
    if lines.is_empty() { lines } else { format!("\n{title}:\n{lines}") }
}

fn state_name(state: impl std::fmt::Debug) -> String {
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

pub(super) fn table<'a>(
    title: &'static str,
    rows: impl Iterator<Item = (&'a String, &'a Progress)>,
) -> String {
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

pub(super) fn status(status: &MirrorStatus) -> String {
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
    text += &groups(&status.group_statuses);
    text += &section("warnings", &status.warnings);
    if progress.state == State::Mirroring && status.blockers.is_empty() {
        text += &format!("\nready for `flumen mirror promote {name}`\n");
    }
    text + &section("promotion is blocked", &status.blockers)
}

pub(super) fn acls(plan: &Plan, dry_run: bool) -> String {
    section(if dry_run { "ACLs to add" } else { "added ACLs" }, &plan.acls)
}

pub(super) fn adoption(adoption: &Adoption, mirror: &str, all: bool) -> String {
    let adopted = adoption.adopted;
    let count = adoption.different_count;
    let title = match all {
        true => format!(
            "{count} were not the source's, and are deleted or replaced unless their row says otherwise"
        ),
        false => format!(
            "{count} others are not the source's, and stay; `flumen mirror adopt {mirror} --all` deletes or \
             replaces them here"
        ),
    };
    let head = format!("adopted {adopted} ACLs, users and quotas for --follow-acls and --follow-users\n");
    let mut rows = adoption.different.clone();
    if let unlisted @ 1.. = count.saturating_sub(rows.len() as u64) {
        rows.push(format!("and {unlisted} more"));
    }
    head + &section(&title, &rows)
}

pub(super) fn plan(plan: &Plan, new: &NewMirror) -> String {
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
        acls(plan, new.dry_run),
        section("different in Flumen", &Vec::from_iter(differences)),
        section("problems", &plan.problems),
    ];
    format!("{table}{}\n{verdict}\n", sections.concat())
}

fn groups(groups: &[GroupStatus]) -> String {
    let mut table = Table::new(&["GROUP", "KIND", "STATE", "NOTE"].map(|title| (title, Align::Left)));
    for group in groups.iter().take(GROUPS_SHOWN_MAX) {
        let [name, notes] = [&group.name, &group.notes.join("; ")].map(|text| escape::line(text).to_string());
        table.row([name, state_name(group.kind), state_name(group.state), notes]);
    }
    match groups.len() {
        0 => String::new(),
        1..=GROUPS_SHOWN_MAX => format!("\n{table}"),
        _ => format!("\n{table}and more groups; --json lists them\n"),
    }
}

pub(super) fn definition(status: &MirrorStatus) -> String {
    let lists = [
        ("from", &status.servers),
        ("topics", &status.topic_patterns),
        ("excluded topics", &status.excluded_topic_patterns),
        ("groups", &status.group_patterns),
        ("excluded groups", &status.excluded_group_patterns),
        ("options", &status.options),
    ];
    let lines = lists
        .iter()
        .filter(|(_, list)| !list.is_empty())
        .map(|(title, list)| format!("{title}: {}", list.join(" ")));
    section(&format!("altered mirror {}", status.name), &Vec::from_iter(lines)).trim_start().to_owned()
}

pub(super) fn promotion(Response { blockers, warnings, losses, .. }: &Response) -> String {
    let verdict = match (blockers.is_empty(), losses.is_empty()) {
        (false, _) => "the promotion would be refused",
        (true, false) => "the promotion would succeed, but a group would miss records",
        (true, true) => "the promotion would succeed",
    };
    let text = format!(
        "{}{}\n{verdict}; nothing was promoted\n",
        section("warnings", warnings),
        section("promotion is blocked", blockers)
    );
    text.trim_start().to_owned()
}
