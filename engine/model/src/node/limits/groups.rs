//! Limits on consumer groups, share groups and subscriptions.

use std::time::Duration;

use super::{BLOCK_BYTES, JOURNAL_BYTES_MIN, JOURNAL_FILES};

/// The most bytes of committed offsets and group membership together. Twenty groups with offsets in 10,000
/// partitions take a third of it. In memory the state takes about twice as much.
pub const OFFSETS_BYTES_MAX: u64 = 32 * 1024 * 1024;
/// Committed offsets and group membership are limited to 1/n of the journal, since they are checkpointed in
/// full each time the journal wraps around.
pub const OFFSETS_JOURNAL_DIVISOR: u64 = 4;
/// The most memory for the metadata and assignments of one consumer group's members. A thousand members that
/// subscribe to a hundred topics each, with two protocols, take a third of it.
pub const GROUP_BYTES_MAX: u64 = 16 * 1024 * 1024;
/// A group up to this size is stored with its members' metadata for all protocols. A larger group is stored
/// with the metadata of the selected protocol only.
pub const GROUP_STORED_WHOLE_BYTES_MAX: u64 = 1024 * 1024;
/// The largest command of an internal state machine, such as a consumer group's new generation. It must fit
/// in one append to the smallest journal.
pub const STATE_COMMAND_BYTES_MAX: usize = 3584 * 1024;
/// The most protocols that a consumer group member may list. Clients have four or five.
pub const GROUP_PROTOCOLS_MAX: usize = 64;
/// The in-flight window of a queue: the most records of a partition that were acquired and are not finished.
/// It bounds the leader's state.
pub const SHARE_WINDOW_RECORDS: u64 = 10_000;
/// A partition with `queue.order=key` looks at no later job while this many wait for an earlier job with
/// their key.
pub const BLOCKED_JOBS_MAX: usize = 2_000_000;
/// A queue's partition looks at no later job while the leader has read this many unfinished jobs, of which
/// consecutive ones with one key count as one. Each can add a range of finished jobs to the partition's
/// checkpoint.
pub const INDEXED_JOBS_MAX: usize = 200_000;
/// The most jobs of a partition that wait for their due time.
pub const SCHEDULED_JOBS_MAX: usize = 100_000;
/// How far ahead a due time may be.
pub const DUE_DAYS_MAX: i64 = 31;
/// The default and the maximum in-flight window of a share group on a topic that is not its queue. Both
/// values are Kafka's.
pub const SHARE_GROUP_WINDOW_RECORDS: (u64, u64) = (2_000, 4_000);
/// The most share groups that read one partition, besides a queue's own. The acknowledgement state of each is
/// part of the partition's checkpoint.
pub const SHARE_GROUPS_PER_PARTITION_MAX: usize = 100;
/// Up to this many members of a share group are all assigned every partition of a topic. With more members,
/// each partition is assigned to about this many.
pub const SHARE_MEMBERS_PER_PARTITION: usize = 100;
/// The session timeout of a consumer that uses server-side assignment (KIP-848); Kafka's
/// `group.consumer.session.timeout.ms`.
pub const CONSUMER_SESSION_MS: i32 = 45_000;
/// The range of such a consumer's heartbeat interval. The interval grows with the number of consumers, up to
/// Kafka's `group.consumer.heartbeat.interval.ms`.
pub const CONSUMER_HEARTBEAT_MS: (i32, i32) = (1_000, 5_000);
/// The shortest heartbeat interval, for a consumer that is waiting for other members to revoke partitions.
pub const CONSUMER_WAITING_MS_MIN: i32 = 200;
/// The heartbeat interval is scaled so that all such consumers together send one heartbeat per this many
/// milliseconds.
pub const CONSUMER_HEARTBEAT_EVERY_MS: i32 = 2;
/// The minimum time between two target assignments of a group, per member. A group whose thousands of members
/// start at once gets about ten assignments per second.
pub const GROUP_ASSIGNMENT_DELAY_PER_MEMBER: Duration = Duration::from_micros(50);
/// The minimum interval between two lookups of the topics that a group subscribes to.
pub const GROUP_TOPIC_REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// The longest subscription pattern: a list of about 10,000 topic names.
pub const GROUP_PATTERN_BYTES_MAX: usize = 256 * 1024;
/// The memory that a compiled subscription pattern may take: a base, and an amount for each byte of the
/// pattern.
pub const GROUP_PATTERN_COMPILED_BYTES: (usize, usize) = (256 * 1024, 64);
/// The coordinator lets other tasks run after this many steps of pattern matching, estimated for the worst
/// case.
pub const GROUP_MATCH_STEPS_MAX: u64 = 1_000_000;

const _: () = assert!(
    STATE_COMMAND_BYTES_MAX + 64 * BLOCK_BYTES < JOURNAL_BYTES_MIN as usize / JOURNAL_FILES / 2,
    "a journal file holds two appends"
);
