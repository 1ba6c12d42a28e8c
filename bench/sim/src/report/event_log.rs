//! The event log: the most recent events as readable lines. It costs nothing while disabled.

use std::collections::VecDeque;

/// The number of lines kept.
const LINES_MAX: usize = 80;

/// An event log.
#[derive(Debug, Default)]
pub struct EventLog {
    is_enabled: bool,
    verbose: bool,
    lines: VecDeque<String>,
}

impl EventLog {
    /// A disabled log.
    pub fn silent() -> EventLog {
        EventLog::default()
    }

    /// A log that keeps the last lines.
    pub fn kept() -> EventLog {
        EventLog { is_enabled: true, ..EventLog::default() }
    }

    /// A log that keeps the last lines and prints all of them.
    pub fn verbose() -> EventLog {
        EventLog { is_enabled: true, verbose: true, ..EventLog::default() }
    }

    /// Whether lines are kept.
    pub fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    /// Whether every line is printed.
    pub fn is_verbose(&self) -> bool {
        self.verbose
    }

    /// Logs an event at a time in nanoseconds.
    #[allow(clippy::print_stdout)]
    pub fn log(&mut self, now: u64, what: impl FnOnce() -> String) {
        if !self.is_enabled {
            return;
        }
        let line = format!("{:>11.6} s  {}", now as f64 / 1e9, what());
        if self.verbose {
            println!("{line}");
        }
        if self.lines.len() == LINES_MAX {
            self.lines.pop_front();
        }
        self.lines.push_back(line);
    }

    /// The last lines.
    pub fn lines(&self) -> Vec<String> {
        self.lines.iter().cloned().collect()
    }
}
