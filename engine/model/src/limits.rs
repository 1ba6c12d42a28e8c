//! The limits that a client needs to know: those of the native protocol, of names and of topic settings.

pub use crate::node::limits::{
    BATCH_BYTES_HARD_MAX, BATCH_BYTES_MAX_MIN, CLIENT_ID_BYTES_MAX, COLD_REQUEST_BYTES_MAX,
    CONSUMER_SESSION_MS, ERROR_MESSAGE_BYTES_MAX, FRAME_BYTES_MAX, FRAME_OVERHEAD_BYTES_MAX, HELLO_BYTES_MAX,
    NAME_BYTES_MAX, ORDINARY_BATCH_BYTES_MAX, PRODUCER_BATCHES_KEPT, SEGMENT_BYTES_MIN, TOPIC_PARTITIONS_MAX,
    TOPIC_SETTINGS_BYTES_MAX,
};

/// The most replicas of a partition, unless its topic opts in to five.
pub const REPLICAS_MAX: usize = crate::node::limits::FAILOVER_REPLICAS;
