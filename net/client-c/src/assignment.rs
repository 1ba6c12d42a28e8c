//! The functions that tell a subscriber which partitions it reads, and where.

use crate::arguments::{output, topic_name, unsigned};
use crate::handle;
use crate::status::{Failure, c_string, done};
use crate::subscriber::flumen_subscriber;
use crate::wait::timeout;
use flumen_client::{AssignedPartition, EventKind, PartitionEvent};
use std::ffi::{CString, c_char, c_int};

/// The subscriber reads the partition from now on.
pub const FLUMEN_EVENT_ASSIGNED: c_int = 1;
/// The consumer group takes the partition back. No more records follow, and a commit is possible for ten
/// seconds.
pub const FLUMEN_EVENT_REVOKED: c_int = 2;
/// The partition is gone without that commit, or without a revocation. Its uncommitted records are read
/// again.
pub const FLUMEN_EVENT_LOST: c_int = 3;
/// Records were deleted before they were read. Compaction does not count.
pub const FLUMEN_EVENT_GAP: c_int = 4;
/// The position was beyond the end of the log, and auto.offset.reset has moved it back.
pub const FLUMEN_EVENT_RESET: c_int = 5;

/// A change of a subscriber's partition.
#[repr(C)]
pub struct flumen_event {
    /// The topic.
    pub topic: *const c_char,
    /// The partition.
    pub partition: i32,
    /// A FLUMEN_EVENT constant. Ignore those that you do not know.
    pub kind: c_int,
    /// The position before a gap or a reset; otherwise -1.
    pub from_offset: i64,
    /// The position after a gap or a reset; otherwise -1.
    pub to_offset: i64,
}

/// A partition that a subscriber reads.
#[repr(C)]
pub struct flumen_partition {
    /// The topic.
    pub topic: *const c_char,
    /// The partition.
    pub partition: i32,
    /// 1 if it is paused, and otherwise 0.
    pub is_paused: c_int,
    /// The next offset to read, or -1 while that is unknown.
    pub position: i64,
}

/// All partitions that a subscriber reads.
#[repr(C)]
pub struct flumen_assignment {
    /// The partitions.
    pub partitions: *const flumen_partition,
    /// The number of partitions.
    pub count: usize,
}

/// The memory that the latest assignment and event point to.
#[derive(Default)]
pub(crate) struct AssignmentOutput {
    topics: Vec<CString>,
    partitions: Vec<flumen_partition>,
    event_topic: CString,
}

// SAFETY: the pointers refer to `topics`, and only C reads them.
unsafe impl Send for AssignmentOutput {}

impl AssignmentOutput {
    fn convert(&mut self, assigned: &[AssignedPartition]) -> flumen_assignment {
        self.topics = assigned.iter().map(|one| c_string(&one.topic)).collect();
        let partitions = assigned.iter().zip(&self.topics).map(|(one, topic)| flumen_partition {
            topic: topic.as_ptr(),
            partition: one.partition.0 as i32,
            is_paused: one.is_paused.into(),
            position: one.position.map_or(-1, |position| position.0 as i64),
        });
        self.partitions = partitions.collect();
        flumen_assignment { partitions: self.partitions.as_ptr(), count: self.partitions.len() }
    }

    fn convert_event(&mut self, event: &PartitionEvent) -> flumen_event {
        let (kind, from_offset, to_offset) = match event.kind {
            EventKind::Assigned => (FLUMEN_EVENT_ASSIGNED, -1, -1),
            EventKind::Revoked => (FLUMEN_EVENT_REVOKED, -1, -1),
            EventKind::Lost => (FLUMEN_EVENT_LOST, -1, -1),
            EventKind::Gap { from, to } => (FLUMEN_EVENT_GAP, from.0 as i64, to.0 as i64),
            EventKind::Reset { from, to } => (FLUMEN_EVENT_RESET, from.0 as i64, to.0 as i64),
            _ => (0, -1, -1),
        };
        self.event_topic = c_string(&event.topic);
        flumen_event {
            topic: self.event_topic.as_ptr(),
            partition: event.partition.0 as i32,
            kind,
            from_offset,
            to_offset,
        }
    }
}

/// Returns FLUMEN_OK once every partition has its position, so that no later record is missed; or
/// FLUMEN_AGAIN. A member needs at least one partition. An error is one that a poll would have returned.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn flumen_subscriber_wait_ready(
    subscriber: *mut flumen_subscriber,
    timeout_ms: c_int,
) -> c_int {
    // SAFETY: the header's contract.
    unsafe { handle::with(subscriber, |subscriber| done(subscriber.inner.wait_ready(timeout(timeout_ms)?)?)) }
}

/// Returns the next offset to read in an assigned partition, or FLUMEN_AGAIN while that is unknown.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn flumen_subscriber_position(
    subscriber: *mut flumen_subscriber,
    topic: *const c_char,
    partition: i32,
    timeout_ms: c_int,
    out: *mut i64,
) -> c_int {
    // SAFETY: the header's contract.
    unsafe {
        handle::with(subscriber, |subscriber| {
            let out = output(out)?;
            let partition = unsigned(partition, "the partition")?;
            let offset = subscriber.inner.position(topic_name(topic)?, partition, timeout(timeout_ms)?)?;
            out.write(offset.ok_or(Failure::Again)?.0 as i64);
            Ok(())
        })
    }
}

/// Asks the leader of any partition for its last stable offset: the position of a subscriber that has caught
/// up. After FLUMEN_AGAIN, the next call for the partition continues the same request.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn flumen_subscriber_end_offset(
    subscriber: *mut flumen_subscriber,
    topic: *const c_char,
    partition: i32,
    timeout_ms: c_int,
    out: *mut i64,
) -> c_int {
    // SAFETY: the header's contract.
    unsafe {
        handle::with(subscriber, |subscriber| {
            let out = output(out)?;
            let partition = unsigned(partition, "the partition")?;
            let offset = subscriber.inner.end_offset(topic_name(topic)?, partition, timeout(timeout_ms)?)?;
            out.write(offset.ok_or(Failure::Again)?.0 as i64);
            Ok(())
        })
    }
}

/// Returns the partitions that the subscriber reads now. They are valid until the next call of this function.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn flumen_subscriber_assignment(
    subscriber: *mut flumen_subscriber,
    out: *mut flumen_assignment,
) -> c_int {
    // SAFETY: the header's contract.
    unsafe {
        handle::with(subscriber, |subscriber| {
            output(out)?.write(subscriber.assignment.convert(&subscriber.inner.assignment()));
            Ok(())
        })
    }
}

/// Returns the next event that the other calls have noticed, or FLUMEN_AGAIN. It is valid until the next one.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn flumen_subscriber_next_event(
    subscriber: *mut flumen_subscriber,
    out: *mut flumen_event,
) -> c_int {
    // SAFETY: the header's contract.
    unsafe {
        handle::with(subscriber, |subscriber| {
            let out = output(out)?;
            let event = subscriber.inner.next_event().ok_or(Failure::Again)?;
            out.write(subscriber.assignment.convert_event(&event));
            Ok(())
        })
    }
}
