//! The node's limits as release 0.1.0 exported them to clients. Frozen: new limits go into `node::limits`
//! only.
#![allow(deprecated)]

use crate::node;
use std::time::Duration;

macro_rules! constants {
    ($($name:ident: $type:ty = $value:expr;)*) => {$(
        /// An internal limit of the node, with its value in release 0.1.0.
        #[deprecated(since = "0.1.1", note = "internal to the node, which may use another value")]
        pub const $name: $type = $value;
    )*};
}

constants! {
    BLOCK_BYTES: usize = 4096;
    CACHES_MEMORY_PART: u64 = 4;
    CHECKPOINT_INLINE_BYTES_MAX: u64 = 32 * 1024;
    CHUNK_BYTES: usize = 64 * 1024;
    CLOSED_NAMES_MAX: usize = 64;
    CONSUMER_HEARTBEAT_EVERY_MS: i32 = 2;
    CONSUMER_HEARTBEAT_MS: (i32, i32) = (1_000, 5_000);
    CONSUMER_WAITING_MS_MIN: i32 = 200;
    DESCRIPTORS_OF_NODE: u64 = 64;
    DESCRIPTORS_OF_SHARD: u64 = 32;
    DESCRIPTORS_PART_MIN: u64 = 16;
    DISK_REFUSE_PART: u64 = 16;
    DISK_RESERVE_PART: u64 = 32;
    DISK_WARN_PART: u64 = 8;
    FILL_PIECE_BYTES: usize = 256 << 10;
    FILL_SEGMENT_BYTES: u64 = 64 << 20;
    GROUPS_SHOWN_MAX: usize = 1000;
    GROUP_BYTES_MAX: u64 = 16 * 1024 * 1024;
    GROUP_LOOK_AGAIN: Duration = Duration::from_secs(1);
    GROUP_PATTERN_BYTES_MAX: usize = 256 * 1024;
    GROUP_PROTOCOLS_MAX: usize = 64;
    GROUP_SHARE_PAUSE: Duration = Duration::from_micros(50);
    GROUP_STORED_WHOLE_BYTES_MAX: u64 = 1024 * 1024;
    HOST_BYTES_MAX: usize = 255;
    JOURNALS_DISK_PART: u64 = 4;
    JOURNALS_UNSAID_BYTES_MAX: u64 = 4 << 30;
    JOURNAL_BYTES_MAX: u64 = 8 * ((4 << 30) - 4096);
    JOURNAL_BYTES_MIN: u64 = 64 * 1024 * 1024;
    JOURNAL_FILES: usize = 8;
    KAFKA_COLD_BYTES_MAX: usize = 8 * 1024 * 1024;
    KAFKA_DECODED_BYTES_MIN: usize = 1024 * 1024;
    KAFKA_DECODED_FACTOR: usize = 8;
    KAFKA_ELEMENTS_MAX: usize = 100_000;
    KAFKA_FRAME_BYTES_MAX: usize = 100 * 1024 * 1024;
    KAFKA_SESSION_BYTES_MAX: usize = 16 * 1024 * 1024;
    LISTENERS_MAX: usize = 16;
    MOVING_REPLICAS_MAX: usize = 32;
    NODES_MAX: usize = 128;
    NODE_NUMBER_MAX: u32 = u16::MAX as u32;
    PEER_FETCH_BYTES_MAX: usize = 4 * 1024 * 1024;
    PEER_FRAME_BYTES: usize = 256 * 1024;
    PEER_FRAME_BYTES_MAX: usize = 34 * 1024 * 1024;
    PEER_FRAME_MESSAGES_MAX: usize = 8 * 1024;
    PEER_HELLO_MS_MAX: u64 = 5_000;
    PEER_IDLE_MS_MAX: u64 = 60_000;
    PEER_INQUIRY_BYTES_MAX: usize = 64 << 10;
    PEER_LEADER_MS_MAX: u64 = 5_000;
    PEER_MESSAGE_BYTES_MAX: usize = 16 * 1024 * 1024 + 64 * 1024;
    PEER_PARCEL_BYTES_MAX: usize = 34 * 1024 * 1024 - 16;
    PEER_PAUSE_MS_MAX: u64 = 1_000;
    PEER_PAUSE_MS_MIN: u64 = 50;
    PEER_QUEUE_BYTES_MAX: usize = 8 * 1024 * 1024;
    PEER_QUEUE_MESSAGES_MAX: usize = 64 * 1024;
    PEER_REASON_BYTES_MAX: usize = 512;
    PEER_REQUEST_BYTES: usize = 128;
    PEER_SECRET_BYTES_MIN: usize = 16;
    PEER_SIGNS_MISSED_MAX: u32 = 6;
    PEER_SIGN_MS: u64 = 500;
    PEER_STRANGERS_MAX: usize = 64;
    POSITIONS_BYTES_MAX: u64 = 32 * 1024 * 1024;
    POSITIONS_JOURNAL_PART: u64 = 4;
    QUEUE_SEGMENT_BYTES: u64 = 16 << 20;
    RECORDS_ROOM_BYTES_MIN: u64 = 16 << 20;
    RUN_BYTES_IN_FLIGHT_MAX: usize = 4 << 20;
    SCRUB_BYTES_PER_SECOND: u64 = 4 << 20;
    SHARDS_UNSAID_MAX: u16 = 8;
    SHARE_GROUPS_PER_PARTITION_MAX: usize = 100;
    SHARE_GROUP_WINDOW_RECORDS: (u64, u64) = (2_000, 4_000);
    SHARE_MEMBERS_PER_PARTITION: usize = 100;
    SHARE_WINDOW_RECORDS: u64 = 10_000;
    STATE_COMMAND_BYTES_MAX: usize = 3584 * 1024;
    UNPACKED_BYTES_MAX: usize = 256 * 1024 * 1024;
    WRITE_GROUP_BYTES_MAX: usize = 1024 * 1024;
}

