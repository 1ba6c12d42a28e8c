//! The blocking producer. It does all its work during calls, on the caller's thread.

use crate::blocking::driver::Driver;
use crate::core::producer::{Done, ProducerEngine, ProducerSettings, RecordRef, borrow_all};
use crate::record::{NewRecord, RecordMetadata};
use crate::settings::Settings;
use crate::target::Target;
use flumen_model::{Code, Error, Offset, PartitionNumber, Result, UnixMillis};
use std::collections::VecDeque;
use std::time::{SystemTime, UNIX_EPOCH};

/// The minimum size that a buffered record counts for.
const RECORD_BYTES_MIN: usize = 16;

/// Identifies a record that was sent without waiting for its result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// Sends records on the caller's thread. Created by [`Client::producer`](crate::blocking::Client::producer).
#[derive(Debug)]
pub struct Producer {
    pub(super) driver: Driver<ProducerEngine>,
    last_tag: u64,
    pub(super) completed: VecDeque<(Ticket, Result<RecordMetadata>)>,
    batch_bytes: usize,
    /// Bytes buffered since the sockets were last serviced.
    gathered_bytes: usize,
}

impl Producer {
    pub(crate) fn new(target: &Target, settings: Settings, producer: ProducerSettings) -> Result<Producer> {
        let batch_bytes = producer.effective_batch_bytes();
        Producer::with_engine(target, ProducerEngine::new(settings, producer)?, batch_bytes)
    }

    pub(super) fn with_engine(
        target: &Target,
        engine: ProducerEngine,
        batch_bytes: usize,
    ) -> Result<Producer> {
        Ok(Producer {
            driver: Driver::new(target, engine)?,
            last_tag: 0,
            completed: VecDeque::new(),
            batch_bytes,
            gathered_bytes: 0,
        })
    }

    /// Lets records time out only after a whole delivery timeout without a success or a report of throttling.
    /// A bulk load then survives a quota or a link that is too slow to empty the buffer in time.
    pub fn time_out_only_without_progress(&mut self) {
        self.driver.engine().time_out_only_without_progress();
    }

    /// Sends one record and waits for its ack. On an established connection this takes one write and one
    /// read. Retriable errors are retried until the delivery timeout.
    pub fn send_and_wait(
        &mut self,
        topic: &str,
        partition: u32,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
    ) -> Result<Offset> {
        let partition = Some(PartitionNumber(partition));
        let record = RecordRef { topic, partition, timestamp: wall_clock(), key, value, headers: &[] };
        let tag = self.begin(&record);
        let metadata = self.wait_for(tag)?;
        metadata.offset.ok_or_else(|| {
            let message = "the record was sent but its offset is unknown, as with acks=none";
            Error::new(Code::Unsupported, message)
        })
    }

    /// Sends one record with all its options, and waits for its ack.
    pub fn send_record(&mut self, record: &NewRecord) -> Result<RecordMetadata> {
        let tag = self.begin_owned(record);
        self.wait_for(tag)
    }

    /// Buffers one record to be sent in a batch, and blocks only while the buffer is full. The sockets are
    /// serviced after about a batch of records, and during all other calls. Call [`Producer::next_completed`]
    /// regularly for the results: they accumulate until then.
    pub fn send(&mut self, record: &NewRecord) -> Result<Ticket> {
        self.make_room(std::slice::from_ref(record));
        Ok(Ticket(self.begin_owned(record)))
    }

    /// Like [`Producer::send`], for a [conditional append](crate#conditional-appends) of records of one
    /// partition. The result is the location of the first.
    pub fn send_at(&mut self, records: &[NewRecord], expected: Offset) -> Result<Ticket> {
        self.make_room(records);
        self.last_tag += 1;
        let tag = self.last_tag;
        let now = self.driver.now();
        borrow_all(records, wall_clock(), |records| {
            self.driver.engine().send_at(records, expected, tag, now)
        })?;
        Ok(Ticket(tag))
    }

