//! The subscribers of a quickstart: each on a thread and connections of its own, reading everything from the start
//! and comparing it as it comes.

use super::source::Source;
use super::verifier::Verifier;
use crate::commands::node_client::settings;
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
/// How long one wait for a record is.
const WAIT: Duration = Duration::from_millis(50);
/// When everything is published and nothing comes for so long, the rest is missing.
const MISSING_TIMEOUT: Duration = Duration::from_secs(30);
/// How often the others are told.
const REPORT_EVERY_LINES: u64 = 512;

/// What publisher and subscribers tell each other.
pub(crate) struct SharedProgress {
    /// Lines that are acked.
    pub(crate) acked: AtomicU64,
    /// Lines in all, once that is known.
    total: AtomicU64,
    /// Nothing more matters: the publisher failed.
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

    /// Everything is published.
    pub(crate) fn end(&self, total: u64) {
        self.total.store(total, Ordering::Release);
    }

    /// The publisher failed.
    pub(crate) fn abort(&self) {
        self.aborted.store(true, Ordering::Release);
    }

    fn total(&self) -> Option<u64> {
        Some(self.total.load(Ordering::Acquire)).filter(|total| *total != UNKNOWN)
    }
}

/// What one subscriber has to say.
#[derive(Clone, Debug)]
pub(crate) struct ReadResult {
    /// Lines that came and were right.
    pub(crate) lines: u64,
    /// Their bytes.
    pub(crate) bytes: u64,
    /// From its first call to its last line.
    pub(crate) took: Duration,
    /// What was wrong; none when every line came back.
    pub(crate) wrong: Option<String>,
}

/// A subscriber at work.
pub(crate) struct Reader<'scope> {
    thread: ScopedJoinHandle<'scope, ReadResult>,
}

/// What is read, and from where.
#[derive(Clone, Copy)]
pub(crate) struct ReadJob<'a> {
    /// What was published.
    pub(crate) source: &'a Source,
    /// The node.
    pub(crate) server: SocketAddr,
    /// The topic.
    pub(crate) topic: &'a str,
    /// Its partitions.
    pub(crate) partitions: NonZeroU32,
    /// How far the publisher is.
    pub(crate) shared: &'a SharedProgress,
}

impl<'scope> Reader<'scope> {
    /// Starts one. `lines` always tells how many lines it has got.
    pub(crate) fn start<'env>(
        scope: &'scope Scope<'scope, 'env>,
        reading: ReadJob<'env>,
        lines: &'env AtomicU64,
    ) -> Reader<'scope> {
        Reader { thread: scope.spawn(move || reading.run(lines)) }
    }

    /// Whether it has read everything, or something was wrong.
    pub(crate) fn has_ended(&self) -> bool {
        self.thread.is_finished()
    }

    /// What it has to say, once it has read everything or something was wrong.
    pub(crate) fn join(self) -> ReadResult {
        self.thread.join().expect("a panic of a thread ends the process")
    }
}

impl ReadJob<'_> {
    fn run(&self, lines: &AtomicU64) -> ReadResult {
        let began = Instant::now();
        let mut verifier = Verifier::new(self.source, self.partitions);
        let wrong = self.read(&mut verifier, lines).err().map(|error| error.message);
        lines.store(verifier.lines(), Ordering::Relaxed);
        ReadResult { lines: verifier.lines(), bytes: verifier.bytes(), took: began.elapsed(), wrong }
    }

    fn read(&self, verifier: &mut Verifier<'_>, lines: &AtomicU64) -> Result<()> {
        let differs = |what: String| Error::new(Code::Corrupt, what);
        let mut subscriber =
            Client::new(&self.server.to_string(), settings()).subscriber(SubscriberSettings::default())?;
        subscriber.add_topic(self.topic);
        let (mut last, mut lines_then) = (Instant::now(), 0);
        loop {
            match subscriber.next(Some(WAIT))? {
                Some(record) => {
                    let (key, value) = (record.key.as_deref(), record.value.as_deref());
                    verifier.verify(record.partition, key, value).map_err(differs)?;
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
                return Err(Error::new(Code::Closed, "not everything was published"));
            }
            let Some(total) = self.shared.total() else { continue };
            if verifier.is_complete(total).map_err(differs)? {
                return Ok(());
            }
            if verifier.lines() == lines_then && last.elapsed() > MISSING_TIMEOUT {
                let missing = total - verifier.lines();
                return Err(differs(format!("{missing} of {total} lines never came")));
            }
        }
    }
}
