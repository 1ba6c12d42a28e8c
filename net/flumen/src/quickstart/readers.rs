//! The quickstart's consumers. Each has its own thread and connections, reads the topic from the start, and
//! verifies every record as it arrives.

use super::source::Source;
use super::verifier::Verifier;
use flumen_admin::node_client::settings;
use flumen_client::SubscriberSettings;
use flumen_client::blocking::Client;
use flumen_model::{Code, Error, Result};
use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{Scope, ScopedJoinHandle};
use std::time::{Duration, Instant};

/// The number of lines is not known yet.
const UNKNOWN: u64 = u64::MAX;
/// The timeout of one poll.
const POLL_TIMEOUT: Duration = Duration::from_millis(50);
/// If no record arrives for this long after the producer has finished, the rest count as missing.
const MISSING_TIMEOUT: Duration = Duration::from_secs(30);
/// The number of lines between progress updates.
const REPORT_EVERY_LINES: u64 = 512;

/// The progress that the producer shares with the consumers.
pub(crate) struct SharedProgress {
    /// The number of acknowledged lines.
    pub(crate) acked: AtomicU64,
    /// The total number of lines, once the producer has finished.
    total: AtomicU64,
    /// The producer failed.
    aborted: AtomicBool,
}

impl SharedProgress {
    pub(crate) fn new() -> SharedProgress {
        SharedProgress {
            acked: AtomicU64::new(0),
            total: AtomicU64::new(UNKNOWN),
            aborted: AtomicBool::new(false),
        }
    }

    /// Signals that the producer has finished.
    pub(crate) fn end(&self, total: u64) {
        self.total.store(total, Ordering::Release);
    }

    /// Signals that the producer failed.
    pub(crate) fn abort(&self) {
        self.aborted.store(true, Ordering::Release);
    }

    fn total(&self) -> Option<u64> {
        Some(self.total.load(Ordering::Acquire)).filter(|total| *total != UNKNOWN)
    }
}

/// One consumer's result.
#[derive(Clone, Debug)]
pub(crate) struct ReadResult {
    /// The number of lines received and verified.
    pub(crate) lines: u64,
    /// Their total size.
    pub(crate) bytes: u64,
    /// The time from the first poll to the last line.
    pub(crate) took: Duration,
    /// The verification error; `None` if every line was received.
    pub(crate) error: Option<String>,
}

/// A running consumer.
pub(crate) struct Reader<'scope> {
    thread: ScopedJoinHandle<'scope, ReadResult>,
}

/// A consumer's input.
#[derive(Clone, Copy)]
pub(crate) struct ReadJob<'a> {
    /// The text that was produced.
    pub(crate) source: &'a Source,
    /// The node.
    pub(crate) server: SocketAddr,
    /// The topic.
    pub(crate) topic: &'a str,
    /// The number of partitions.
    pub(crate) partitions: NonZeroU32,
    /// The producer's progress.
    pub(crate) shared: &'a SharedProgress,
}

impl<'scope> Reader<'scope> {
    /// Starts a consumer, which keeps `lines` at the number of lines received.
    pub(crate) fn start<'env>(
        scope: &'scope Scope<'scope, 'env>,
        reading: ReadJob<'env>,
        lines: &'env AtomicU64,
    ) -> Reader<'scope> {
        Reader { thread: scope.spawn(move || reading.run(lines)) }
    }

    /// Whether the consumer has finished or failed.
    pub(crate) fn has_ended(&self) -> bool {
        self.thread.is_finished()
    }

    /// Waits for the consumer's result.
    pub(crate) fn join(self) -> ReadResult {
        self.thread.join().expect("a thread's panic aborts the process")
    }
}

impl ReadJob<'_> {
    fn run(&self, lines: &AtomicU64) -> ReadResult {
        let began = Instant::now();
        let mut verifier = Verifier::new(self.source, self.partitions);
        let error = self.read(&mut verifier, lines).err().map(|error| error.message);
        lines.store(verifier.lines(), Ordering::Relaxed);
        ReadResult { lines: verifier.lines(), bytes: verifier.bytes(), took: began.elapsed(), error }
    }

    fn read(&self, verifier: &mut Verifier<'_>, lines: &AtomicU64) -> Result<()> {
        let mismatch = |what: String| Error::new(Code::Corrupt, what);
        let mut subscriber =
            Client::new(&self.server.to_string(), settings()).subscriber(SubscriberSettings::default())?;
        subscriber.add_topic(self.topic);
        let mut last = Instant::now();
        let mut lines_then = 0;
        loop {
            match subscriber.next(Some(POLL_TIMEOUT))? {
                Some(record) => {
                    let (key, value) = (record.key.as_deref(), record.value.as_deref());
                    verifier.verify(record.partition, key, value).map_err(mismatch)?;
                    let should_report = verifier.lines().is_multiple_of(REPORT_EVERY_LINES);
                    if !should_report && self.shared.total() != Some(verifier.lines()) {
                        continue;
                    }
                }
                None if verifier.lines() > lines_then => {
                    (last, lines_then) = (Instant::now(), verifier.lines())
                }
                None => {}
            }
            lines.store(verifier.lines(), Ordering::Relaxed);
            if self.shared.aborted.load(Ordering::Acquire) {
                return Err(Error::new(Code::Closed, "the producer failed"));
            }
            let Some(total) = self.shared.total() else { continue };
            if verifier.is_complete(total).map_err(mismatch)? {
                return Ok(());
            }
            if verifier.lines() == lines_then && last.elapsed() > MISSING_TIMEOUT {
                let missing = total - verifier.lines();
                return Err(mismatch(format!("{missing} of {total} lines were never received")));
            }
        }
    }
}
