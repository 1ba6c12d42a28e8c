//! The non-blocking subscriber and consumer group member.

use super::reactor::Reactor;
use super::{Client, Waker};
use crate::Record;
use crate::core::CallId;
use crate::core::subscriber::{AssignedPartition, PartitionEvent, Read, Start, SubscriberEngine};
use flumen_model::{Code, Error, Offset, PartitionNumber, Result};
use std::ops::Range;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;
use std::time::Duration;

/// The application's commits since its last flush. They complete in order.
#[derive(Debug, Default)]
struct LatestCommit {
    pending: Option<CallId>,
    /// The latest commit of all partitions, which supersedes the earlier ones.
    of_all: Option<CallId>,
    error: Option<Error>,
}

impl LatestCommit {
    /// Returns whether the latest has just completed.
    fn update(&mut self, engine: &mut SubscriberEngine) -> bool {
        while let Some((call, result)) = engine.next_committed() {
            if Some(call) == self.of_all {
                self.supersede();
            }
            self.error = self.error.take().or(result.err());
            if self.pending.take_if(|pending| *pending == call).is_some() {
                return true;
            }
        }
        false
    }

    /// No later commit makes up for a lost partition.
    fn supersede(&mut self) {
        self.error.take_if(|error| error.code != Code::UnknownMember);
    }
}

/// Reads records without blocking.
#[derive(Debug)]
pub struct Subscriber {
    reactor: Reactor<SubscriberEngine>,
    borrowed: Option<Record>,
    commit: LatestCommit,
    commits_on_close: bool,
    stops_at_events: bool,
}

impl Subscriber {
    pub(super) fn new(client: &Client, engine: SubscriberEngine) -> Result<Subscriber> {
        Ok(Subscriber {
            reactor: Reactor::new(client, engine)?,
            borrowed: None,
            commit: LatestCommit::default(),
            commits_on_close: false,
            stops_at_events: false,
        })
    }

    /// Makes a named subscriber commit about once a second, and when it unsubscribes or closes.
    pub fn enable_auto_commit(&mut self) -> Result<()> {
        self.reactor.engines.enable_auto_commit()?;
        self.commits_on_close = true;
        Ok(())
    }

    /// Makes a poll return `None` at once while [`Subscriber::next_event`] has a result.
    pub fn stop_at_events(&mut self) {
        self.stops_at_events = true;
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

    /// Stops reading a topic, or a partition that was added by itself.
    pub fn remove(&mut self, topic: &str, partition: Option<u32>) -> Result<()> {
        self.reactor.update(|engine, now| engine.remove(topic, partition.map(PartitionNumber), now))
    }

    /// Holds back the records of a partition until it is resumed or reassigned, or those of a whole topic.
    pub fn pause(&mut self, topic: &str, partition: Option<u32>) -> Result<()> {
        self.reactor.engines.set_paused(topic, partition.map(PartitionNumber), true)
    }

    /// Ends a pause.
    pub fn resume(&mut self, topic: &str, partition: Option<u32>) -> Result<()> {
        self.reactor.engines.set_paused(topic, partition.map(PartitionNumber), false)
    }

    /// Returns whether every partition has its position within `wait`, so that no later record is missed. A
    /// member needs at least one partition. An error is that of the next poll.
    pub fn wait_ready(&mut self, wait: Duration) -> Result<bool> {
        Ok(self.reactor.run(wait, |engine, _| engine.readiness()).transpose()?.is_some())
    }

    /// The next offset to read in a partition, or `None` if it is still unknown after `wait`.
    pub fn position(&mut self, topic: &str, partition: u32, wait: Duration) -> Result<Option<Offset>> {
        self.reactor.run(wait, |engine, _| engine.position(topic, PartitionNumber(partition))).transpose()
    }

    /// Asks the leader of any partition for its last stable offset. After `None`, the next call continues the
    /// same request.
    pub fn end_offset(&mut self, topic: &str, partition: u32, wait: Duration) -> Result<Option<Offset>> {
        self.reactor.run(wait, |engine, _| engine.end_offset(topic, PartitionNumber(partition))).transpose()
    }

    /// The partitions that the subscriber reads now.
    pub fn assignment(&mut self) -> Vec<AssignedPartition> {
        self.reactor.update(|engine, _| engine.assignment())
    }

    /// The next change of a partition that the other calls have noticed.
    pub fn next_event(&mut self) -> Option<PartitionEvent> {
        self.reactor.engines.next_event()
    }

    /// Changes the position in a partition. Directly after [`Subscriber::add_topic`], it applies to the first
    /// assignment.
    pub fn seek(&mut self, topic: &str, partition: u32, to: Start) -> Result<()> {
        self.reactor.update(|engine, now| engine.seek(topic, PartitionNumber(partition), to, now))
    }

    /// The next record, or `None` after `wait`. An error stops one partition, and the others continue with
    /// the next call.
    pub fn poll(&mut self, wait: Duration) -> Result<Option<&Record>> {
        if let Some(record) = self.borrowed.take() {
            self.reactor.engines.spare_headers.recycle(record);
        }
        let read = self.reactor.poll(wait, |engine, now| {
            let stops = |engine: &SubscriberEngine| self.stops_at_events && engine.has_event();
            let read = if stops(engine) { None } else { engine.next_read(now) };
            (read.is_some() || stops(engine)).then_some(read)
        });
        match read.flatten() {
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
        self.commit.supersede();
        self.commit.pending = pending;
        self.commit.of_all = pending;
        Ok(())
    }

    /// Starts to commit the next offset to read in one partition. [`Subscriber::flush`] has the result.
    pub fn commit_offset(&mut self, topic: &str, partition: u32, offset: Offset) -> Result<()> {
        self.commit.update(&mut self.reactor.engines);
        let call = self
            .reactor
            .update(|engine, now| engine.commit_offset(topic, PartitionNumber(partition), offset, now))?;
        self.commit.pending = Some(call);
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

    /// Completes the latest commit, and leaves the consumer group. Returns whether that is done within
    /// `wait`. It makes a commit of its own only after [`Subscriber::enable_auto_commit`].
    pub fn close(&mut self, wait: Duration) -> Result<bool> {
        let until = self.reactor.now().plus(wait);
        if self.commits_on_close {
            self.commit()?;
        }
        if !self.flush(wait)? {
            return Ok(false);
        }
        self.reactor.update(SubscriberEngine::leave);
        let wait = self.reactor.now().until(until);
        Ok(self.reactor.run(wait, |engine, now| (!engine.is_due(now)).then_some(())).is_some())
    }

    /// The means to interrupt a wait for the next record.
    pub fn waker(&self) -> Waker {
        self.reactor.waker.clone()
    }

    /// The time after which to poll even if the descriptor is not readable. Every call can change it.
    pub fn timeout(&mut self) -> Duration {
        let engine = &mut self.reactor.engines;
        if self.commit.update(engine) || engine.has_read() || (self.stops_at_events && engine.has_event()) {
            Duration::ZERO
        } else {
            self.reactor.timeout()
        }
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
