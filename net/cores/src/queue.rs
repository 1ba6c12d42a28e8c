//! What workers ask of a queue's partition: plain values like the others in `request.rs`.

use crate::fetch::FetchId;
use crate::request::CompleteFetch;
use crate::router::Router;
use bytes::Bytes;
use flumen_engine::shares::{AcknowledgeType, Acquired, Counts, Holder, Member};
use flumen_io::IoBackend;
use flumen_io::local::{Either, select2};
use flumen_model::{NodeId, Offset, RaftGroupId, Result, ShardId, UnixMillis};
use rkyv::{Archive, Deserialize, Serialize};
use std::future::Future;
use std::ops::Range;
use std::time::Duration;

/// Asks for records of a queue that become the worker's own for a while. Answered with what is free in the first of the partitions
/// that has something, or as soon as one has; with nothing when the time is over or [`Hurry`](crate::Hurry) comes.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct Acquire {
    /// Names it, to end its wait.
    pub fetch_id: FetchId,
    /// Partitions of one shard, in the order in which they are looked at.
    pub raft_groups: Vec<RaftGroupId>,
    /// Who asks.
    pub holder: Holder,
    /// The most records.
    pub records_max: u32,
    /// The most bytes; one batch may exceed it.
    pub bytes_max: usize,
    /// How long to wait for the first record.
    pub wait: Duration,
}

/// What a worker gets.
#[derive(Clone, Debug, Default)]
pub struct AcquiredRecords {
    /// The partition that had them.
    pub raft_group: RaftGroupId,
    /// The records that are its own, by offset.
    pub acquired: Vec<Acquired>,
    /// Whole batches with them, and with others between.
    pub records: Vec<Bytes>,
}

/// Says what has become of records, all or nothing. Answered when that is durable.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct Acknowledge {
    /// The partition.
    pub raft_group: RaftGroupId,
    /// Who has them.
    pub member: Member,
    /// The first offset, the one behind the last, and what is said of them.
    pub acknowledgements: Vec<(Offset, Offset, AcknowledgeType)>,
}

impl Acknowledge {
    pub(crate) fn ranges(&self) -> Vec<(Range<Offset>, AcknowledgeType)> {
        self.acknowledgements.iter().map(|&(first, end, verdict)| (first..end, verdict)).collect()
    }
}

/// A line to workers has ended: others get what went over it.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug)]
pub struct LeaveQueue {
    /// The partition.
    pub raft_group: RaftGroupId,
    /// The line, as in [`Holder`].
    pub connection: u64,
}

/// Asks how many records of queues are where; answered with the first offset that is not settled, too.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct CountQueues(pub Vec<RaftGroupId>);

/// How a queue's partition stands.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct QueueStatus {
    /// How many records are where.
    pub counts: Counts,
    /// The first that is not settled.
    pub first: Offset,
    /// The end of what can be read.
    pub end: Offset,
    /// The time of the first that is not settled, if there is one.
    pub since: Option<UnixMillis>,
}

impl<B: IoBackend> Router<B> {
    /// Has a shard lend records, `records_max` and about `bytes_max` at most. None when the worker is gone first: then it gets none
    /// any more.
    pub async fn acquire_at(
        &self,
        (node, shard): (NodeId, ShardId),
        raft_groups: Vec<RaftGroupId>,
        holder: Holder,
        (records_max, bytes_max): (u32, usize),
        wait: Duration,
        gone: impl Future<Output = ()>,
    ) -> Option<Result<AcquiredRecords>> {
        let fetch_id = self.next_fetch_id();
        let request = Acquire { fetch_id, raft_groups, holder, records_max, bytes_max, wait };
        // A task of its own: it must end in order when nobody waits for it any more.
        let acquired = self.backend().spawn(self.call_node(node, shard, request));
        match select2(acquired, gone).await {
            Either::Left(acquired) => Some(acquired),
            Either::Right(()) => {
                drop(self.backend().spawn(self.call_node(node, shard, CompleteFetch(fetch_id))));
                None
            }
        }
    }
}
