//! The functions of subscribers and consumer group members.

use crate::arguments::{output, topic_name, unsigned};
use crate::assignment::AssignmentOutput;
use crate::config::{flumen_config, wrong};
use crate::handle;
use crate::producer::FLUMEN_PARTITION_ANY;
use crate::record::{RecordOutput, flumen_record};
use crate::status::{Failure, Status, done};
use crate::wait::{flumen_wait_info, timeout, wait_info};
use flumen_client::model::{Offset, UnixMillis};
use flumen_client::nonblocking::{Subscriber, Waker};
use flumen_client::{GroupSettings, Start, SubscriberSettings};
use std::ffi::{c_char, c_int};

/// Seeks to the end of the log.
pub const FLUMEN_OFFSET_LATEST: i64 = -1;
/// Seeks to the log start offset.
pub const FLUMEN_OFFSET_EARLIEST: i64 = -2;

/// Reads records, alone or as a member of a consumer group.
pub struct flumen_subscriber {
    pub(crate) inner: Subscriber,
    pub(crate) assignment: AssignmentOutput,
    output: RecordOutput,
}

fn one_or_all(partition: i32) -> Status<Option<u32>> {
    (partition != FLUMEN_PARTITION_ANY).then(|| unsigned(partition, "the partition")).transpose()
}

impl handle::Value for flumen_subscriber {
    fn waker(&self) -> Option<Waker> {
        Some(self.inner.waker())
    }
}

/// Creates a subscriber without topics. With the setting group.id, it is a member of that consumer group.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn flumen_subscriber_new(
    config: *const flumen_config,
    out: *mut *mut flumen_subscriber,
) -> c_int {
    // SAFETY: the header's contract.
    unsafe {
        handle::create(out, || {
            let config = handle::shared(config)?;
            let client = config.client()?;
            let GroupSettings { start, out_of_range, .. } = &config.reading;
            let mut inner = match (&config.group_id, config.subscription.clone()) {
                (None, name) => client.subscriber(SubscriberSettings {
                    name,
                    start: *start,
                    out_of_range: *out_of_range,
                    ..Default::default()
                }),
                (Some(group), None) => client.consumer_group(group, &[], config.reading.clone()),
                (Some(_), Some(_)) => Err(wrong("set either group.id or subscription.name, not both")),
            }?;
            if config.demands_auto_commit && config.subscription.is_some() {
                inner.enable_auto_commit()?;
            }
            if config.stops_at_events {
                inner.stop_at_events();
            }
            Ok(flumen_subscriber {
                inner,
                assignment: AssignmentOutput::default(),
                output: RecordOutput::default(),
            })
        })
    }
}

/// Subscribes to a partition, or with FLUMEN_PARTITION_ANY to the whole topic. A group member must use the
/// latter.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn flumen_subscriber_subscribe(
    subscriber: *mut flumen_subscriber,
    topic: *const c_char,
    partition: i32,
) -> c_int {
    // SAFETY: the header's contract.
    unsafe {
        handle::with(subscriber, |subscriber| {
            match partition {
                FLUMEN_PARTITION_ANY => subscriber.inner.add_topic(topic_name(topic)?),
                _ => {
                    subscriber.inner.add_partition(topic_name(topic)?, unsigned(partition, "the partition")?)
                }
            }
            Ok(())
        })
    }
}

/// Ends a subscription to a partition, or with FLUMEN_PARTITION_ANY all subscriptions to the topic.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn flumen_subscriber_unsubscribe(
    subscriber: *mut flumen_subscriber,
    topic: *const c_char,
    partition: i32,
) -> c_int {
    // SAFETY: the header's contract.
    unsafe {
        handle::with(subscriber, |subscriber| {
            Ok(subscriber.inner.remove(topic_name(topic)?, one_or_all(partition)?)?)
        })
    }
}

/// Holds back the records of a partition until it is resumed or reassigned. FLUMEN_PARTITION_ANY pauses the
/// topic, including the partitions that are assigned later. A member must keep polling.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn flumen_subscriber_pause(
    subscriber: *mut flumen_subscriber,
    topic: *const c_char,
    partition: i32,
) -> c_int {
    // SAFETY: the header's contract.
    unsafe {
        handle::with(subscriber, |subscriber| {
            Ok(subscriber.inner.pause(topic_name(topic)?, one_or_all(partition)?)?)
        })
    }
}

/// Continues a partition, or with FLUMEN_PARTITION_ANY the topic, after the last record that was polled.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn flumen_subscriber_resume(
    subscriber: *mut flumen_subscriber,
    topic: *const c_char,
    partition: i32,
) -> c_int {
    // SAFETY: the header's contract.
    unsafe {
        handle::with(subscriber, |subscriber| {
            Ok(subscriber.inner.resume(topic_name(topic)?, one_or_all(partition)?)?)
        })
    }
}

/// Moves a partition that this subscriber reads to an offset, FLUMEN_OFFSET_EARLIEST or FLUMEN_OFFSET_LATEST.
/// Directly after a subscription to the whole topic, it takes effect with the topic's first assignment.
/// If that lacks the partition, a poll returns the error.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn flumen_subscriber_seek(
    subscriber: *mut flumen_subscriber,
    topic: *const c_char,
    partition: i32,
    offset: i64,
) -> c_int {
    // SAFETY: the header's contract.
    unsafe {
        handle::with(subscriber, |subscriber| {
            let to = match offset {
                FLUMEN_OFFSET_EARLIEST => Start::Earliest,
                FLUMEN_OFFSET_LATEST => Start::Latest,
                _ => Start::Offset(Offset(unsigned(offset, "the offset")?)),
            };
            Ok(subscriber.inner.seek(topic_name(topic)?, unsigned(partition, "the partition")?, to)?)
        })
    }
}

