//! The messages for queues with an order or with due times. Every node that has such a queue knows them.

use crate::QueueDescription;
use crate::message::message;
use flumen_model::RaftGroupId;

message! {
    /// Requests the status of queues, with their blocked and scheduled jobs.
    struct CountJobsRequest {
        /// The Raft groups of the queues' partitions.
        groups: Vec<RaftGroupId>,
    }

    /// The status of queues.
    struct CountJobsReply {
        /// One entry per partition, in request order. Its waiting records include the blocked ones.
        queues: Vec<QueueDescription>,
        /// The jobs in all these partitions that wait for an earlier job with their key.
        blocked: u64,
        /// The jobs in all these partitions that are not due yet.
        scheduled: u64,
    }
}
