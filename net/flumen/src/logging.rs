//! Logging setup: one line per event on standard error, as text or JSON. It is initialized once, before
//! anything else. The data cores log state changes and failures, never individual records.
//!
//! Under systemd, each line has the priority prefix that sd-daemon(3) describes.

mod stalls;

pub(crate) use stalls::StallNotes;

use flumen_cli::print::escape;
use flumen_config::LogFormat;
use flumen_model::{Code, Error, Result};
use std::fmt;
use std::io::{self, IsTerminal, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::sync::OnceLock;
use tracing::field::Field;
use tracing::{Level, Metadata};
use tracing_subscriber::field::MakeExt;
use tracing_subscriber::filter::{FilterExt, Targets};
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::fmt::format::{FormatFields, Writer, debug_fn};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Layer, Registry, reload};

static FILTER: OnceLock<reload::Handle<EnvFilter, Registry>> = OnceLock::new();

/// With security, these are logged at every `log_level`, which a user with AlterConfigs can change.
const AUDIT_TARGETS: [&str; 3] = ["flumen_access::audit", "flumen_connection::audit", "flumen_peers::audit"];

/// The result for a target and a level is cached per call site, so a disabled event takes no lock.
fn filter(level: &str) -> Result<EnvFilter> {
    EnvFilter::builder()
        .parse(level)
        .map_err(|error| Error::new(Code::InvalidSetting, format!("invalid log_level {level:?}: {error}")))
}

/// Changes the level of the running log.
pub(crate) fn set_level(level: &str) {
    match filter(level) {
        // This fails only without a subscriber.
        Ok(filter) => drop(FILTER.get().map(|current| current.reload(filter))),
        Err(error) => tracing::error!(%error, "failed to change the log level; the previous one stays"),
    }
}

/// Initializes logging. `level` is `info` or a list such as `info,flumen_log=debug`.
pub(crate) fn start(level: &str, format: LogFormat, is_audited: bool) -> Result<()> {
    let (filter, handle) = reload::Layer::new(filter(level)?);
    let _ = FILTER.set(handle);
    // This is a filter of its own, because a more specific directive of `level` would override a directive.
    let audited = AUDIT_TARGETS.into_iter().filter(|_| is_audited);
    let audit = Targets::new().with_targets(audited.map(|target| (target, Level::INFO)));
    let log = Log { is_journal: is_journal() };
    if log.is_journal {
        let panic_writer = log.line(&Level::ERROR);
        std::panic::set_hook(Box::new(move |panic| panic_writer.write_lines(&format!("{panic}\n"))));
    }
    let layer = tracing_subscriber::fmt::layer::<Registry>().with_writer(log);
    let layer = match format {
        LogFormat::Text => layer.with_ansi(io::stderr().is_terminal()).fmt_fields(text_fields()).boxed(),
        LogFormat::Json => layer.json().flatten_event(true).with_current_span(false).boxed(),
    };
    tracing_subscriber::registry()
        .with(layer.with_filter(filter.or(audit)))
        .try_init()
        .map_err(|error| Error::new(Code::InvalidSetting, format!("failed to initialize logging: {error}")))
}

/// The field format of the text log. The default one passes on the control characters of `%value` fields.
fn text_fields() -> impl for<'a> FormatFields<'a> + Send + Sync + 'static {
    debug_fn(write_field).delimited(" ")
}

fn write_field(writer: &mut Writer<'_>, field: &Field, value: &dyn fmt::Debug) -> fmt::Result {
    let value = format!("{value:?}");
    match field.name() {
        "message" => writer.write_str(&escape::line(&value)),
        name if name.starts_with("log.") => Ok(()),
        name => write!(writer, "{}={}", name.trim_start_matches("r#"), escape::line(&value)),
    }
}

/// Initializes logging for subcommands other than `start`: warnings and errors, as text.
pub(crate) fn start_default() -> Result<()> {
    start("warn", LogFormat::Text, false)
}

/// Prints a node's fatal error, with the error priority under systemd.
pub(crate) fn report_error(message: &str) {
    Log { is_journal: is_journal() }
        .line(&Level::ERROR)
        .write_lines(&format!("error: {}\n", escape::lines(message)));
}

/// Whether standard error is connected to systemd's journal, and has not been redirected.
fn is_journal() -> bool {
    let stream = std::env::var("JOURNAL_STREAM").unwrap_or_default();
    let stderr =
        io::stderr().as_fd().try_clone_to_owned().and_then(|stderr| std::fs::File::from(stderr).metadata());
    stderr.is_ok_and(|stderr| stream == format!("{}:{}", stderr.dev(), stderr.ino()))
}

/// The log's destination.
#[derive(Clone, Copy)]
struct Log {
    is_journal: bool,
}

impl Log {
    fn line(self, level: &Level) -> Line {
        let priority = match *level {
            Level::ERROR => "<3>",
            Level::WARN => "<4>",
            Level::INFO => "<6>",
            _ => "<7>",
        };
        Line { priority: if self.is_journal { priority } else { "" } }
    }
}

impl<'a> MakeWriter<'a> for Log {
    type Writer = Line;

    fn make_writer(&'a self) -> Line {
        self.line(&Level::INFO)
    }

    fn make_writer_for(&'a self, event: &Metadata<'_>) -> Line {
        self.line(event.level())
    }
}

/// The writer for one event, which may span several lines.
struct Line {
    priority: &'static str,
}

impl Line {
    /// Writes the text in one call. Write errors (a closed terminal, a pipe without a reader) are ignored,
    /// because the node must keep running.
    fn write_lines(&self, text: &str) {
        let lines: String = text.split_inclusive('\n').flat_map(|line| [self.priority, line]).collect();
        let _ = io::stderr().write_all(lines.as_bytes());
    }
}

impl Write for Line {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        self.write_lines(&String::from_utf8_lossy(event));
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read, Seek};
    use std::sync::Arc;

    #[test]
    fn client_text_cannot_forge_a_log_line_or_control_a_terminal() {
        let file = Arc::new(tempfile::tempfile().unwrap());
        let name = "a\x1b[2J\nERROR forged";
        let log =
            tracing_subscriber::fmt().with_ansi(false).fmt_fields(text_fields()).with_writer(file.clone());
        tracing::subscriber::with_default(
            log.finish(),
            || tracing::warn!(group = %name, count = 7, "lost {name}"),
        );
        let mut file = &*file;
        let mut text = String::new();
        file.rewind().and_then(|()| file.read_to_string(&mut text)).unwrap();
        assert_eq!(text.matches(char::is_control).collect::<String>(), "\n", "{text:?}");
        assert!(text.ends_with("forged count=7\n"), "{text:?}");
    }
}
