//! How large the state of subscriptions and consumer groups may grow.

use std::time::Duration;

use super::{BLOCK_BYTES, JOURNAL_BYTES_MIN, JOURNAL_FILES};

/// All subscriptions' positions and all groups' members together: twenty groups with positions in 10,000 partitions take
/// a third of it. In memory they take about twice as much.
pub const OFFSETS_BYTES_MAX: u64 = 32 * 1024 * 1024;
/// The same as a part of the journal, into which they are written whole whenever it goes round.
pub const OFFSETS_JOURNAL_DIVISOR: u64 = 4;
/// What the members of one consumer group say and are assigned, in memory: a thousand members that read a hundred topics
/// each, in two protocols, take a third of it.
pub const GROUP_BYTES_MAX: u64 = 16 * 1024 * 1024;
/// Up to this size a group is stored with all that its members said, beyond it with what they said in the chosen protocol.
pub const GROUP_STORED_WHOLE_BYTES_MAX: u64 = 1024 * 1024;
/// One command of the node's own state, such as a group's new generation: an append that the smallest journal takes.
pub const STATE_COMMAND_BYTES_MAX: usize = 3584 * 1024;
/// Protocols that one member of a consumer group names; clients know four or five.
pub const GROUP_PROTOCOLS_MAX: usize = 64;
/// Offsets of a queue from its first unsettled record to the last that a worker may have: bounds what its leader keeps.
pub const SHARE_WINDOW_RECORDS: u64 = 10_000;
/// The same for a share group that owns no queue, unless it says otherwise, and the most that it may say; both are Kafka's.
pub const SHARE_GROUP_WINDOW_RECORDS: (u64, u64) = (2_000, 4_000);
/// Share groups that read one partition, beside a queue's own: what each has settled is a part of the partition's checkpoint.
pub const SHARE_GROUPS_PER_PARTITION_MAX: usize = 100;
/// So many members of a share group all get every partition of a topic; more take turns, so that each partition has about as many.
pub const SHARE_MEMBERS_PER_PARTITION: usize = 100;
/// A consumer whose partitions the coordinator shares is gone when it was not heard of for this long; Kafka's
/// `group.consumer.session.timeout.ms`.
pub const CONSUMER_SESSION_MS: i32 = 45_000;
/// How often such a consumer is to be heard of: more seldom the more there are, up to Kafka's
/// `group.consumer.heartbeat.interval.ms`.
pub const CONSUMER_HEARTBEAT_MS: (i32, i32) = (1_000, 5_000);
/// The same at least while it waits for partitions that others give up.
pub const CONSUMER_WAITING_MS_MIN: i32 = 200;
/// All such consumers together send one heartbeat in so many ms.
pub const CONSUMER_HEARTBEAT_EVERY_MS: i32 = 2;
/// Between two targets of a group lies so much for each member: thousands that start at once get some ten targets a second.
pub const GROUP_ASSIGNMENT_DELAY_PER_MEMBER: Duration = Duration::from_micros(50);
/// The topics that a group wants are looked for again no sooner than this.
pub const GROUP_TOPIC_REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// The longest subscription pattern: a list of about 10,000 topic names.
pub const GROUP_PATTERN_BYTES_MAX: usize = 256 * 1024;
/// The memory that a compiled subscription pattern may take: a base, and an amount for each byte of the pattern.
pub const GROUP_PATTERN_COMPILED_BYTES: (usize, usize) = (256 * 1024, 64);
/// The coordinator lets other tasks run after this many steps of pattern matching, estimated for the worst case.
pub const GROUP_MATCH_STEPS_MAX: u64 = 1_000_000;

const _: () = assert!(
    STATE_COMMAND_BYTES_MAX + 64 * BLOCK_BYTES < JOURNAL_BYTES_MIN as usize / JOURNAL_FILES / 2,
    "a journal file holds two appends"
);
