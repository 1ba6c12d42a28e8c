//! `tune plan`, `apply` and `undo`: reversible changes to the running kernel's settings.

mod apply;
mod command;
mod housekeeping;
mod interrupts;
mod plan;
#[cfg(test)]
mod tests;
mod undo_log;

pub(crate) use command::{run_apply, run_plan, run_undo};

use crate::root::Root;
use serde::Serialize;
use std::io::{self, Write};

/// One change of a file in `/proc` or `/sys`.
#[derive(Clone, Debug, Serialize)]
struct Change {
    path: String,
    old: String,
    new: String,
    reason: &'static str,
    outcome: Outcome,
    error: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum Outcome {
    Planned,
    /// Written and read back.
    Changed,
    /// The kernel places this interrupt itself.
    Managed,
    /// Another program changed the value after `apply`.
    LeftAlone,
    Failed,
}

impl Change {
    fn planned(path: &str, old: &str, new: &str, reason: &'static str) -> Change {
        Change {
            path: path.into(),
            old: old.into(),
            new: new.into(),
            reason,
            outcome: Outcome::Planned,
            error: None,
        }
    }
}

/// A setting in the form in which it is written: `none [bfq]` is `bfq`.
fn read(root: &Root, path: &str) -> Option<String> {
    let text = root.text(path)?;
    let words: Vec<&str> = text.split_whitespace().collect();
    let selected = words.iter().find_map(|word| word.strip_prefix('[')?.strip_suffix(']'));
    Some(selected.map_or_else(|| words.join(" "), str::to_owned))
}

fn write(root: &Root, path: &str, value: &str) -> io::Result<()> {
    std::fs::File::options()
        .write(true)
        .truncate(true)
        .open(root.path(path))?
        .write_all(format!("{value}\n").as_bytes())
}
