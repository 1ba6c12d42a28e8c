//! The blocking subscriber: records are pushed into the socket, and read from it during calls, on the caller's thread.

use crate::blocking::driver::Driver;
use crate::core::subscriber::{Read, Start, SubscriberEngine};
use crate::record::Record;
use crate::servers::Servers;
use flumen_model::{Code, Error, Offset, PartitionNumber, Result};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// A member that is dropped waits so long for its group to take note.
const LEFT_WITHIN: Duration = Duration::from_secs(1);

/// Reads records on the caller's thread. Get one from [`Client::subscriber`](crate::blocking::Client::subscriber).
#[derive(Debug)]
pub struct Subscriber {
    driver: Driver<SubscriberEngine>,
}

impl Subscriber {
    pub(crate) fn new(servers: &Servers, engine: SubscriberEngine) -> Subscriber {
        Subscriber { driver: Driver::new(servers, engine) }
    }

    /// Reads all partitions of a topic too; those that are added later are found within seconds and read from their start.
    pub fn add_topic(&mut self, topic: &str) {
        self.driver.engine().add_topic(topic);
    }

    /// Reads a partition too.
    pub fn add_partition(&mut self, topic: &str, partition: u32) {
        let now = self.driver.now();
        self.driver.engine().add_partition(topic, PartitionNumber(partition), now);
    }

    /// The next record, or none when none came in this time. Without a limit it waits for ever. An error ends one
    /// partition; others go on with the next call.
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

    /// Looks after the connections, and a member's heartbeat, without taking a record: for who is long at work on one.
    pub fn keep_alive(&mut self) {
        self.driver.catch_up();
    }

    /// Makes the node keep how far this subscription has read, under its name.
    pub fn commit(&mut self) -> Result<()> {
        self.commit_before(&[], None)
    }

    /// The same, but no position goes beyond a record that is `undone`. After the `wait` it ends with [`Code::Timeout`], and the
    /// commit goes on during later calls.
    pub fn commit_before(&mut self, undone: &[Record], wait: Option<Duration>) -> Result<()> {
        let now = self.driver.now();
        let Some(call) = self.driver.engine().commit_before(undone, now)? else { return Ok(()) };
        self.keep_alive();
        let ended = self.driver.run(wait.map(|wait| now.plus(wait)), |engine, _| {
            std::iter::from_fn(|| engine.next_committed()).find(|(ended, _)| *ended == call)
        });
        ended.ok_or_else(|| Error::new(Code::Timeout, "the positions are not kept yet: commit again"))?.1
    }

    /// The offsets that went away before they were read, since this was last asked.
    pub fn take_gaps(&mut self) -> Vec<(Arc<str>, PartitionNumber, Range<Offset>)> {
        self.driver.engine().take_gaps()
    }

    /// How many others were reading under the same name when this one began, once the node has said so. Each gets every record.
    pub fn other_readers(&mut self) -> Option<u32> {
        self.driver.engine().other_readers()
    }

    /// Goes on somewhere else in a partition.
    pub fn seek(&mut self, topic: &str, partition: u32, to: Start) -> Result<()> {
        let now = self.driver.now();
        self.driver.engine().seek(topic, PartitionNumber(partition), to, now)
    }

    /// Why some partition cannot be read just now, if its node does not answer. It is tried again without end; an end to
    /// the trouble is none here.
    pub fn trouble(&mut self) -> Option<Error> {
        self.driver.engine().trouble()
    }

    /// The next record to read of each partition of which that is known.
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
