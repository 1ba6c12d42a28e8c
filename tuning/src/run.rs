//! The entry point of `flumen tune`: runs a subcommand, prints its output and returns the exit code.

use crate::args::{CheckArgs, ProbeArgs, TuneArgs, TuneCommand};
use crate::check::{LiveFacts, check};
use crate::probe::probe;
use crate::profile::{Profile, save_profile};
use crate::root::Root;
use crate::{table, tuner};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use serde::Serialize;
use std::fmt::Write as _;
use std::io::{self, IsTerminal, Write};

/// sysexits' EX_IOERR: the disk could not be measured, or the undo log is unusable.
const EXIT_IO: u8 = 74;

/// Runs `flumen tune` and returns the exit code. With `json`, standard output is one JSON document.
pub fn run(args: &TuneArgs, json: bool) -> u8 {
    match &args.command {
        TuneCommand::Check(args) => run_check(args, json),
        TuneCommand::Probe(args) => run_probe(args, json),
        TuneCommand::Plan(args) => tuner::run_plan(args, json),
        TuneCommand::Apply(args) => tuner::run_apply(args, json),
        TuneCommand::Undo(args) => tuner::run_undo(args, json),
    }
}

fn run_check(args: &CheckArgs, json: bool) -> u8 {
    let root = Root::at(&args.root);
    let reports = Vec::from_iter(
        args.data.iter().map(|data| check(&root, data, LiveFacts::of(&root, data), &args.node)),
    );
    print(&match &reports[..] {
        [report] if json => pretty(report),
        all if json => pretty(&all),
        all => Vec::from_iter(all.iter().map(|report| table::render(report, io::stdout().is_terminal())))
            .join("\n"),
    });
    reports.iter().map(|report| report.exit_code(args.strict)).max().unwrap_or(0)
}

fn run_probe(args: &ProbeArgs, json: bool) -> u8 {
    let data = args.data.as_deref().expect("the caller completes the flags from the configuration");
    let effort = args.effort();
    let bar = ProgressBar::with_draw_target(Some(effort.steps()), ProgressDrawTarget::stderr());
    if let Ok(style) = ProgressStyle::with_template("{bar:40} {pos}/{len}  {msg}") {
        bar.set_style(style);
    }
    let result = probe(data, effort, &mut |done| {
        bar.set_message(done.to_owned());
        bar.inc(1);
    });
    bar.finish_and_clear();
    let profile = match result {
        Ok(profile) => profile,
        Err(error) => return report_error(&error),
    };
    print(&if json {
        pretty(&profile)
    } else {
        format!("{} on {}\n\n{}", data.display(), profile.fingerprint.disk_names(), render_results(&profile))
    });
    if !args.no_save {
        match save_profile(data, &profile) {
            Ok(path) if !json => print(&format!("saved as {}\n", path.display())),
            Ok(_) => {}
            Err(error) => return report_error(&error),
        }
    }
    u8::from(args.strict && !profile.quality.is_stable())
}

/// Renders the results as text.
fn render_results(profile: &Profile) -> String {
    let mut out = String::new();
    let _ = writeln!(
        out,
        "durable write, us   depth        p50        p90        p99      p99.9        max   writes/s  spread"
    );
    for result in &profile.write {
        let m = &result.latency.median;
        let _ = writeln!(
            out,
            "{:>5} KiB {:8} {:>5} {:>10.0} {:>10.0} {:>10.0} {:>10.0} {:>10.0} {:>10.0} {:>6.0} %",
            result.bytes / 1024,
            result.method.name(),
            result.depth,
            m.p50,
            m.p90,
            m.p99,
            m.p99_9,
            m.max,
            m.per_second,
            result.latency.spread * 100.0
        );
    }
    let trip = &profile.loopback.round_trip;
    let _ = writeln!(
        out,
        "loopback, 64 bytes {:>5} {:>10.0} {:>10.0} {:>10.0} {:>10.0} {:>10.0} {:>10.0} {:>6.0} %\n",
        1,
        trip.median.p50,
        trip.median.p90,
        trip.median.p99,
        trip.median.p99_9,
        trip.median.max,
        trip.median.per_second,
        trip.spread * 100.0
    );
    for (name, bandwidth) in [
        ("sequential write", &profile.sequential_write),
        ("sequential read", &profile.sequential_read),
        ("loopback", &profile.loopback.bandwidth),
    ] {
        let _ = writeln!(
            out,
            "{name:17} {:>7.0} MiB/s, spread {:.0} %",
            bandwidth.mib_per_second,
            bandwidth.spread * 100.0
        );
    }
    let _ = writeln!(out, "\nquality: {}: {}", profile.quality.name(), profile.quality_reason);
    out
}

pub(crate) fn pretty(value: &impl Serialize) -> String {
    let mut text = serde_json::to_string_pretty(value).expect("plain values become JSON");
    text.push('\n');
    text
}

/// Ignores a closed pipe, as with `| head`.
pub(crate) fn print(text: &str) {
    let _ = io::stdout().lock().write_all(text.as_bytes());
}

pub(crate) fn report_error(error: &io::Error) -> u8 {
    let _ = writeln!(io::stderr().lock(), "error: {error}");
    EXIT_IO
}
