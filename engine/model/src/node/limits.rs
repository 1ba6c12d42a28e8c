//! All limits of a node in one place, each with its reason. *Format* limits are burnt into directories and
//! wires and never differ; *process* limits may differ per node, with values for production and for simulation
//! (small, so that wrap-around and full queues happen all the time). Nothing else in the house holds a limit.

mod clients;
mod formats;
mod groups;
mod nodes;
mod peers;
mod retention;

pub use clients::*;
pub use formats::*;
pub use groups::*;
pub use nodes::*;
pub use peers::*;
pub use retention::*;

/// The largest journal of a shard: positions in each of its files take 32 bits.
pub const JOURNAL_BYTES_MAX: u64 =
    JOURNAL_FILES as u64 * (u32::MAX as u64 / BLOCK_BYTES as u64 * BLOCK_BYTES as u64);
/// Shards of a new directory when nobody says how many. They never change, and each writes a journal at the first start.
pub const DEFAULT_SHARDS_MAX: u16 = 8;
/// All journals of a new directory when nobody says how many or how large: a few seconds of a person's disk.
pub const DEFAULT_JOURNALS_BYTES_MAX: u64 = 4 << 30;
/// All journals of a new directory take one part in so many of the free disk.
pub const JOURNALS_DISK_DIVISOR: u64 = 4;
/// On a small disk a warning is logged with less than one part in so many free, of what the journals leave.
pub const DISK_WARN_DIVISOR: u64 = 8;
/// The same for refusing users' records.
pub const DISK_REFUSE_DIVISOR: u64 = 16;
/// The same for the reserve.
pub const DISK_RESERVE_DIVISOR: u64 = 32;
/// What a disk must have for records beside all that.
pub const RECORDS_SPACE_BYTES_MIN: u64 = 16 << 20;
/// The caches of all shards take one part in so many of the memory.
pub const CACHES_MEMORY_DIVISOR: u64 = 4;
/// Descriptors of a node beside those of shards and connections: listeners, logs, operators, whoever is turned away.
pub const DESCRIPTORS_OF_NODE: u64 = 64;
/// Descriptors of a shard beside its open segments: journal, rings, files that are looked at in passing.
pub const DESCRIPTORS_OF_SHARD: u64 = 32;
/// However few there are, so many are for connections, and for each shard's segments.
pub const DESCRIPTORS_SHARE_MIN: u64 = 16;

/// What a shard has on its way to the device of runs that are written once: the journal's writes queue behind them.
pub const BYPASS_BYTES_IN_FLIGHT_MAX: usize = 4 << 20;

/// The limits of one node's process; they may differ between nodes and between starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Journal bytes of a shard. Recovery reads at most this much; 1 GiB is about a second.
    pub journal_bytes: u64,
    /// Tail cache bytes of a shard: what subscribers near the end are served from.
    pub cache_bytes: usize,
    /// A partition's batches go to its segment once they are so many bytes. Acks beside such a write are late: where
    /// it was measured, 64 KiB raised the 99th percentile of one append at a time, and 256 KiB that of many.
    pub segment_flush_bytes: usize,
    /// Batches of one partition that come together go straight to their segment from so many bytes on, at the price of a second
    /// flush before their ack; 0 never. A full batch of our own client has a little less than 256 KiB.
    pub journal_bypass_bytes_min: usize,
    /// Files of expired segments that a shard keeps for a moment, to write new ones into.
    pub recycled_segments_bytes_max: u64,
    /// A segment rolls at this size unless the topic says otherwise.
    pub segment_bytes: u64,
    /// Largest record batch unless the topic says otherwise; Kafka's `message.max.bytes`.
    pub batch_bytes_max: usize,
    /// Partitions on one shard. Each may cost 16 KiB of memory.
    pub partitions_per_shard_max: usize,
    /// Bytes proposed and not yet committed, per group: bounds memory and recovery.
    pub uncommitted_bytes_per_group_max: usize,
    /// Bytes proposed and not yet durable on a shard; beyond it connections are not read.
    pub in_flight_bytes_per_shard_max: usize,
    /// Catch-up bytes in flight per device, all readers together: decides how much they hurt appends.
    pub read_bytes_in_flight_max: usize,
    /// One catch-up read request.
    pub read_request_bytes: usize,
    /// What a shard may read ahead of Kafka's clients: a megabyte for each partition that one reads from disk.
    pub read_ahead_bytes_max: usize,
    /// Idempotent producers remembered per partition; the least recently used are dropped beyond it.
    pub producers_per_partition_max: usize,
    /// Connections of one node.
    pub connections_max: usize,
    /// Requests in flight on one connection; beyond it the connection is not read.
    pub requests_in_flight_per_connection_max: usize,
    /// Reply bytes queued on one connection; beyond it the connection is not read.
    pub reply_bytes_per_connection_max: usize,
    /// Credit one subscription may hold.
    pub credit_bytes_max: u32,
    /// Subscriptions with push on one connection.
    pub pushes_per_connection_max: usize,
    /// A connection must finish its handshake in this time.
    pub handshake_ms_max: u64,
    /// A connection without a byte for this long is closed.
    pub idle_ms_max: u64,
    /// A connection that takes no reply bytes for this long is closed.
    pub write_stall_ms_max: u64,
    /// A journal idle for this long writes one mark block, so that the last ack leaves evidence.
    pub mark_idle_ms: u64,
    /// Named subscriptions of a node.
    pub consumer_groups_max: usize,
    /// Members of one consumer group.
    pub group_members_max: usize,
    /// The shortest session that a member may ask for; Kafka's `group.min.session.timeout.ms`.
    pub group_session_ms_min: i32,
    /// The longest session that a member may ask for; Kafka's `group.max.session.timeout.ms`.
    pub group_session_ms_max: i32,
    /// How long an empty group waits for more members; Kafka's `group.initial.rebalance.delay.ms`.
    pub group_initial_rebalance_delay_ms: u64,
    /// A group without members is forgotten after this long; Kafka's `offsets.retention.minutes`.
    pub group_retention_ms: u64,
    /// Deletion by age spares a record for this long after its append, or for `retention.ms` if that is shorter.
    pub retention_grace_ms: u64,
    /// So often a node of a cluster reads all that it has stored, to find rot; 0 never.
    pub scrub_interval_ms: u64,
    /// A shard fetches no more than this in a second of the records that its replicas lack: what is written now goes first.
    pub catch_up_bytes_per_second: u64,
    /// The controller begins no further move to a node while those under way have so much to copy there; one always may.
    pub reassignment_bytes_max: u64,
    /// The replicas of a node that has been away for so long are made anew on others; 0 never.
    pub replace_after_ms: u64,
    /// Replicas of topics that name no number, as far as there are nodes: 1 or 3.
    pub default_replicas: usize,
    /// Their partitions.
    pub default_partitions: u32,
    /// A node that joins, or comes back emptied, takes its share without an order.
    pub auto_balance: bool,
    /// Free bytes below which a warning is logged.
    pub disk_warn_bytes: u64,
    /// Free bytes below which users' records are refused.
    pub disk_refuse_bytes: u64,
    /// Bytes of the reserve, in a file of each shard: given back when space is out, so that spreading and deletion
    /// finish; users' records are refused until it is whole again.
    pub disk_reserve_bytes: u64,
    /// Open segment files of a shard; the least recently used are closed beyond it.
    pub open_segments_max: usize,
}

