//! `flumen topic compact`: requests a pass from each partition's leader, and watches all replicas until they
//! have finished or cannot proceed.

mod coverage;
mod progress;

use super::compaction_state::{self, is_compacted};
use crate::args::topic::CompactTopic;
use crate::print::{self, OutputFormat};
use coverage::Coverage;
use flumen_admin::node_client::NodeClient;
use flumen_client::Servers;
use flumen_model::{Code, Error, Kind, Result};
use flumen_wire::TopicMetadata;
use flumen_wire::node::{COMPACTION_PARTITIONS_MAX, CompactRequest};
use progress::{CompactResult, Progress};
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A leader keeps the request only in memory until it commits the order, so it is repeated after this time.
const REQUEST_INTERVAL: Duration = Duration::from_secs(2);
/// How often progress is printed when there is no terminal for a progress bar.
const NOTE_INTERVAL: Duration = Duration::from_secs(5);
/// How long to wait while no replica has a pass queued or running. It covers a leader election.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);

/// `flumen topic compact`
pub(super) fn run(
    node_client: &mut NodeClient,
    servers: &Servers,
    args: &CompactTopic,
    output: OutputFormat,
) -> Result<()> {
    let name = &args.name;
    let topic = node_client.topic(&args.name)?;
    if !is_compacted(&topic) {
        let message = format!(
            "topic {name} is not compacted; to keep only the newest record of each key, run \
             `flumen topic alter {name} --set cleanup.policy=compact`"
        );
        return Err(Error::new(Code::InvalidRequest, message));
    }
    let mut progress = Progress::new(topic.partitions.len(), compaction_state::fetch(node_client, &topic)?);
    let result = if args.no_wait {
        poll(node_client, &topic, &mut progress, true)?;
        let mut result = progress.result(name);
        result.done &= result.left_out() == 0;
        result
    } else {
        compact_and_wait(
            node_client,
            servers,
            &topic,
            &mut progress,
            args.timeout.map(Duration::from_millis),
        )?
    };
    output.print(&result, CompactResult::text);
    if result.done || (args.no_wait && progress.is_accepted()) {
        return Ok(());
    }
    let message = match progress.is_accepted() {
        true if result.has_obstacles() => format!(
            "topic {name} may still have deleted values; repeat the command when its transactions have \
             ended and min.compaction.lag.ms has passed"
        ),
        true => format!(
            "topic {name} is not compacted on all replicas yet; they continue when they can, and \
             `flumen topic describe {name}` shows their state"
        ),
        false => format!(
            "failed to start compacting some partitions of topic {name}; fix the cause and repeat the command"
        ),
    };
    Err(Error::new(Code::NotReady, message))
}

fn compact_and_wait(
    node_client: &mut NodeClient,
    servers: &Servers,
    topic: &TopicMetadata,
    progress: &mut Progress,
    timeout: Option<Duration>,
) -> Result<CompactResult> {
    let until = timeout.and_then(|timeout| Instant::now().checked_add(timeout));
    let coverage = Coverage::begin(node_client, topic)?;
    coverage.wait_for_transactions(node_client, topic, timeout.unwrap_or(STALL_TIMEOUT));
    poll(node_client, topic, progress, true)?;
    wait(node_client, servers, topic, progress, until)?;
    let mut result = progress.result(&topic.name);
    result.add_obstacles(|number, left_out| {
        coverage.obstacle(node_client, &topic.partitions[number], left_out, until)
    });
    Ok(result)
}

fn poll(
    node_client: &mut NodeClient,
    topic: &TopicMetadata,
    progress: &mut Progress,
    requests: bool,
) -> Result<()> {
    let unordered = if requests { progress.unordered() } else { Vec::new() };
    for partitions in unordered.chunks(COMPACTION_PARTITIONS_MAX) {
        let request = CompactRequest { topic: topic.name.clone(), partitions: partitions.to_vec() };
        progress.add_targets(node_client.call_node(&request)?.partitions);
    }
    progress.update(compaction_state::fetch(node_client, topic)?);
    Ok(())
}

fn wait(
    node_client: &mut NodeClient,
    servers: &Servers,
    topic: &TopicMetadata,
    progress: &mut Progress,
    until: Option<Instant>,
) -> Result<()> {
    let bar = print::progress::fraction("compacting");
    let began = Instant::now();
    let mut requested = began;
    let mut noted = began;
    let mut active = began;
    while !progress.is_settled()
        && active.elapsed() < STALL_TIMEOUT
        && until.is_none_or(|until| Instant::now() < until)
    {
        let fraction = progress.fraction();
        bar.set_position((fraction * print::progress::FRACTION_STEPS as f64) as u64);
        bar.set_message(progress.summary());
        if bar.is_hidden() && is_due(&mut noted, NOTE_INTERVAL) {
            print::note(&format!(
                "compacting {}: {:.0}%, {}",
                topic.name,
                100.0 * fraction,
                progress.summary()
            ));
        }
        std::thread::sleep(POLL_INTERVAL);
        match poll(node_client, topic, progress, is_due(&mut requested, REQUEST_INTERVAL)) {
            Err(error)
                if matches!(error.kind(), Kind::Closed | Kind::Retry) && active.elapsed() < STALL_TIMEOUT =>
            {
                *node_client = NodeClient::connect(servers).map_err(interrupted)?;
            }
            Err(error) => return Err(interrupted(error)),
            Ok(()) if progress.is_active() => active = Instant::now(),
            Ok(()) => {}
        }
    }
    bar.finish_and_clear();
    Ok(())
}

/// Whether `interval` has passed since `last`, which is then set to now.
fn is_due(last: &mut Instant, interval: Duration) -> bool {
    let is_due = last.elapsed() >= interval;
    if is_due {
        *last = Instant::now();
    }
    is_due
}

fn interrupted(error: Error) -> Error {
    Error::new(error.code, format!("failed to follow the compaction, which may continue: {}", error.message))
}
