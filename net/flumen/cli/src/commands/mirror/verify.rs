//! `flumen mirror verify`, which requests one step of the comparison after another.

use super::text::section;
use crate::print::progress::{self, FRACTION_STEPS};
use crate::print::{self, OutputFormat, units};
use flumen_admin::mirrors;
use flumen_admin::node_client::NodeClient;
use flumen_mirror::api::{Operation, ROWS_MAX, Verification};
use flumen_model::{Code, Error, Result};
use serde::Serialize;
use std::time::{Duration, Instant};

/// A comparison can take hours, so it outlasts an election on either side, and a restart of its node.
const RETRY_TIMEOUT: Duration = Duration::from_secs(20);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Without a terminal, the progress is a line at this interval.
const LINE_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Default, Serialize)]
struct Summary {
    partitions: u64,
    records: u64,
    difference_count: u64,
    differences: Vec<String>,
    skipped: u64,
    not_compared: Vec<String>,
}

/// Connects to any of the servers.
type Connect<'a> = &'a dyn Fn() -> Result<NodeClient>;

/// Requests one step, and repeats it after a failure that may be transient.
fn run_step(
    client: &mut NodeClient,
    connect: Connect,
    operation: &Operation,
    has_begun: bool,
) -> Result<Verification> {
    let started = Instant::now();
    loop {
        let error = match mirrors::call(client, operation).map(|response| response.verification) {
            Ok(Some(Verification { failure: Some(cause), .. })) => Error::new(Code::InvalidRequest, cause),
            Ok(step) => return Ok(step.unwrap_or_default()),
            // The first step has shown that the request is valid.
            Err(error) if has_begun && error.code == Code::InvalidRequest => error,
            Err(error) if error.code == Code::Closed => match connect() {
                Ok(reconnected) => {
                    *client = reconnected;
                    error
                }
                Err(error) => error,
            },
            Err(error) => return Err(error),
        };
        if started.elapsed() >= RETRY_TIMEOUT {
            return Err(error);
        }
        std::thread::sleep(RETRY_INTERVAL);
    }
}

/// Returns whether it has found a difference.
pub(super) fn run(connect: Connect, name: &str, topics: &[String], output: OutputFormat) -> Result<bool> {
    let mut client = connect()?;
    let bar = progress::fraction("comparing");
    let mut summary = Summary::default();
    let mut from = None;
    let mut printed = Instant::now();
    loop {
        let operation =
            Operation::Verify { name: name.to_owned(), topics: topics.to_vec(), from: from.clone() };
        let step = run_step(&mut client, connect, &operation, from.is_some())
            .inspect_err(|_| bar.finish_and_clear())?;
        summary.partitions = step.partitions;
        from = step.next;
        summary.records += step.records;
        summary.difference_count += step.differences.len() as u64;
        summary.differences.extend(step.differences.into_iter().take(ROWS_MAX - summary.differences.len()));
        summary.skipped += step.skipped;
        summary
            .not_compared
            .extend(step.not_compared.into_iter().take(ROWS_MAX - summary.not_compared.len()));
        if from.is_none() {
            break;
        }
        bar.set_position((step.done * FRACTION_STEPS as f64) as u64);
        bar.set_message(units::counted(summary.records, "record"));
        if bar.is_hidden() && printed.elapsed() >= LINE_INTERVAL {
            print::note(&format!(
                "compared {:.0}%, {}",
                100.0 * step.done,
                units::counted(summary.records, "record")
            ));
            printed = Instant::now();
        }
    }
    bar.finish_and_clear();
    output.print(
        &summary,
        |Summary { partitions, records, difference_count, differences, skipped, not_compared }| {
            let [partitions, records, count] =
                [(*partitions, "partition"), (*records, "record"), (*difference_count, "difference")]
                    .map(|(count, noun)| units::counted(count, noun));
            let sections = section("not compared", not_compared) + &section("differences", differences);
            let skipped = match skipped {
                0 => String::new(),
                _ => format!(
                    "skipped {} that one side has expired or compacted\n",
                    units::counted(*skipped, "record")
                ),
            };
            format!("{sections}\n{skipped}compared {records} in {partitions}: {count}\n")
                .trim_start()
                .to_owned()
        },
    );
    Ok(summary.difference_count > 0)
}
