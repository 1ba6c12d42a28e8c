//! The last things that happened, as lines for a person. Costs nothing when nobody listens.

use std::collections::VecDeque;

/// Lines that are kept.
const LINES_MAX: usize = 80;

/// A story.
#[derive(Debug, Default)]
pub struct EventLog {
    is_enabled: bool,
    verbose: bool,
    lines: VecDeque<String>,
}

impl EventLog {
    /// Nobody listens.
    pub fn silent() -> EventLog {
        EventLog::default()
    }

    /// Keeps the last lines.
    pub fn kept() -> EventLog {
        EventLog { is_enabled: true, ..EventLog::default() }
    }

    /// Keeps the last lines, and prints all of them.
    pub fn verbose() -> EventLog {
        EventLog { is_enabled: true, verbose: true, ..EventLog::default() }
    }

    /// Whether anybody listens.
    pub fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    /// Whether everything is printed.
    pub fn is_verbose(&self) -> bool {
        self.verbose
    }

    /// Something happened at a moment, in nanoseconds.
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
