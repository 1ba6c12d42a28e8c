//! All limits of a node, each with its rationale.
//!
//! *Format* limits are fixed by the disk and wire formats, and are the same on every node. *Process* limits
//! ([`Limits`]) may differ between nodes. They have production values, and small simulation values that make
//! wrap-around and full queues frequent. No other crate defines a limit.

mod clients;
mod formats;
mod groups;
mod nodes;
mod peers;
mod retention;
mod security;
mod transactions;

pub use clients::*;
pub use formats::*;
pub use groups::*;
pub use nodes::*;
pub use peers::*;
pub use retention::*;
pub use security::*;
pub use transactions::*;

/// The largest journal of a shard. Positions within a journal file must fit in 32 bits.
pub const JOURNAL_BYTES_MAX: u64 =
    JOURNAL_FILES as u64 * (u32::MAX as u64 / BLOCK_BYTES as u64 * BLOCK_BYTES as u64);
/// The most shards that a new data directory gets by default. The count never changes, and each shard
/// preallocates a journal at the first start.
pub const DEFAULT_SHARDS_MAX: u16 = 8;
/// The most data directories of a node.
pub const DATA_DIRECTORIES_MAX: usize = 64;
/// The default cap on the total journal size of a new data directory. A desktop disk writes this much in a
/// few seconds.
pub const DEFAULT_JOURNALS_BYTES_MAX: u64 = 4 << 30;
/// By default the journals of a new data directory take at most 1/n of the free disk space.
pub const JOURNALS_DISK_DIVISOR: u64 = 4;
/// On a small disk, the low-space warning threshold is 1/n of the space that the journals leave.
pub const DISK_WARN_DIVISOR: u64 = 8;
/// As [`DISK_WARN_DIVISOR`], for the threshold at which produce requests are rejected.
pub const DISK_REFUSE_DIVISOR: u64 = 16;
/// As [`DISK_WARN_DIVISOR`], for the size of the disk reserve.
pub const DISK_RESERVE_DIVISOR: u64 = 32;
/// The minimum disk space that must remain for records after the journals and these thresholds.
pub const RECORDS_SPACE_BYTES_MIN: u64 = 16 << 20;
/// By default the caches of all shards take at most 1/n of the memory.
pub const CACHES_MEMORY_DIVISOR: u64 = 4;
/// A reader of a segment fills a buffer of about this size at a time, or that of a larger batch.
pub const READ_BUFFER_BYTES: usize = 1 << 20;
/// A smaller batch is copied when it arrives. Others stay in their receive buffer until they are written, and
/// the cache then shares the buffer of that write.
pub const SHARED_BATCH_BYTES_MIN: usize = 2048;
/// The file descriptors that a node needs besides those of shards and connections: for listeners, logs,
/// operator requests, and connections that are being rejected.
pub const DESCRIPTORS_OF_NODE: u64 = 64;
/// The file descriptors that a shard needs besides its open segments: for the journal, io_uring instances,
/// and files that are opened briefly.
pub const DESCRIPTORS_OF_SHARD: u64 = 32;
/// The minimum number of file descriptors for connections, and for each shard's segments, however low the
/// process limit is.
pub const DESCRIPTORS_SHARE_MIN: u64 = 16;

/// The most bytes of journal-bypass writes that a shard has in flight. Journal writes queue behind them in
/// the device.
pub const BYPASS_BYTES_IN_FLIGHT_MAX: usize = 4 << 20;

/// A producer may retry a batch for this long: librdkafka's delivery timeout.
pub const PRODUCER_RETRY_WINDOW: std::time::Duration = std::time::Duration::from_secs(300);
/// A partition may keep this many producers however many the rest of its shard has.
pub const PRODUCERS_PER_PARTITION_GUARANTEED: usize = 4096;
/// Above [`PRODUCERS_PER_PARTITION_GUARANTEED`], the partitions of a shard share this multiple of
/// [`Limits::producers_per_shard_max`].
pub const PRODUCER_BUDGET_FACTOR: usize = 10;

