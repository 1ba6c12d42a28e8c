//! The record types of the API. They are plain values, and the bytes of a received record are shared rather
//! than copied.

use bytes::Bytes;
use flumen_model::{Offset, PartitionNumber, UnixMillis};
use std::sync::Arc;

/// A header of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Header {
    /// The key, UTF-8 by convention. Keys may repeat.
    pub key: Bytes,
    /// The value; `None` differs from an empty value.
    pub value: Option<Bytes>,
}

/// A record to be sent.
///
/// ```
/// use flumen_client::NewRecord;
/// let record = NewRecord::to("orders").key("customer-7").value("two apples").header("trace", "4711");
/// assert_eq!(&record.topic[..], "orders");
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewRecord {
    /// The topic.
    pub topic: Arc<str>,
    /// The partition. `None` chooses it by key, as Kafka's clients do; records without a key stick to one
    /// partition per batch.
    pub partition: Option<PartitionNumber>,
    /// The key; `None` differs from an empty key.
    pub key: Option<Bytes>,
    /// The value; `None` is a tombstone, not an empty value.
    pub value: Option<Bytes>,
    /// The headers, in order.
    pub headers: Vec<Header>,
    /// The timestamp; `None` uses the current time.
    pub timestamp: Option<UnixMillis>,
}

impl NewRecord {
    /// An empty record for a topic.
    pub fn to(topic: impl Into<Arc<str>>) -> NewRecord {
        NewRecord {
            topic: topic.into(),
            partition: None,
            key: None,
            value: None,
            headers: Vec::new(),
            timestamp: None,
        }
    }

    /// Sets the partition.
    pub fn partition(self, number: u32) -> NewRecord {
        NewRecord { partition: Some(PartitionNumber(number)), ..self }
    }

    /// Sets the key.
    pub fn key(self, key: impl Into<Bytes>) -> NewRecord {
        NewRecord { key: Some(key.into()), ..self }
    }

    /// Sets the value.
    pub fn value(self, value: impl Into<Bytes>) -> NewRecord {
        NewRecord { value: Some(value.into()), ..self }
    }

    /// Adds a header.
    pub fn header(mut self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> NewRecord {
        self.headers.push(Header { key: key.into(), value: Some(value.into()) });
        self
    }

    /// Sets the timestamp.
    pub fn timestamp(self, time: UnixMillis) -> NewRecord {
        NewRecord { timestamp: Some(time), ..self }
    }
}

/// The location of a sent record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordMetadata {
    /// Its topic.
    pub topic: Arc<str>,
    /// Its partition.
    pub partition: PartitionNumber,
    /// Its offset. `None` with `acks=none`, and in the rare case that the record is known to be appended but
    /// the node no longer remembers its offset.
    pub offset: Option<Offset>,
    /// The append time, if the topic uses `LogAppendTime`.
    pub append_time: Option<UnixMillis>,
}

/// A record that was read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// Its topic.
    pub topic: Arc<str>,
    /// Its partition.
    pub partition: PartitionNumber,
    /// Its offset.
    pub offset: Offset,
    /// Its timestamp: the producer's, or the append time if the topic uses `LogAppendTime`.
    pub timestamp: UnixMillis,
    /// Its key; `None` differs from an empty key.
    pub key: Option<Bytes>,
    /// Its value; `None` is a tombstone.
    pub value: Option<Bytes>,
    /// Its headers, in order.
    pub headers: Vec<Header>,
}
