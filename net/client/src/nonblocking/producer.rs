//! The non-blocking producer.

use super::reactor::Reactor;
use super::{Client, Waker};
use crate::RecordMetadata;
use crate::blocking::wall_clock;
use crate::core::producer::{Done, ProducerEngine, ProducerSettings, RecordRef};
use crate::core::session::Engine;
use flumen_model::limits::ORDINARY_BATCH_BYTES_MAX;
use flumen_model::{Code, Error, Offset, PartitionNumber, Result};
use std::fmt;
use std::os::fd::{AsFd, BorrowedFd};
use std::time::Duration;

impl<'a> RecordRef<'a> {
    /// A record with a value and the current time.
    pub fn new(topic: &'a str, value: &'a [u8]) -> RecordRef<'a> {
        RecordRef {
            topic,
            partition: None,
            timestamp: wall_clock(),
            key: None,
            value: Some(value),
            headers: &[],
        }
    }
}

/// Why a producer did not accept a record. No result follows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SendError {
    /// The buffer is full. Poll for results, and send the record again.
    Full,
    /// The record can never be sent.
    Invalid(Error),
}

impl fmt::Display for SendError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SendError::Full => {
                f.write_str("the producer's buffer is full; poll for results, then send again")
            }
            SendError::Invalid(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for SendError {}

/// The result of a send.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Delivery {
    /// The tag of the send.
    pub tag: u64,
    /// The partition, unless the record named none and failed before one was chosen.
    pub partition: Option<PartitionNumber>,
    /// The location of the first record, or the error.
    pub result: Result<RecordMetadata>,
}

/// Sends records without blocking. Dropping it abandons those that have no result, so flush first.
#[derive(Debug)]
pub struct Producer(Reactor<ProducerEngine>);

impl Producer {
    pub(super) fn new(client: &Client, settings: ProducerSettings) -> Result<Producer> {
        Reactor::new(client, ProducerEngine::new(client.settings.clone(), settings)?).map(Producer)
    }

    /// Copies a record into a batch, which is written at once unless it lingers or too many are in flight.
    /// [`Producer::poll`] returns its result under `tag`.
    pub fn send(&mut self, record: &RecordRef<'_>, tag: u64) -> std::result::Result<(), SendError> {
        self.check_room(record.bytes())?;
        self.0.update(|engine, now| engine.send(record, tag, now));
        Ok(())
    }

    /// Like [`Producer::send`], for a [conditional append](crate#conditional-appends) of records of one
    /// partition. The result is the location of the first.
    pub fn send_at(
        &mut self,
        records: &[RecordRef<'_>],
        expected: Offset,
        tag: u64,
    ) -> std::result::Result<(), SendError> {
        self.check_room(records.iter().map(RecordRef::bytes).sum())?;
        self.0.update(|engine, now| engine.send_at(records, expected, tag, now)).map_err(SendError::Invalid)
    }

    fn check_room(&self, bytes: usize) -> std::result::Result<(), SendError> {
        if bytes > ORDINARY_BATCH_BYTES_MAX {
            let message = format!(
                "{bytes} bytes exceed the batch limit of {ORDINARY_BATCH_BYTES_MAX}; send smaller records"
            );
            return Err(SendError::Invalid(Error::new(Code::BatchTooLarge, message)));
        }
        if self.0.engines.has_room_for(bytes) { Ok(()) } else { Err(SendError::Full) }
    }

    /// Accepts records for a partition again after a conditional append has failed.
    pub fn resume(&mut self, topic: &str, partition: u32) {
        self.0.engines.resume(topic, PartitionNumber(partition));
    }

    /// The next result and its tag, or `None` after `wait`.
    pub fn poll(&mut self, wait: Duration) -> Option<(u64, Result<RecordMetadata>)> {
        self.poll_delivery(wait).map(|delivery| (delivery.tag, delivery.result))
    }

    /// Like [`Producer::poll`], with the partition of a failed record.
    pub fn poll_delivery(&mut self, wait: Duration) -> Option<Delivery> {
        self.0.poll(wait, |engine, _| match engine.next_done_with_partition()? {
            (Done::Record { tag, result }, partition) => Some(Delivery { tag, partition, result }),
            (Done::Flushed { .. }, _) => None,
        })
    }

    /// Sends all buffered records, and returns whether all have a result within `wait`. Poll for the results
    /// afterwards.
    #[must_use]
    pub fn flush(&mut self, wait: Duration) -> bool {
        self.0.run(wait, |engine, now| engine.drain(now).then_some(())).is_some()
    }

    /// The means to interrupt a wait for the next result.
    pub fn waker(&self) -> Waker {
        self.0.waker.clone()
    }

    /// The time after which to poll even if the descriptor is not readable. Every call can change it.
    pub fn timeout(&mut self) -> Duration {
        if self.0.engines.has_done() { Duration::ZERO } else { self.0.timeout() }
    }

    /// The error that currently delays records, if any. The producer retries until the delivery timeout.
    pub fn connection_error(&mut self) -> Option<Error> {
        self.0.engines.session().connection_error().cloned().or_else(|| self.0.silent_node(Duration::ZERO))
    }
}

impl AsFd for Producer {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.epoll.as_fd()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_of_another_process_fails() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let mut producer =
            Client::new(address.into(), Default::default()).producer(ProducerSettings::default()).unwrap();
        producer.0.process.0 += 1;
        producer.send(&RecordRef::new("t", b""), 0).unwrap();
        let error = producer.poll(Duration::MAX).unwrap().1.unwrap_err();
        assert!(error.message.contains("after fork"), "{error}");
    }
}
