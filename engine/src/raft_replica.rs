//! The interface that partitions and replicated state machines share: a log, a Raft driver and the state that
//! committed entries change. Also the traits through which a shard reaches other nodes.

use crate::partition::PartitionCommand;
use crate::{CompactedChunk, PartitionName};
use bytes::Bytes;
use flumen_io::{IoBackend, Mono};
use flumen_log::{Pieces, RaftGroupLog};
use flumen_model::node::limits::Limits;
use flumen_model::{NodeId, Offset, RaftGroupId, Result, ShardId};
use flumen_replication::{Driver, Entry, Index, Message, ReplicaId, Term};
use std::cell::{Cell, RefCell};
use std::pin::Pin;
use std::rc::Rc;

/// A replica of one Raft group on this shard.
pub(crate) trait RaftReplica<B: IoBackend> {
    /// Its name in logs and errors.
    fn name(&self) -> PartitionName;
    /// Its log.
    fn log(&self) -> &Rc<RaftGroupLog<B>>;
    /// Its driver; `None` while acknowledged data is missing. The replica then neither leads nor votes.
    fn driver(&self) -> &RefCell<Option<Driver>>;
    /// Whether it is queued for the next flush.
    fn dirty(&self) -> &Cell<bool>;
    /// Whether the shard's clock has stopped ticking it until something happens.
    fn quiesced(&self) -> &Cell<bool>;
    /// The leader and term of the last leadership update.
    fn announced(&self) -> &Cell<(ReplicaId, Term)>;
    /// Whether it should not take over the leadership before its next compaction pass.
    fn awaits_compaction(&self) -> bool {
        false
    }
    /// Whether its leader acknowledges appends that all replicas have in memory.
    fn sends_receipts(&self) -> bool {
        false
    }
    /// Whether its leader applies committed entries before its own write is durable.
    fn applies_early(&self) -> bool;
    /// Called before these entries are written to the journal.
    fn appending(&self, _: &[Entry]) {}
    /// Called when the log of a leader with followers has become durable up to an index.
    fn persisted(&self, _: Index, _: Mono) {}
    /// Called after a committed entry was applied to the log. After an error, the replica must stop.
    fn committed(&self, entry: &Entry, command: Option<&PartitionCommand>) -> Result<()>;
    /// Called when the role may have changed or entries may have been committed.
    fn update_role(&self, role: Role, has_committed: bool);
    /// Consecutive committed entries in an index range, as far as they are in memory.
    fn entries(&self, range: (Index, Index), bytes_max: usize) -> Vec<Entry>;
    /// All committed entries after this index are in memory.
    fn cached_after(&self) -> Index;
    /// The serialized state machine, for a checkpoint or a snapshot.
    fn machine_snapshot(&self) -> Bytes;
    /// The serialized state machine in pieces, if the state is too large to serialize without yielding.
    fn snapshot_in_pieces(&self) -> Option<Pieces> {
        None
    }
    /// Decodes the state machine of a snapshot that is about to be installed.
    fn prepare(&self, machine: &Bytes, limits: &Limits) -> Result<()>;
    /// Replaces the state machine with the prepared one, once the snapshot is installed.
    fn install_prepared(&self);
    /// The node and shard of another replica.
    fn location_of(&self, replica: ReplicaId) -> Option<(NodeId, ShardId)>;
}

/// A replica's role, as clients see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub(crate) enum Role {
    /// It serves neither appends nor reads.
    #[default]
    Follower,
    /// It is the leader but cannot serve yet: it has not applied the entries of previous leaders, or it is
    /// missing records.
    NewLeader(Term),
    /// It is the leader and has applied an entry of its own term, so all older entries are decided.
    Leader(Term),
}

impl Role {
    /// The role of a driver, given the applied state in `log`.
    pub(crate) fn of<B: IoBackend>(driver: Option<&Driver>, log: &RaftGroupLog<B>) -> Role {
        match driver.filter(|driver| driver.is_leader()).map(Driver::term) {
            None => Role::Follower,
            Some(term) if log.state().start.term == term && !log.has_holes() => Role::Leader(term),
            Some(term) => Role::NewLeader(term),
        }
    }

    /// The term in which it leads.
    pub(crate) fn term(self) -> Option<Term> {
        match self {
            Role::Follower => None,
            Role::NewLeader(term) | Role::Leader(term) => Some(term),
        }
    }
}

/// Whether a Raft group has no other replica. No other node can lead it, and it needs no ticks.
pub(crate) fn is_sole_replica<B: IoBackend>(log: &RaftGroupLog<B>) -> bool {
    let state = log.state();
    state.start.conf.is_sole_voter(state.replica) && state.start.conf.learners.is_empty()
}

/// The pending response to a request to another shard.
pub type ResponseFuture<T> = Pin<Box<dyn Future<Output = Result<T>>>>;

/// A chunk of a partition's records, for a replica that is missing them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Records {
    /// Runs of whole batches, in order.
    pub runs: Vec<Bytes>,
    /// The chunk covers the requested offsets up to this one.
    pub end: Offset,
}

/// Fetches from other nodes' shards what a replica here is missing. Requests and responses may be lost, so
/// the caller sets a timeout. Only the calling task waits.
pub trait CatchUpSource {
    /// Calls `CatchUp::snapshot` on a remote shard.
    fn snapshot(&self, at: (NodeId, ShardId), raft_group: RaftGroupId) -> ResponseFuture<Bytes>;
    /// Calls `RecordSource::records` on a remote shard, for a half-open offset range.
    fn records(
        &self,
        at: (NodeId, ShardId),
        raft_group: RaftGroupId,
        range: (Offset, Offset),
    ) -> ResponseFuture<Records>;
    /// Calls `RecordSource::compacted_records` on a remote shard.
    fn compacted_records(
        &self,
        at: (NodeId, ShardId),
        raft_group: RaftGroupId,
        range: (Offset, Offset),
    ) -> ResponseFuture<CompactedChunk>;
}

/// Carries Raft messages to replicas on other nodes and shards. Messages may be lost, duplicated and
/// reordered.
pub trait Peers {
    /// Sends a message to a shard of a node. Never waits.
    fn send(&self, to: (NodeId, ShardId), raft_group: RaftGroupId, message: Message);

    /// Sends the [deferrable](Message::is_deferrable) messages that still wait for other traffic.
    fn send_deferred(&self) {}
}
