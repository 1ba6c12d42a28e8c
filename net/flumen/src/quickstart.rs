//! `flumen quickstart`: starts a node, creates a topic, produces a real log file line by line, verifies it
//! with three consumers, and prints the results. The results must never make the product look better than it
//! is.

mod node;
mod publish;
mod readers;
mod report;
mod source;
mod verifier;

use crate::logging;
use crate::start::stop_on_signals;
use flumen_admin::node_client::NodeClient;
use flumen_admin::status;
use flumen_cli::args::node::QuickstartArgs;
use flumen_cli::exit::Exit;
use flumen_cli::print::{self, OutputFormat, progress, units};
use flumen_model::{Result, ShardId};
use indicatif::ProgressBar;
use node::{Node, Topic};
use publish::{PublishResult, Publisher, Target};
use readers::{ReadJob, ReadResult, Reader, SharedProgress};
use report::{Latency, Rate, Report, Subscriber};
use source::Source;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The minimum number of lines for meaningful results.
const LINES_MIN: u64 = 200_000;
/// How many times the journals wrap around, so that the results include their reuse.
const JOURNAL_WRAPS: u64 = 2;
/// The producer is timed for this many quarters of the lines. The consumers start after that, because their
/// comparisons would take the CPUs from the producer and the node.
const TIMED_QUARTERS: u64 = 3;
/// The number of consumers that start with the remaining lines.
const EARLY: usize = 2;
/// The late consumer starts when this fraction of the lines has been produced.
const LATE_AT: f64 = 0.9;
/// How often the consumers' progress is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// `flumen quickstart`
pub(crate) fn run(args: &QuickstartArgs, output: OutputFormat) -> Exit {
    quickstart(args, output).unwrap_or_else(|error| print::fail(&error))
}

fn quickstart(args: &QuickstartArgs, output: OutputFormat) -> Result<Exit> {
    logging::start_default()?;
    let print_line = |line: String| {
        if output == OutputFormat::Text {
            print::out(&(line + "\n"))
        }
    };
    let source = Source::choose(args.file.as_deref())?;
    let cut = if source.truncated { ", truncated to" } else { "" };
    let lines = units::counted(source.len(), "line");
    let bytes = units::bytes(source.bytes());
    print_line(format!(
        "{:<12}{}{cut}: {lines}, {bytes}, produced repeatedly with numbered keys",
        "log", source.name
    ));
    flush_build();
    let node = Node::start(node::directory(args.data.as_deref())?, args.native)?;
    let topic = node.topic()?;
    print_line(format!(
        "{:<12}{} on {}, {}",
        "node",
        node.address,
        node.data.display(),
        units::counted(node.shards.into(), "shard")
    ));
    print_line(format!("{:<12}{} with {} partitions\n", "topic", topic.name, topic.partitions));
    let outcome = work(args, &source, &node, &topic);
    let report = match outcome {
        Ok(report) => report,
        Err(error) => {
            let _ = node.running.stop();
            return Err(error);
        }
    };
    // Until here a signal terminates the process immediately, which loses no acknowledged record.
    let stop = if args.keep_running { Some(stop_on_signals()?) } else { None };
    let console = args.keep_running.then(|| node.open_console()).transpose()?;
    output.print(&report, |report| report.text() + &report.next(console, folder_of_cargo_run().as_deref()));
    let end = match stop {
        Some(stop) => node.running.watch(&stop, |_| {}),
        None => node.running.stop().map(|()| Exit::Ok)?,
    };
    Ok(if report.ok { end } else { Exit::Corrupt })
}

/// Flushes the filesystem of this program. A build leaves gigabytes in the page cache, whose writeback would
/// stall the node's first writes.
fn flush_build() {
    let spinner = progress::waiting("flushing earlier writes to the disk");
    // A failure concerns the files of other programs, and costs at most some speed.
    let _ = std::fs::File::open("/proc/self/exe").map(rustix::fs::syncfs);
    spinner.finish_and_clear();
}

/// The folder of this program, if `cargo run` has started it. That folder is not on the `PATH`.
fn folder_of_cargo_run() -> Option<PathBuf> {
    std::env::var_os("CARGO_MANIFEST_DIR")?;
    Some(std::env::current_exe().ok()?.parent()?.to_owned())
}

fn target(args: &QuickstartArgs, node: &Node) -> Target {
    match args.lines {
        Some(lines) => Target { lines, bytes: 0 },
        // An unoptimized build would take long to fill the journals, and its speeds mean little.
        None if !flumen_cli::IS_OPTIMIZED => Target { lines: LINES_MIN, bytes: 0 },
        None => {
            Target { lines: LINES_MIN, bytes: JOURNAL_WRAPS * node.journal_bytes * u64::from(node.shards) }
        }
    }
}

