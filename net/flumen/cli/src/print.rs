//! Terminal output. Results go to standard output, as either text or JSON (`docs/reference/json.md`).
//! Progress, notes and errors go to standard error.

pub mod progress;
pub mod table;

pub use flumen_admin::{escape, note};
pub use flumen_config::display as units;
pub use flumen_model::node::shell::shell_word;

use crate::exit::Exit;
use flumen_model::Error;
use serde::Serialize;
use std::io::{self, IsTerminal, Write};
use std::sync::OnceLock;

static OUTPUT_ERROR: OnceLock<io::Error> = OnceLock::new();

/// The format of a subcommand's result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OutputFormat {
    /// Human-readable text.
    Text,
    /// One JSON object, as described in `docs/reference/json.md`.
    Json,
}

impl OutputFormat {
    /// JSON when `--json` was given.
    pub fn of(json: bool) -> OutputFormat {
        if json { OutputFormat::Json } else { OutputFormat::Text }
    }

    /// Prints a result: `value` as JSON, or the output of `text`.
    pub fn print<T: Serialize>(self, value: &T, text: impl FnOnce(&T) -> String) {
        match self {
            OutputFormat::Text => out(&text(value)),
            OutputFormat::Json => {
                let json = serde_json::to_string_pretty(value).expect("a result has only string keys");
                out(&(json + "\n"));
            }
        }
    }
}

/// Prints to standard output. Control characters are escaped on a terminal, and unchanged otherwise. A closed
/// pipe (`| head`) is not an error.
pub fn out(text: &str) {
    let mut out = io::stdout().lock();
    let text = if out.is_terminal() { escape::lines(text) } else { text.into() };
    record_output(out.write_all(text.as_bytes()).and_then(|()| out.flush()));
}

/// Keeps the result of a write to standard output for [`output_error`].
pub fn record_output(result: io::Result<()>) {
    if let Err(error) = result
        && error.kind() != io::ErrorKind::BrokenPipe
    {
        OUTPUT_ERROR.get_or_init(|| error);
    }
}

/// The first failure of [`out`]. It does not stop the subcommand, which may be in the middle of a change.
pub fn output_error() -> Option<&'static io::Error> {
    OUTPUT_ERROR.get()
}

/// Prints an error message.
pub fn report_error(message: &str) {
    note(&format!("error: {message}"));
}

/// Prints an error and returns its exit code.
pub fn fail(error: &Error) -> Exit {
    report_error(&error.message);
    if let Some(hint) = crate::commands::credentials::hint(error) {
        note(hint);
    }
    let exit = Exit::of(error);
    if exit == Exit::Unavailable
        && let Some(name) = crate::commands::credentials::context_in_use()
    {
        note(&format!("note: this command used the context {name}; see `flumen context list`"));
    }
    exit
}

/// Asks for confirmation. Returns false if standard input is not a terminal.
pub fn confirm(question: &str) -> bool {
    let mut answer = String::new();
    if io::stdin().is_terminal() {
        let _ = write!(io::stderr(), "{question} [y/N] ").and_then(|()| io::stdin().read_line(&mut answer));
    }
    ["y", "yes"].contains(&answer.trim().to_lowercase().as_str())
}
