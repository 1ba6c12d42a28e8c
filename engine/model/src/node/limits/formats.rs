//! Limits of what lies on disk and of what travels: burnt into directories and wires, the same on every node.

/// A block of the disk formats: the unit of direct I/O and of padding. 4 KiB is every device's page.
pub const BLOCK_BYTES: usize = 4096;
/// A chunk of a segment: the unit of its checksummed index and of verified reads. 64 KiB costs 2.9 µs of
/// CRC a read, and one 64-byte index entry per chunk is 0.1 % of the data.
pub const CHUNK_BYTES: usize = 64 * 1024;
/// The longest topic or subscription name, Kafka's.
pub const NAME_BYTES_MAX: usize = 249;
/// No record batch may ever be larger than this, whatever a topic says: real topics ask for 15 MB. A small journal takes
/// less, since a frame never spans its files.
pub const BATCH_BYTES_HARD_MAX: usize = 16 * 1024 * 1024;
/// Every directory and every native frame takes batches up to this size. For larger ones a directory's format is raised
/// when the first one comes, and only Kafka's clients read them.
pub const ORDINARY_BATCH_BYTES_MAX: usize = 4 * 1024 * 1024;
/// So much of a compressed batch is unpacked, piece by piece, to find a record by its time; one that goes on answers as a
/// whole.
pub const DECOMPRESSED_BYTES_MAX: usize = 16 * BATCH_BYTES_HARD_MAX;
/// Room beside the batch in a native frame: header, client id, names.
pub const FRAME_OVERHEAD_BYTES_MAX: usize = 64 * 1024;
/// The largest native frame, either way: clients have it burnt in.
pub const FRAME_BYTES_MAX: usize = ORDINARY_BATCH_BYTES_MAX + FRAME_OVERHEAD_BYTES_MAX;
/// The largest native request that carries no batch: the positions of 10,000 partitions with room for metadata.
/// Small, because what is decoded takes a few times the memory of its bytes.
pub const COLD_REQUEST_BYTES_MAX: usize = 1024 * 1024;
/// The largest native frame before the handshake is done: a Hello with a client id is far below it.
pub const HELLO_BYTES_MAX: usize = 1024;
/// The longest client id in a Hello; it stands in logs and metrics.
pub const CLIENT_ID_BYTES_MAX: usize = 255;
/// The longest sentence in an error reply; longer ones are cut.
pub const ERROR_MESSAGE_BYTES_MAX: usize = 1024;
/// A journal write gathers until this size (more only for one larger frame): beyond 1 MiB throughput gains
/// nothing and latency grows by the transfer time.
pub const WRITE_GROUP_BYTES_MAX: usize = 1024 * 1024;
/// The journal is a ring of this many files: enough that freeing one at a time is a small step.
pub const JOURNAL_FILES: usize = 8;
/// The smallest journal: each of its files must take a header and a write group.
pub const JOURNAL_BYTES_MIN: u64 = 64 * 1024 * 1024;
/// A checkpoint carries up to this much of a partition's newest batches inline instead of spreading them first:
/// a thousand quiet partitions then cost a few megabytes of journal a turn, not a thousand writes and flushes.
pub const CHECKPOINT_INLINE_BYTES_MAX: u64 = 32 * 1024;
/// Batches remembered per idempotent producer, Kafka's: the most a client may have in flight.
pub const PRODUCER_BATCHES_KEPT: usize = 5;
/// Partitions of one topic: one create command must fit a batch.
pub const TOPIC_PARTITIONS_MAX: u32 = 10_000;
/// Settings bytes of one topic.
pub const TOPIC_SETTINGS_BYTES_MAX: usize = 4096;
/// No topic may ask for smaller segments: files of a few chunks cost more than they hold.
pub const SEGMENT_BYTES_MIN: u64 = 4 * CHUNK_BYTES as u64;
/// Where a queue says nothing else: the segment that is being written stays on disk as long as it has an unread record.
pub const QUEUE_SEGMENT_BYTES: u64 = 16 << 20;
/// No topic may ask for a smaller largest batch: it would hold hardly a record.
pub const BATCH_BYTES_MAX_MIN: usize = 1024;

const _: () = assert!(
    JOURNAL_BYTES_MIN as usize / JOURNAL_FILES
        >= 2 * BLOCK_BYTES + ORDINARY_BATCH_BYTES_MAX + WRITE_GROUP_BYTES_MAX,
    "a frame never spans files, so the smallest file must hold an ordinary write group"
);
const _: () = assert!(CHUNK_BYTES.is_multiple_of(BLOCK_BYTES), "chunks are whole blocks");
