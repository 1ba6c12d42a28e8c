//! Counts the node's log lines by message: how often recovery took each of its paths, and how often
//! retention, deletion and the free space monitor acted. Debug lines show that a seed has reached a rare
//! situation.

use super::Stats;
use flumen_log::recovery_paths::TARGET as RECOVERY_PATHS_TARGET;
use std::cell::{Cell, RefCell};
use std::fmt::{Debug, Write};
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

thread_local! {
    static COUNTS: RefCell<Stats> = RefCell::new(Stats::default());
    static VERBOSE: Cell<bool> = const { Cell::new(false) };
}

/// Runs a closure and counts what is logged meanwhile. In verbose mode the lines are printed too.
pub(crate) fn counted<T>(verbose: bool, run: impl FnOnce() -> T) -> (T, Stats) {
    VERBOSE.set(verbose);
    COUNTS.with(|counts| *counts.borrow_mut() = Stats::default());
    let result = tracing::subscriber::with_default(Counter, run);
    (result, COUNTS.with(|counts| counts.take()))
}

struct Counter;

impl Subscriber for Counter {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event()
            && (*metadata.level() <= Level::DEBUG || metadata.target() == RECOVERY_PATHS_TARGET)
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    #[allow(clippy::print_stdout)]
    fn event(&self, event: &Event<'_>) {
        let mut line = LogLine::default();
        event.record(&mut line);
        if VERBOSE.get() {
            println!("         node  {}{}", line.message, line.fields);
        }
        COUNTS.with(|counts| {
            let mut counts = counts.borrow_mut();
            if event.metadata().target() == RECOVERY_PATHS_TARGET {
                return counts.count(&format!("recovery path: {}", line.message), 1);
            }
            if *event.metadata().level() == Level::DEBUG {
                return counts.count(&format!("debug: {}", line.message), 1);
            }
            counts.count(&format!("log: {}", line.message), 1);
            for found in line.found {
                counts.count(&format!("log: {}, {found}", line.message), 1);
            }
        });
    }

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

/// A log line's message, and which of its marker fields are set.
#[derive(Default)]
struct LogLine {
    message: String,
    /// The fields that are not markers, in verbose mode.
    fields: String,
    found: Vec<&'static str>,
}

/// Fields that distinguish recovery paths with the same message.
const MARKS: [&str; 3] = ["torn", "corruptions", "frames"];

impl LogLine {
    fn note(&mut self, field: &Field, is_set: bool) {
        if is_set && MARKS.contains(&field.name()) {
            self.found.push(field.name());
        }
    }
}

impl Visit for LogLine {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        let _ = match field.name() {
            "message" => write!(self.message, "{value:?}"),
            name if VERBOSE.get() => write!(self.fields, " {name}={value:?}"),
            _ => Ok(()),
        };
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.record_debug(field, &value);
        self.note(field, value);
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.record_debug(field, &value);
        self.note(field, value > 0);
    }
}
