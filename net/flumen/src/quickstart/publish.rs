//! The quickstart's producer. It first sends one line at a time, alternating with the machine's baseline, to
//! measure latency. It then repeats the file at full speed to measure throughput.

use super::source::Source;
use super::verifier::partition_of;
use crate::start::RunningNode;
use flumen_admin::node_client::settings;
use flumen_bench::baseline::blocking::Blocking;
use flumen_bench::baseline::{FileSizes, Pins, Testbed};
use flumen_bench::measure::{Histogram, Part};
use flumen_client::blocking::{Client, Producer};
use flumen_client::{NewRecord, ProducerSettings};
use flumen_model::Result;
use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// The baseline and the single sends alternate, so that a change in machine load affects both.
const ROUNDS: u64 = 5;
/// One in this many lines is sent on its own and waited for.
const ONE_BY_ONE_RATIO: u64 = 40;
/// How long the baseline is measured in each round.
const BASELINE_EVERY_ROUND: Duration = Duration::from_millis(250);
/// The sizes of the baseline's files. The large one is for streaming, which is not measured here.
const BASELINE_FILES: FileSizes = FileSizes { small: 32 << 20, large: 1 << 20 };
/// Maximum bytes of unacknowledged records.
const BUFFER_BYTES: usize = 8 << 20;
/// The number of lines between collecting acknowledgements and reporting progress.
const POLL_EVERY_LINES: u64 = 512;
/// The time after which enough lines suffice, even if the journal has not wrapped around as often as
/// intended.
const TIME_MAX: Duration = Duration::from_secs(15);
/// The approximate overhead of a record in a batch.
const RECORD_OVERHEAD_BYTES: u64 = 16;

/// How much to produce.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Target {
    /// The minimum number of lines.
    pub(crate) lines: u64,
    /// The minimum number of bytes, unless that takes longer than `TIME_MAX`.
    pub(crate) bytes: u64,
}

/// The counts and timings of everything that was produced and acknowledged.
pub(crate) struct PublishResult {
    /// The total number of lines.
    pub(crate) lines: u64,
    /// The bytes of the timed lines.
    pub(crate) bytes: u64,
    /// The number of timed lines, which were sent at full speed while no consumer ran.
    pub(crate) fast_lines: u64,
    /// Their duration, from the first send to the last acknowledgement.
    pub(crate) took: Duration,
    /// The latencies of the lines sent one at a time.
    pub(crate) acks: Histogram,
    /// The baseline's latencies; `None` if it could not be measured.
    pub(crate) baseline: Option<Histogram>,
}

/// Produces the lines of a text.
pub(crate) struct Publisher<'a> {
    source: &'a Source,
    topic: Arc<str>,
    partitions: NonZeroU32,
    producer: Producer,
    /// The number of the last line that was sent.
    sent: u64,
}

