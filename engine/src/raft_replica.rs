//! What every group on a shard has in common, be it a partition or a state machine: a log, a driver, and something that
//! committed entries change.

use bytes::Bytes;
use flumen_io::IoBackend;
use flumen_log::RaftGroupLog;
use flumen_model::node::limits::Limits;
use flumen_model::{NodeId, Offset, RaftGroupId, Result, ShardId};
use flumen_replication::{Driver, Entry, Index, Message, ReplicaId, Term};
use std::cell::{Cell, RefCell};
use std::pin::Pin;
use std::rc::Rc;

/// One group's replica on this shard.
pub(crate) trait RaftReplica<B: IoBackend> {
    /// Its log.
    fn log(&self) -> &Rc<RaftGroupLog<B>>;
    /// Its driver; `None` while acked data is missing: then it neither leads nor votes.
    fn driver(&self) -> &RefCell<Option<Driver>>;
    /// Whether it stands among the groups that the next flush looks at.
    fn dirty(&self) -> &Cell<bool>;
    /// Whether the shard's clock has put it aside until something happens.
    fn quiesced(&self) -> &Cell<bool>;
    /// The leader and the term that others were told of.
    fn announced(&self) -> &Cell<(ReplicaId, Term)>;
    /// These entries go to the journal now.
    fn appending(&self, _: &[Entry]) {}
    /// An entry is committed, and the log has taken it.
    fn committed(&self, entry: &Entry);
    /// Leadership may have come or gone; and entries were committed, or not.
    fn update_role(&self, role: Role, has_committed: bool);
    /// Committed entries from one index to another without a gap, as far as they are in memory.
    fn entries(&self, range: (Index, Index), bytes_max: usize) -> Vec<Entry>;
    /// All committed entries behind this index are in memory.
    fn cached_after(&self) -> Index;
    /// Reads the state machine of another replica, to be taken over.
    fn prepare(&self, machine: &Bytes, limits: &Limits) -> Result<()>;
    /// The log began anew: what was prepared is the state machine now.
    fn install_prepared(&self);
    /// Where another replica of the group lives.
    fn location_of(&self, replica: ReplicaId) -> Option<(NodeId, ShardId)>;
}

/// What a replica is to clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub(crate) enum Role {
    /// It neither takes nor gives anything.
    #[default]
    Follower,
    /// It leads, and does not know yet how far the leaders before it had come, or lacks records.
    NewLeader(Term),
    /// It leads and has applied an entry of its own term: nothing older is open any more.
    Leader(Term),
}

impl Role {
    /// The role of a driver whose state machine is where `log` says.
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

/// Whether a group has no other replica: nobody else can lead it, and no time is needed for it.
pub(crate) fn is_sole_replica<B: IoBackend>(log: &RaftGroupLog<B>) -> bool {
    let state = log.state();
    state.start.conf.is_sole_voter(state.replica) && state.start.conf.learners.is_empty()
}

/// What a question to another shard brings, if it is answered.
pub type ResponseFuture<T> = Pin<Box<dyn Future<Output = Result<T>>>>;

/// Records of a partition for a replica that lacks them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Records {
    /// Runs of whole batches, in order.
    pub runs: Vec<Bytes>,
    /// There are no others below this offset.
    pub end: Offset,
}

/// Asks shards of other nodes for what a replica here lacks. Nothing here waits for the answer but whoever asked, and not for
/// ever: questions and answers may be lost.
pub trait CatchUpSource {
    /// What [`Shard::image`](crate::Shard::image) says there.
    fn snapshot(&self, at: (NodeId, ShardId), raft_group: RaftGroupId) -> ResponseFuture<Bytes>;
    /// What [`Shard::records`](crate::Shard::records) says there, of the offsets from the first up to the second.
    fn records(
        &self,
        at: (NodeId, ShardId),
        raft_group: RaftGroupId,
        range: (Offset, Offset),
    ) -> ResponseFuture<Records>;
}

/// Takes messages for replicas on other nodes and shards. They may be lost, repeated and reordered.
pub trait Peers {
    /// Sends a message to a shard of a node. Never waits.
    fn send(&self, to: (NodeId, ShardId), raft_group: RaftGroupId, message: Message);
}
