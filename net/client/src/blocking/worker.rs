//! The blocking queue worker.

use crate::nonblocking::{self, Outcome, Resolver};
use crate::target::Target;
use crate::{Record, Settings, WorkerSettings};
use flumen_model::Result;
use std::ops::Deref;
use std::time::Duration;

/// How long a dropped worker waits to return its unfetched records.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// A record that the worker holds until it acknowledges it, or is dropped itself.
#[derive(Debug)]
#[must_use = "the record stays locked until it is acknowledged"]
pub struct Job {
    record: Record,
    delivery_count: u8,
}

impl Job {
    /// A lower bound on the number of deliveries, including this one.
    pub fn delivery_count(&self) -> u8 {
        self.delivery_count
    }
}

impl Deref for Job {
    type Target = Record;

    fn deref(&self) -> &Record {
        &self.record
    }
}

/// Acquires records from a queue on the caller's thread. Created by
/// [`Client::worker`](crate::blocking::Client::worker). An acknowledgement fails with `NotAcquired` if the
/// lock has expired and another worker has acquired the record.
#[derive(Debug)]
pub struct Worker(nonblocking::Worker);

impl Worker {
    pub(crate) fn new(
        target: &Target,
        settings: Settings,
        queue: &str,
        own: WorkerSettings,
    ) -> Result<Worker> {
        let client = nonblocking::Client::new(target.servers.clone(), settings);
        client
            .with_security(target.security.clone())
            .with_resolver(Resolver::System)
            .worker(queue, own)
            .map(Worker)
    }

    /// The next record, or `None` after `wait`; without a `wait` it blocks indefinitely.
    pub fn acquire(&mut self, wait: Option<Duration>) -> Result<Option<Job>> {
        let acquired = self.0.acquire(wait.unwrap_or(Duration::MAX))?;
        Ok(acquired.map(|(record, delivery_count)| Job { record: record.clone(), delivery_count }))
    }

    /// Renews the locks of the held records. Call it at least ten times per `queue.lock.ms` during a long
    /// job.
    pub fn keep_alive(&mut self) {
        self.0.keep_alive();
    }

    /// Acknowledges a record as processed. It is removed from the queue when this returns.
    pub fn accept(&mut self, job: Job) -> Result<()> {
        self.acknowledge(&[job], Outcome::Accept)
    }

    /// Like [`Worker::accept`] for many records, in one round trip. Returns the first failure.
    pub fn accept_all(&mut self, jobs: Vec<Job>) -> Result<()> {
        self.acknowledge(&jobs, Outcome::Accept)
    }

    /// Releases a record for redelivery after the given delay, or after the queue's own delay.
    pub fn release(&mut self, job: Job, after: Option<Duration>) -> Result<()> {
        self.acknowledge(&[job], Outcome::Release(after))
    }

    /// Moves a record that can never be processed to the dead-letter topic.
    pub fn reject(&mut self, job: Job) -> Result<()> {
        self.acknowledge(&[job], Outcome::Reject)
    }

    /// Returns a record that was not processed. This delivery does not count.
    pub fn put_back(&mut self, job: Job) -> Result<()> {
        self.acknowledge(&[job], Outcome::PutBack)
    }

    fn acknowledge(&mut self, jobs: &[Job], outcome: Outcome) -> Result<()> {
        let sent = jobs
            .iter()
            .map(|job| self.0.acknowledge(job.partition, job.offset, outcome))
            .fold(Ok(()), Result::and);
        sent.and(self.0.flush(Duration::MAX).map(drop))
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        // If this fails, closing the connection releases the records too.
        let _ = self.0.close(CLOSE_TIMEOUT);
    }
}
