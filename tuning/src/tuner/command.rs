//! The output and the exit codes of `tune plan`, `apply` and `undo`.

use super::apply::{apply, undo};
use super::plan::plan;
use super::undo_log::{self, UndoLog};
use super::{Change, Outcome, write};
use crate::args::{PlanArgs, RootArgs};
use crate::root::Root;
use crate::run::{pretty, print, report_error};
use std::fmt::Write as _;
use std::io::{self, ErrorKind};

pub(crate) fn run_plan(args: &PlanArgs, json: bool) -> u8 {
    let root = Root::at(&args.machine.root);
    let planned = undo_log::read(&root).map(|applied| plan(&root, args, &applied));
    finish(planned, "Nothing was changed; `flumen tune apply` with the same flags does that.", json)
}

pub(crate) fn run_apply(args: &PlanArgs, json: bool) -> u8 {
    let root = Root::at(&args.machine.root);
    let applied = UndoLog::lock(&root).and_then(|mut log| {
        let (mut changes, notes) = plan(&root, args, &log.entries);
        apply(&mut log, &mut changes, &write).map(|()| (changes, notes))
    });
    finish(
        applied,
        "The changes last until `flumen tune undo` or a reboot; flumen-tune.service repeats them at boot.",
        json,
    )
}

pub(crate) fn run_undo(args: &RootArgs, json: bool) -> u8 {
    let changes = UndoLog::lock(&Root::at(&args.root)).and_then(|mut log| undo(&mut log, &write));
    finish(changes.map(|changes| (changes, Vec::new())), "Done.", json)
}

fn finish(result: io::Result<(Vec<Change>, Vec<String>)>, last_line: &str, json: bool) -> u8 {
    let (changes, notes) = match result {
        Ok(report) => report,
        Err(error) => {
            let remedy = match error.kind() {
                ErrorKind::PermissionDenied => "run this as root",
                ErrorKind::WouldBlock => "wait for the other `flumen tune` to finish",
                ErrorKind::InvalidData => "delete the file, and reboot to reset the settings",
                _ => "fix that, and repeat the command",
            };
            return report_error(&io::Error::other(format!(
                "failed to use {}: {error}; {remedy}",
                undo_log::FILE
            )));
        }
    };
    let has_failed = changes.iter().any(|change| change.outcome == Outcome::Failed);
    let last_line = match () {
        () if changes.is_empty() => "Nothing to change.",
        () if has_failed => "The kernel refused some changes. Run this as root, and outside a container.",
        () => last_line,
    };
    print(&match json {
        true => pretty(&serde_json::json!({ "changes": changes, "notes": notes })),
        false => format!("{}{last_line}\n", render(&changes, &notes)),
    });
    has_failed.into()
}

fn render(changes: &[Change], notes: &[String]) -> String {
    let mut out = String::new();
    for similar in changes.chunk_by(|a, b| a.reason == b.reason) {
        let _ = writeln!(out, "{}", similar[0].reason);
        for Change { path, old, new, outcome, error, .. } in similar {
            let remark = match outcome {
                Outcome::Planned | Outcome::Changed => "",
                Outcome::Managed => "  skipped: the kernel manages this interrupt",
                Outcome::LeftAlone => "  skipped: another program has changed it since",
                Outcome::Failed => "  failed: ",
            };
            let _ = writeln!(out, "  {path}: {old} → {new}{remark}{}", error.as_deref().unwrap_or_default());
        }
    }
    notes.iter().fold(out, |out, note| format!("{out}note: {note}\n"))
}