impl Limits {
    /// For a machine that does nothing else.
    pub fn production() -> Limits {
        Limits {
            journal_bytes: 1 << 30,
            cache_bytes: 256 << 20,
            segment_flush_bytes: 128 * 1024,
            journal_bypass_bytes_min: 192 * 1024,
            recycled_segments_bytes_max: 2 << 30,
            segment_bytes: 256 << 20,
            batch_bytes_max: 1024 * 1024 + 12,
            partitions_per_shard_max: 10_000,
            uncommitted_bytes_per_group_max: 16 << 20,
            in_flight_bytes_per_shard_max: 64 << 20,
            read_bytes_in_flight_max: 512 * 1024,
            read_request_bytes: 128 * 1024,
            read_ahead_bytes_max: 32 << 20,
            producers_per_partition_max: 4096,
            connections_max: 20_000,
            requests_in_flight_per_connection_max: 4096,
            reply_bytes_per_connection_max: 4 << 20,
            credit_bytes_max: 64 << 20,
            pushes_per_connection_max: 4096,
            handshake_ms_max: 10_000,
            idle_ms_max: 600_000,
            write_stall_ms_max: 30_000,
            mark_idle_ms: 5,
            consumer_groups_max: 10_000,
            group_members_max: 2_000,
            group_session_ms_min: 6_000,
            group_session_ms_max: 1_800_000,
            group_initial_rebalance_delay_ms: 3_000,
            group_retention_ms: 7 * 24 * 3_600_000,
            retention_grace_ms: 5 * 60_000,
            scrub_interval_ms: 7 * 24 * 3_600_000,
            catch_up_bytes_per_second: 64 << 20,
            reassignment_bytes_max: 4 << 30,
            replace_after_ms: 15 * 60_000,
            default_replicas: REPLICAS_MAX,
            default_partitions: 1,
            auto_balance: true,
            disk_warn_bytes: 8 << 30,
            disk_refuse_bytes: 2 << 30,
            disk_reserve_bytes: 1 << 30,
            open_segments_max: 4096,
        }
    }

    /// For tests, quickstart and small disks: the same code with little of everything.
    pub fn small() -> Limits {
        Limits {
            journal_bytes: JOURNAL_BYTES_MIN,
            cache_bytes: 16 << 20,
            segment_bytes: 16 << 20,
            recycled_segments_bytes_max: 64 << 20,
            disk_warn_bytes: 256 << 20,
            disk_refuse_bytes: 64 << 20,
            disk_reserve_bytes: 16 << 20,
            ..Limits::production()
        }
    }

    /// For simulation: so small that every bound is met within seconds.
    pub fn simulation() -> Limits {
        Limits {
            cache_bytes: 256 * 1024,
            segment_flush_bytes: CHUNK_BYTES,
            journal_bypass_bytes_min: 2 * BLOCK_BYTES,
            recycled_segments_bytes_max: 2 << 20,
            read_ahead_bytes_max: 128 * 1024,
            segment_bytes: 512 * 1024,
            partitions_per_shard_max: 64,
            uncommitted_bytes_per_group_max: 1 << 20,
            in_flight_bytes_per_shard_max: 2 << 20,
            producers_per_partition_max: 8,
            connections_max: 64,
            requests_in_flight_per_connection_max: 32,
            reply_bytes_per_connection_max: 64 * 1024,
            credit_bytes_max: 1 << 20,
            pushes_per_connection_max: 16,
            handshake_ms_max: 1_000,
            idle_ms_max: 30_000,
            write_stall_ms_max: 5_000,
            consumer_groups_max: 16,
            group_members_max: 8,
            group_session_ms_min: 100,
            group_initial_rebalance_delay_ms: 50,
            retention_grace_ms: 0,
            scrub_interval_ms: 2_000,
            reassignment_bytes_max: 4 << 20,
            replace_after_ms: 5_000,
            disk_warn_bytes: 3 << 20,
            disk_refuse_bytes: 2 << 20,
            disk_reserve_bytes: 1 << 20,
            open_segments_max: 8,
            ..Limits::small()
        }
    }
}
