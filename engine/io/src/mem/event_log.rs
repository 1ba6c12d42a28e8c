//! The event log of a run: its last events as readable lines, for debugging a failed seed. It is kept only on
//! request, and affects neither the run nor its trace.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::fmt::Display;

/// The default number of lines kept.
const LINES_MAX: usize = 400;

/// The last lines.
#[derive(Debug)]
pub(super) struct EventLog {
    on: Cell<bool>,
    lines_max: Cell<usize>,
    lines: RefCell<VecDeque<String>>,
}

impl Default for EventLog {
    fn default() -> EventLog {
        EventLog { on: Cell::new(false), lines_max: Cell::new(LINES_MAX), lines: RefCell::default() }
    }
}

impl EventLog {
    pub(super) fn set_lines_max(&self, lines: usize) {
        self.lines_max.set(lines);
    }

    /// Adds a line, if the log is enabled.
    pub(super) fn log_event<T: Display>(&self, now: u64, actor: &str, what: impl FnOnce() -> T) {
        if self.on.get() {
            self.add(now, actor.to_owned(), what());
        }
    }

    pub(super) fn set(&self, on: bool) {
        self.on.set(on);
    }

    pub(super) fn is_on(&self) -> bool {
        self.on.get()
    }

    /// Adds a line about an actor's event at a simulated time in nanoseconds.
    pub(super) fn add(&self, now: u64, actor: String, what: impl Display) {
        let line = format!("{:>6}.{:09} {actor:<8} {what}", now / 1_000_000_000, now % 1_000_000_000);
        let mut lines = self.lines.borrow_mut();
        if lines.len() >= self.lines_max.get() {
            lines.pop_front();
        }
        lines.push_back(line);
    }

    /// Takes the lines.
    pub(super) fn take(&self) -> Vec<String> {
        self.lines.borrow_mut().drain(..).collect()
    }
}