impl<'a> Publisher<'a> {
    /// Creates a producer for a topic.
    pub(crate) fn open(
        source: &'a Source,
        server: SocketAddr,
        topic: &str,
        partitions: NonZeroU32,
    ) -> Result<Publisher<'a>> {
        // Larger batches would bypass the journal, which would then not wrap around.
        let producer_settings = ProducerSettings {
            buffer_bytes_max: BUFFER_BYTES,
            batch_bytes: 32 * 1024,
            ..ProducerSettings::default()
        };
        let producer = Client::new(&server.to_string(), settings()).producer(producer_settings)?;
        Ok(Publisher { source, topic: topic.into(), partitions, producer, sent: 0 })
    }

    /// Sends lines one at a time, waiting for each acknowledgement, and alternates with the baseline on the
    /// directory's disk.
    pub(crate) fn one_by_one(
        &mut self,
        target: Target,
        directory: &Path,
        mut report_progress: impl FnMut(f64, u64),
    ) -> Result<(Histogram, Option<Histogram>)> {
        let mut acks = Histogram::new();
        let mut baseline = Baseline::build(directory);
        let each = (target.lines / ONE_BY_ONE_RATIO / ROUNDS).max(1);
        for round in 1..=ROUNDS {
            if let Some(baseline) = &mut baseline {
                baseline.measure();
            }
            for _ in 0..each {
                let number = self.sent + 1;
                let key = number.to_string();
                let partition = partition_of(key.as_bytes(), self.partitions).0;
                let line = self.source.line(number - 1);
                let began = Instant::now();
                self.producer.send_and_wait(&self.topic, partition, Some(key.as_bytes()), Some(line))?;
                acks.record(began.elapsed());
                self.sent = number;
            }
            report_progress(round as f64 / ROUNDS as f64, self.sent);
        }
        Ok((acks, baseline.and_then(Baseline::into_latencies)))
    }

    /// Sends lines at full speed until the target is reached. Keeps `acked` at the number of acknowledged
    /// lines.
    pub(crate) fn fast(
        &mut self,
        target: Target,
        running: &RunningNode,
        acked: &AtomicU64,
        mut report_progress: impl FnMut(f64),
    ) -> Result<(u64, Duration)> {
        let began = Instant::now();
        let mut bytes = 0;
        let mut finished = self.sent;
        let last = target.lines.max(self.sent + 1);
        loop {
            let number = self.sent + 1;
            let line = self.source.line(number - 1);
            let record = NewRecord::to(self.topic.clone()).key(number.to_string()).value(line.to_vec());
            self.producer.send(&record)?;
            self.sent = number;
            bytes += line.len() as u64;
            if !number.is_multiple_of(POLL_EVERY_LINES) && number != last {
                continue;
            }
            finished += self.collect()?;
            acked.store(finished, Ordering::Relaxed);
            running.check()?;
            let elapsed = began.elapsed();
            let fraction_done =
                fraction_done(target, number, bytes + number * RECORD_OVERHEAD_BYTES, elapsed);
            report_progress(fraction_done);
            if fraction_done >= 1.0 {
                break;
            }
        }
        self.producer.flush();
        finished += self.collect()?;
        assert_eq!(finished, self.sent, "every record has a result after a flush");
        acked.store(finished, Ordering::Relaxed);
        Ok((bytes, began.elapsed()))
    }

    /// How many lines were sent.
    pub(crate) fn lines(&self) -> u64 {
        self.sent
    }

    fn collect(&mut self) -> Result<u64> {
        let mut finished = 0;
        while let Some((_, result)) = self.producer.next_completed() {
            result?;
            finished += 1;
        }
        Ok(finished)
    }
}

/// The progress towards the target, from 0 to 1.
fn fraction_done(target: Target, lines: u64, bytes: u64, elapsed: Duration) -> f64 {
    let of = |actual: f64, required: f64| if required > 0.0 { actual / required } else { 1.0 };
    let bytes_or_time =
        of(bytes as f64, target.bytes as f64).max(of(elapsed.as_secs_f64(), TIME_MAX.as_secs_f64()));
    of(lines as f64, target.lines as f64).min(bytes_or_time).min(1.0)
}

/// The machine's baseline: a minimal blocking server that reads 256 bytes, writes them durably and responds.
struct Baseline {
    part: Blocking,
    latencies: Histogram,
}

impl Baseline {
    /// `None` if the baseline cannot be measured. The quickstart continues without it.
    fn build(directory: &Path) -> Option<Baseline> {
        let stage = Pins::choose(&[]).and_then(|pins| Testbed::build(directory, pins, None, BASELINE_FILES));
        match stage {
            Ok(stage) => {
                Some(Baseline { part: Blocking::durable(&Arc::new(stage)), latencies: Histogram::new() })
            }
            Err(error) => {
                tracing::warn!(%error, "failed to measure the baseline");
                None
            }
        }
    }

    fn measure(&mut self) {
        match self.part.run(BASELINE_EVERY_ROUND) {
            Ok(sample) => self.latencies.merge(&sample.latencies),
            Err(error) => tracing::warn!(%error, "failed to measure the baseline"),
        }
    }

    fn into_latencies(self) -> Option<Histogram> {
        (self.latencies.count() > 0).then_some(self.latencies)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_target_needs_lines_and_bytes_but_bytes_have_a_time_limit() {
        let target = Target { lines: 1000, bytes: 1_000_000 };
        let second = Duration::from_secs(1);
        assert!(fraction_done(target, 999, 2_000_000, second) < 1.0);
        assert!(fraction_done(target, 5000, 900_000, second) < 1.0);
        assert!(fraction_done(target, 1000, 1_000_000, second) >= 1.0);
        assert!(fraction_done(target, 1000, 0, TIME_MAX) >= 1.0);
        assert!(fraction_done(target, 999, 0, TIME_MAX * 10) < 1.0, "the line count has no time limit");
        assert!(fraction_done(Target { bytes: 0, ..target }, 1000, 0, Duration::ZERO) >= 1.0);
    }
}