/// A field of the node's limits, under its current name if it was renamed.
macro_rules! node_field {
    ($limits:ident.$field:ident) => {
        $limits.$field
    };
    ($limits:ident.$field:ident as $current:ident) => {
        $limits.$current
    };
}

macro_rules! limits {
    ($($field:ident $(as $current:ident)?: $type:ty,)*) => {
        /// The configurable limits that a node had in release 0.1.0.
        #[deprecated(since = "0.1.1", note = "internal to the node: `flumen config` shows a node's limits")]
        #[derive(Clone, Debug, PartialEq, Eq)]
        #[allow(missing_docs)]
        pub struct Limits { $(pub $field: $type,)* }

        impl Limits {
            fn from_node(limits: &node::limits::Limits) -> Limits {
                Limits { $($field: node_field!(limits.$field $(as $current)?),)* }
            }

            /// Limits that were added since 0.1.0 get their production values.
            pub(crate) fn to_node(&self) -> node::limits::Limits {
                let mut limits = node::limits::Limits::production();
                $(node_field!(limits.$field $(as $current)?) = self.$field;)*
                limits
            }
        }
    };
}

limits! {
    journal_bytes: u64,
    cache_bytes: usize,
    spread_bytes as segment_flush_bytes: usize,
    write_once_bytes_min as journal_bypass_bytes_min: usize,
    spare_bytes_max as recycled_segments_bytes_max: u64,
    segment_bytes: u64,
    batch_bytes_max: usize,
    partitions_per_shard_max: usize,
    uncommitted_bytes_per_group_max: usize,
    in_flight_bytes_per_shard_max: usize,
    read_bytes_in_flight_max: usize,
    read_request_bytes: usize,
    read_ahead_bytes_max: usize,
    producers_per_partition_max: usize,
    connections_max: usize,
    requests_in_flight_per_connection_max: usize,
    reply_bytes_per_connection_max: usize,
    credit_bytes_max: u32,
    pushes_per_connection_max: usize,
    handshake_ms_max: u64,
    idle_ms_max: u64,
    write_stall_ms_max: u64,
    mark_idle_ms: u64,
    subscriptions_max as consumer_groups_max: usize,
    group_members_max: usize,
    group_session_ms_min: i32,
    group_session_ms_max: i32,
    group_first_delay_ms as group_initial_rebalance_delay_ms: u64,
    group_retention_ms: u64,
    scrub_every_ms as scrub_interval_ms: u64,
    fill_bytes_per_second as catch_up_bytes_per_second: u64,
    moving_bytes_max as reassignment_bytes_max: u64,
    replace_after_ms: u64,
    default_replicas: usize,
    default_partitions: u32,
    auto_balance: bool,
    disk_warn_bytes: u64,
    disk_refuse_bytes: u64,
    disk_reserve_bytes: u64,
    open_segments_max: usize,
}

impl Limits {
    /// The defaults for a dedicated machine.
    pub fn production() -> Limits {
        Limits::from_node(&node::limits::Limits::production())
    }

    /// The defaults for tests and small disks.
    pub fn small() -> Limits {
        Limits::from_node(&node::limits::Limits::small())
    }

    /// The defaults for the simulator.
    pub fn simulation() -> Limits {
        Limits {
            journal_bytes: Limits::small().journal_bytes,
            ..Limits::from_node(&node::limits::Limits::simulation())
        }
    }
}