/// Moves a partition to its first record at or after a time.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn flumen_subscriber_seek_time(
    subscriber: *mut flumen_subscriber,
    topic: *const c_char,
    partition: i32,
    timestamp_ms: i64,
) -> c_int {
    // SAFETY: the header's contract.
    unsafe {
        handle::with(subscriber, |subscriber| {
            unsigned::<u64>(timestamp_ms, "timestamp_ms")?;
            let to = Start::Time(UnixMillis(timestamp_ms));
            Ok(subscriber.inner.seek(topic_name(topic)?, unsigned(partition, "the partition")?, to)?)
        })
    }
}

/// Returns the next record, or FLUMEN_AGAIN. An error stops one partition, and the others continue.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn flumen_subscriber_poll(
    subscriber: *mut flumen_subscriber,
    timeout_ms: c_int,
    out: *mut flumen_record,
) -> c_int {
    // SAFETY: the header's contract.
    unsafe {
        handle::with(subscriber, |subscriber| {
            let out = output(out)?;
            let record = subscriber.inner.poll(timeout(timeout_ms)?)?.ok_or(Failure::Again)?;
            out.write(subscriber.output.convert(record, 0));
            Ok(())
        })
    }
}

/// Keeps the group membership without taking a record. A member must call this or poll every few seconds.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn flumen_subscriber_keep_alive(subscriber: *mut flumen_subscriber) -> c_int {
    // SAFETY: the header's contract.
    unsafe {
        handle::with(subscriber, |subscriber| {
            subscriber.inner.keep_alive();
            Ok(())
        })
    }
}

/// Starts to commit the offsets after all records that were polled. It needs group.id or subscription.name.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn flumen_subscriber_commit(subscriber: *mut flumen_subscriber) -> c_int {
    // SAFETY: the header's contract.
    unsafe { handle::with(subscriber, |subscriber| Ok(subscriber.inner.commit()?)) }
}

/// Starts to commit an offset, that of the next record to read, in an assigned partition. The position stays.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn flumen_subscriber_commit_offset(
    subscriber: *mut flumen_subscriber,
    topic: *const c_char,
    partition: i32,
    offset: i64,
) -> c_int {
    // SAFETY: the header's contract.
    unsafe {
        handle::with(subscriber, |subscriber| {
            let partition = unsigned(partition, "the partition")?;
            let offset = Offset(unsigned(offset, "the offset")?);
            Ok(subscriber.inner.commit_offset(topic_name(topic)?, partition, offset)?)
        })
    }
}

/// Returns the result of the commits since the last result, or FLUMEN_AGAIN.
/// FLUMEN_ERROR_UNKNOWN_MEMBER means that the member lost a partition before its records were committed.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn flumen_subscriber_flush(
    subscriber: *mut flumen_subscriber,
    timeout_ms: c_int,
) -> c_int {
    // SAFETY: the header's contract.
    unsafe { handle::with(subscriber, |subscriber| done(subscriber.inner.flush(timeout(timeout_ms)?)?)) }
}

/// Flushes, and leaves the consumer group. Call it again after FLUMEN_AGAIN.
/// It makes a commit of its own only with subscription.name and enable.auto.commit=true.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn flumen_subscriber_close(
    subscriber: *mut flumen_subscriber,
    timeout_ms: c_int,
) -> c_int {
    // SAFETY: the header's contract.
    unsafe { handle::with(subscriber, |subscriber| done(subscriber.inner.close(timeout(timeout_ms)?)?)) }
}

/// Makes the poll that waits now, or else the next that finds nothing, return FLUMEN_AGAIN.
/// Any thread or signal handler may call it until the handle is freed.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn flumen_subscriber_wake(subscriber: *const flumen_subscriber) -> c_int {
    // SAFETY: the header's contract.
    unsafe { handle::wake(subscriber) }
}

/// Says when to poll again.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn flumen_subscriber_wait_info(
    subscriber: *mut flumen_subscriber,
    out: *mut flumen_wait_info,
) -> c_int {
    // SAFETY: the header's contract.
    unsafe {
        handle::with(subscriber, |subscriber| {
            output(out)?.write(wait_info(subscriber.inner.timeout(), &subscriber.inner));
            Ok(())
        })
    }
}

/// Returns the connection error that the subscriber is retrying, if there is one. For logs and health checks.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn flumen_subscriber_connection_error(subscriber: *mut flumen_subscriber) -> c_int {
    // SAFETY: the header's contract.
    unsafe {
        handle::with(subscriber, |subscriber| Ok(subscriber.inner.connection_error().map_or(Ok(()), Err)?))
    }
}

/// Frees a subscriber. A member that was not closed tries to leave its group, without waiting. Null is
/// ignored.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn flumen_subscriber_free(subscriber: *mut flumen_subscriber) {
    // SAFETY: the header's contract.
    unsafe { handle::free(subscriber) }
}