/// The limits of one node's process. They may differ between nodes and between restarts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The size of each shard's journal (write-ahead log) in bytes. Recovery reads up to three times this
    /// much, however much is stored: it scans the journal twice, and reads the batches that bypassed it
    /// (capped at this size) once. A larger journal needs fewer checkpoints and takes longer to recover.
    pub journal_bytes: u64,
    /// The size of each shard's tail cache in bytes. Consumers near the end of a partition are served from it
    /// without disk reads.
    pub cache_bytes: usize,
    /// Whether the cache takes all its memory after startup.
    pub prefaults_cache: bool,
    /// A partition's batches are flushed to its segment once this many bytes have accumulated. A flush delays
    /// concurrent acks: in measurements, 64 KiB raised the p99 latency with one append in flight, and 256 KiB
    /// raised it with many.
    pub segment_flush_bytes: usize,
    /// Batches that arrive together for one partition and total at least this many bytes bypass the journal,
    /// and are written directly to their segment. This halves the bytes written and costs a second fsync
    /// before the ack. 0 disables the bypass. A full batch of the native client is slightly under 256 KiB.
    pub journal_bypass_bytes_min: usize,
    /// Beside small appends, the slices of a bypass write are spread over at most this many milliseconds. On a
    /// drive with a volatile cache, each small append flushes the slices that were written before it.
    pub journal_bypass_delay_ms_max: u64,
    /// The most bytes of expired segment files that a shard keeps briefly, to reuse them for new segments.
    pub recycled_segments_bytes_max: u64,
    /// The default size in bytes at which a segment rolls; a topic's `segment.bytes` overrides it.
    pub segment_bytes: u64,
    /// The default maximum size of a record batch in bytes; Kafka's `message.max.bytes`. A topic's
    /// `max.message.bytes` overrides it.
    pub batch_bytes_max: usize,
    /// The most partitions on one shard.
    pub partitions_per_shard_max: usize,
    /// The most bytes per Raft group that are proposed and not yet committed. It bounds memory use and
    /// recovery.
    pub uncommitted_bytes_per_group_max: usize,
    /// The most bytes per shard that are proposed and not yet durable. Above it, the node stops reading from
    /// connections.
    pub in_flight_bytes_per_shard_max: usize,
    /// The most bytes of disk reads in flight for all lagging consumers together. The device's scheduler
    /// allows less while producers write.
    pub read_bytes_in_flight_max: usize,
    /// The largest size in bytes of one disk read for a lagging consumer.
    pub read_request_bytes: usize,
    /// The most bytes that a shard reads ahead for Kafka consumers. Each partition that is being read from
    /// disk takes 1 MiB.
    pub read_ahead_bytes_max: usize,
    /// The most idempotent producers whose state a partition keeps. Above it, each new one replaces
    /// another.
    pub producers_per_partition_max: usize,
    /// The producer states of a shard, one for each producer in each partition, above which idle ones are
    /// evicted.
    pub producers_per_shard_max: usize,
    /// How long a partition keeps the state of an idle producer; Kafka's `producer.id.expiration.ms`.
    pub producer_id_retention_ms: u64,
    /// The most client connections to a node.
    pub connections_max: usize,
    /// The maximum number of client connections from one address.
    pub connections_per_address_max: usize,
    /// The addresses that have another maximum.
    pub connections_per_address_overrides: super::address_limits::AddressLimits,
    /// The most requests in flight on one connection. Above it, the node stops reading from the connection.
    pub requests_in_flight_per_connection_max: usize,
    /// The most response bytes queued on one connection. Above it, the node stops reading from the
    /// connection.
    pub reply_bytes_per_connection_max: usize,
    /// The largest Kafka fetch response; Kafka's `fetch.max.bytes`. Only a client that is catching up gets more
    /// than `reply_bytes_per_connection_max`.
    pub fetch_bytes_max: usize,
    /// The most flow-control credit, in bytes, that one subscription may hold.
    pub credit_bytes_max: u32,
    /// The most push subscriptions on one connection.
    pub pushes_per_connection_max: usize,
    /// The handshake timeout of a connection, in milliseconds.
    pub handshake_ms_max: u64,
    /// The idle timeout of a connection, in milliseconds.
    pub idle_ms_max: u64,
    /// A connection whose client reads no response bytes for this many milliseconds is closed.
    pub write_stall_ms_max: u64,
    /// After this many idle milliseconds the journal writes a mark block. The mark proves to recovery that
    /// the preceding write was durable.
    pub mark_idle_ms: u64,
    /// The most consumer groups and named subscriptions.
    pub consumer_groups_max: usize,
    /// The most members in one consumer group.
    pub group_members_max: usize,
    /// The shortest session timeout that a member may request; Kafka's `group.min.session.timeout.ms`.
    pub group_session_ms_min: i32,
    /// The longest session timeout that a member may request; Kafka's `group.max.session.timeout.ms`.
    pub group_session_ms_max: i32,
    /// How long the first rebalance of an empty consumer group waits for more members; Kafka's
    /// `group.initial.rebalance.delay.ms`.
    pub group_initial_rebalance_delay_ms: u64,
    /// How long a consumer group without members keeps its committed offsets; Kafka's
    /// `offsets.retention.minutes`.
    pub group_retention_ms: u64,
    /// The longest transaction timeout that a producer may request; Kafka's `transaction.max.timeout.ms`.
    pub transaction_timeout_ms_max: u32,
    /// The most transactional ids. Each takes about 300 bytes of memory on every node.
    pub transactional_ids_max: u32,
    /// How long an unused transactional id is kept; Kafka's `transactional.id.expiration.ms`.
    pub transactional_id_retention_ms: u64,
    /// Time-based retention keeps a record for at least this long after its append, or for `retention.ms` if
    /// that is shorter, so that consumers see records with old timestamps.
    pub retention_grace_ms: u64,
    /// The interval in milliseconds at which a cluster node reads all its stored data to detect corruption. 0
    /// disables scrubbing.
    pub scrub_interval_ms: u64,
    /// The per-shard rate limit for replica catch-up after a reassignment or an outage. Replication of new
    /// records has priority. A higher limit shortens recovery and raises produce latency.
    pub catch_up_bytes_per_second: u64,
    /// The memory in bytes of a shard's indexes of ordered and scheduled jobs.
    pub job_index_bytes: usize,
    /// The size in bytes of a compaction pass's key map, at about 30 bytes per key. A pass with more dirty
    /// keys takes several rounds, each of which reads the cleaned part of the partition again.
    pub compaction_map_bytes: usize,
    /// The rate limit for a compaction pass's reads and writes while the node takes appends. It rises with
    /// the rate at which compacted partitions grow. 0 is unlimited.
    pub compaction_bytes_per_second: u64,
    /// The rate at which a node frees disk space while it takes appends, in addition to twice their rate. 0
    /// is unlimited.
    pub deletion_bytes_per_second: u64,
    /// The lowest rate of a shard's disk reads while producers write. 0 gives their acks no priority.
    pub read_bytes_per_second_min: u64,
    /// An ack that takes this long is recorded as a stall. 0 disables the stall recorder.
    pub stall_threshold_ms: u64,
    /// The least time by which a slow drive lags behind the other replicas. 0 disables the comparison.
    pub slow_drive_ms_min: u64,
    /// The rate limit of a shard's mirrors; 0 is unlimited.
    pub mirror_bytes_per_second_max: u64,
    /// The rate at which a shard copies a mirror's backlog while the node has producers; 0 is unlimited.
    pub mirror_backlog_bytes_per_second: u64,
    /// The size at which a tiered partition uploads an object.
    pub tiering_object_bytes: usize,
    /// The age in milliseconds at which it uploads a smaller one.
    pub tiering_upload_ms: u64,
    /// A node's memory for records from the object store.
    pub tiering_cache_bytes: usize,
    /// The objects in one page of a manifest.
    pub tiering_page_objects: usize,
    /// The milliseconds between a node's checks of the object store, and between the controller's looks for a
    /// copy.
    pub tiering_check_ms: u64,
    /// The interval in milliseconds at which a shard checks its compacted partitions. Retries and the delay
    /// between replicas are multiples of it.
    pub compaction_check_ms: u64,
    /// The controller starts no further reassignment to a node while the running ones have this many bytes
    /// left to copy there. One reassignment is always allowed.
    pub reassignment_bytes_max: u64,
    /// The replicas of a node that has been offline for this many milliseconds are rebuilt on other nodes. 0
    /// disables this.
    pub replace_after_ms: u64,
    /// The default replication factor: 1, 3 or 5. It is capped at the number of nodes.
    pub default_replicas: usize,
    /// Whether a new topic's explicit replication factor is capped too, instead of refused. Only `flumen dev`
    /// sets it.
    pub caps_replication_factor: bool,
    /// The default number of partitions of a topic.
    pub default_partitions: u32,
    /// Whether a node that joins, or returns with an empty disk, gets its share of replicas automatically.
    pub auto_balance: bool,
    /// A warning is logged when the free disk space falls below this many bytes.
    pub disk_warn_bytes: u64,
    /// Produce requests are rejected while the free disk space is below this many bytes.
    pub disk_refuse_bytes: u64,
    /// The total size in bytes of the reserve files, one per shard. They are deleted when the disk fills up,
    /// so that segment flushes and deletions can finish. Produce requests are rejected until the reserve is
    /// restored.
    pub disk_reserve_bytes: u64,
    /// The most open segment files per shard. Above it, the least recently used is closed.
    pub open_segments_max: usize,
}