    /// Makes a [conditional append](crate#conditional-appends), and waits for its result. The caller sees a
    /// failure at once, so it needs no [`Producer::resume`].
    pub fn append_at(&mut self, records: &[NewRecord], expected: Offset) -> Result<RecordMetadata> {
        let Ticket(tag) = self.send_at(records, expected)?;
        let result = self.wait_for(tag);
        if let Some(partition) = records[0].partition {
            self.resume(&records[0].topic, partition.0);
        }
        result
    }

    /// Accepts records for a partition again after a conditional append has failed.
    pub fn resume(&mut self, topic: &str, partition: u32) {
        self.driver.engine().resume(topic, PartitionNumber(partition));
    }

    /// Services the sockets if that is due, and waits while the buffer is full.
    fn make_room(&mut self, records: &[NewRecord]) {
        if self.gathered_bytes >= self.batch_bytes {
            self.gathered_bytes = 0;
            self.driver.turn();
        }
        if !self.driver.engine().has_room() {
            let driver = &mut self.driver;
            let completed = &mut self.completed;
            driver.run(None, |engine, _| {
                collect(engine, completed);
                engine.has_room().then_some(())
            });
        }
        for record in records {
            self.gathered_bytes += RECORD_BYTES_MIN + record.value.as_ref().map_or(0, |value| value.len());
        }
    }

    /// Sends all buffered records and waits until each is acked or has failed.
    pub fn flush(&mut self) {
        self.last_tag += 1;
        let tag = self.last_tag;
        self.driver.engine().flush(tag);
        let completed = &mut self.completed;
        self.driver.run(None, |engine, _| collect(engine, completed).contains(&tag).then_some(()));
    }

    /// The next result of a record sent with [`Producer::send`], if one is available. Does not block.
    #[inline]
    pub fn next_completed(&mut self) -> Option<(Ticket, Result<RecordMetadata>)> {
        if self.completed.is_empty() {
            self.driver.turn();
        }
        collect(self.driver.engine(), &mut self.completed);
        self.completed.pop_front()
    }

    /// Flushes and closes the producer. Returns the first error among the results that were not collected.
    pub fn close(mut self) -> Result<()> {
        self.flush();
        self.completed.drain(..).try_for_each(|(_, result)| result.map(drop))
    }

    fn begin_owned(&mut self, record: &NewRecord) -> u64 {
        self.begin(&record.borrow(&record.borrow_headers(), wall_clock))
    }

    fn begin(&mut self, record: &RecordRef<'_>) -> u64 {
        self.last_tag += 1;
        let now = self.driver.now();
        self.driver.engine().send(record, self.last_tag, now);
        self.last_tag
    }

    fn wait_for(&mut self, tag: u64) -> Result<RecordMetadata> {
        let completed = &mut self.completed;
        let result = self.driver.run(None, |engine, _| {
            while let Some(done) = engine.next_done() {
                match done {
                    Done::Record { tag: done, result } if done == tag => return Some(result),
                    Done::Record { tag, result } => completed.push_back((Ticket(tag), result)),
                    Done::Flushed { .. } => {}
                }
            }
            None
        });
        result.expect("every record completes by its deadline")
    }
}

/// Collects the results of records, and returns the tags of the completed flushes.
fn collect(
    engine: &mut ProducerEngine,
    completed: &mut VecDeque<(Ticket, Result<RecordMetadata>)>,
) -> Vec<u64> {
    let mut flushed = Vec::new();
    while let Some(done) = engine.next_done() {
        match done {
            Done::Record { tag, result } => completed.push_back((Ticket(tag), result)),
            Done::Flushed { tag } => flushed.push(tag),
        }
    }
    flushed
}

pub(crate) fn wall_clock() -> UnixMillis {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    UnixMillis(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_of_another_process_fails() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let mut producer =
            crate::blocking::Client::with_bootstrap_servers(address.into(), Settings::default())
                .producer(ProducerSettings::default())
                .unwrap();
        producer.driver.0.process.0 += 1;
        let error = producer.send_and_wait("t", 0, None, None).unwrap_err();
        assert!(error.message.contains("after fork"), "{error}");
    }
}
