//! Limits that are fixed by the disk and wire formats, and are the same on every node.

/// The block size of the disk formats: the unit of direct I/O and of padding. Every device supports 4 KiB.
pub const BLOCK_BYTES: usize = 4096;
/// The chunk size of a segment: the unit of checksums, index entries and verified reads. The CRC of 64 KiB
/// costs 2.9 µs per read, and one 64-byte index entry per chunk is 0.1 % of the data.
pub const CHUNK_BYTES: usize = 64 * 1024;
/// The longest topic or subscription name, as in Kafka.
pub const NAME_BYTES_MAX: usize = 249;
/// The hard limit on the size of a record batch, whatever a topic sets. Real deployments use up to 15 MB. A
/// small journal lowers the limit, since a frame never spans journal files.
pub const BATCH_BYTES_HARD_MAX: usize = 16 * 1024 * 1024;
/// The largest batch that every data directory and the native protocol support. The first larger batch
/// upgrades the directory's format, and only Kafka clients can read it.
pub const ORDINARY_BATCH_BYTES_MAX: usize = 4 * 1024 * 1024;
/// The most bytes that are decompressed, incrementally, to find a record by timestamp. For a larger batch the
/// lookup returns the start of the batch.
pub const DECOMPRESSED_BYTES_MAX: usize = 16 * BATCH_BYTES_HARD_MAX;
/// The bytes that a native frame may have besides its batch: header, client id and names.
pub const FRAME_OVERHEAD_BYTES_MAX: usize = 64 * 1024;
/// The largest native frame in either direction. Released clients depend on this value.
pub const FRAME_BYTES_MAX: usize = ORDINARY_BATCH_BYTES_MAX + FRAME_OVERHEAD_BYTES_MAX;
/// The largest native request without a batch: enough for the committed offsets of 10,000 partitions with
/// metadata. It is small because a decoded request takes several times its size in memory.
pub const COLD_REQUEST_BYTES_MAX: usize = 1024 * 1024;
/// The largest native frame before the handshake completes. A Hello with a client id is far smaller.
pub const HELLO_BYTES_MAX: usize = 1024;
/// The longest client id in a Hello. Client ids appear in logs and metrics.
pub const CLIENT_ID_BYTES_MAX: usize = 255;
/// The longest message in an error response. Longer messages are truncated.
pub const ERROR_MESSAGE_BYTES_MAX: usize = 1024;
/// The size up to which a journal write groups appends; only a single larger frame exceeds it. Above 1 MiB,
/// throughput does not improve and latency grows with the transfer time.
pub const WRITE_GROUP_BYTES_MAX: usize = 1024 * 1024;
/// The number of files in the journal's ring: enough that freeing one file is a small step.
pub const JOURNAL_FILES: usize = 8;
/// The smallest journal. Each of its files must hold a header and a full write.
pub const JOURNAL_BYTES_MIN: u64 = 64 * 1024 * 1024;
/// A checkpoint stores up to this many bytes of a partition's newest batches inline, instead of flushing them
/// to segments first. A thousand quiet partitions then cost a few megabytes of journal per cycle of the ring,
/// and not a thousand writes and fsyncs.
pub const CHECKPOINT_INLINE_BYTES_MAX: u64 = 32 * 1024;
/// The batches whose metadata is kept per idempotent producer, as in Kafka. It is the most that a client may
/// have in flight.
pub const PRODUCER_BATCHES_KEPT: usize = 5;
/// The most partitions of one topic. The command that creates the topic must fit in one batch.
pub const TOPIC_PARTITIONS_MAX: u32 = 10_000;
/// The most bytes of settings for one topic.
pub const TOPIC_SETTINGS_BYTES_MAX: usize = 4096;
/// The minimum of `segment.bytes`. Smaller files cost more in overhead than they hold.
pub const SEGMENT_BYTES_MIN: u64 = 4 * CHUNK_BYTES as u64;
/// The default `segment.bytes` of a queue. It is small because the active segment stays on disk as long as it
/// has one unconsumed record.
pub const QUEUE_SEGMENT_BYTES: u64 = 16 << 20;
/// The minimum of `max.message.bytes`. A smaller batch could hardly hold a record.
pub const BATCH_BYTES_MAX_MIN: usize = 1024;

const _: () = assert!(
    JOURNAL_BYTES_MIN as usize / JOURNAL_FILES
        >= 2 * BLOCK_BYTES + ORDINARY_BATCH_BYTES_MAX + WRITE_GROUP_BYTES_MAX,
    "a frame never spans files, so the smallest journal file must hold a full write with an ordinary batch"
);
const _: () = assert!(CHUNK_BYTES.is_multiple_of(BLOCK_BYTES), "chunks are whole blocks");