impl Limits {
    /// The defaults for a dedicated machine.
    pub fn production() -> Limits {
        Limits {
            journal_bytes: 1 << 30,
            cache_bytes: 256 << 20,
            prefaults_cache: false,
            segment_flush_bytes: 128 * 1024,
            journal_bypass_bytes_min: 192 * 1024,
            journal_bypass_delay_ms_max: 12,
            recycled_segments_bytes_max: 2 << 30,
            segment_bytes: 256 << 20,
            batch_bytes_max: 1024 * 1024 + 12,
            partitions_per_shard_max: 10_000,
            uncommitted_bytes_per_group_max: 16 << 20,
            in_flight_bytes_per_shard_max: 64 << 20,
            read_bytes_in_flight_max: 4 << 20,
            read_request_bytes: 2 << 20,
            read_ahead_bytes_max: 32 << 20,
            producers_per_partition_max: 100_000,
            producers_per_shard_max: 100_000,
            producer_id_retention_ms: 24 * 3_600_000,
            connections_max: 20_000,
            connections_per_address_max: super::address_limits::UNLIMITED,
            connections_per_address_overrides: Default::default(),
            requests_in_flight_per_connection_max: 4096,
            reply_bytes_per_connection_max: 4 << 20,
            fetch_bytes_max: 55 << 20,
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
            transaction_timeout_ms_max: 15 * 60_000,
            transactional_ids_max: 100_000,
            transactional_id_retention_ms: 7 * 24 * 3_600_000,
            retention_grace_ms: 5 * 60_000,
            scrub_interval_ms: 7 * 24 * 3_600_000,
            catch_up_bytes_per_second: 64 << 20,
            job_index_bytes: 128 << 20,
            compaction_map_bytes: 64 << 20,
            compaction_bytes_per_second: 32 << 20,
            deletion_bytes_per_second: 64 << 20,
            read_bytes_per_second_min: 32 << 20,
            stall_threshold_ms: 100,
            slow_drive_ms_min: 3,
            mirror_bytes_per_second_max: 0,
            mirror_backlog_bytes_per_second: 16 << 20,
            tiering_object_bytes: 64 << 20,
            tiering_upload_ms: 3_600_000,
            tiering_cache_bytes: 96 << 20,
            tiering_page_objects: 1024,
            tiering_check_ms: 10_000,
            compaction_check_ms: 1_000,
            reassignment_bytes_max: 4 << 30,
            replace_after_ms: 15 * 60_000,
            default_replicas: FAILOVER_REPLICAS,
            caps_replication_factor: false,
            default_partitions: 1,
            auto_balance: true,
            disk_warn_bytes: 8 << 30,
            disk_refuse_bytes: 2 << 30,
            disk_reserve_bytes: 1 << 30,
            open_segments_max: 4096,
        }
    }

    /// The defaults for tests, the quickstart and small disks.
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

    /// The defaults for the simulator, small enough that every limit is reached within seconds.
    pub fn simulation() -> Limits {
        Limits {
            // Below the minimum of a real node, because each run first fills its journals with random bytes.
            journal_bytes: 16 << 20,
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
            tiering_object_bytes: 64 << 10,
            tiering_upload_ms: 400,
            tiering_cache_bytes: 256 << 10,
            tiering_page_objects: 4,
            tiering_check_ms: 200,
            compaction_map_bytes: 4096,
            compaction_check_ms: 100,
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

/// After this many deliveries, a record of a queue or share group is delivered alone. It may be crashing its workers.
pub const ALONE_AFTER: u8 = 2;
