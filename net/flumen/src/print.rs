//! What goes to the terminal: answers on standard output, everything about the work on standard error. An answer is
//! text for people or JSON for programs (`docs/json.md`), never both.

pub(crate) mod escape;
pub(crate) mod progress;
pub(crate) mod table;
pub(crate) mod units;

use crate::exit::Exit;
use flumen_model::Error;
use serde::Serialize;
use std::io::{self, IsTerminal, Write};

/// In which form answers are given.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OutputFormat {
    /// For people.
    Text,
    /// For programs: one JSON object, as `docs/json.md` describes it.
    Json,
}

impl OutputFormat {
    /// JSON when `--json` was given.
    pub(crate) fn of(json: bool) -> OutputFormat {
        if json { OutputFormat::Json } else { OutputFormat::Text }
    }

    /// Prints an answer: `value` as JSON, or what `text` makes of it.
    pub(crate) fn print<T: Serialize>(self, value: &T, text: impl FnOnce(&T) -> String) {
        match self {
            OutputFormat::Text => out(&text(value)),
            OutputFormat::Json => {
                let json = serde_json::to_string_pretty(value).expect("an answer has string keys only");
                out(&(json + "\n"));
            }
        }
    }
}

/// Prints to standard output: with control characters escaped on a terminal, unchanged for a program.
/// A reader that went away (`| head`) is no error.
pub(crate) fn out(text: &str) {
    let mut out = io::stdout().lock();
    let text = if out.is_terminal() { escape::lines(text) } else { text.into() };
    let _ = out.write_all(text.as_bytes()).and_then(|()| out.flush());
}

/// Says a line about the work.
pub(crate) fn note(line: &str) {
    let _ = writeln!(io::stderr().lock(), "{}", escape::lines(line));
}

/// Says what is wrong.
pub(crate) fn report_error(message: &str) {
    note(&format!("error: {message}"));
}

/// Says what is wrong, and which exit code follows.
pub(crate) fn fail(error: &Error) -> Exit {
    report_error(&error.message);
    Exit::of(error)
}

/// Whether a person at a terminal says yes.
pub(crate) fn confirm(question: &str) -> bool {
    let mut answer = String::new();
    if io::stdin().is_terminal() {
        let _ = write!(io::stderr(), "{question} [y/N] ").and_then(|()| io::stdin().read_line(&mut answer));
    }
    ["y", "yes"].contains(&answer.trim().to_lowercase().as_str())
}
