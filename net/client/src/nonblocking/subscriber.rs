//! The non-blocking subscriber and consumer group member.

use super::Client;
use super::reactor::Reactor;
use crate::Record;
use crate::core::CallId;
use crate::core::subscriber::{Read, Start, SubscriberEngine};
use flumen_model::{Error, Offset, PartitionNumber, Result};
use std::ops::Range;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;
use std::time::Duration;

/// The application's commits. They complete in order, and each covers all partitions, so only the latest counts.
#[derive(Debug, Default)]
struct LatestCommit {
    pending: Option<CallId>,
    error: Option<Error>,
}

impl LatestCommit {
    /// Returns whether it has just completed.
    fn update(&mut self, engine: &mut SubscriberEngine) -> bool {
        let ended =
            std::iter::from_fn(|| engine.next_committed()).find(|(call, _)| Some(*call) == self.pending);
        ended.map(|(_, result)| *self = LatestCommit { pending: None, error: result.err() }).is_some()
    }
}

/// Reads records without blocking.
#[derive(Debug)]
pub struct Subscriber {
    reactor: Reactor<SubscriberEngine>,
    borrowed: Option<Record>,
    commit: LatestCommit,
}

impl Subscriber {
    pub(super) fn new(client: &Client, engine: SubscriberEngine) -> Result<Subscriber> {
        Ok(Subscriber {
            reactor: Reactor::new(client, engine)?,
            borrowed: None,
            commit: LatestCommit::default(),
        })
    }

    /// Subscribes to all partitions of a topic, including those that are added later.
    pub fn add_topic(&mut self, topic: &str) {
        // A new member's first heartbeat must have the topic.
        self.reactor.engines.add_topic(topic);
        self.keep_alive();
    }

    /// Subscribes to one partition.
    pub fn add_partition(&mut self, topic: &str, partition: u32) {
        self.reactor.update(|engine, now| engine.add_partition(topic, PartitionNumber(partition), now));
    }

    /// Changes the position in a partition.
    pub fn seek(&mut self, topic: &str, partition: u32, to: Start) -> Result<()> {
        self.reactor.update(|engine, now| engine.seek(topic, PartitionNumber(partition), to, now))
    }

    /// The next record, or `None` after `wait`. An error stops one partition, and the others continue with the next call.
    pub fn poll(&mut self, wait: Duration) -> Result<Option<&Record>> {
        if let Some(record) = self.borrowed.take() {
            self.reactor.engines.spare_headers.recycle(record);
        }
        match self.reactor.run(wait, SubscriberEngine::next_read) {
            Some(Read::Record(record)) => Ok(Some(self.borrowed.insert(record))),
            Some(Read::Error(error)) => Err(error),
            None => Ok(None),
        }
    }

    /// Services the connections and a group member's heartbeat without consuming a record.
    pub fn keep_alive(&mut self) {
        self.reactor.turn(Duration::ZERO);
    }

    /// Starts to commit the offsets after all returned records. [`Subscriber::flush`] has the result.
    pub fn commit(&mut self) -> Result<()> {
        self.commit.update(&mut self.reactor.engines);
        let pending = self.reactor.update(|engine, now| {
            engine.drop_unsent_commits();
            engine.commit(now)
        })?;
        self.commit = LatestCommit { pending, error: None };
        Ok(())
    }

    /// Returns whether the latest commit is complete within `wait`, or its error.
    pub fn flush(&mut self, wait: Duration) -> Result<bool> {
        let commit = &mut self.commit;
        let done = self
            .reactor
            .run(wait, |engine, _| (commit.pending.is_none() || commit.update(engine)).then_some(()));
        commit.error.take().map_or(Ok(done.is_some()), Err)
    }

    /// Completes the latest commit, and leaves the consumer group. Returns whether that is done within `wait`. It makes no
    /// commit of its own.
    pub fn close(&mut self, wait: Duration) -> Result<bool> {
        let until = self.reactor.now().plus(wait);
        if !self.flush(wait)? {
            return Ok(false);
        }
        self.reactor.update(SubscriberEngine::leave);
        let wait = self.reactor.now().until(until);
        Ok(self.reactor.run(wait, |engine, now| (!engine.is_due(now)).then_some(())).is_some())
    }

    /// The time after which to poll even if the descriptor is not readable. Every call can change it.
    pub fn timeout(&mut self) -> Duration {
        let engine = &mut self.reactor.engines;
        if self.commit.update(engine) || engine.has_read() { Duration::ZERO } else { self.reactor.timeout() }
    }

    /// The connection error that currently blocks a partition, if any. The subscriber retries forever.
    pub fn connection_error(&mut self) -> Option<Error> {
        self.reactor.engines.trouble().or_else(|| self.reactor.silent_node(Duration::ZERO))
    }

    /// The position, the next offset to read, of each partition for which it is known.
    pub fn positions(&self) -> Vec<(Arc<str>, PartitionNumber, Offset)> {
        self.reactor.engines.positions()
    }

    /// The offset ranges that were deleted before they were read, since the last call.
    pub fn take_gaps(&mut self) -> Vec<(Arc<str>, PartitionNumber, Range<Offset>)> {
        self.reactor.engines.take_gaps()
    }
}

impl AsFd for Subscriber {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.reactor.epoll.as_fd()
    }
}

impl Drop for Subscriber {
    /// Tries to leave the consumer group, without waiting.
    fn drop(&mut self) {
        if self.reactor.process.check().is_ok() {
            self.reactor.update(SubscriberEngine::leave);
        }
    }
}
