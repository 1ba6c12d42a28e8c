//! The fixed limits of transactions.

/// The longest transactional id, in bytes. Kafka Streams and Connect build theirs from several names.
pub const TRANSACTIONAL_ID_BYTES_MAX: usize = 1024;

/// The most partitions that one transaction writes to.
pub const TRANSACTION_PARTITIONS_MAX: usize = 10_000;

/// The most consumer groups for which one transaction commits offsets.
pub const TRANSACTION_GROUPS_MAX: usize = 64;

/// The most transactions that are open in one partition. They are part of its checkpoint.
pub const OPEN_TRANSACTIONS_PER_PARTITION_MAX: usize = 2048;

/// The most ended transactions of one transactional id whose markers are not written yet.
pub const UNFINISHED_TRANSACTIONS_MAX: usize = 16;

/// The most transactional ids in one page of a listing.
pub const TRANSACTIONS_PER_PAGE_MAX: usize = 1000;

/// The longest time for which a backup holds back markers, in milliseconds. Transactional producers wait
/// meanwhile.
pub const MARKER_HOLD_MS_MAX: u64 = 2_000;
