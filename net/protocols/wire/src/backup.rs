//! The messages with which a backup takes its snapshots, and keeps the source from deleting what it has to
//! copy.

use crate::message::message;
use bytes::Bytes;
use flumen_model::{Offset, RaftGroupId};

/// The largest total size of the snapshots in one copy.
pub const SNAPSHOTS_BYTES_MAX: usize = 256 << 20;

message! {
    /// Starts a copy of several snapshots, encoded as [`Snapshots`]. [`CopyRequest`](crate::CopyRequest)
    /// continues it.
    struct CopySnapshotsRequest {
        /// If not 0, transaction markers are held back meanwhile, for at most this time.
        hold_ms: u64,
        /// The metadata and the offsets come first, and are read in order. Partitions are read concurrently.
        raft_groups: Vec<RaftGroupId>,
    }

    /// The contents of a copy of several snapshots.
    struct Snapshots {
        /// In the order of the request. An unavailable one is empty, and all are if the hold did not last.
        snapshots: Vec<Bytes>,
    }

    /// Sets or renews a backup's hold on records, on all replicas.
    struct HoldRecordsRequest {
        /// A random number that identifies the backup run.
        run: u64,
        /// The first offset that the run needs of each partition. All others are released.
        partitions: Vec<(RaftGroupId, Offset)>,
    }

    /// The state of a hold on records.
    struct HoldRecordsReply {
        /// The free and total bytes of each disk that was too full for the hold since its last renewal.
        low_disks: Vec<(u64, u64)>,
    }
}
