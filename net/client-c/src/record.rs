//! Records as C sees them, and their conversion without copies.

use crate::arguments::{array, unsigned};
use crate::status::Status;
use flumen_client::Record;
use flumen_client::model::{PartitionNumber, UnixMillis};
use flumen_client::nonblocking::RecordRef;
use std::ffi::{c_char, c_void};

/// Borrowed bytes. A null `data` with size 0 is a null key or value, which differs from an empty one.
#[repr(C)]
#[derive(Clone, Copy)]
pub struct flumen_bytes {
    /// The first byte.
    pub data: *const c_void,
    /// The number of bytes.
    pub size: usize,
}

impl flumen_bytes {
    fn of(bytes: Option<&[u8]>) -> flumen_bytes {
        flumen_bytes {
            data: bytes.map_or(std::ptr::null(), <[u8]>::as_ptr).cast(),
            size: bytes.map_or(0, <[u8]>::len),
        }
    }

    unsafe fn get<'a>(self, name: &str) -> Status<Option<&'a [u8]>> {
        // SAFETY: the header's contract.
        let bytes = unsafe { array(self.data.cast(), self.size, name) }?;
        Ok((!self.data.is_null()).then_some(bytes))
    }
}

/// A header of a record.
#[repr(C)]
pub struct flumen_header {
    /// The key, UTF-8 by convention.
    pub key: flumen_bytes,
    /// The value.
    pub value: flumen_bytes,
}

/// The contents of a record. Initialize unused fields to zero.
#[repr(C)]
pub struct flumen_message {
    /// The key.
    pub key: flumen_bytes,
    /// The value. Null is a tombstone.
    pub value: flumen_bytes,
    /// The headers, in order.
    pub headers: *const flumen_header,
    /// The number of headers.
    pub header_count: usize,
    /// Milliseconds since 1970. A producer replaces 0 with the current time.
    pub timestamp_ms: i64,
}

/// A record that was read.
#[repr(C)]
pub struct flumen_record {
    /// Its topic or queue.
    pub topic: *const c_char,
    /// Its partition.
    pub partition: i32,
    /// From a worker, a lower bound on its deliveries, including this one. Otherwise 0.
    pub delivery_count: i32,
    /// Its offset.
    pub offset: i64,
    /// Its contents.
    pub message: flumen_message,
}

/// The memory that the latest `flumen_record` of a handle points to.
#[derive(Default)]
pub(crate) struct RecordOutput {
    topic: String,
    headers: Vec<flumen_header>,
}

// SAFETY: the pointers refer to the record in the same handle, and only C reads them.
unsafe impl Send for RecordOutput {}

impl RecordOutput {
    pub(crate) fn convert(&mut self, record: &Record, delivery_count: u8) -> flumen_record {
        self.topic.clear();
        self.topic.extend([&record.topic, "\0"]);
        self.headers.clear();
        self.headers.extend(record.headers.iter().map(|header| flumen_header {
            key: flumen_bytes::of(Some(&header.key)),
            value: flumen_bytes::of(header.value.as_deref()),
        }));
        let message = flumen_message {
            key: flumen_bytes::of(record.key.as_deref()),
            value: flumen_bytes::of(record.value.as_deref()),
            headers: self.headers.as_ptr(),
            header_count: self.headers.len(),
            timestamp_ms: record.timestamp.0,
        };
        flumen_record {
            topic: self.topic.as_ptr().cast(),
            partition: record.partition.0 as i32,
            delivery_count: delivery_count.into(),
            offset: record.offset.0 as i64,
            message,
        }
    }
}

/// The memory for the records of one send. Its references are valid only during that call.
#[derive(Default)]
pub(crate) struct RecordInput {
    headers: Vec<(&'static [u8], Option<&'static [u8]>)>,
    records: Vec<RecordRef<'static>>,
}

impl RecordInput {
    /// The result must not outlive the call whose arguments it refers to.
    pub(crate) unsafe fn convert(
        &mut self,
        topic: &'static str,
        partition: Option<PartitionNumber>,
        messages: &[flumen_message],
    ) -> Status<&[RecordRef<'_>]> {
        self.records.clear();
        self.headers.clear();
        for message in messages {
            // SAFETY: the header's contract.
            unsafe {
                for header in array(message.headers, message.header_count, "the headers")? {
                    self.headers.push((
                        header.key.get("a header's key")?.unwrap_or_default(),
                        header.value.get("a header's value")?,
                    ));
                }
            }
        }
        // SAFETY: the list does not change until the records that refer to it are cleared.
        let mut rest = unsafe { &*std::ptr::from_ref(self.headers.as_slice()) };
        let template = RecordRef { partition, ..RecordRef::new(topic, &[]) };
        for message in messages {
            let headers = rest.split_off(..message.header_count).unwrap_or_default();
            // SAFETY: the header's contract.
            let (key, value) = unsafe { (message.key.get("the key")?, message.value.get("the value")?) };
            let timestamp = match unsigned::<u64>(message.timestamp_ms, "timestamp_ms")? {
                0 => template.timestamp,
                _ => UnixMillis(message.timestamp_ms),
            };
            self.records.push(RecordRef { timestamp, key, value, headers, ..template });
        }
        Ok(&self.records)
    }
}
