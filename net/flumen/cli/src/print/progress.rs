//! Progress bars. They are drawn on standard error, and only if it is a terminal.

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressFinish, ProgressStyle};
use std::io::IsTerminal;

/// A bar that counts bytes.
pub fn bytes(what: &'static str, total: u64) -> ProgressBar {
    bar(what, total, "{prefix} {wide_bar} {bytes}/{total_bytes} {bytes_per_sec} {eta}")
}

/// A callback that shows how much of the new journals is written. Dropping it clears the bar.
pub fn journal_writes() -> Box<dyn FnMut(u64, u64) + Send> {
    let bar = bytes("writing journals", 0).with_finish(ProgressFinish::AndClear);
    Box::new(move |done, total| {
        bar.set_length(total);
        bar.set_position(done);
    })
}

/// A bar that shows a fraction in steps of 0.01%, with a message.
pub fn fraction(what: &'static str) -> ProgressBar {
    bar(what, FRACTION_STEPS, "{prefix} {wide_bar} {percent}% {msg}")
}

/// A spinner for one long request.
pub fn waiting(what: &'static str) -> ProgressBar {
    let bar = bar(what, 0, "{spinner} {prefix} {elapsed}");
    bar.enable_steady_tick(std::time::Duration::from_millis(200));
    bar
}

/// The number of steps of a [`fraction`] bar.
pub const FRACTION_STEPS: u64 = 10_000;

fn bar(what: &'static str, total: u64, template: &str) -> ProgressBar {
    if !std::io::stderr().is_terminal() {
        return ProgressBar::hidden();
    }
    let style = ProgressStyle::with_template(template).expect("the template is a constant");
    // Redraw only a few times per second, so that drawing does not affect a running measurement.
    let target = ProgressDrawTarget::stderr_with_hz(5);
    ProgressBar::with_draw_target(Some(total), target).with_style(style).with_prefix(what)
}
