//! The progress bar, with the current part and the remaining time. It is shown only on a terminal, and never
//! on standard output.

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use std::io::{self, Write};
use std::time::Duration;

/// A bar over all runs of all parts.
pub struct Progress {
    bar: ProgressBar,
    quiet: bool,
}

impl Progress {
    /// Creates a bar for `parts` × `rounds` steps. It is hidden if `quiet` or if standard error is not a
    /// terminal.
    pub fn new(parts: usize, rounds: usize, quiet: bool) -> Progress {
        // indicatif itself hides the bar if standard error is not a terminal.
        let target = if quiet { ProgressDrawTarget::hidden() } else { ProgressDrawTarget::stderr() };
        let bar = ProgressBar::with_draw_target(Some((parts * rounds) as u64), target);
        let style = ProgressStyle::with_template("{msg:32} {wide_bar:.blue} {pos}/{len}  {eta:>4} left");
        bar.set_style(style.expect("a constant template").progress_chars("━━─"));
        Progress { bar, quiet }
    }

    /// Creates a spinner for work of unknown duration. It is hidden under the same conditions as a bar.
    pub fn waiting(text: &'static str, quiet: bool) -> Progress {
        let target = if quiet { ProgressDrawTarget::hidden() } else { ProgressDrawTarget::stderr() };
        let spinner = ProgressBar::with_draw_target(None, target);
        spinner.set_message(text);
        spinner.enable_steady_tick(Duration::from_millis(200));
        Progress { bar: spinner, quiet }
    }

    /// Sets the message.
    pub fn set_message(&self, text: String) {
        self.bar.set_message(text);
    }

    /// Prints a permanent line above the bar, or on its own if the bar is hidden.
    pub fn line(&self, text: &str) {
        if !self.quiet && self.bar.is_hidden() {
            // Ignore a closed standard error.
            let _ = writeln!(io::stderr(), "{text}");
        }
        self.bar.println(text);
    }

    /// Shows that a part is about to run in a round (numbered from 0).
    pub fn part(&self, done: usize, round: usize, name: &str) {
        self.bar.set_position(done as u64);
        self.bar.set_message(format!("round {}: {name}", round + 1));
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}
