//! The producer's functions.

use crate::arguments::{array, output, topic_name, unsigned};
use crate::config::flumen_config;
use crate::handle;
use crate::record::{RecordInput, flumen_message};
use crate::status::{FLUMEN_OK, Failure, c_string, done};
use crate::wait::{flumen_wait_info, timeout, wait_info};
use flumen_client::model::{Offset, PartitionNumber};
use flumen_client::nonblocking::{Delivery, Producer, SendError, Waker};
use std::ffi::{CString, c_char, c_int};

/// A producer chooses the partition by key, as Kafka's Java client does. A subscriber reads all partitions.
pub const FLUMEN_PARTITION_ANY: i32 = -1;

/// Sends records.
pub struct flumen_producer {
    inner: Producer,
    input: RecordInput,
    delivery_error: CString,
}

/// The result of a send. A number that is unknown or does not apply is -1.
#[repr(C)]
pub struct flumen_delivery {
    /// The tag of the send.
    pub tag: u64,
    /// FLUMEN_OK, or the error. After FLUMEN_ERROR_TIMEOUT, the records may or may not be stored.
    pub code: c_int,
    /// The partition. It is -1 only if a record with FLUMEN_PARTITION_ANY failed before one was chosen.
    pub partition: i32,
    /// The offset of the first record.
    pub offset: i64,
    /// With FLUMEN_ERROR_OFFSET_MISMATCH, the offset at which the partition ends.
    pub end_offset: i64,
    /// The leader's timestamp, if the topic uses LogAppendTime.
    pub append_time_ms: i64,
    /// The error's message, or an empty string.
    pub error: *const c_char,
}

impl flumen_producer {
    fn delivery(&mut self, Delivery { tag, partition, result, .. }: Delivery) -> flumen_delivery {
        let number = |offset: Option<Offset>| offset.map_or(-1, |offset| offset.0 as i64);
        let empty = flumen_delivery {
            tag,
            code: FLUMEN_OK,
            partition: partition.map_or(-1, |partition| partition.0 as i32),
            offset: -1,
            end_offset: -1,
            append_time_ms: -1,
            error: c"".as_ptr(),
        };
        match result {
            Ok(stored) => flumen_delivery {
                offset: number(stored.offset),
                append_time_ms: stored.append_time.map_or(-1, |time| time.0),
                ..empty
            },
            Err(error) => {
                self.delivery_error = c_string(&error.message);
                flumen_delivery {
                    code: error.code as c_int,
                    end_offset: number(error.end_offset()),
                    error: self.delivery_error.as_ptr(),
                    ..empty
                }
            }
        }
    }
}

impl From<SendError> for Failure {
    fn from(error: SendError) -> Failure {
        match error {
            SendError::Full => Failure::Again,
            SendError::Invalid(error) => error.into(),
        }
    }
}

impl handle::Value for flumen_producer {
    fn waker(&self) -> Option<Waker> {
        Some(self.inner.waker())
    }
}

/// Creates a producer, which connects on its first send.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn flumen_producer_new(
    config: *const flumen_config,
    out: *mut *mut flumen_producer,
) -> c_int {
    // SAFETY: the header's contract.
    unsafe {
        handle::create(out, || {
            let config = handle::shared(config)?;
            let inner = config.client()?.producer(config.producer()?)?;
            Ok(flumen_producer { inner, input: RecordInput::default(), delivery_error: CString::default() })
        })
    }
}

/// Copies a record and starts to send it. After FLUMEN_OK, a poll returns one delivery with this tag.
/// FLUMEN_AGAIN means that the buffer is full.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn flumen_producer_send(
    producer: *mut flumen_producer,
    topic: *const c_char,
    partition: i32,
    message: *const flumen_message,
    tag: u64,
) -> c_int {
    // SAFETY: the header's contract.
    unsafe {
        handle::with(producer, |producer| {
            let partition = match partition {
                FLUMEN_PARTITION_ANY => None,
                _ => Some(PartitionNumber(unsigned(partition, "the partition")?)),
            };
            let records =
                producer.input.convert(topic_name(topic)?, partition, array(message, 1, "the message")?)?;
            Ok(producer.inner.send(&records[0], tag)?)
        })
    }
}

/// Like flumen_producer_send, but appends the records, all or none, only if the partition ends at
/// expected_offset. If their delivery fails, so do all later sends to the partition, until
/// flumen_producer_resume.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn flumen_producer_send_at(
    producer: *mut flumen_producer,
    topic: *const c_char,
    partition: i32,
    expected_offset: i64,
    messages: *const flumen_message,
    count: usize,
    tag: u64,
) -> c_int {
    // SAFETY: the header's contract.
    unsafe {
        handle::with(producer, |producer| {
            let partition = Some(PartitionNumber(unsigned(partition, "the partition")?));
            let expected = Offset(unsigned(expected_offset, "the expected offset")?);
            let records = producer.input.convert(
                topic_name(topic)?,
                partition,
                array(messages, count, "the messages")?,
            )?;
            Ok(producer.inner.send_at(records, expected, tag)?)
        })
    }
}

/// Accepts records for a partition again after a conditional append has failed.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn flumen_producer_resume(
    producer: *mut flumen_producer,
    topic: *const c_char,
    partition: i32,
) -> c_int {
    // SAFETY: the header's contract.
    unsafe {
        handle::with(producer, |producer| {
            producer.inner.resume(topic_name(topic)?, unsigned(partition, "the partition")?);
            Ok(())
        })
    }
}

/// Returns the next delivery, or FLUMEN_AGAIN. Check the delivery's own code.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn flumen_producer_poll(
    producer: *mut flumen_producer,
    timeout_ms: c_int,
    out: *mut flumen_delivery,
) -> c_int {
    // SAFETY: the header's contract.
    unsafe {
        handle::with(producer, |producer| {
            let out = output(out)?;
            let delivery = producer.inner.poll_delivery(timeout(timeout_ms)?).ok_or(Failure::Again)?;
            out.write(producer.delivery(delivery));
            Ok(())
        })
    }
}

/// Sends all buffered records. FLUMEN_OK means that all deliveries are ready to be polled, not that they
/// succeeded.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn flumen_producer_flush(producer: *mut flumen_producer, timeout_ms: c_int) -> c_int {
    // SAFETY: the header's contract.
    unsafe { handle::with(producer, |producer| done(producer.inner.flush(timeout(timeout_ms)?))) }
}

/// Makes the poll that waits now, or else the next that finds nothing, return FLUMEN_AGAIN.
/// Any thread or signal handler may call it until the handle is freed.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn flumen_producer_wake(producer: *const flumen_producer) -> c_int {
    // SAFETY: the header's contract.
    unsafe { handle::wake(producer) }
}

/// Says when to poll again.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn flumen_producer_wait_info(
    producer: *mut flumen_producer,
    out: *mut flumen_wait_info,
) -> c_int {
    // SAFETY: the header's contract.
    unsafe {
        handle::with(producer, |producer| {
            output(out)?.write(wait_info(producer.inner.timeout(), &producer.inner));
            Ok(())
        })
    }
}

/// Returns the connection error that the producer is retrying, if there is one. For logs and health checks.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn flumen_producer_connection_error(producer: *mut flumen_producer) -> c_int {
    // SAFETY: the header's contract.
    unsafe { handle::with(producer, |producer| Ok(producer.inner.connection_error().map_or(Ok(()), Err)?)) }
}

/// Frees a producer. Records without a delivery may be lost, so flush first. Null is ignored.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn flumen_producer_free(producer: *mut flumen_producer) {
    // SAFETY: the header's contract.
    unsafe { handle::free(producer) }
}