fn work(args: &QuickstartArgs, source: &Source, node: &Node, topic: &Topic) -> Result<Report> {
    let target = target(args, node);
    let mut publisher = Publisher::open(source, node.address, &topic.name, topic.partitions)?;
    let bar = progress::fraction("one by one");
    let one_by_one = publisher.one_by_one(target, &node.data, |fraction, lines| show(&bar, fraction, lines));
    bar.finish_and_clear();
    let (acks, baseline) = one_by_one?;
    let shared = SharedProgress::new();
    let reading = ReadJob {
        source,
        server: node.address,
        topic: &topic.name,
        partitions: topic.partitions,
        shared: &shared,
    };
    let bar = progress::fraction("publishing");
    let timed = Target { lines: target.lines / 4 * TIMED_QUARTERS, ..target };
    let fast = publisher.fast(timed, &node.running, &shared.acked, |fraction| {
        show(&bar, fraction, shared.acked.load(Ordering::Relaxed));
    });
    bar.finish_and_clear();
    let (bytes, took) = fast?;
    let fast_lines = publisher.lines() - acks.count();
    let all = Target { lines: target.lines.max(publisher.lines() / TIMED_QUARTERS * 4), bytes: 0 };
    let results = publish_and_read(&mut publisher, all, node, reading)?;
    let published = PublishResult { lines: publisher.lines(), bytes, fast_lines, took, acks, baseline };
    report(source, node, topic, published, results)
}

/// Produces at full speed while the consumers read. One consumer joins late.
fn publish_and_read(
    publisher: &mut Publisher<'_>,
    target: Target,
    node: &Node,
    reading: ReadJob<'_>,
) -> Result<Vec<ReadResult>> {
    let read: [AtomicU64; EARLY + 1] = Default::default();
    let (early, late) = read.split_at(EARLY);
    let shared = reading.shared;
    std::thread::scope(|scope| {
        let mut readers: Vec<Reader<'_>> =
            early.iter().map(|lines| Reader::start(scope, reading, lines)).collect();
        let bar = progress::fraction("with readers");
        let fast = publisher.fast(target, &node.running, &shared.acked, |fraction| {
            if fraction >= LATE_AT && readers.len() == EARLY {
                readers.push(Reader::start(scope, reading, &late[0]));
            }
            show(&bar, fraction, shared.acked.load(Ordering::Relaxed));
        });
        bar.finish_and_clear();
        match &fast {
            Ok(_) => shared.end(publisher.lines()),
            Err(_) => shared.abort(),
        }
        let results = read_back(readers, &read, publisher.lines());
        fast.map(|_| results)
    })
}

/// Waits for every consumer's result.
fn read_back(readers: Vec<Reader<'_>>, read: &[AtomicU64], total: u64) -> Vec<ReadResult> {
    let bar = progress::fraction("reading back");
    while readers.iter().any(|reader| !reader.has_ended()) {
        let slowest = read.iter().map(|lines| lines.load(Ordering::Relaxed)).min().unwrap_or(0);
        show(&bar, slowest as f64 / total.max(1) as f64, slowest);
        std::thread::sleep(POLL_INTERVAL);
    }
    bar.finish_and_clear();
    readers.into_iter().map(Reader::join).collect()
}

fn show(bar: &ProgressBar, fraction: f64, lines: u64) {
    if !bar.is_hidden() {
        bar.set_position((fraction * progress::FRACTION_STEPS as f64) as u64);
        bar.set_message(units::counted(lines, "line"));
    }
}

fn report(
    source: &Source,
    node: &Node,
    topic: &Topic,
    published: PublishResult,
    results: Vec<ReadResult>,
) -> Result<Report> {
    let mut node_client = NodeClient::connect(&node.address.into())?;
    let partitions = node_client.topic(&topic.name)?.partitions;
    let states = node_client.describe(&partitions)?;
    let records = states.values().map(|state| state.high_watermark.0.saturating_sub(state.log_start.0)).sum();
    let wraps = |shard| {
        status::of_shard(&mut node_client, ShardId(shard)).map(|status| status["journal"]["turns"].as_u64())
    };
    let wraps = (0..node.shards).map(wraps).collect::<Result<Vec<_>>>()?;
    let subscribers: Vec<Subscriber> = results
        .into_iter()
        .enumerate()
        .map(|(index, result)| Subscriber::of(result, index >= EARLY))
        .collect();
    let all_received = subscribers.len() == EARLY + 1 && subscribers.iter().all(Subscriber::is_ok);
    Ok(Report {
        ok: all_received && records == published.lines,
        optimized: flumen_cli::IS_OPTIMIZED,
        source: source.name.clone(),
        source_lines: source.len(),
        server: node.address.to_string(),
        data: node.data.clone(),
        shards: node.shards,
        durability: topic.durability.clone(),
        topic: topic.name.clone(),
        partitions: topic.partitions.get(),
        lines: published.lines,
        records,
        fast: Rate::new(published.fast_lines, published.bytes, published.took),
        ack: Latency::of(&published.acks),
        baseline: published.baseline.as_ref().map(Latency::of),
        journal_wraps: wraps.into_iter().flatten().min().unwrap_or(0),
        journal_bytes: node.journal_bytes,
        subscribers,
    })
}
