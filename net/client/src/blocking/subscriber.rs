//! The blocking subscriber. The node pushes records to the socket, and the caller's thread reads them during
//! calls.

use crate::blocking::driver::Driver;
use crate::core::subscriber::{Read, Start, SubscriberEngine};
use crate::record::Record;
use crate::target::Target;
use flumen_model::{Code, Error, Offset, PartitionNumber, Result};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// How long a dropped group member waits for the coordinator to confirm that it has left.
const LEFT_WITHIN: Duration = Duration::from_secs(1);

/// Reads records on the caller's thread. Created by
/// [`Client::subscriber`](crate::blocking::Client::subscriber).
#[derive(Debug)]
pub struct Subscriber {
    pub(super) driver: Driver<SubscriberEngine>,
}

impl Subscriber {
    pub(crate) fn new(target: &Target, engine: SubscriberEngine) -> Result<Subscriber> {
        Ok(Subscriber { driver: Driver::new(target, engine)? })
    }

    /// Subscribes to all partitions of a topic. Partitions that are added later are discovered within seconds
    /// and read from their start.
    pub fn add_topic(&mut self, topic: &str) {
        self.driver.engine().add_topic(topic);
    }

    /// Subscribes to one partition.
    pub fn add_partition(&mut self, topic: &str, partition: u32) {
        let now = self.driver.now();
        self.driver.engine().add_partition(topic, PartitionNumber(partition), now);
    }

    /// The next record, or `None` after `wait`; without a `wait` it blocks indefinitely. An error stops one
    /// partition, and the others continue with the next call.
    pub fn next(&mut self, wait: Option<Duration>) -> Result<Option<Record>> {
        let now = self.driver.now();
        if self.driver.engine().is_due(now) {
            self.keep_alive();
        }
        let read = match self.driver.engine().next_read(now) {
            Some(read) => {
                self.driver.write();
                Some(read)
            }
            None => {
                let until = wait.map(|wait| now.plus(wait));
                self.driver.run(until, |engine, now| engine.next_read(now))
            }
        };
        match read {
            Some(Read::Record(record)) => Ok(Some(record)),
            Some(Read::Error(error)) => Err(error),
            None => Ok(None),
        }
    }

    /// Services the connections and a group member's heartbeat without consuming a record. Call it while
    /// processing a record takes long.
    pub fn keep_alive(&mut self) {
        self.driver.catch_up();
    }

    /// Commits the current positions under the subscription's name.
    pub fn commit(&mut self) -> Result<()> {
        self.commit_before(&[], None)
    }

    /// Like [`Subscriber::commit`], but commits no offset beyond a record in `undone`. After `wait` it fails
    /// with [`Code::Timeout`], and the commit continues during later calls.
    pub fn commit_before(&mut self, undone: &[Record], wait: Option<Duration>) -> Result<()> {
        let now = self.driver.now();
        let Some(call) = self.driver.engine().commit_before(undone, now)? else { return Ok(()) };
        self.keep_alive();
        let ended = self.driver.run(wait.map(|wait| now.plus(wait)), |engine, _| {
            std::iter::from_fn(|| engine.next_committed()).find(|(ended, _)| *ended == call)
        });
        ended
            .ok_or_else(|| {
                Error::new(Code::Timeout, "the offset commit has not completed yet; commit again")
            })?
            .1
    }

    /// The offset ranges that were deleted before they were read, since the last call.
    pub fn take_gaps(&mut self) -> Vec<(Arc<str>, PartitionNumber, Range<Offset>)> {
        self.driver.engine().take_gaps()
    }

    /// The number of other readers with the same subscription name when this one started, once the node has
    /// reported it. Each of them receives every record.
    pub fn other_readers(&mut self) -> Option<u32> {
        self.driver.engine().other_readers()
    }

    /// Changes the position in a partition.
    pub fn seek(&mut self, topic: &str, partition: u32, to: Start) -> Result<()> {
        let now = self.driver.now();
        self.driver.engine().seek(topic, PartitionNumber(partition), to, now)
    }

    /// The connection error that currently blocks a partition, if any. The subscriber retries forever, and
    /// this returns `None` once it has recovered.
    pub fn connection_error(&mut self) -> Option<Error> {
        self.driver.engine().trouble()
    }

    /// The position, the next offset to read, of each partition for which it is known.
    pub fn positions(&mut self) -> Vec<(Arc<str>, PartitionNumber, Offset)> {
        self.driver.engine().positions()
    }
}

impl Drop for Subscriber {
    fn drop(&mut self) {
        let now = self.driver.now();
        self.driver.engine().leave(now);
        if self.driver.engine().is_due(now) {
            self.driver.run(Some(now.plus(LEFT_WITHIN)), |engine, now| (!engine.is_due(now)).then_some(()));
        }
    }
}
