//! The log: one line an event on standard error, for people or as JSON. Started once, before anything else. Data
//! cores only hand events over when something went wrong; nothing is logged for each record.
//!
//! In systemd's journal each line has its priority, by the prefix that sd-daemon(3) describes.

mod stalls;

pub(crate) use stalls::StallNotes;

use crate::config::LogFormat;
use crate::print::escape;
use flumen_model::{Code, Error, Result};
use std::fmt;
use std::io::{self, IsTerminal, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use tracing::field::Field;
use tracing::{Level, Metadata};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::field::MakeExt;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::fmt::format::{FormatFields, Writer, debug_fn};

/// Starts the log. `level` is `info` or a list such as `info,flumen_log=debug`.
pub(crate) fn start(level: &str, format: LogFormat) -> Result<()> {
    let filter = EnvFilter::builder().parse(level).map_err(|error| {
        Error::new(Code::InvalidSetting, format!("log_level {level:?} cannot be understood: {error}"))
    })?;
    let log = Log { is_journal: is_journal() };
    if log.is_journal {
        let of_panic = log.line(&Level::ERROR);
        std::panic::set_hook(Box::new(move |panic| of_panic.write_lines(&format!("{panic}\n"))));
    }
    let builder = tracing_subscriber::fmt().with_env_filter(filter).with_writer(log);
    let started = match format {
        LogFormat::Text => builder.with_ansi(io::stderr().is_terminal()).fmt_fields(text_fields()).try_init(),
        LogFormat::Json => builder.json().flatten_event(true).with_current_span(false).try_init(),
    };
    started.map_err(|error| Error::new(Code::InvalidSetting, format!("the log cannot be started: {error}")))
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

/// Starts the log of a verb that is no node: warnings and errors, for people.
pub(crate) fn start_default() -> Result<()> {
    start("warn", LogFormat::Text)
}

/// Says what is wrong with a node.
pub(crate) fn report_error(message: &str) {
    Log { is_journal: is_journal() }
        .line(&Level::ERROR)
        .write_lines(&format!("error: {}\n", escape::lines(message)));
}

/// Whether standard error is the stream that systemd connects with its journal, and not one that was put in its place.
fn is_journal() -> bool {
    let stream = std::env::var("JOURNAL_STREAM").unwrap_or_default();
    let own = io::stderr().as_fd().try_clone_to_owned().and_then(|own| std::fs::File::from(own).metadata());
    own.is_ok_and(|own| stream == format!("{}:{}", own.dev(), own.ino()))
}

/// Where the log goes.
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

/// One event, which may have several lines.
struct Line {
    priority: &'static str,
}

impl Line {
    /// Says it in one piece. That nobody listens any more (a closed terminal, a pipe without a reader) is no error: a node
    /// outlives them.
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
    fn text_from_clients_stays_on_its_line_and_drives_no_terminal() {
        let (file, name) = (Arc::new(tempfile::tempfile().unwrap()), "a\x1b[2J\nERROR forged");
        let log =
            tracing_subscriber::fmt().with_ansi(false).fmt_fields(text_fields()).with_writer(file.clone());
        tracing::subscriber::with_default(
            log.finish(),
            || tracing::warn!(group = %name, count = 7, "lost {name}"),
        );
        let (mut file, mut text) = (&*file, String::new());
        file.rewind().and_then(|()| file.read_to_string(&mut text)).unwrap();
        assert_eq!(text.matches(char::is_control).collect::<String>(), "\n", "{text:?}");
        assert!(text.ends_with("forged count=7\n"), "{text:?}");
    }
}
